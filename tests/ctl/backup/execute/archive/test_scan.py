"""Flushes and key changes in made-up logs, for the orders of events that real nodes rarely produce."""

from collections import Counter
from dataclasses import fields, replace
from types import SimpleNamespace

import pytest

from ctl.backup.execute.archive import history, scan
from ctl.backup.plan.archive.flushes import GROUP_WITHIN_MS, FlushGrouper
from ctl.backup.plan.archive.index import ArchiveIndex, StartingPoint
from ctl.backup.plan.archive.intervals import StreamMap
from ctl.backup.plan.archive.key_changes import KeyTracker
from ctl.backup.plan.archive.moment import blind_spots, moment_before
from ctl.backup.plan.archive.records import Branch, Checkpoint, Chunk, Position, Resync, ShardState
from ctl.backup.plan.backup import BackupError, ShardFile
from node.resp.client import encode_command

BEFORE_MOVE, AFTER_MOVE = {"a": "0-1", "b": "2"}, {"a": "1", "b": "0,2"}  # the key `k` is in slot 0
ESTABLISH = "CLUSTER SYNCSLOTS ESTABLISH SOURCE a NAME job SLOTSRANGE 0 0"
FINISH = "CLUSTER SYNCSLOTS FINISH STATE success NAME job"


def base(stream, offset=0):
    unused = dict.fromkeys(each.name for each in fields(ShardFile))
    return ShardFile(**unused | {"replication_id": stream, "offset": offset})


def text_of(command):
    return b" ".join([command.name.upper(), *command.argv[1:]]).decode()


class Log:
    """Starts with a checkpoint at time 0. Streams and their nodes have the same names."""

    def __init__(self, chunk_bytes):
        self.records, self.ends, self.index = [], Counter(), ArchiveIndex((StartingPoint("", 1, 0),))
        self._chunk_bytes, self._slots = chunk_bytes, BEFORE_MOVE
        self.write("a", "SELECT 0")
        self.write("b", "SELECT 0")
        self.checkpoint(0)

    def write(self, stream, *commands):
        data = b"".join(encode_command(each.split(" ")) for each in commands)
        for at in range(0, len(data), self._chunk_bytes):
            self.records.append(
                Chunk(Position(stream, self.ends[stream] + at), data[at : at + self._chunk_bytes])
            )
        self.ends[stream] += len(data)
        return Position(stream, self.ends[stream])

    def branch(self, stream, parent):
        self.records.append(Branch(stream, parent))
        self.ends[stream] = parent.offset

    def checkpoint(self, time_ms, slots=None, importer="", gap="", **offsets):
        self._slots = slots or self._slots
        states = (
            ShardState(
                name, Position(name, offsets.get(name, self.ends[name])), owned, "0" * (name == importer)
            )
            for name, owned in self._slots.items()
        )
        self.records.append(Checkpoint(time_ms, 0, tuple(states), gap))
        self.index = self.index.with_checkpoint(self.records[-1])

    def intervals(self, key):
        streams = StreamMap(map(base, "abc"))
        for record in self.records:
            streams.add(record)
        streams.finish()
        scanner = scan.LogScanner(streams, self.index.periods, scan.Query({}, key, 0 if key else None))
        return list(filter(None, [*map(scanner.add, self.records), scanner.finish()]))

    def flushes(self):
        grouper = FlushGrouper()
        return [flush for each in self.intervals(None) for flush in grouper.add(each)] + grouper.finish()

    def changes(self):
        tracker = KeyTracker(0, 0)
        return [
            f"{before_ms} {text_of(command)}{' lost' * command.is_lost}"
            for each in self.intervals(b"k")
            for before_ms, _, command in tracker.changes(each)
        ]


@pytest.fixture(params=[7, 10_000])
def log(request):
    return Log(chunk_bytes=request.param)


def test_a_command_is_dated_by_offsets_and_not_by_its_place_in_the_log(log):
    first = log.write("a", "SET k 1")
    log.write("a", "SET other 1", "SET k 2")
    log.checkpoint(1, a=first.offset)
    log.checkpoint(2, a=first.offset)
    log.checkpoint(3)
    log.write("a", "SET k 3")
    assert log.changes() == ["0 SET k 1", "2 SET k 2", "3 SET k 3"]


def test_a_flush_is_cut_before_its_command_or_transaction(log):
    disguised = "SET x " + encode_command(["FLUSHALL"]).decode()
    size = len(encode_command(disguised.split(" ")))
    cuts = {name: Position(name, log.ends[name] + size) for name in "ab"}
    log.write("a", disguised, "FlushAll ASYNC", "SET y 1")
    log.checkpoint(1)
    log.write("b", disguised, "MULTI", "SET z 1", "flushall", "EXEC")
    log.checkpoint(2)
    [flush] = log.flushes()
    assert (flush.before_ms, flush.after_ms, flush.cuts) == (0, 2, cuts)


def test_repeated_and_distant_flushes_are_separate(log):
    for stream in "ab":
        log.write(stream, "FLUSHDB", "FLUSHDB", "SELECT 3", "FLUSHDB", "SWAPDB 2 1")
    log.write("a", "FLUSHALL")
    log.checkpoint(1)
    log.checkpoint(2 + GROUP_WITHIN_MS)
    log.write("b", "FLUSHALL")
    assert [(each.databases, len(each.shards)) for each in log.flushes()] == [
        ((0,), 2), ((0,), 2), ((3,), 2), ((1, 2), 2), ((), 1), ((), 1),
    ]  # fmt: skip
    assert log.changes() == ["0 FLUSHDB"]


@pytest.mark.parametrize("order", ["ab", "ba", "a|b", "b|a"])
def test_a_flush_of_all_shards_does_not_complete_an_earlier_one(log, order):
    log.write("a", "FLUSHALL")
    log.checkpoint(1)
    log.checkpoint(5)
    for stream in order:
        log.checkpoint(6) if stream == "|" else log.write(stream, "FLUSHALL")
    assert [(each.before_ms, len(each.shards)) for each in log.flushes()] == [(0, 1), (5, 2)]


def test_a_flush_does_not_change_a_key_that_is_known_to_be_gone(log):
    log.write("a", "DEL k", "FLUSHALL", "SET k 1", "FLUSHDB")
    log.checkpoint(1)
    log.checkpoint(2, gap="ctl was stopped")
    log.write("a", "FLUSHALL")
    log.checkpoint(3)
    assert log.changes() == ["0 DEL k", "0 SET k 1", "0 FLUSHDB", "2 FLUSHALL"]


def test_flushing_a_node_without_slots_is_no_flush(log):
    log.write("c", "FLUSHALL")
    log.checkpoint(1)
    assert log.flushes() == []
    log.checkpoint(2, {"a": "1", "b": "2", "c": "0"})
    assert log.flushes() == log.changes() == []


@pytest.mark.parametrize("command", ["CLUSTER FLUSHSLOT 0", "TRIMSLOTS RANGES 1 0 0"])
def test_a_slot_flush_counts_only_if_the_slot_stays(log, command):
    log.write("a", command)
    log.checkpoint(1, AFTER_MOVE)
    log.write("b", command)
    log.checkpoint(2)
    assert [(each.before_ms, list(each.slots)) for each in log.flushes()] == [(1, [0])]
    assert log.changes() == [f"1 {command}"]


def test_commands_that_a_failover_lost_are_marked(log):
    replicated = log.write("a", "SET k 1")
    log.write("a", "SET k 2")
    log.checkpoint(1)
    log.write("a", "FLUSHALL")
    log.branch("promoted", replicated)
    log.write("promoted", "SET k 3")
    log.checkpoint(2, {"promoted": "0-1", "b": "2"}, gap="a failed")
    assert log.changes() == ["0 SET k 1", "0 SET k 2 lost", "1 FLUSHALL lost", "1 SET k 3"]
    assert log.flushes()[0].lost == {"a"}


def test_a_replica_that_leaves_to_form_a_shard_loses_nothing(log):
    log.branch("new", log.write("a", "PING"))
    log.write("a", "SET k 1")
    log.checkpoint(1, {"a": "0", "new": "1", "b": "2"})
    assert log.changes() == ["0 SET k 1"]


def test_a_resync_may_follow_the_bytes_that_depend_on_it(log):
    snapshot = log.write("new", "SET k 1")
    log.write("new", "DEL k")
    log.records.append(Resync(base("new", snapshot.offset)))
    log.checkpoint(1, {"new": "0-1", "b": "2"}, gap="a restarted")
    assert log.changes() == ["0 DEL k"]


@pytest.mark.parametrize("checkpoints", range(4))
def test_a_key_by_key_move_hides_only_its_own_commands(log, checkpoints):
    log.write("b", "MULTI", "RESTORE-ASKING k 0 payload", "HPEXPIREAT k 1 FIELDS 1 f", "EXEC")
    log.write("a", "DEL k", "HSET k f 1")
    if checkpoints & 1:
        log.checkpoint(1, importer="b")
    log.write("a", "DEL other k")
    if checkpoints & 2:
        log.checkpoint(2, importer="b")
    log.write("b", "UNLINK k")
    log.checkpoint(3, AFTER_MOVE)
    assert [each[2:] for each in log.changes()] == ["DEL k", "HSET k f 1", "UNLINK k"]


@pytest.mark.parametrize("checkpoints", range(4))
def test_an_atomic_move_hides_only_its_own_commands(log, checkpoints):
    log.write("b", ESTABLISH, "SET k 1", "INCR k")
    log.write("a", "INCR k")
    if checkpoints & 1:
        log.checkpoint(1)
    log.write("b", FINISH, "DECR k")
    if checkpoints & 2:
        log.checkpoint(2, AFTER_MOVE)
    log.write("a", "DEL k")
    log.checkpoint(3, AFTER_MOVE)
    assert [each[2:] for each in log.changes()] == ["INCR k", "DECR k"]


@pytest.mark.parametrize("on_target", [[], [ESTABLISH, "SET k 1", "DEL k", FINISH]])
def test_a_deletion_just_before_the_handover_is_a_change(log, on_target):
    log.write("a", "DEL k")
    log.write("b", *on_target)
    log.checkpoint(1, AFTER_MOVE)
    assert log.changes() == ["0 DEL k"]


def test_a_key_may_move_away_and_back_within_a_gap(log):
    log.write("a", "DEL k", "RESTORE-ASKING k 0 payload")
    log.write("b", "RESTORE-ASKING k 0 payload", "INCR k", "DEL k")
    log.checkpoint(1, gap="ctl was stopped")
    assert log.changes() == ["0 INCR k"]


def test_a_node_that_was_read_twice_is_dated_by_the_reading_with_the_slot(log):
    earlier = log.ends["a"]
    later = ShardState("a", log.write("a", "DEL k"), "", importing="2")
    log.checkpoint(1, importer="b", a=earlier)
    log.records[-1] = replace(log.records[-1], shards=(*log.records[-1].shards, later))
    log.write("b", "RESTORE-ASKING k 0 payload")
    log.checkpoint(2, AFTER_MOVE)
    assert log.changes() == []


def test_a_key_from_another_cluster_is_a_change(log):
    log.write("a", "RESTORE-ASKING k 0 payload")
    log.checkpoint(1)
    assert log.changes() == ["0 RESTORE-ASKING k 0 payload"]


def test_commands_do_not_pile_up_in_a_long_gap(log, monkeypatch):
    monkeypatch.setattr(scan, "MAX_WAITING_ARGUMENTS", 10)
    for _ in range(50):
        log.write("a", "INCR k")
    log.checkpoint(1, gap="b failed")
    assert max(len(each.commands) for each in log.intervals(b"k")) == 6
    assert log.changes() == ["0 INCR k"] * 50


def test_an_invalid_stream_is_an_error(log):
    log.records.append(Chunk(log.write("a"), b"*1\r\n:1\r\n"))
    with pytest.raises(BackupError, match="invalid command"):
        log.flushes()


def test_a_flush_is_cut_exactly_across_a_failover_but_not_across_a_move(log):
    log.branch("promoted", log.write("a", "SET k 1"))
    cut = log.write("promoted", "SET k 2")
    log.write("promoted", "FLUSHALL")
    log.checkpoint(1, {"promoted": "1", "b": "0,2"})
    [flush] = log.flushes()
    positions = {each.slots: each.position for each in moment_before(flush, [], 1, only_flushed=True).shards}
    assert positions == {"1": cut, "0": flush.before.shards[0].position}


async def test_a_flush_that_a_failover_has_undone_is_not_the_latest(log, monkeypatch):
    async def flushes(*_):
        for each in log.flushes():
            yield each

    kept = log.write("a", "FLUSHALL")
    log.checkpoint(1)
    log.write("a", "FLUSHDB")
    log.branch("promoted", kept)
    log.checkpoint(2, {"promoted": "0-1", "b": "2"})
    monkeypatch.setattr(history, "flushes", flushes)
    [latest] = await history.find_flushes(SimpleNamespace(index=log.index), None, {})
    assert latest.command == "FLUSHALL"


def test_a_gap_may_hide_the_rest_of_a_flush(log):
    log.write("a", "FLUSHALL")
    log.checkpoint(5000, gap="b was copied anew")
    [flush] = log.flushes()
    for after_ms in (None, 0):
        [note] = blind_spots(flush, log.index, after_ms, 5000)
        assert "gap from" in note


def test_only_the_time_that_was_searched_can_hide_a_flush(log):
    log.checkpoint(5000, gap="ctl was stopped")
    for stream in "ab":
        log.write(stream, "FLUSHALL")
    log.checkpoint(5001)
    [flush] = log.flushes()
    assert blind_spots(flush, log.index, None, 5001) == blind_spots(flush, log.index, 5000, 9000) == []
    assert "gap from" in blind_spots(flush, log.index, 0, 5001)[0]
    assert "ends at" in blind_spots(flush, log.index, None, 5002)[0]


@pytest.mark.parametrize("missed_bytes", [3, 14, 20, 31])
def test_a_promoted_replica_may_supply_the_rest_of_a_command(log, missed_bytes):
    cut = log.write("a", "SELECT 3")
    data = b"".join(encode_command([each]) for each in ("MULTI", "FLUSHDB", "EXEC"))
    offset = cut.offset + len(data) - missed_bytes
    log.records.append(Chunk(cut, data[:-missed_bytes]))
    log.branch("promoted", Position("a", offset))
    log.records.append(Chunk(Position("promoted", offset), data[-missed_bytes:]))
    log.checkpoint(1, {"promoted": "0-1", "b": "2"}, promoted=offset + missed_bytes)
    assert [(each.databases, each.cuts) for each in log.flushes()] == [((3,), {"a": cut})]
