"""A drill's records in a file, written as they happen.

The file is a stream of MessagePack values. After the signature, every second value is the CRC-64 of all the
records so far:

    "shoal-drill-history" 1                 the signature and the version of the format
    {"drill": {…}, "limits": {…}, …}  crc   the `DrillSetup`
    ["write", "clients", …]  crc            a record: its kind, then the fields of its class in their order

Format 2 adds the records `destroyed` and `restored`. Drills without them write format 1, for older readers.

Each record is handed to the kernel at once, so it survives a killed ctl. A file that ends in the middle of a
record is read up to the one before.
"""

from collections.abc import Callable, Iterator
from dataclasses import asdict, fields
from pathlib import Path
from typing import Any

import crcmod
import msgpack

from ctl.drill.plan.drill import DrillSummary
from ctl.drill.plan.history import Read, Write, WriteOutcome
from ctl.drill.plan.records import (
    ClientError,
    CompletedWrite,
    DrillRecords,
    DrillSetup,
    FinalValue,
    NodeDestroyed,
    Record,
    RedundancyRestored,
    StageReached,
    VerdictNote,
    Writer,
)
from ctl.drill.plan.report import DrillLimits
from ctl.drill.plan.timeline import TimelineEvent
from ctl.errors import CtlError

SIGNATURE: bytes = msgpack.packb("shoal-drill-history")
FORMATS = (1, 2)

crc64: Callable[[bytes, int], int] = crcmod.mkCrcFun(0x1AD93D23594C935A9, initCrc=0, rev=True)
"""With the polynomial of RDB files."""

_CLASSES: dict[str, type[Record]] = {
    "read": Read,
    "error": ClientError,
    "mark": TimelineEvent,
    "final": FinalValue,
    "note": VerdictNote,
    "reached": StageReached,
    "destroyed": NodeDestroyed,
    "restored": RedundancyRestored,
}
_KINDS = {kind: name for name, kind in _CLASSES.items()}


class HistoryFile:
    """Appends records to a new file. A drill must go on to heal its fault whatever happens to the file, so
    `append` raises nothing: it stops writing and sets `failure`.
    """

    def __init__(self, path: Path, setup: DrillSetup) -> None:
        """Creates the file. Raises CtlError."""
        self.failure: CtlError | None = None
        self._path = path
        self._packer = msgpack.Packer(unicode_errors="backslashreplace")
        self._crc = 0
        try:
            self._file = path.open("wb", buffering=0)
        except OSError as error:
            raise CtlError(f"cannot write {path}: {error.strerror}") from error
        version = 2 if setup.drill.kind == "replace-nodes" else 1
        if failure := self._write(SIGNATURE + self._packer.pack(version) + self._checked(asdict(setup))):
            self.close()
            raise failure

    def append(self, record: Record) -> None:
        if self.failure is None:
            self.failure = self._write(self._checked(_encoded(record)))

    def close(self) -> None:
        self._file.close()

    def _checked(self, value: object) -> bytes:
        packed: bytes = self._packer.pack(value)
        self._crc = crc64(packed, self._crc)
        return packed + bytes(self._packer.pack(self._crc))

    def _write(self, data: bytes) -> CtlError | None:
        try:
            while data:
                data = data[self._file.write(data) :]
        except OSError as error:
            return CtlError(f"cannot write {self._path}: {error.strerror}")
        return None


def _encoded(record: Record) -> list[object]:
    if isinstance(record, CompletedWrite):
        w = record.write
        of_write = [w.key, w.number, w.sent_ms, w.done_ms, w.outcome.value, w.replaced, w.node]
        return ["write", record.clients, record.shard, *of_write]
    return [_KINDS[type(record)], *(getattr(record, field.name) for field in fields(record))]


def _decoded(kind: str, *values: Any) -> Record:
    if kind == "write":
        clients, shard, key, number, sent_ms, done_ms, outcome, replaced, node = values
        return CompletedWrite(
            clients, shard, Write(key, number, sent_ms, done_ms, WriteOutcome(outcome), replaced, node)
        )
    return _CLASSES[kind](*values)


def _setup(found: dict[str, Any]) -> DrillSetup:
    parts: dict[str, Any] = {
        "drill": DrillSummary(**found["drill"]),
        "writers": tuple(Writer(**each) for each in found["writers"]),
        "limits": DrillLimits(**found["limits"]),
    }
    return DrillSetup(**found | parts)


def read_history(path: Path) -> DrillRecords:
    """All complete records of a file. Raises CtlError."""
    try:
        with path.open("rb") as file:
            if file.read(len(SIGNATURE)) != SIGNATURE:
                raise CtlError(
                    f"{path} is not the history of a drill", "`ctl drill kill --history FILE` writes one."
                )
            version, data = file.read(1), file.read()
    except OSError as error:
        raise CtlError(f"cannot read {path}: {error.strerror}") from error
    if version and version[0] not in FORMATS:
        raise CtlError(
            f"{path} has format {version[0]}, and this ctl reads formats up to {FORMATS[-1]}",
            "Use the version of ctl that ran the drill, or a newer one.",
        )
    values = _checked_values(data)
    valid_bytes = 0
    try:
        if (first := next(values, None)) is None:
            raise CtlError(f"{path} ends within its header", "There is nothing to report.")
        records, valid_bytes = DrillRecords(_setup(first)), 1
        for value in values:
            records.add(_decoded(*value))
            valid_bytes += 1
    except (ValueError, TypeError, KeyError, msgpack.UnpackException) as error:
        raise CtlError(f"{path} is damaged in record {valid_bytes + 1:,}") from error
    return records


def _checked_values(data: bytes) -> Iterator[Any]:
    """The values that are followed by their checksum. Raises ValueError if one is wrong."""
    unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=len(data) + (1 << 20))
    unpacker.feed(data)
    crc = 0
    while True:
        start = unpacker.tell()
        try:
            value = unpacker.unpack()
            crc = crc64(data[start : unpacker.tell()], crc)
            stored = unpacker.unpack()
        except msgpack.OutOfData:
            return
        if stored != crc:
            raise ValueError("the checksum does not match")
        yield value
