"""A segment gives back exactly what was written, or an error."""

from dataclasses import replace
from itertools import accumulate, product

import pytest

from archive_folders import checkpoint, shard_file
from ctl.backup.plan.archive import segment
from ctl.backup.plan.archive.records import Branch, Chunk, Position, Record, Resync, ShardState
from ctl.backup.plan.archive.segment import SegmentCodec
from ctl.backup.plan.backup import BackupError, Settings

RECORDS: list[Record] = [
    Chunk(Position("a", 1 << 40), b"\xff\0\r\n"),
    checkpoint(1),
    checkpoint(2),
    checkpoint(3, "a gap"),
    checkpoint(4),
    Branch("b", Position("a", 5)),
    replace(checkpoint(5), shards=(ShardState("node", Position("b", 5), "0-9", "10"),)),
    Resync(shard_file("resync-1.rdb", 7)),
    Settings({"a": "on ~\udcff"}, {"hz": "5"}, 6),
    Chunk(Position("b", 5), bytes(30)),
]


def frames() -> list[bytes]:
    codec = SegmentCodec("archive", 7)
    return [codec.header(), *map(codec.encode, RECORDS), codec.end_mark()]


def decode(data: bytes, *, is_sealed: bool) -> list[Record]:
    return list(SegmentCodec("archive", 7).decode(data, is_sealed=is_sealed))


def test_records_survive() -> None:
    assert decode(b"".join(frames()), is_sealed=True) == RECORDS


@pytest.mark.parametrize("is_sealed", [True, False])
def test_every_flipped_bit_is_detected(is_sealed: bool) -> None:
    intact = b"".join(frames() if is_sealed else frames()[:-1])
    for offset, bit in product(range(len(intact)), range(8)):
        data = bytearray(intact)
        data[offset] ^= 1 << bit
        with pytest.raises(BackupError, match="damaged at byte"):
            decode(bytes(data), is_sealed=is_sealed)


def test_only_the_open_segment_may_be_cut_short() -> None:
    data = b"".join(frames())
    header, *ends = accumulate(map(len, frames()))
    for size in range(len(data)):
        with pytest.raises(BackupError, match="truncated"):
            decode(data[:size], is_sealed=size >= header)
        if size >= header:
            assert decode(data[:size], is_sealed=False) == RECORDS[: sum(end <= size for end in ends)]


def test_zeros_are_a_torn_tail_only_at_the_end() -> None:
    header, first, second, third, *_ = frames()
    assert decode(header + first + bytes(4096), is_sealed=False) == RECORDS[:1]
    with pytest.raises(BackupError):
        decode(header + first + bytes(len(second)) + third, is_sealed=False)


def test_a_dropped_or_repeated_frame_is_detected() -> None:
    intact = frames()
    for index, copies in product(range(len(intact)), (0, 2)):
        with pytest.raises(BackupError):
            decode(b"".join([*intact[:index], intact[index] * copies, *intact[index + 1 :]]), is_sealed=True)


@pytest.mark.parametrize(("archive", "number"), [("archive", 8), ("another", 7)])
def test_a_segment_in_the_wrong_place_is_refused(archive: str, number: int) -> None:
    with pytest.raises(BackupError, match="renamed, or belongs to another archive"):
        next(SegmentCodec(archive, number).decode(b"".join(frames()), is_sealed=True))


def test_a_newer_format_is_not_called_damage(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(segment, "FORMAT", 2)
        data = b"".join(frames())
    with pytest.raises(BackupError, match="has format 2, this ctl reads up to 1"):
        decode(data, is_sealed=True)


def test_an_idle_shard_costs_one_byte_per_checkpoint() -> None:
    codec, idle = SegmentCodec("archive", 7), replace(checkpoint(1), shards=checkpoint(1).shards * 100)
    codec.encode(idle)
    assert len(codec.encode(replace(idle, time_ms=2000))) < 125
