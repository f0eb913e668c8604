"""FT.SPELLCHECK and FT.TAGVALS: queries of the whole cluster about the terms of an index."""

from collections import Counter
from collections.abc import Iterator
from heapq import merge
from itertools import groupby, islice
from typing import Any

from node.base.errors import CommandError
from node.base.steps import Steps, drained, joined
from node.client.client import Client
from node.fanout.query import KeyScope
from node.resp.encode import array, bulk, simple
from node.search.arguments import Arguments, shown
from node.search.budget import REPLY_COPIES, Budget
from node.search.index.reading import encode_strings
from node.search.index.schema import FieldType
from node.search.index.tokens import distance_between, fold
from node.search.query import tree
from node.search.query.options import QueryOptions
from node.search.query.parser import parse_query
from node.search.service import Search

DISTANCE_MAX = 4
_TERMS_PER_STEP = 1024


class _TermsQuery:
    def __init__(self, search: Search, client: Client, command: bytes, index: bytes) -> None:
        self._index = search.find(client, command, index)
        self._options = QueryOptions(search.config)
        self._budget = Budget(search.memory, client)

    @property
    def timeout_ms(self) -> int:
        return self._options.timeout_ms

    @property
    def allows_partial(self) -> bool:
        return False  # the replies have no place for a warning


class TagValuesQuery(_TermsQuery):
    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        super().__init__(search, client, b"FT.TAGVALS", argv[1])
        self._name, args = argv[2], Arguments(argv, 3)
        while args:
            if args.keyword() != b"TIMEOUT":
                raise args.unknown()
            self._options.take(b"TIMEOUT", args)
        field = self._index.schema.by_name.get(self._name)
        if field is None or field.kind is not FieldType.TAG:
            raise CommandError(b"No such field" if field is None else b"Not a tag field")

    def part(self, _client: Client, scope: KeyScope) -> Steps[list[bytes]]:
        return self._index.tag_values(self._name, scope, self._budget)

    def reply(self, client: Client, parts: list[list[bytes]], _is_partial: bool) -> Steps[bytes]:
        distinct = (value for value, _ in groupby(merge(*map(drained, parts))))
        pieces, count, size = [], 0, 0
        while batch := list(islice(distinct, _TERMS_PER_STEP)):
            pieces.append(encode_strings(batch))
            count, size = count + len(batch), size + REPLY_COPIES * len(pieces[-1])
            self._budget.charge(max(size - self._budget.size_bytes, 0))  # for the tags of other nodes
            yield
        return (yield from joined(pieces, (b"~%d\r\n" if client.protocol == 3 else b"*%d\r\n") % count))


class SpellCheckQuery(_TermsQuery):
    """An FT.SPELLCHECK request.

    A part is the number of documents, and for each word the similar terms with their documents. Then
    follow, for each word that is limited to fields, those of its terms that occur in them.
    """

    def __init__(self, search: Search, client: Client, argv: list[bytes]) -> None:
        super().__init__(search, client, b"FT.SPELLCHECK", argv[1])
        self._distance = 1
        self._dictionaries: dict[bytes, dict[bytes, set[bytes]]] = {b"INCLUDE": {}, b"EXCLUDE": {}}
        args = Arguments(argv, 3)
        while args:
            keyword = args.keyword()
            if keyword == b"DISTANCE":
                self._distance = args.integer(keyword, 1, DISTANCE_MAX)
            elif keyword == b"TERMS":
                use, name = args.text(keyword).upper(), args.text(keyword)
                if use not in self._dictionaries:
                    raise CommandError(b"Bad arguments for TERMS: Expected INCLUDE or EXCLUDE")
                if name not in search.dictionaries:
                    raise CommandError(b"Dict does not exist: %b" % shown(name))
                self._dictionaries[use][name] = search.dictionaries[name]
            elif keyword not in (b"DIALECT", b"PARAMS", b"TIMEOUT") or not self._options.take(keyword, args):
                raise args.unknown()
        self._words: dict[bytes, frozenset[bytes] | None] = {}  # with their fields; None: all
        for word in _words(parse_query(argv[2], self._index.schema, self._options)):
            earlier = self._words.get(word.text, frozenset())
            self._words[word.text] = None if earlier is None or word.fields is None else earlier | word.fields

    def part(self, _client: Client, scope: KeyScope) -> Steps[Any]:
        yield from self._index.scanned()
        documents = yield from self._index.count(scope)
        similar, in_fields = [], []
        for word, fields in self._words.items():
            # Only the first selection reports its keys.
            same = KeyScope(scope.slots, scope.excluded)
            terms = yield from self._index.similar_terms(word, 0, same, self._budget)
            terms = terms or (yield from self._index.similar_terms(word, self._distance, same, self._budget))
            similar.append(list(terms.items()))
            if fields is not None:
                found: dict[bytes, int] = {}
                for term in terms:
                    found |= yield from self._index.similar_terms(term, 0, same, self._budget, fields)
                    yield
                in_fields.append(list(found.items()))
            yield
        return documents, similar + in_fields

    def reply(self, client: Client, parts: list[Any], _is_partial: bool) -> Steps[bytes]:
        documents = max(1, sum(count for count, _ in parts))
        enc, entries = client.reply, []
        limited = [word for word, fields in self._words.items() if fields is not None]
        in_fields_at = {word: at for at, word in enumerate(limited, len(self._words))}
        for at, word in enumerate(self._words):
            counts: Counter[bytes] = Counter()
            for _, similar in parts:
                counts.update(dict(similar[at]))
            if word in counts or (yield from self._listed(b"EXCLUDE", word, 0)):
                continue
            if word in in_fields_at:
                in_fields = {term for _, similar in parts for term, _ in similar[in_fields_at[word]]}
                counts = Counter({term: counts[term] for term in in_fields})
            counts.update(dict.fromkeys((yield from self._listed(b"INCLUDE", word, self._distance)), 0))
            if word in counts:
                continue
            ranked = sorted(counts, key=lambda term: (-counts[term], term))
            scored = [(bulk(term), enc.double(counts[term] / documents)) for term in ranked]
            if enc.version == 3:
                entries.append(bulk(word) + array([enc.map([pair]) for pair in scored]))
            else:
                entries.append(array([simple(b"TERM"), bulk(word), array([array(p[::-1]) for p in scored])]))
            yield
        if enc.version == 3:
            return enc.map([(simple(b"results"), enc.map_head(len(entries)) + b"".join(entries))])
        return array(entries)

    def _listed(self, use: bytes, word: bytes, distance: int) -> Steps[list[bytes]]:
        """The terms of the dictionaries that are near a word."""
        near = []
        for dictionary in self._dictionaries[use].values():
            terms = list(dictionary)  # it may change between steps
            for start in range(0, len(terms), _TERMS_PER_STEP):
                folded = map(fold, terms[start : start + _TERMS_PER_STEP])
                near += [term for term in folded if distance_between(word, term, distance) <= distance]
                yield
        return near


def _words(node: tree.QueryNode) -> Iterator[tree.Word]:
    match node:
        case tree.Word(text) if text:
            yield node
        case tree.And(children) | tree.Or(children):
            for child in children:
                yield from _words(child)
        case tree.Not(child) | tree.Optional(child) | tree.Nearest(child):
            yield from _words(child)
