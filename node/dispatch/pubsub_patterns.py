"""Which of very many patterns match a channel.

Testing every pattern costs each message a millisecond per few thousand patterns. But most patterns start or
end with literal text (`news.*`, `*:expired`), and a matching channel must start or end with the same text. So
patterns are indexed by the text before their first special character or, if that is empty, by the text after
their last. A channel is looked up once for each text length in use, and only the patterns found are tested.
The remaining patterns (`*a*`) are always tested. The result for a channel is cached until the patterns
change.
"""

from __future__ import annotations

import re
from collections import Counter

from node.values.glob import Matcher, compile_glob

REMEMBERED_CHANNELS = 1024

_SPECIAL = re.compile(rb"[*?\[\\]")


class _Texts:
    """Patterns indexed by a literal text."""

    def __init__(self) -> None:
        self._patterns: dict[bytes, dict[bytes, Matcher]] = {}
        self.lengths: Counter[int] = Counter()  # of the texts

    def add(self, text: bytes, pattern: bytes) -> None:
        filed = self._patterns.setdefault(text, {})
        if not filed:
            self.lengths[len(text)] += 1
        filed[pattern] = compile_glob(pattern)

    def remove(self, text: bytes, pattern: bytes) -> None:
        filed = self._patterns[text]
        del filed[pattern]
        if not filed:
            del self._patterns[text]
            self.lengths[len(text)] -= 1
            self.lengths += Counter()  # drops the counts that reached 0

    def find(self, text: bytes, channel: bytes, found: list[bytes]) -> None:
        """Adds to `found` the patterns indexed under `text` that match `channel`."""
        filed = self._patterns.get(text)
        if filed is not None:
            found += [pattern for pattern, matches in filed.items() if matches(channel)]


class Patterns:
    """A set of patterns. `match` returns those that match a channel, in no particular order."""

    def __init__(self) -> None:
        self._count = 0
        self._heads = _Texts()
        self._tails = _Texts()
        self._remembered: dict[bytes, list[bytes]] = {}

    def add(self, pattern: bytes) -> None:
        """The pattern must not be in the set yet."""
        texts, text = self._place(pattern)
        texts.add(text, pattern)
        self._remembered.clear()
        self._count += 1

    def remove(self, pattern: bytes) -> None:
        """The pattern must be in the set."""
        texts, text = self._place(pattern)
        texts.remove(text, pattern)
        self._remembered.clear()
        self._count -= 1

    def _place(self, pattern: bytes) -> tuple[_Texts, bytes]:
        special = _SPECIAL.search(pattern)
        head = pattern if special is None else pattern[: special.start()]
        if head or b"[" in pattern or b"\\" in pattern:
            return self._heads, head
        return self._tails, pattern[max(pattern.rfind(b"*"), pattern.rfind(b"?")) + 1 :]

    def match(self, channel: bytes) -> list[bytes]:
        if not self._count:
            return []
        found = self._remembered.get(channel)
        if found is None:
            found = []
            size = len(channel)
            for length in self._heads.lengths:
                if length <= size:
                    self._heads.find(channel[:length], channel, found)
            for length in self._tails.lengths:
                if length <= size:
                    self._tails.find(channel[size - length :], channel, found)
            if len(self._remembered) >= REMEMBERED_CHANNELS:
                self._remembered.clear()
            self._remembered[channel] = found
        return found
