r"""Redis's glob patterns: `*` any bytes, `?` one byte, `[ab]` `[^ab]` `[a-z]` one of a class, `\` escapes.

Every element but `*` matches exactly one byte, so a pattern is a list of runs of elements between stars. Each
run is matched at the first position where it fits, and is never retried further to the right. So the time is
at most proportional to the product of the two lengths, whereas plain backtracking is exponential in the
number of stars.

A pattern is parsed once, in linear time. A pattern with few elements becomes a regular expression. Compiling
a long one would take longer than most searches, so `by_positions` searches for its runs instead. A string
that is too short for the pattern is rejected at no cost.

Edge cases, as in redis-server (command KEYS):
- the empty string matches the empty pattern only, not even `*`;
- an unclosed class ends with the pattern; `[^` matches any byte, and `[]` matches nothing;
- in a class, `]` ends it even as its first member, an escaped byte is case-sensitive even with `nocase`, and
  `a-]` is a range; ranges are compared as signed chars, and their ends may be swapped.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache

Matcher = Callable[[bytes], bool]

_REGEX_ELEMENTS = 256  # a pattern with more elements is not compiled to a regular expression
_KEPT_BYTES = 256  # matchers of longer patterns are not cached, to save memory

_TOKEN = re.compile(
    rb"(?P<star>\*+)|(?P<any>\?+)|\[(?P<not>\^?)(?P<members>(?:\\.|[^\]\\]-.|[^\]])*+)\]?|\\(?P<escaped>.)"
    rb"|(?P<text>[^*?\[\\]+|\\)",
    re.DOTALL,
)
_TEXT = re.compile(rb"(\**+)([^*?\[\\]*+)(\**+)")
_MEMBER = re.compile(rb"\\.|[^\\]-.|.", re.DOTALL)
_ONES = re.compile("1+")
_DASH, _ESCAPE = b"-\\"
_FOLD = bytes.maketrans(bytes(range(65, 91)), bytes(range(97, 123)))

Element = int
"""A bit mask of the bytes that the element matches."""
Runs = list[list[Element]]
"""The elements between the stars: a single run if there is no star."""

_ANY: Element = (1 << 256) - 1
_CAPITALS: Element = (1 << 91) - (1 << 65)
_ONE: list[Element] = [1 << byte for byte in range(256)]
_BOTH_CASES: list[Element] = [1 << byte | 1 << _FOLD[byte] for byte in range(256)]
for _byte in _FOLD[65:91]:
    _BOTH_CASES[_byte] |= 1 << _byte - 32
_TEXTS = {element: bytes((byte,)) for byte, element in enumerate(_ONE)}


def compile_glob(pattern: bytes, nocase: bool = False) -> Matcher:
    """A function that tells whether a string matches. Case is folded for ASCII letters only."""
    return _kept(pattern, nocase) if len(pattern) <= _KEPT_BYTES else _compile(pattern, nocase)


def _compile(pattern: bytes, nocase: bool) -> Matcher:
    text = None if nocase else _TEXT.fullmatch(pattern)
    if text is not None:
        return _by_text(*text.groups())
    runs = parse(pattern, nocase)
    return by_regex(runs) if sum(map(len, runs)) <= _REGEX_ELEMENTS else by_positions(runs)


_kept = lru_cache(maxsize=512)(_compile)


# Reading


def parse(pattern: bytes, nocase: bool) -> Runs:
    """Splits a pattern into its runs."""
    letters = _BOTH_CASES if nocase else _ONE
    runs: Runs = [[]]
    for token in _TOKEN.finditer(pattern):
        kind = token.lastgroup
        if kind == "star":
            runs.append([])
        elif kind == "any":
            runs[-1] += [_ANY] * len(token[0])
        elif kind == "members":
            runs[-1].append(_class(token["members"], nocase, negated=bool(token["not"])))
        else:
            runs[-1] += map(letters.__getitem__, token[kind or 0])
    return runs


def _class(text: bytes, nocase: bool, *, negated: bool) -> Element:
    """The element for a class with these members. Ranges are collected in signed-char order, then rotated."""
    exact = ranges = 0
    for member in set(_MEMBER.findall(text)):
        first, last = member[0], member[-1]
        if first == _ESCAPE and len(member) == 2:
            exact |= 1 << last
            continue
        low, high = sorted((first ^ 128, last ^ 128))
        if nocase:  # the ends are folded after they were put in order, which leaves [Z-a] empty
            low, high = _FOLD[low ^ 128] ^ 128, _FOLD[high ^ 128] ^ 128
        if low <= high:
            ranges |= (1 << high + 1) - (1 << low)
    members = (ranges >> 128 | ranges << 128) & _ANY
    if nocase:  # an upper-case letter is a member if its lower-case letter is
        members = members & ~_CAPITALS | members >> 32 & _CAPITALS
    return _ANY & ~(members | exact) if negated else members | exact


# Matching


def _text_of(run: list[Element]) -> bytes | None:
    """The literal text of a run, or None if it matches more than one text."""
    return b"".join(map(_TEXTS.__getitem__, run)) if all(element in _TEXTS for element in run) else None


def _by_text(before: bytes, text: bytes, behind: bytes) -> Matcher:
    """The fast path for a literal text with optional stars at its ends."""
    if before and not text:
        return lambda string: string != b""
    if before and behind:
        return lambda string: text in string
    if before:
        return lambda string: string.endswith(text)
    if behind:
        return lambda string: string.startswith(text)
    return lambda string: string == text


def by_regex(runs: Runs) -> Matcher:
    """A regular expression in which no run between stars is ever tried again (atomic groups)."""
    parts = [b"".join(map(_element_regex, run)) for run in runs]
    if len(parts) > 1:
        first, *middle, last = parts
        parts = [first, *(b"(?>.*?%b)" % part for part in middle), b".*", last]
    regex = re.compile(b"".join(parts), re.DOTALL).fullmatch
    return lambda string: string != b"" and regex(string) is not None


def _element_regex(element: Element) -> bytes:
    if element in _TEXTS:
        return re.escape(_TEXTS[element])
    if element == _ANY:
        return b"."
    ranges = [
        b"\\x%02x-\\x%02x" % (found.start(), found.end() - 1)
        for found in _ONES.finditer(f"{element:0256b}"[::-1])
    ]
    return b"[%b]" % b"".join(ranges) if ranges else b"(?!)"


def by_positions(runs: Runs) -> Matcher:
    """A matcher that tests each run at all positions of a string at once, as the bits of one integer."""
    first, *others = runs
    shortest = sum(map(len, runs))

    def matches(string: bytes) -> bool:
        size = len(string)
        if size < max(shortest, 1) or not _begins(string, 0, first):
            return False
        if not others:
            return size == len(first)
        *middle, last = others
        if not _begins(string, size - len(last), last):
            return False
        bits: dict[Element, int] = {}
        at = len(first)
        for run in middle:
            at = _find(string, at, run, bits)
            if at < 0:
                return False
            at += len(run)
        return at + len(last) <= size

    return matches


def _begins(string: bytes, at: int, run: list[Element]) -> bool:
    """Whether a run matches at offset `at`. The string must be long enough."""
    return all(element >> string[position] & 1 for position, element in enumerate(run, at))


def _find(string: bytes, start: int, run: list[Element], bits: dict[Element, int]) -> int:
    """The first offset from `start` on where a run matches, or -1. `bits` caches each element's matches."""
    text = _text_of(run)
    if text is not None:
        return string.find(text, start)
    positions = -1 << start
    for at, element in enumerate(run):
        if element not in bits:
            table = f"{element:0256b}"[::-1].encode()
            bits[element] = int(string[::-1].translate(table), 2)
        positions &= bits[element] >> at
        if not positions:
            return -1
    return (positions & -positions).bit_length() - 1
