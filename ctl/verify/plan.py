"""The results of a verification, and the comparison of two summarised values."""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from ctl.text import count, name_of

LISTED_MAX = 1000
Subject = Literal["key", "library", "index", "alias", "dictionary"]
Kind = Literal[
    "missing", "extra", "type", "value", "ttl", "field-ttl", "groups", "definition", "documents", "undecided"
]
_PHRASES: dict[Kind, str] = {
    "value": "the value differs",
    "field-ttl": "the TTLs of its fields differ",
    "groups": "its consumer groups differ",
    "definition": "the definition differs",
}


class ValueSummary(NamedTuple):
    """A value or a definition, independent of its encoding. `parts` has a digest for each way to differ.

    `inexact` is the name and digest of a part that only Shoal replicates exactly. `words` are those of a
    dictionary. `phonetic` are an index's fields with PHONETIC; None if the server does not say.
    """

    type_name: str
    parts: tuple[tuple[Kind, int], ...]
    length: int | None = None
    inexact: tuple[str, int] | None = None
    words: frozenset[bytes] = frozenset()
    phonetic: frozenset[bytes] | None = frozenset()


class Mismatch(NamedTuple):
    kind: Kind
    detail: str


NOT_IN_SOURCE = Mismatch("extra", "not in the source")


class Difference(NamedTuple):
    """One difference between the two sides.

    `db` is the source's database, or the copy's for a key that only the copy has.
    `node` is set if the difference concerns one node of the cluster.
    """

    subject: Subject
    name: bytes
    kind: Kind
    detail: str
    db: int = 0
    node: str = ""

    def __str__(self) -> str:
        where = (f" in database {self.db}" if self.db else "") + (f" on {self.node}" if self.node else "")
        return f"{self.subject} '{name_of(self.name[:200])}'{where}: {self.detail}"


@dataclass
class VerifyReport:
    """The results of a verification.

    `counts` counts all differences by kind, and `differences` holds the first ones.

    `undecided` are the keys that changed during every attempt to compare them. `tolerated` counts the values
    that differ only in an inexact part, by the name of that part. `unread` says which values or parts
    of a file could not be read. `unlisted` says which definitions a server does not list; that is no failure.
    `losses` are the flushes and restarts during the comparison. `evicted` says which keys its reads may
    have cost either side.
    """

    keys: int = 0
    libraries: int = 0
    indexes: int = 0
    counts: Counter[Kind] = field(default_factory=Counter)
    differences: list[Difference] = field(default_factory=list)
    undecided: list[Difference] = field(default_factory=list)
    tolerated: Counter[str] = field(default_factory=Counter)
    unread: list[str] = field(default_factory=list)
    unlisted: str = ""
    losses: list[str] = field(default_factory=list)
    evicted: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    @property
    def is_equal(self) -> bool:
        return not (self.differences or self.undecided or self.unread)

    def add(self, difference: Difference) -> None:
        if len(self.differences) < LISTED_MAX or difference.subject != "key":
            if difference in self.differences:  # SCAN may return a key twice
                return
            self.differences.append(difference)
        self.counts[difference.kind] += 1


def compare(source: ValueSummary | None, copy: ValueSummary | None, *, exact: bool) -> Mismatch | None:
    """How the copy differs; None stands for an absent value. Inexact parts count only if `exact`."""
    if source is None:
        return None if copy is None else NOT_IN_SOURCE
    if copy is None:
        return Mismatch("missing", "missing")
    if source.type_name != copy.type_name:
        return Mismatch("type", f"type {copy.type_name}, expected {source.type_name}")
    for (kind, expected), (_, found) in zip(source.parts, copy.parts, strict=False):
        if expected != found:
            if source.length is None or copy.length is None or source.length == copy.length:
                return Mismatch(kind, _PHRASES[kind])
            return Mismatch(kind, f"{copy.type_name} of length {copy.length:,}, expected {source.length:,}")
    if source.phonetic != copy.phonetic and None not in (source.phonetic, copy.phonetic):
        return Mismatch("definition", _PHRASES["definition"])
    if exact and source.inexact and source.inexact != copy.inexact:
        return Mismatch(source.parts[-1][0], f"its {source.inexact[0]} differ")
    return None if source.words == copy.words else _compare_words(source.words, copy.words)


def _compare_words(source: frozenset[bytes], copy: frozenset[bytes]) -> Mismatch:
    missing = source - copy
    words = missing or copy - source
    number, example = count(len(words), "word"), f"such as '{name_of(min(words)[:200])}'"
    if missing:
        return Mismatch("definition", f"lacks {number}, {example}")
    return Mismatch("extra", f"{number} not in the source, {example}")


def compare_documents(source: Collection[int], copy: int) -> Mismatch | None:
    """Compares the sizes of an index. Under writes, `source` has the sizes before and after the copy's."""
    if copy < min(source):
        return Mismatch("documents", f"{count(copy, 'document')}, expected {min(source):,}")
    if copy > max(source):
        return Mismatch("extra", f"{count(copy, 'document')}, but the source's has {max(source):,}")
    return None


def compare_expiry(source_ms: int, copy_ms: int, now_ms: int, tolerance_ms: int) -> Mismatch | None:
    """Compares two replies of PEXPIRETIME."""
    if abs(source_ms - copy_ms) <= tolerance_ms:
        return None
    found, expected = (
        "no TTL" if at < 0 else f"TTL {(at - now_ms) / 1000:,.3f} s" for at in (copy_ms, source_ms)
    )
    return Mismatch("ttl", f"{found}, expected {expected}")


class Definitions(NamedTuple):
    """What a node has besides keys. Unless it `is_complete`, its aliases and dictionaries are unknown."""

    contents: Mapping[tuple[Subject, bytes], ValueSummary]
    is_complete: bool = True
