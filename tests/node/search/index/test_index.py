"""An index on a database of its own: what a query sees between writes, and the compiled structures."""

import math
import random
import struct
import tempfile
from dataclasses import replace
from itertools import product

import pytest

import search_model as model
from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.steps import at_once
from node.config.config import Config
from node.dataset.changes import Changes
from node.dataset.database import Database, Policy
from node.engine.hashes.object import Hash
from node.fanout.query import KeyScope
from node.search.budget import Budget, QueryMemory
from node.search.catalog.definitions import parse_definition
from node.search.index.hits import hits_of
from node.search.index.index import Index
from node.search.index.indexer import IndexTotals
from node.search.index.tokens import distance_between, fold, words_in
from node.search.query import nearest
from node.search.query.matching import select
from node.search.query.options import QueryOptions
from node.search.query.ordering import first_matches
from node.search.query.parser import parse_query
from search_model import edits
from waiting import wait_until

CONFIG = Config()


class Indexed:
    def __init__(self, fields: str, database: Database | None = None) -> None:
        self.db = Database(0, Changes(), Policy()) if database is None else database
        self.clock = Clock()
        self.clock.now_ms = 1000
        self.index = Index(
            parse_definition(b"i", [b"SCHEMA", *fields.encode().split()])[0],
            self.db,
            self.clock,
            IndexTotals(),
        )

    def put(self, key: bytes, **fields: bytes) -> None:
        pairs = [(name.encode(), value) for name, value in fields.items()]
        self.db.put(key, self.db.key_slot(key), Hash.from_pairs(pairs, self.db.limits))
        self.index.indexer.update(key)

    def remove(self, key: bytes) -> None:
        self.db.remove(key, self.db.key_slot(key))
        self.index.indexer.update(key)

    def steps(self, query: str, scope: KeyScope | None = None, **params: bytes):
        options = QueryOptions(CONFIG)
        options.dialect, options.params = 2, {name.encode(): value for name, value in params.items()}
        tree = parse_query(query.encode(), self.index.schema, options)
        return select(self.index, tree, options, scope or KeyScope(), Budget(QueryMemory(CONFIG)))

    def keys(self, query: str, scope: KeyScope | None = None, **params: bytes) -> list[bytes]:
        return keys_of(at_once(self.steps(query, scope, **params)))

    def settle(self) -> None:
        while self.index.has_work() and not self.index.is_closed:
            self.index.work()


def docs_of(selection) -> list[int]:
    return [doc for docs in selection.batches() for doc in docs]


def keys_of(selection) -> list[bytes]:
    return sorted(selection.keys(docs_of(selection)))


def floats(*numbers: float) -> bytes:
    return struct.pack(f"{len(numbers)}f", *numbers)


def vector_field(algorithm: str, dimensions: int, metric: str = "L2", element: str = "FLOAT32") -> str:
    return f"v VECTOR {algorithm} 6 TYPE {element} DIM {dimensions} DISTANCE_METRIC {metric}"


# Writes between the steps of a query


def test_a_query_sees_the_documents_of_one_instant(monkeypatch):
    monkeypatch.setattr("node.search.index.windows.STEP_WORK", 64)
    indexed, keys = Indexed("t TAG n NUMERIC w TEXT"), sorted(b"%d" % number for number in range(200))
    for key in keys:
        indexed.put(key, t=b"old", n=key, w=b"kettles")
    selection = at_once(indexed.steps("@t:{old} (@n:[0 9] | @n:[10 199]) kettle"))
    batches, docs = selection.batches(), []
    for round_ in range(4):
        docs += next(batches)
        for key in keys:
            indexed.put(key, t=b"new", n=b"-%d" % (round_ + 1), w=b"teapot")
        indexed.settle()
    assert sorted(selection.keys(sum(batches, docs))) == keys
    assert indexed.keys("@t:{old} | @n:[0 199] | kettle") == []
    assert indexed.keys("@t:{new} teapot") == keys


@pytest.mark.costly
def test_long_lists_in_small_windows_agree_with_the_model(monkeypatch):
    """Terms have several blocks and runs, and writes and purges come between the windows."""
    monkeypatch.setattr("node.search.index.windows.STEP_WORK", 200)
    rng, documents = random.Random(5), {}
    indexed = Indexed(" ".join(f"{name} {kind}" for name, kind in model.FIELDS.items()))

    def encoded(value):
        return value if isinstance(value, bytes) else value.encode()

    def write(count):
        for key in map(str, rng.sample(range(900), count)):
            documents[key] = new = model.random_document(rng)
            new.pop("graph", None)
            indexed.put(key.encode(), **{name: encoded(model.stored(name, new[name], False)) for name in new})
        if indexed.index.has_work():
            indexed.index.work()

    write(900)
    for _ in range(40):
        text, matches = (queries := model.Queries(rng)).query(rng.randrange(3))
        params = dict(zip(queries.params[::2], map(encoded, queries.params[1::2]), strict=True))
        expected, selection, found = matches(documents), at_once(indexed.steps(text, **params)), []
        for number, docs in enumerate(selection.batches()):
            found += zip(selection.keys(docs), selection.scores(docs), strict=True)
            write(15 if number < 8 else 0)
        assert {key.decode(): score for key, score in found} == pytest.approx(expected, rel=1e-4), text
        start = rng.randrange(len(found) + 1)
        page = at_once(first_matches(selection, None, False, start, start + 300))
        assert [row[1:3] for row in page] == sorted((-score, key) for key, score in found)[
            start : start + 300
        ]
        assert selection.scores([row[3] for row in page]) == [-row[1] for row in page]
    assert selection.view.end < indexed.index.documents.made / 2


def test_an_intersection_skips_to_each_document_of_a_long_list():
    indexed = Indexed("id TAG w TEXT")
    for number in range(3000):
        indexed.put(b"%d" % number, id=b"%d" % number, w=b"pot " * (number % 7 if number % 500 else 400))
    for number in range(0, 3000, 5):
        selection = at_once(indexed.steps(f"pot @id:{{{number}}}"))
        assert selection.matches.work < 100
        assert keys_of(selection) == [b"%d" % number] * bool(number % 7 or not number % 500)


def test_scores_count_only_the_documents_in_scope():
    whole, part, slots = Indexed("w TEXT"), Indexed("w TEXT"), bytes(slot % 2 for slot in range(16384))
    for number in range(60):
        key, text = b"%d" % (number % 40), b"pots " * (number % 3) + b"tea"
        whole.put(key, w=text)
        if slots[whole.db.key_slot(key)] and number % 40 > 5:
            part.put(key, w=text)
        one = at_once(whole.steps("pot", KeyScope(slots, [b"%d" % each for each in range(6)])))
        other = at_once(part.steps("pot"))
        assert one.scores(docs_of(one)) == other.scores(docs_of(other))


def test_nearest_vectors_include_keys_that_were_written_meanwhile():
    indexed = Indexed("t TAG " + vector_field("FLAT", 1))
    for number in range(5):
        indexed.put(b"%d" % number, t=b"a", v=floats(number))
    steps = indexed.steps("@t:{a}=>[KNN 2 @v $q]", q=floats(0))
    next(steps)
    indexed.put(b"0", t=b"a,b", v=floats(0))
    indexed.remove(b"1")
    assert keys_of(at_once(steps)) == [b"0", b"2"]


@pytest.mark.parametrize("count", [0, 1, 7, 40, 10_000])
def test_a_scan_of_vectors_in_steps_skips_free_numbers_and_later_keys(monkeypatch, count):
    monkeypatch.setattr(nearest, "_STEP_BYTES", 256 * 50)
    indexed, rng = Indexed(vector_field("FLAT", 1)), random.Random(count)
    places = {b"%03d" % number: rng.randrange(1, 20) for number in range(400)}
    for key, place in places.items():
        indexed.put(key, v=floats(place))
    for key in rng.sample(sorted(places), 150):
        indexed.remove(key)
        del places[key]
    indexed.settle()
    expected = sorted(sorted(places, key=lambda key: (places[key], key))[:count])
    query = f"*=>[KNN {count} @v $q]"
    assert indexed.keys(query, q=floats(0)) == expected
    next(steps := indexed.steps(query, q=floats(0)))
    for key, place in places.items():
        indexed.put(b"later" + key, v=floats(0))
        indexed.remove(key)
        indexed.put(key, v=floats(place))
    assert keys_of(at_once(steps)) == expected


@pytest.mark.parametrize("metric", ["L2", "IP"])
@pytest.mark.parametrize("dimensions", [1, 7, 8, 15, 16, 24, 45, 128])
def test_a_distance_does_not_depend_on_the_place_in_a_batch(metric, dimensions):
    indexed, rng = Indexed(vector_field("FLAT", dimensions, metric)), random.Random(dimensions)
    stored, asked = ([rng.uniform(-1, 1) for _ in range(dimensions)] for _ in range(2))
    for number in range(39):
        indexed.put(b"%d" % number, v=floats(*stored))
    selection = at_once(indexed.steps("*=>[KNN 39 @v $q AS d]", q=floats(*asked)))
    (distance,) = set(selection.values(docs_of(selection), b"d"))
    product = sum(one * other for one, other in zip(stored, asked, strict=True))
    assert distance == pytest.approx(
        math.dist(stored, asked) ** 2 if metric == "L2" else 1 - product, abs=1e-4
    )


def test_dead_documents_are_purged_and_their_numbers_used_again():
    indexed, sizes = Indexed("t TAG SORTABLE n NUMERIC w TEXT"), []
    for round_ in range(12):
        for number in range(300):
            indexed.put(
                b"%d" % number, t=b"%d-%d" % (round_, number), n=b"%d" % round_, w=b"x%dings" % round_
            )
        indexed.settle()
        figures = indexed.index.statistics()
        assert (figures["documents"], figures["terms"], figures["occurrences"]) == (300, 1, 300)
        sizes.append(sum(size for name, size in figures.items() if name.endswith("_bytes")))
    assert max(sizes[6:]) < 1.3 * sizes[2]
    assert len(indexed.index.stems.forms) == 1


def test_a_write_to_another_field_makes_no_document():
    indexed = Indexed("w TEXT")
    for visits in (b"1", b"2"):
        indexed.put(b"k", w=b"kettle", visits=visits)
    assert indexed.index.statistics()["documents_made"] == 1


def test_a_dropped_index_is_freed_after_its_last_query():
    indexed = Indexed("t TAG n NUMERIC w TEXT " + vector_field("HNSW", 1))
    for number in range(100):
        indexed.put(b"%d" % (number % 70), t=b"a", n=b"1", w=b"kettle " * number, v=floats(number))
    selection = at_once(indexed.steps("@t:{a}"))
    indexed.index.is_dropped = True
    indexed.settle()
    assert len(keys_of(selection)) == 70
    del selection
    indexed.settle()
    assert indexed.index.is_closed


def test_only_queries_of_an_added_field_wait_for_its_scan():
    indexed = Indexed("a TAG")
    indexed.put(b"k", a=b"x", b=b"y")
    wider = parse_definition(b"i", b"SCHEMA a TAG b TAG".split())[0]
    assert not indexed.index.extend(replace(wider, identity=b"another"))
    assert indexed.index.extend(wider)
    assert indexed.keys("@a:{x}") == [b"k"]
    assert indexed.index.statistics()["unscanned_slots"]
    assert indexed.keys("@b:{y}") == [b"k"]


def test_what_has_expired_is_hidden_before_it_is_removed():
    indexed = Indexed("a TAG b TAG c TAG")
    value = Hash.from_pairs([(b"a", b"x"), (b"b", b"x"), (b"c", b"x")], indexed.db.limits)
    value.set_expiry(b"a", 2000)
    value.set_expiry(b"b", 3000)
    indexed.db.adopt(b"k", indexed.db.key_slot(b"k"), value, 4000)
    indexed.index.indexer.update(b"k")
    for now_ms, left in ((1999, "abc"), (2000, "bc"), (3000, "c"), (4000, "")):
        indexed.clock.now_ms = now_ms
        assert "".join(name for name in "abc" if indexed.keys(f"@{name}:{{x}}")) == left


# Vectors


@pytest.mark.parametrize(
    ("element", "blob"),
    [
        ("FLOAT32", floats(-3, 4)),
        ("FLOAT64", struct.pack("2d", -3, 4)),
        ("FLOAT16", struct.pack("2e", -3, 4)),
        ("BFLOAT16", floats(-3)[2:] + floats(4)[2:]),
        ("INT8", struct.pack("2b", -3, 4)),
        ("UINT8", struct.pack("2B", 3, 4)),
    ],
)
def test_each_type_of_component(element, blob):
    indexed = Indexed(vector_field("FLAT", 2, element=element))
    indexed.put(b"k", v=blob)
    selection = at_once(indexed.steps("*=>[KNN 1 @v $q AS d]", q=bytes(len(blob))))
    assert selection.values(docs_of(selection), b"d") == [25]


@pytest.mark.parametrize("number", [math.nan, math.inf])
def test_a_vector_must_be_finite(number):
    indexed = Indexed(vector_field("HNSW", 1))
    indexed.put(b"k", v=floats(number))
    assert indexed.keys("*") == []
    assert b"not finite" in indexed.index.failures[b"v"][1]
    with pytest.raises(CommandError, match="not finite"):
        indexed.keys("*=>[KNN 1 @v $q]", q=floats(number))


@pytest.mark.parametrize("metric", ["L2", "COSINE"])
def test_recall_of_a_graph_with_removals_and_filters(metric):
    """There are enough vectors for the graph to be searched, also with half of them."""
    rng = random.Random(1)
    indexed = Indexed("n NUMERIC " + vector_field("HNSW", 8, metric).replace(" 6 ", " 8 EF_CONSTRUCTION 40 "))
    for number in range(6600):
        indexed.put(
            b"%d" % (number % 6000), n=b"%d" % (number % 2), v=floats(*[rng.gauss() for _ in range(8)])
        )
    even_slots = KeyScope(bytes(slot % 2 for slot in range(16384)))
    for among, scope in (("*", None), ("@n:[1 1]", None), ("*", even_slots)):
        found = 0
        for _ in range(20):
            query, q = among + "=>[KNN 10 @v $q %s]", floats(*[rng.gauss() for _ in range(8)])
            exact = indexed.keys(query % "HYBRID_POLICY ADHOC_BF", scope, q=q)
            found += len({*indexed.keys(query % "EF_RUNTIME 40", scope, q=q)} & {*exact})
        assert found >= 0.98 * 200
    ranged = [
        indexed.keys(f"{among} @v:[VECTOR_RANGE {0.2 if metric == 'COSINE' else 4} $q]", q=q)
        for among in ("", "@n:[0 1]")
    ]
    assert len(ranged[0]) >= 0.98 * len(ranged[1]) > 0
    assert {*ranged[0]} <= {*ranged[1]}


def saved(indexed: Indexed, open_file=tempfile.TemporaryFile):
    return filter(None, indexed.index.saved_graphs(open_file)[b"v"])


def small_graph() -> tuple[Indexed, bytes]:
    indexed = Indexed(vector_field("HNSW", 1).replace(" 6 ", " 8 M 2 "))
    for number in range(30):
        indexed.put(b"%d" % number, v=floats(number))
    [piece] = saved(indexed)
    return indexed, piece


def loaded(indexed: Indexed, piece: bytes) -> Indexed:
    other = Indexed(vector_field("HNSW", 1).replace(" 6 ", " 8 M 2 "), indexed.db)
    other.index.load_graph(b"v", piece)
    other.index.rescan(None)
    other.settle()
    return other


def test_a_saved_graph_is_kept_as_far_as_it_fits_the_keys():
    indexed, piece = small_graph()
    assert list(saved(loaded(indexed, piece))) == [piece]
    indexed.remove(b"0")
    indexed.put(b"1", v=floats(99))
    other = loaded(indexed, piece)
    assert len(other.index.vectors[b"v"]) == 29
    assert other.keys("*=>[KNN 2 @v $q]", q=floats(0)) == [b"2", b"3"]


@pytest.mark.parametrize(("keys", "dimensions"), [(3, 1), (30, 1), (1500, 2), (400, 2048)])
def test_a_graph_is_saved_as_it_was_while_writes_change_it(keys, dimensions):
    """Snapshots overlap, and some are abandoned. Only the longest vectors overflow into a file."""
    indexed = Indexed(vector_field("HNSW", dimensions).replace(" 6 ", " 10 M 2 EF_CONSTRUCTION 10 "))
    rng, running, files = random.Random(keys), [], []

    def write(count):
        for key in (b"%d" % rng.randrange(keys) for _ in range(count)):
            if rng.random() < 0.3:
                indexed.remove(key)
            else:  # many vectors are equal
                indexed.put(key, v=floats(rng.randrange(keys)) * dimensions)

    def open_file():
        files.append(tempfile.TemporaryFile())  # noqa: SIM115
        return files[-1]

    write(2 * keys)
    for _ in range(10 + 1000 // keys):
        running = [*running[-5:], (saved(indexed, open_file), iter(list(saved(indexed))))]
        write(rng.choice([1, keys // 10, keys]))
        assert all(next(pieces, None) == next(expected, None) for pieces, expected in running)
    running.clear()
    assert not indexed.index.vectors[b"v"].is_being_saved
    assert bool(files) == (dimensions == 2048)
    wait_until(lambda: all(file.closed for file in files))


def test_a_loaded_graph_and_the_later_writes_give_the_same_graph():
    (primary, _), (unchanged, _) = small_graph(), small_graph()

    def write(indexed):
        for number in range(10, 40):
            indexed.put(b"%d" % number, v=floats(number * 7 % 31))
        indexed.remove(b"0")

    pieces = saved(primary)
    write(primary)
    replica = loaded(unchanged, *pieces)
    write(replica)
    assert list(saved(replica)) == list(saved(primary))


def test_a_dropped_index_is_freed_once_its_graph_is_saved():
    indexed, piece = small_graph()
    pieces, indexed.index.is_dropped = saved(indexed), True
    indexed.settle()
    assert list(pieces) == [piece]
    indexed.settle()
    assert indexed.index.is_closed


def test_a_damaged_graph_is_refused_or_harmless():
    (indexed, piece), rng, refused = small_graph(), random.Random(2), 0
    for _ in range(150):
        damaged = bytearray(piece[: rng.choice([len(piece)] * 5 + [rng.randrange(1, len(piece))])])
        damaged[rng.randrange(len(damaged))] = rng.choice([0, 1, 2, 7, 29, 255])
        try:
            other = loaded(indexed, bytes(damaged))
        except ValueError:
            refused += 1
            continue
        assert len(other.index.vectors[b"v"]) == 30
        for number in range(30):
            other.put(b"%d" % number, v=floats(-number))
        assert other.keys("*=>[KNN 1 @v $q]", q=floats(-99)) == [b"29"]
        for number in range(30):
            other.put(b"%d" % number, v=floats(number))
    assert 0 < refused < 150


# Lists of hits, and words


def test_joining_lists():
    rng = random.Random(3)
    for sizes, keeps_shared, keeps_own in product(
        product((0, 3, 200), repeat=2), (False, True), (False, True)
    ):
        own, other = (rng.sample(range(0, 300_000, 1000), size) for size in sizes)
        joined = hits_of(own, 1).join(hits_of(other, 2), keeps_shared, keeps_own, True)
        expected = [doc for doc in sorted(own) if (keeps_shared if doc in other else keeps_own)]
        assert joined.docs() == expected
        assert joined.scores(expected) == [3 if doc in other else 1 for doc in expected]


def test_words():
    text = "Ünï-CODE a_b x\\-Y, ".encode() + b"\xffZ \\"
    assert [word for word, _, _ in words_in(text)] == ["ünï".encode(), b"code", b"a_b", b"x-y", b"\xffz"]
    assert [text[start:end] for _, start, end in words_in(text)][3] == b"x\\-Y"
    assert fold("İß".encode()) == "İß".lower().encode()


def test_edit_distances():
    rng = random.Random(4)
    for _ in range(1500):
        one, other = ("".join(rng.choices("abü", k=rng.randrange(7))) for _ in range(2))
        limit = rng.randrange(5)
        assert distance_between(one.encode(), other.encode(), limit) == min(edits(one, other), limit + 1)
