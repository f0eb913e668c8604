"""Finds compaction rules in payloads. Shards cannot keep a rule whose series are in different slots.

The layout is in node/engine/timeseries/files.pyx.
"""

from ctl.text import count, name_of
from node.formats.rdb.errors import RdbError
from node.formats.rdb.foreign import ModuleItems

SERIES = "type TSDB-TYPE"
NEEDS_ONE_SLOT = "both series need the same hash tag, or an unsharded database"
_HEAD_BYTES = 10  # the type code and the module's ID


def source_of(payload: bytes) -> bytes | None:
    """The series whose rule writes to this one, if there is one. RESTORE judges an unreadable payload."""
    items = ModuleItems(payload[_HEAD_BYTES:])
    try:
        items.string()
        items.integers(4)
        items.double()
        return items.string() if items.integers(3)[-1] else None
    except RdbError:
        return None


class RuleTracker:
    """Finds the rules of which only one series was written, because the other existed or was not selected."""

    def __init__(self) -> None:
        self.rules: list[tuple[int, bytes, bytes]] = []  # database, source, destination
        self.written: set[tuple[int, bytes]] = set()

    def notes(self) -> list[str]:
        broken = [
            (source, destination)
            for db, source, destination in self.rules
            if ((db, source) in self.written) != ((db, destination) in self.written)
        ]
        if not broken:
            return []
        source, destination = map(name_of, broken[0])
        return [
            f"Only one series of {count(len(broken), 'compaction rule')} was written, such as that from "
            f"{source!r} to {destination!r}. Check with TS.INFO whether it needs TS.CREATERULE again."
        ]
