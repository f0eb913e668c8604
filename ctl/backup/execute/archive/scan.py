"""Finds commands in an archive's log, and dates each by the checkpoints around it.

The log is read twice. Only later records tell where a stream can be parsed from, and which of its bytes a
failover has lost, so a quick first pass collects that in a `StreamMap`. The second pass parses the streams.
A command then waits for the first checkpoint that includes it, which need not be the next in the log.
"""

import sys
from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import hiredis

from ctl.backup.plan.archive.index import Period
from ctl.backup.plan.archive.intervals import KEYLESS, Interval, LoggedCommand, StreamMap
from ctl.backup.plan.archive.records import Checkpoint, Chunk, Position, Record, ShardState
from ctl.backup.plan.archive.segment import DAMAGED
from ctl.backup.plan.backup import BackupError, ShardFile
from ctl.backup.plan.stream import Argv, database
from ctl.snapshot import slots_of
from node.formats.stream_marks import FLUSHED_SLOT
from node.resp.request import RequestParser

KEPT_ARGUMENT_BYTES = 200
MAX_WAITING_ARGUMENTS = 500_000


class Query(NamedTuple):
    """`original_names` undoes rename-command, in lower case. `slot` is that of `key`."""

    original_names: Mapping[bytes, bytes]
    key: bytes | None = None
    slot: int | None = None


class _StreamParser:
    """Parses one stream from the start of a command."""

    def __init__(self, start: Position, db: int | ShardFile, streams: StreamMap, query: Query) -> None:
        self.end = start.offset
        self.db = db
        self._stream = start.replication_id
        self._shard = streams.shard_of(self._stream)
        self._lost_from = streams.lost_from.get(self._stream, sys.maxsize)
        self._key = query.key
        self._original_names = query.original_names
        self._parser = RequestParser()
        self._ordinary: set[bytes] = set()  # names as they were spelled, to spare a lower() per command
        self._transaction: int | None = None
        self._partial = bytearray()  # the command that has not ended yet
        self._parents = list(streams.ancestors(self._stream))

    def continue_from(self, parent: _StreamParser) -> None:
        """A promoted replica first supplies what the archiver has missed of its primary's stream."""
        self.db, self._transaction, self._partial = parent.db, parent._transaction, parent._partial.copy()
        self._parser.feed(bytes(self._partial))

    def feed(self, data: bytes) -> Iterator[LoggedCommand]:
        start = self.end - self._parser.pending_bytes()
        self.end += len(data)
        commands, key, ordinary = self._parser.feed(data), self._key, self._ordinary
        if self._parser.error is not None:
            raise BackupError(f"stream {self._stream} has an invalid command after offset {start}", DAMAGED)
        self._partial += data
        del self._partial[: len(self._partial) - self._parser.pending_bytes()]
        offsets, multi = _Offsets(commands, start), None
        for at in [at for at, argv in enumerate(commands) if argv[0] not in ordinary or key in argv]:
            argv = commands[at]
            name = argv[0].lower()
            name = self._original_names.get(name, name)
            if name == b"ping" and key is None and argv[-1].startswith(FLUSHED_SLOT):
                name, argv = b"cluster", [b"CLUSTER", b"FLUSHSLOT", argv[-1].removeprefix(FLUSHED_SLOT)]
            if name == b"select":
                self.db = database(argv[1])
            elif name in (b"multi", b"exec"):
                self._transaction, multi = None, at if name == b"multi" else None
            elif name in KEYLESS or key in argv[1:]:
                if multi is not None:
                    self._transaction = offsets.of(multi)
                yield self._logged(
                    name, argv, offsets.of(at) if self._transaction is None else self._transaction
                )
            elif name != b"ping":
                ordinary.add(argv[0])
        if multi is not None:
            self._transaction = offsets.of(multi)

    def _logged(self, name: bytes, argv: Argv, offset: int) -> LoggedCommand:
        if name not in KEYLESS:
            limit = len(self._key or b"") + KEPT_ARGUMENT_BYTES  # a cut value must not equal the key
            argv = [name, *(arg[:limit] for arg in argv[1:])]
        streams = [self._stream, *(each.replication_id for each in self._parents if offset < each.offset)]
        start, in_transaction = Position(streams[-1], offset), self._transaction is not None
        return LoggedCommand(
            self._shard, start, self.db, name, argv, in_transaction, offset >= self._lost_from
        )


class _Offsets:
    """The offsets of parsed commands, in ascending order. They cost more than parsing, and few are needed."""

    def __init__(self, commands: Sequence[Argv], start: int) -> None:
        self._commands, self._index, self._offset = commands, 0, start

    def of(self, index: int) -> int:
        skipped: Iterator[Any] = map(tuple, self._commands[self._index : index])
        self._offset += len(b"".join(map(hiredis.pack_command, skipped)))
        self._index = index
        return self._offset


class LogScanner:
    """Finds flushes, CLUSTER commands, and all commands that have the query's key as an argument."""

    def __init__(self, streams: StreamMap, periods: Sequence[Period], query: Query) -> None:
        self._streams = streams
        self._periods = deque(periods)
        self._query = query
        self._parsers: dict[str, _StreamParser] = {}
        self._waiting: dict[str, deque[LoggedCommand]] = defaultdict(deque)
        self._waiting_arguments = 0
        self._before: Checkpoint | None = None

    def add(self, record: Record) -> Interval | None:
        """Raises BackupError."""
        if isinstance(record, Checkpoint):
            return self._add_checkpoint(record)
        if isinstance(record, Chunk):
            for command in self._parse(record):
                self._waiting[record.start.replication_id].append(command)
                self._waiting_arguments += len(command.argv)
            if self._waiting_arguments > MAX_WAITING_ARGUMENTS:
                return self._interval(None, True, dict.fromkeys(self._waiting, sys.maxsize))
        return None

    def finish(self) -> Interval | None:
        """The commands after the last checkpoint."""
        return self._interval(None, True, self._everything_of(self._before))

    def _parse(self, chunk: Chunk) -> Iterator[LoggedCommand]:
        stream, offset = chunk.start.replication_id, chunk.start.offset
        parser = self._parsers.get(stream)
        if parser is None or parser.end != offset:
            parser = self._new_parser(stream, range(offset, offset + len(chunk.data)))
        if parser is not None:
            self._parsers[stream] = parser
            yield from parser.feed(chunk.data[parser.end - offset :])

    def _new_parser(self, stream: str, offsets: range) -> _StreamParser | None:
        """None if no command is known to start at one of `offsets`. No restore uses such bytes."""
        starts: dict[int, int | ShardFile] = {each.offset: each for each in self._streams.bases[stream]}
        if (parent := self._streams.parents.get(stream)) is not None:
            starts.setdefault(parent.offset, 0)  # a new primary sends SELECT before its first write
        offset = min((each for each in starts if each in offsets), default=None)
        if offset is None:
            return None
        parser = _StreamParser(Position(stream, offset), starts[offset], self._streams, self._query)
        if parent is not None and parent.offset == offset and (earlier := self._parser_at(parent)):
            parser.continue_from(earlier)
        return parser

    def _parser_at(self, position: Position) -> _StreamParser | None:
        parser = self._parsers.get(position.replication_id)
        if parser is not None and parser.end == position.offset:
            return parser
        return self._new_parser(position.replication_id, range(position.offset, position.offset + 1))

    def _add_checkpoint(self, checkpoint: Checkpoint) -> Interval | None:
        while self._periods and self._periods[0].last_ms < checkpoint.time_ms:
            self._periods.popleft()
        if not self._periods or checkpoint.time_ms < self._periods[0].first_ms:
            return None
        has_gap = self._before is None or self._before.time_ms < self._periods[0].first_ms
        interval = self._interval(checkpoint, has_gap, self._ends(checkpoint) if self._waiting else {})
        self._before = checkpoint
        return interval

    def _ends(self, checkpoint: Checkpoint) -> dict[str, int]:
        """The offset up to which each stream's commands are older than the checkpoint."""
        ends = {}
        for each in self._before.shards if self._before else ():
            ends[each.position.replication_id] = sys.maxsize
        for each in checkpoint.shards:
            for parent in self._streams.ancestors(each.position.replication_id):
                ends[parent.replication_id] = sys.maxsize
        # A node may have been read twice. The reading with the key's slot counts, or else the later one.
        for each in sorted(checkpoint.shards, key=lambda each: (self._has_slot(each), each.position.offset)):
            ends[each.position.replication_id] = each.position.offset
        return ends

    def _has_slot(self, state: ShardState) -> bool:
        return self._query.slot is not None and self._query.slot in slots_of(state.slots)

    def _everything_of(self, checkpoint: Checkpoint | None) -> dict[str, int]:
        shards = dict(self._streams.states(checkpoint)) if checkpoint else {}
        return {each: sys.maxsize for each in self._waiting if self._streams.shard_of(each) in shards}

    def _interval(self, after: Checkpoint | None, has_gap: bool, ends: dict[str, int]) -> Interval | None:
        commands = []
        for stream, waiting in list(self._waiting.items()):
            while waiting and waiting[0].start.offset < ends.get(stream, 0):
                commands.append(waiting.popleft())
            if not waiting:
                del self._waiting[stream]
        self._waiting_arguments -= sum(len(each.argv) for each in commands)
        return Interval(self._before, after, has_gap, commands, self._streams) if self._before else None
