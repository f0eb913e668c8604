"""Which keys of a source are imported or verified, and into which databases they go."""

from collections.abc import Iterable
from dataclasses import dataclass

from ctl.errors import UsageError
from ctl.text import name_of, quoted
from node.engine.core.glob import glob_matches

MEMBER_TTLS = "KeyDB's TTLs of members"


@dataclass(frozen=True, slots=True)
class KeySelection:
    """Selects the keys that match one of `patterns` (any key, if there is none) and none of `excluded`.

    `databases` pairs each selected database of the source with the cluster's. Without pairs, every database
    is selected and keeps its number.
    """

    patterns: tuple[bytes, ...] = ()
    excluded: tuple[bytes, ...] = ()
    databases: tuple[tuple[int, int], ...] = ()

    @property
    def filters_keys(self) -> bool:
        return bool(self.patterns or self.excluded)

    def matches(self, key: bytes) -> bool:
        return (not self.patterns or _any_matches(self.patterns, key)) and not _any_matches(
            self.excluded, key
        )

    def target_db(self, db: int) -> int | None:
        """The cluster's database for the source's `db`; None if that is not selected."""
        if not self.databases:
            return db
        return next((target for source, target in self.databases if source == db), None)

    def lost_member_ttls(self, keys: Iterable[tuple[int, bytes]]) -> dict[str, str]:
        """What is left out and why, if any of these keys with KeyDB's TTLs of members is selected."""
        selected = [key for db, key in keys if self.target_db(db) is not None and self.matches(key)]
        if not selected:
            return {}
        return {MEMBER_TTLS: f"those members never expire, as in the key {name_of(min(selected))!r}"}

    def source_db(self, db: int) -> int | None:
        """The inverse of `target_db`."""
        if not self.databases:
            return db
        return next((source for source, target in self.databases if target == db), None)

    def __str__(self) -> str:
        """The options that give this selection, quoted for a shell; empty if everything is selected."""
        options = [f"--match {quoted(name_of(pattern))}" for pattern in self.patterns]
        options += [f"--exclude {quoted(name_of(pattern))}" for pattern in self.excluded]
        return " ".join([*options, *(f"--db {source}:{target}" for source, target in self.databases)])


EVERYTHING = KeySelection()


def _any_matches(patterns: Iterable[bytes], key: bytes) -> bool:
    # As in KEYS, a lone star also matches the empty key.
    return any(pattern == b"*" or glob_matches(pattern, key) for pattern in patterns)


def parse_databases(texts: Iterable[str], *, keeps_number: bool = False) -> tuple[tuple[int, int], ...]:
    """Parses the values of --db: `N:M`, or `N` for `N:0` (`N:N` if it `keeps_number`). Raises UsageError."""
    pairs: dict[int, int] = {}
    for text in texts:
        numbers = text.split(":") if ":" in text else [text, text if keeps_number else "0"]
        if len(numbers) != 2 or not all(each.isdecimal() and len(each) < 10 for each in numbers):
            raise UsageError(
                f"--db {quoted(text)} is not a database number",
                "--db 3:3 takes the source's database 3 as the cluster's 3, and --db 3:0 as its 0.",
            )
        source, target = map(int, numbers)
        if pairs.setdefault(source, target) != target:
            raise UsageError(f"--db maps database {source} to both {pairs[source]} and {target}")
        if others := [db for db in pairs if db != source and pairs[db] == target]:
            raise UsageError(
                f"--db maps both database {others[0]} and {source} to {target}, where keys could collide",
                f"Give each its own, such as --db {others[0]}:{others[0]} --db {source}:{source}.",
            )
    return tuple(sorted(pairs.items()))
