"""Catalogs merge in any order, and read only what is well-formed."""

import random
from types import SimpleNamespace

import msgpack
import pytest

from node.search.catalog.catalog import ALIAS, DAY_MS, INDEX, SYNONYM, WORD, Catalog, encode
from node.search.catalog.definitions import arguments_of, parse_definition

FIELDS = [b"SCHEMA", b"t", b"TEXT"]
NOW_MS = 20_000 * DAY_MS


class Shown:
    """Stands for the indexes of a node."""

    def __init__(self) -> None:
        self.indexes, self.dictionaries = {}, {}
        self.catalog = Catalog(self, remembers_removals=True)

    def put(self, schema, **_options) -> None:
        self.indexes[schema.name] = SimpleNamespace(schema=schema)

    def drop(self, name: bytes) -> None:
        del self.indexes[name]

    def state(self):
        return self.indexes, self.dictionaries, self.catalog.digests


def random_entry(rng: random.Random, catalog: Catalog):
    now_ms, name, index = NOW_MS + rng.randrange(50), rng.choice([b"a", b"b"]), catalog.get(INDEX, b"a")
    choices = [catalog.made((INDEX, name), FIELDS, now_ms), catalog.made((WORD, b"d", name), (), now_ms)]
    choices += [catalog.removed(entry, now_ms) for entry in catalog.present()[:2]]
    if index is not None:
        choices += [
            catalog.changed(index, [*index.value, b"%d" % rng.getrandbits(64), b"TAG"], now_ms),
            catalog.made((ALIAS, name * 2), (b"a", index.identity), now_ms),
            catalog.made((SYNONYM, index.identity, b"term", name), (b"a",), now_ms),
        ]
    return rng.choice(choices)


@pytest.mark.parametrize("seed", range(20))
def test_the_order_of_merging_does_not_matter(seed):
    rng, nodes, made = random.Random(seed), [Shown() for _ in range(3)], []
    for _ in range(40):
        one, other = (node.catalog for node in rng.sample(nodes, 2))
        made.append(random_entry(rng, one))
        one.merge(made[-1:])
        if rng.random() < 0.3:
            other.merge(one.differing_from(other.digests))
    for node in nodes:
        node.catalog.merge(rng.sample(made, len(made)))
    loaded = Shown()
    loaded.catalog.load(b"".join(nodes[0].catalog.dump()))
    assert nodes[0].state() == nodes[1].state() == nodes[2].state() == loaded.state()


def test_a_drop_beats_a_later_change_and_is_forgotten_after_a_month():
    catalog = Shown().catalog
    made = catalog.made((INDEX, b"i"), FIELDS, NOW_MS)
    dropped = catalog.removed(made, NOW_MS + 1)
    catalog.merge([made, dropped, catalog.changed(made, [*FIELDS, b"u", b"TAG"], NOW_MS + 9)])
    assert (catalog.present(), len(catalog)) == ([], 1)
    catalog.merge([catalog.made((WORD, b"d", b"w"), (), NOW_MS + 31 * DAY_MS), dropped])
    assert len(catalog) == len(catalog.present()) == 1


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        msgpack.packb((2, 0, [])),
        encode([(1, 2)]),
        encode([((), 1, b"", False, 1, ())]),
        encode([((INDEX, b"i"), 1, b"", False, 1, (b"SCHEMA",))]),
        encode([((ALIAS, b"a"), 1, b"", False, 1, ())]),
        encode([((WORD, b"d", 5), 1, b"", False, 1, ())]),
        encode([((WORD, b"d", b"w"), 1, b"", False, 2**63, ())]),
    ],
)
def test_damaged_data_changes_nothing(data):
    catalog = Shown().catalog
    catalog.add_words(b"d", [b"w"])
    with pytest.raises(ValueError, match="cannot be read"):
        catalog.load(data)
    assert len(catalog) == 1


@pytest.mark.parametrize(
    "text",
    [
        b"SCHEMA sortable TAG weight NUMERIC text TEXT SORTABLE tag TAG as AS as2 GEO unf AS u GEO",
        b"ON JSON PREFIX 2 a b FILTER @n>1 LANGUAGE german LANGUAGE_FIELD $.l SCORE 0.5 SCORE_FIELD $.s NOHL "
        b"TEMPORARY 5 STOPWORDS 1 x SCHEMA $.t AS t TEXT NOSTEM WEIGHT 0.1 WITHSUFFIXTRIE INDEXEMPTY "
        b"SORTABLE UNF $.g AS g TAG SEPARATOR | CASESENSITIVE INDEXMISSING $.h TAG NOINDEX $.s GEOSHAPE FLAT "
        b"$.v VECTOR HNSW 12 TYPE INT8 DIM 3 DISTANCE_METRIC IP M 5 EF_RUNTIME 7 EPSILON 0.5",
    ],
)
def test_a_schema_survives_as_arguments(text):
    schema, _ = parse_definition(b"i", text.split())
    assert parse_definition(b"i", arguments_of(schema))[0] == schema


def test_the_aliases_of_an_index_are_listed(client):
    for name in "ij":
        client.call("FT.CREATE", name, "SCHEMA", "t", "TEXT")
    assert client.call("FT.ALIASLIST", "i") == []
    for alias in "cba":
        client.call("FT.ALIASADD", alias, "i")
    client.call("FT.ALIASUPDATE", "b", "j")
    assert client.call("FT.ALIASLIST", "i") == [b"a", b"c"]
    assert "No such index" in client.error("FT.ALIASLIST", "a")
    client.call("HELLO", 3)
    assert client.raw("FT.ALIASLIST", "j") == b"~1\r\n$1\r\nb\r\n"
