"""Reads the changes to one key from an archive. It needs no cluster."""

from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from itertools import compress

from ctl.backup.execute.archive.history import LogReader
from ctl.backup.execute.archive.reader import Archive
from ctl.backup.execute.archive.scan import Query
from ctl.backup.execute.keys import commands_of, written_keys
from ctl.backup.execute.restore.trial import start_temporary_node, temporary_home
from ctl.backup.plan.archive.intervals import KEYLESS, LoggedCommand
from ctl.backup.plan.archive.key_changes import KeyChange, KeyTracker, written_databases
from ctl.backup.plan.archive.times import TimeRange, last_starting_point
from ctl.backup.plan.stream import DEFINING, IGNORED, CommandInfo
from ctl.core.execute.connect.fleet import Fleet
from ctl.errors import CtlError
from ctl.snapshot import Address
from gossip.slots import slot_in
from node.resp.client import LinkError


async def key_changes(
    archive: Archive, times: TimeRange, key: bytes, db: int, original_names: Mapping[bytes, bytes]
) -> AsyncGenerator[list[KeyChange]]:
    """Yields batches, oldest first. A temporary node says which arguments are keys. Raises CtlError."""
    manifest = await archive.manifest(last_starting_point(archive.index, times.since_ms))
    slot = slot_in(db, key, has_unsharded=manifest.shards[0].has_unsharded)
    tracker = KeyTracker(slot, db)
    async with temporary_home() as home:
        cluster = await start_temporary_node(home, [("cluster-enabled", "no")])
        node, log = cluster.address(cluster.nodes[0]), LogReader(archive, times)
        async with (
            Fleet(cluster.credentials) as fleet,
            aclosing(log.intervals(Query(original_names, key, slot))) as intervals,
        ):
            try:
                writes = _WriteFilter(fleet, node, await commands_of(fleet, node), key, db)
                async for interval in intervals:
                    changes = tracker.changes(replace(interval, commands=await writes.of(interval.commands)))
                    if changes and times.overlaps(interval.before.time_ms, interval.after_ms):
                        yield changes
            except LinkError as error:
                raise CtlError(
                    f"the temporary node that finds the keys of commands has failed: {error}"
                ) from error


@dataclass(frozen=True, slots=True)
class _WriteFilter:
    fleet: Fleet
    node: Address
    table: dict[bytes, CommandInfo]
    key: bytes
    db: int

    async def of(self, commands: Sequence[LoggedCommand]) -> list[LoggedCommand]:
        """The KEYLESS commands, and those that write the key or may do so."""
        verdicts = [self._is_kept(each) for each in commands]
        if undecided := [at for at, verdict in enumerate(verdicts) if verdict is None]:
            found = await written_keys(self.fleet, self.node, [commands[at].argv for at in undecided])
            for at, keys in zip(undecided, found, strict=True):
                verdicts[at] = keys is None or self.key in keys
        return list(compress(commands, verdicts))

    def _is_kept(self, command: LoggedCommand) -> bool | None:
        """None if the node has to be asked."""
        if command.name in KEYLESS:
            return True
        if command.name in IGNORED or DEFINING(command.name) or self.db not in written_databases(command):
            return False
        info = self.table.get(command.name)
        return command.argv[1] == self.key if info and info.has_one_key else None
