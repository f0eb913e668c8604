"""`shoal-node check-rdb FILE`: reads a file as a node would, and reports its contents.

The records before the keys are printed as they are read, each with its offset. Then come the number of keys
of each type, and how the file ends. Values that only other servers support are counted by type name: a node
skips their keys with rdb-skip-module-values, and refuses the file otherwise. Damage is reported with the
offset where reading failed, and what had been read until then.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import cast

from node.base.plurals import plural
from node.dataset.value_types import Value, type_name
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import (
    HEADER_BYTES,
    Aux,
    End,
    ForeignKey,
    Function,
    Item,
    Key,
    RdbReader,
    ResizeDb,
    SelectDb,
    SlotImport,
    SlotInfo,
    Strings,
)
from node.formats.rdb.foreign import KEYDB_FIELDS, MEMBER_TTL, TEMPLATE_FIELD, ModuleAux
from node.formats.rdb.search import read_definitions

_PIECE_BYTES = 1 << 20
_SHOWN_BYTES = 200

Say = Callable[[str], None]


def check_file(path: str, say: Say) -> int:
    """Reports its findings line by line; returns the exit status: 1 for a file that cannot be loaded."""
    say(f"[offset 0] Checking RDB file {path}")
    check = _Check(say)
    try:
        with open(path, "rb", buffering=0) as file:
            check.read(iter(lambda: file.read(_PIECE_BYTES), b""))
    except OSError as error:
        say(f"Cannot read {path}: {error.strerror}")
        return 1
    except RdbError as error:
        say("--- RDB ERROR DETECTED ---")
        say(f"[offset {error.offset}] {error.text}{error.where}")
        check.say_where()
        check.say_counts()
        return 1
    check.say_counts()
    return int(bool(check.foreign))


class _Check:
    def __init__(self, say: Say) -> None:
        self._say = say
        self._reader = RdbReader(batches=True)
        self._now_ms = time.time_ns() // 1_000_000
        self._types: Counter[str] = Counter()
        self.foreign: Counter[str] = Counter()
        self._databases: set[int] = set()
        self._last_key: tuple[bytes, int] | None = None
        self._slots = 0
        self._member_ttls = 0
        self._expiring = 0
        self._expired = 0

    def read(self, pieces: Iterator[bytes]) -> None:
        """Reads and checks the file. Raises RdbError."""
        reader = self._reader
        for piece in pieces:
            self._take(reader.feed(piece))
            if reader.ended:
                break
        self._take(reader.close())
        left = len(reader.rest) + sum(map(len, pieces))
        if left:
            self._say(f"[info] Ignoring {plural(left, 'byte')} after the end marker")

    def _take(self, items: Iterator[Item]) -> None:
        reader = self._reader
        while True:
            offset = max(reader.offset, HEADER_BYTES)
            item = next(items, None)
            if item is None:
                return
            self._record(item, offset)

    def _record(self, item: Item, offset: int) -> None:
        match item:
            case Strings(keys=keys):
                self._types["string"] += len(keys)
                self._last_key = keys[-1], item.db
            case Key():
                self._record_key(item)
            case Aux(name=name) if name in KEYDB_FIELDS:
                self._member_ttls += name == MEMBER_TTL
            case Aux(name=name, value=value) if name != TEMPLATE_FIELD:
                self._say(f"[offset {offset}] AUX FIELD {_shown(name)} = '{_shown(value)}'")
            case ModuleAux(name=name, version=version):
                self._say(f"[offset {offset}] Data of the module type {_shown(name)}, version {version}")
                for loss in read_definitions(item).losses:
                    self._say(f"[info] A node needs rdb-skip-module-values yes, because {loss}")
            case SelectDb(db=db) if db not in self._databases:  # their keys may alternate
                self._databases.add(db)
                self._say(f"[offset {offset}] Selecting DB ID {db}")
            case ResizeDb(key_count=keys, expire_count=expiring):
                self._say(f"[offset {offset}] {plural(keys, 'key')} announced, {expiring} with an expiry")
            case SlotInfo():
                self._slots += 1
            case SlotImport(slots=slots):
                count = plural(len(slots), "slot")
                self._say(f"[offset {offset}] Unfinished import of {count}: a node drops those keys")
            case ForeignKey(key=key, kind=kind):
                self.foreign[kind] += 1
                self._last_key = key, item.db
            case Function(code=code):
                first = code.split(b"\n", 1)[0]
                self._say(f"[offset {offset}] Function library, {len(code)} bytes: {_shown(first)}")
            case End(checked=checked):
                text = "Checksum OK" if checked else "The file has no checksum"
                self._say(f"[offset {offset}] {text}")
                self._say(f"[offset {self._reader.offset}] RDB looks OK")

    def _record_key(self, item: Key) -> None:
        self._types[type_name(cast(Value, item.value)).decode()] += 1
        self._last_key = item.key, item.db
        if item.expire_at_ms is not None:
            self._expiring += 1
            self._expired += item.expire_at_ms < self._now_ms

    def say_where(self) -> None:
        if self._last_key is not None:
            key, db = self._last_key
            self._say(f"[info] Last key read: '{_shown(key)}' of database {db}")

    def say_counts(self) -> None:
        types = ", ".join(f"{count} of type {name}" for name, count in sorted(self._types.items()))
        self._say(f"[info] {self._types.total()} keys read{': ' if types else ''}{types}")
        self._say(f"[info] {plural(self._expiring, 'key')} with an expiry")
        self._say(f"[info] {plural(self._expired, 'key')} already expired")
        for kind, count in sorted(self.foreign.items()):
            self._say(
                f"[info] {plural(count, 'key')} of {kind}: a node skips such keys "
                "with rdb-skip-module-values yes, and otherwise refuses the file"
            )
        if self._member_ttls:
            self._say(
                f"[info] {plural(self._member_ttls, 'member')} with a TTL of KeyDB, which a node ignores"
            )
        if self._slots:
            self._say(f"[info] Size hints for {plural(self._slots, 'slot')}")


def _shown(data: bytes) -> str:
    return data[:_SHOWN_BYTES].decode("utf-8", "backslashreplace")
