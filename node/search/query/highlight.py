"""HIGHLIGHT and SUMMARIZE of FT.SEARCH: marks the matched words of a text, and cuts it to their context."""

from bisect import bisect_left, bisect_right
from collections.abc import Collection
from heapq import nlargest
from operator import itemgetter

from node.base.errors import NO_MEMORY_FOR_COMMAND, CommandError
from node.base.free_memory import can_allocate
from node.search.arguments import Arguments
from node.search.index.schema import FieldType, Schema
from node.search.index.tokens import words_in

MARK_BYTES_MAX = 256
_UNCHECKED_BYTES, _WORDS_GROWTH = 16 << 10, 100  # of a text; its words take up to so many times its size
_WORD_BYTES = 6  # LEN counts words, but the context is measured in bytes

Words = list[tuple[bytes, int, int]]
_START = itemgetter(1)


class Highlighter:
    """Implements HIGHLIGHT and SUMMARIZE.

    The class attributes are the defaults. An empty set of fields stands for all TEXT fields.
    """

    _highlighted: frozenset[bytes] | None = None
    _summarized: frozenset[bytes] | None = None
    _open, _close, _separator = b"<b>", b"</b>", b"... "
    _fragments, _length = 3, 20

    def take(self, keyword: bytes, args: Arguments) -> None:
        """Reads what follows HIGHLIGHT or SUMMARIZE. Raises CommandError."""
        fields = frozenset(args.counted(keyword) if args.skips(b"FIELDS") else ())
        if keyword == b"HIGHLIGHT":
            self._highlighted = fields
            if args.skips(b"TAGS"):
                self._open, self._close = _mark(args, keyword), _mark(args, keyword)
            return
        self._summarized = fields
        while True:
            if args.skips(b"FRAGS"):
                self._fragments = args.integer(keyword, 1, 65535)
            elif args.skips(b"LEN"):
                self._length = args.integer(keyword, 1, 65535)
            elif args.skips(b"SEPARATOR"):
                self._separator = _mark(args, keyword)
            else:
                return

    def apply(self, schema: Schema, terms: Collection[bytes], pairs: list[bytes]) -> list[bytes]:
        """Highlights and summarizes a document's fields.

        `pairs` has names and values in turn, and `terms` the folded words that matched.
        """
        result = pairs.copy()
        for at in range(0, len(pairs), 2):
            name, text = pairs[at : at + 2]
            marks, cuts = _covers(self._highlighted, schema, name), _covers(self._summarized, schema, name)
            if marks or cuts:
                if len(text) > _UNCHECKED_BYTES and not can_allocate(_WORDS_GROWTH * len(text)):
                    raise CommandError(NO_MEMORY_FOR_COMMAND)
                words = words_in(text)
                matches = [index for index, (word, _, _) in enumerate(words) if word in terms]
                marked = [words[index] for index in matches] if marks else []
                if cuts and words:
                    result[at + 1] = self._summary(text, words, matches, marked)
                else:
                    result[at + 1] = self._marked(text, 0, len(text), marked)
        return result

    def _marked(self, text: bytes, start: int, end: int, marked: Words) -> bytes:
        pieces = []
        within = marked[bisect_left(marked, start, key=_START) : bisect_left(marked, end, key=_START)]
        for _, word_start, word_end in within:
            pieces += [text[start:word_start], self._open, text[word_start:word_end], self._close]
            start = word_end
        return b"".join([*pieces, text[start:end]])

    def _summary(self, text: bytes, words: Words, matches: list[int], marked: Words) -> bytes:
        """The fragments with the most different terms, in the text's order. Without any, its beginning."""
        if not matches:
            count = self._fragments * self._length
            return text if len(words) <= count else text[: words[count - 1][2]]
        groups: list[list[int]] = []
        for index in matches:
            if groups and index - groups[-1][0] < self._length:
                groups[-1].append(index)
            else:
                groups.append([index])
        best = nlargest(
            self._fragments, groups, lambda group: (len({words[i][0] for i in group}), len(group))
        )
        pieces, first_unused = [], 0
        for group in sorted(best):
            context = (self._length - (group[-1] - group[0])) // 2 * _WORD_BYTES
            first = min(group[0], bisect_right(words, words[group[0]][1] - context, key=_START))
            end = bisect_left(words, words[group[-1]][2] + context, key=_START)
            if (first := max(first, first_unused)) < end:
                fragment = self._marked(text, words[first][1], words[end - 1][2], marked)
                pieces += [b" ".join(fragment.split()), self._separator]
                first_unused = end
        return b"".join(pieces)


def _mark(args: Arguments, keyword: bytes) -> bytes:
    """Limited, because a reply repeats it."""
    text = args.text(keyword)
    if len(text) > MARK_BYTES_MAX:
        raise CommandError(b"Bad arguments for %b: the limit is %d bytes" % (keyword, MARK_BYTES_MAX))
    return text


def _covers(fields: frozenset[bytes] | None, schema: Schema, name: bytes) -> bool:
    if fields is None:
        return False
    if name in fields:
        return True
    return any(
        each.kind is FieldType.TEXT
        and name in (each.name, each.identifier)
        and (not fields or each.name in fields)
        for each in schema.fields
    )
