"""The bytes of a segment: a header, records, and an end mark once it is sealed.

Each is a msgpack array in a frame:

    4 bytes   length of the payload
    4 bytes   CRC-32 of all payloads so far, so that frames cannot be dropped or reordered
    4 bytes   CRC-32 of these eight bytes, so that a damaged length does not pass for a torn tail
    payload

Most checkpoints differ from the previous one only in time and offsets, and are stored as those differences.
"""

import struct
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import asdict, astuple
from typing import Any

import msgpack

from ctl.backup.plan.archive.records import Branch, Checkpoint, Chunk, Position, Record, Resync, ShardState
from ctl.backup.plan.backup import BackupError, Settings, ShardFile

FORMAT = 1
KIND = "shoal-archive"
DAMAGED = "Earlier times can still be restored, and so can those after the next backup."

_FRAME = struct.Struct("<III")
_END, _CHUNK, _BRANCH, _RESYNC, _CHECKPOINT, _ADVANCE, _SETTINGS = range(7)


class NewerFormatError(BackupError):
    def __init__(self, file: str, number: int, known: int = FORMAT) -> None:
        super().__init__(
            f"{file} has format {number}, this ctl reads up to {known}",
            "It was made by a newer ctl: use that one.",
        )


def segment_name(number: int) -> str:
    return f"{number:012}.log"


def checkpoint_of(fields: Sequence[Any]) -> Checkpoint:
    """The inverse of `astuple`."""
    time_ms, within_ms, shards, *rest = fields
    states = tuple(ShardState(node_id, Position(*position), *slots) for node_id, position, *slots in shards)
    return Checkpoint(time_ms, within_ms, states, *rest)


def _advanced(previous: Checkpoint, elapsed_ms: int, within_ms: int, steps: Sequence[int]) -> Checkpoint:
    shards = tuple(
        ShardState(
            each.node_id,
            Position(each.position.replication_id, each.position.offset + step),
            each.slots,
            each.importing,
            each.has_unsharded,
        )
        if step
        else each
        for each, step in zip(previous.shards, steps, strict=True)
    )
    return Checkpoint(previous.time_ms + elapsed_ms, within_ms, shards)


class SegmentCodec:
    """Encodes or decodes one segment from its start. After decoding, it can encode further records.

    `size_bytes` counts the frames so far, without a decoded end mark.
    """

    def __init__(self, archive: str, number: int) -> None:
        self.name = segment_name(number)
        self.size_bytes = 0
        self.is_empty = True
        self._header = [KIND, FORMAT, archive, number]
        self._crc = 0
        self._previous: Checkpoint | None = None

    def header(self) -> bytes:
        return self._frame(self._header)

    def end_mark(self) -> bytes:
        return self._frame([_END])

    def encode(self, record: Record) -> bytes:
        self.is_empty = False
        match record:
            case Chunk(start, data):
                return self._frame([_CHUNK, start.replication_id, start.offset, data])
            case Branch(replication_id, parent):
                return self._frame([_BRANCH, replication_id, parent.replication_id, parent.offset])
            case Resync(shard):
                return self._frame([_RESYNC, asdict(shard)])
            case Settings():
                return self._frame([_SETTINGS, record.encode()])
            case Checkpoint():
                return self._frame(self._checkpoint_fields(record))

    def _checkpoint_fields(self, checkpoint: Checkpoint) -> list[Any]:
        previous, self._previous = self._previous, checkpoint
        if previous is not None and len(previous.shards) == len(checkpoint.shards):
            pairs = zip(previous.shards, checkpoint.shards, strict=True)
            steps = [new.position.offset - old.position.offset for old, new in pairs]
            difference = (checkpoint.time_ms - previous.time_ms, checkpoint.within_ms, steps)
            if _advanced(previous, *difference) == checkpoint:
                return [_ADVANCE, *difference]
        return [_CHECKPOINT, *astuple(checkpoint)]

    def _frame(self, fields: list[Any]) -> bytes:
        payload: bytes = msgpack.packb(fields, unicode_errors="backslashreplace")
        self._crc = zlib.crc32(payload, self._crc)
        self.size_bytes += _FRAME.size + len(payload)
        guard = zlib.crc32(struct.pack("<II", len(payload), self._crc))
        return _FRAME.pack(len(payload), self._crc, guard) + payload

    def decode(self, data: bytes, *, is_sealed: bool) -> Iterator[Record]:
        """Yields the records before any damage, then raises BackupError.

        An open segment may end in part of a frame, or in the zeros that a power failure leaves.
        """
        view = memoryview(data)
        while (start := self.size_bytes) + _FRAME.size <= len(data):
            length, crc, guard = _FRAME.unpack_from(data, start)
            if zlib.crc32(view[start : start + 8]) != guard:
                if data.count(0, start) == len(data) - start:
                    break
                raise self._damaged("the checksum does not match")
            if (end := start + _FRAME.size + length) > len(data):
                break
            payload = view[end - length : end]
            if zlib.crc32(payload, self._crc) != crc:
                raise self._damaged("the checksum does not match")
            record = self._parse(payload)
            if start and record is None:
                if end < len(data):
                    raise self._damaged("data follows the end mark")
                return
            self._crc, self.size_bytes = crc, end
            if record is not None:
                self.is_empty = False
                yield record
        if is_sealed or not self.size_bytes:
            raise self._damaged("it is truncated")

    def _parse(self, payload: memoryview) -> Record | None:
        """None for the header and the end mark."""
        try:
            tag, *fields = msgpack.unpackb(payload)
            if not self.size_bytes:
                self._check_header(tag, *fields)
            elif tag != _END:
                return self._record(tag, fields)
        except (ValueError, TypeError, IndexError, msgpack.UnpackException) as error:
            raise self._damaged(f"invalid record ({error})") from error
        return None

    def _check_header(self, kind: str, number: int, *identity: object) -> None:
        if kind == KIND and number > FORMAT:
            raise NewerFormatError(f"segment {self.name}", number)
        if [kind, number, *identity] != self._header:
            raise BackupError(f"segment {self.name} was renamed, or belongs to another archive", DAMAGED)

    def _record(self, tag: int, fields: list[Any]) -> Record:
        if tag == _CHUNK:
            return Chunk(Position(fields[0], fields[1]), fields[2])
        if tag == _BRANCH:
            return Branch(fields[0], Position(fields[1], fields[2]))
        if tag == _RESYNC:
            return Resync(ShardFile(**fields[0]))
        if tag == _SETTINGS:
            return Settings.decode(fields[0])
        if tag == _CHECKPOINT:
            self._previous = checkpoint_of(fields)
        elif tag == _ADVANCE and self._previous is not None:
            self._previous = _advanced(self._previous, *fields)
        else:
            raise ValueError(f"type {tag!r}")
        return self._previous

    def _damaged(self, reason: str) -> BackupError:
        return BackupError(f"segment {self.name} is damaged at byte {self.size_bytes:,}: {reason}", DAMAGED)
