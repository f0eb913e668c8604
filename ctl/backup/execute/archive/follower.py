"""Copies the stream of one primary into the log.

The link always starts by partial resync: where the log ends, or else at the node's current offset. A snapshot
comes on a second link while the first keeps reading, so the node never buffers the stream for it.

Redis and Valkey do not know observers. The link therefore acknowledges nothing to their primaries, or it
would count for WAIT. It tells them no version, or Valkey's CLUSTER SETSLOT would wait for it. And it leaves
when they shut down, since they wait for that acknowledgement.
"""

from contextlib import aclosing

import trio

from ctl.backup.execute.archive.recorder import Recorder
from ctl.backup.execute.archive.topology import Topology
from ctl.backup.execute.take import BackupRequest, take_shard
from ctl.backup.plan.archive.events import Following, OnEvent, Problem, Resynced
from ctl.backup.plan.archive.following import is_shoal, resume_from, stream_source
from ctl.backup.plan.archive.records import Chunk, Position
from ctl.backup.plan.backup import ShardSource, best_replica
from ctl.core.execute.connect.fleet import concurrently
from ctl.core.execute.keys.replication_link import (
    ReplicationPosition,
    SyncRefusedError,
    continue_link,
    read_stream,
    start_backlog,
)
from ctl.core.execute.read.gather import reply_text
from ctl.core.plan.engines import SHOAL_AS_REPLICA
from ctl.errors import CtlError
from ctl.roles.execute.successors import needs_comparison
from ctl.snapshot import Member, parse_info
from node.resp.client import LinkError, ReplyError

GATHER_S = 0.02
CHECK_S = 0.1
RETRY_MAX_S = 60.0
PERMISSIONS = "The user needs the commands PSYNC, REPLCONF, PING, INFO and CLUSTER."


class _DetachedError(Exception):
    """The link cannot start or go on for now."""


def _is_permanent(error: Exception) -> bool:
    if isinstance(error, SyncRefusedError):
        return not error.passing
    return isinstance(error, ReplyError) and error.code == "NOPERM"


class PrimaryFollower:
    """`end` is the position that the link has reached; None without a link."""

    def __init__(
        self,
        primary: Member,
        topology: Topology,
        recorder: Recorder,
        *,
        ask: BackupRequest,
        on_event: OnEvent,
    ) -> None:
        self.end: Position | None = None
        self.scope = trio.CancelScope()
        self._first_seen = primary
        self._topology = topology
        self._recorder = recorder
        self._ask = ask
        self._on_event = on_event

    @property
    def _primary(self) -> Member:
        return self._topology.primaries.get(self._first_seen.node_id, self._first_seen)

    async def run(self) -> None:
        """Follows until `scope` is cancelled. Raises CtlError for the log, or a refusal at the start."""
        with self.scope:
            await concurrently([self._follow_forever, self._supply_snapshots])

    async def _follow_forever(self) -> None:
        while True:
            try:
                await self._follow()
            except (LinkError, ReplyError, SyncRefusedError, _DetachedError) as error:
                self.end = None
                if _is_permanent(error) and not self._recorder.has_started:
                    raise CtlError(f"cannot follow the cluster: {error}", PERMISSIONS) from error
                if self._primary.line.slots:
                    self._recorder.timeline.note_obstacle(str(error))
                    self._topology.refresh_soon()
            await trio.sleep(CHECK_S)

    async def _follow(self) -> None:
        fleet, timeout_s = self._topology.fleet, self._ask.timeout_s
        source = self._source()
        assert source.address is not None, "a source answers"
        info = await self._info(source)
        if info["repl_backlog_active"] == "0":
            await start_backlog(fleet, source.address, timeout_s=timeout_s)
            return
        parent = resume_from(info, self._recorder.end_of)
        stream, offset = info["master_replid"], int(info["master_repl_offset"])
        wanted = ReplicationPosition(stream, parent.offset if parent else offset)
        if wanted.offset > offset or "shutdown_in_milliseconds" in info:
            raise _DetachedError(f"{source.name} is shutting down, or is behind the archive")
        version = SHOAL_AS_REPLICA if is_shoal(source) else ""
        link = await continue_link(fleet, source.address, wanted, timeout_s=timeout_s, version=version)
        async with aclosing(link):
            if link.position != wanted:
                return  # another failover
            self.end = Position(stream, wanted.offset)
            self._recorder.start_stream(self.end, parent)
            self._on_event(Following(source.name, wanted.offset, bool(self._primary.line.slots)))

            def acknowledged() -> int:
                return self.end.offset if self.end and is_shoal(source) else 0

            await concurrently(
                [
                    lambda: read_stream(
                        link.stream, self._receive, acknowledged, timeout_s=timeout_s, gather_s=GATHER_S
                    ),
                    lambda: self._watch(source),
                ]
            )

    def _source(self) -> Member:
        primary = self._primary
        report = self._topology.reports.get(primary.node_id)
        if report is None or not primary.reachable:
            raise _DetachedError(f"{primary.name} does not answer")
        source = stream_source(self._topology.snapshot, primary, report.info)
        if source is None:
            raise _DetachedError(
                f"{primary.name} has min-replicas-to-write, and no replica to follow instead"
            )
        return source

    async def _info(self, source: Member) -> dict[str, str]:
        assert source.address is not None, "a source answers"
        replies = await self._topology.fleet.pipeline(
            source.address, [("CLUSTER", "MYID"), ("INFO", "replication"), ("INFO", "server")], lane=2
        )
        node_id, *sections = map(reply_text, replies)
        info = parse_info("\n".join(sections))
        if node_id != source.node_id or (info["role"] == "master") != source.is_primary:
            raise _DetachedError(f"{source.name} has changed its role")
        return info

    async def _receive(self, data: bytes) -> None:
        start = self.end
        assert start is not None
        if self._recorder.end_of(start.replication_id) != start.offset:
            raise _DetachedError("another link reads this stream")  # a relaying replica was promoted
        self.end = Position(start.replication_id, start.offset + len(data))
        await self._recorder.add_chunk(Chunk(start, data))

    async def _watch(self, source: Member) -> None:
        """Ends a link that is in the way of Redis or Valkey."""
        while not is_shoal(source):
            await trio.sleep(2 * CHECK_S)
            if self._source().node_id != source.node_id:
                raise _DetachedError(f"{source.name} is no longer the node to follow")
            info = await self._info(source)
            if (
                "shutdown_in_milliseconds" in info
                and self.end
                and self.end.offset >= int(info["master_repl_offset"])
            ):
                raise _DetachedError(f"{source.name} is shutting down")

    async def _supply_snapshots(self) -> None:
        """Backs off while one snapshot follows another, since each is a burden for the node."""
        pause_s = CHECK_S
        while True:
            await trio.sleep(pause_s)
            if self.end and self._primary.reachable and self._recorder.needs_snapshot(self.end):
                await self._take_snapshot(self._primary, self.end)
                pause_s = min(2 * pause_s, RETRY_MAX_S)
            else:
                pause_s = max(pause_s / 2, CHECK_S)

    async def _take_snapshot(self, primary: Member, end: Position) -> None:
        recorder = self._recorder
        reason = f"some writes of {primary.name} were missed, so it needed a new snapshot"
        is_gap = bool(primary.line.slots) and recorder.writer.lineage.path_to(end) is None
        recorder.timeline.note_obstacle(f"waiting for a snapshot of {primary.name}")
        replica = best_replica(self._topology.snapshot, primary) if self._ask.from_replicas else None
        if replica and await needs_comparison(self._topology.fleet.credentials, primary, replica):
            replica = None
        source, path = ShardSource(primary, replica or primary), recorder.writer.new_resync_path()
        try:
            shard = await take_shard(self._topology.fleet, source, path, self._ask.timeout_s)
        except CtlError as error:
            self._on_event(Problem(f"cannot take a snapshot of {primary.name}: {error.text}"))
            return
        if is_gap:
            recorder.timeline.force_gap(reason)
        recorder.add_snapshot(shard)
        if shard.keys or shard.slot_set:  # for a node that has just joined, "0 keys" would suggest a loss
            self._on_event(Resynced(shard))
