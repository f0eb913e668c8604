"""Takes the snapshots that exports start with: their keys as commands, in a form that the target knows."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from gossip.slots import SlotSet
from node.context import NodeContext
from node.formats.rdb.primitives import RdbDialect
from node.persistence.aof.key_commands import CommandEncoder
from node.persistence.background import Content, Snapshot, SnapshotError
from node.persistence.snapshot import Snapshots
from node.slot_migration.export import Export, MigrationFailed
from node.slot_migration.feed import ChangeFeed, SupportedCommands, select
from node.slot_migration.peers import Peers
from node.slot_migration.protocol import template_hint

SNAPSHOT_KIND = "migration"


def slots_content(slots: SlotSet, dialect: RdbDialect, hint: bytes = b"") -> Content:
    """The commands that recreate the keys of these slots. They end in database 0, where the changes begin."""
    return Content(head=iter(()), encoder=CommandEncoder(dialect, hint), tail=iter([select(0)]), slots=slots)


class Snapshotter:
    """Takes the snapshots of exports. Each waits until the node has no other snapshot."""

    def __init__(self, context: NodeContext, *, feed: ChangeFeed, peers: Peers, snapshots: Snapshots) -> None:
        self._log = context.log
        self._databases = context.databases
        self._feed = feed
        self._peers = peers
        self._snapshots = snapshots

    @property
    def is_running(self) -> bool:
        return self._snapshots.kind == SNAPSHOT_KIND

    @asynccontextmanager
    async def snapshot(self, export: Export) -> AsyncIterator[Snapshot]:
        """A snapshot of the export's keys; later changes go to `export.feed`. Raises MigrationFailed."""
        job, slots = export.job, export.job.slots
        unsharded = next((db for db in self._databases if db.is_unsharded and db.only_slot in slots), None)
        if unsharded is not None and await self._peers.lacks_unsharded(job.target):
            raise MigrationFailed(
                f"Slot {unsharded.only_slot} holds the unsharded database {unsharded.index}, "
                "and the target does not run with cluster-unsharded-databases"
            )
        dialect = await self._peers.reader(job.target)
        names = await self._peers.known_commands(job.target)
        is_shoal = dialect is RdbDialect.REDIS and not self._peers.is_redis(job.target)
        content = slots_content(slots, dialect, template_hint() if is_shoal else b"")
        if self._snapshots.kind:
            self._log.notice(f"Slot migration {job.label} is waiting for another snapshot to end.")
        await self._snapshots.idle()
        if job.ended:  # after this task was woken, and before it ran
            raise MigrationFailed(job.message)
        snapshot = self._snapshots.start(SNAPSHOT_KIND, content, is_retried=False)
        try:
            supported = SupportedCommands(names, export.lacks) if names else None
            self._feed.begin(slots, export.feed, dialect, supported)
            yield snapshot
        except SnapshotError as error:
            raise MigrationFailed(f"Failed to perform snapshot: {error}") from None
        finally:
            job.cow_bytes = snapshot.peak_bytes
            snapshot.close()
