"""A node's atomic slot migrations, and the events that concern all of them.

| role                     | held by    | class of one migration     | started by                         |
|--------------------------|------------|----------------------------|------------------------------------|
| gives slots away         | `source`   | `export.Export`            | MIGRATESLOTS                       |
| gets slots               | `target`   | `importing.Import`         | ESTABLISH, from a source           |
| the same, Redis style    | `source`   | `pulled.PulledExport`      | SYNC, from a target                |
|                          | `target`   | `pulling.Pull`             | MIGRATION IMPORT (`orders`)        |
| replica of a target      | `tracking` | `tracking.Tracked`         | ESTABLISH, in our primary's stream |

They share the table of jobs (`jobs`) and the gate that holds requests (`slot_gate`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.observe.info import Sources
from node.registry.command import Command
from node.slot_migration.cleanup import SlotCleanup
from node.slot_migration.jobs import Jobs
from node.slot_migration.old_keys import OldKeys
from node.slot_migration.orders import Orders
from node.slot_migration.ownership import Cluster
from node.slot_migration.slot_gate import SlotGate
from node.slot_migration.source import Source
from node.slot_migration.target import Target
from node.slot_migration.tracking import Tracking

SLICE_S = 0.002


class Migrations:
    """One per node in cluster mode."""

    def __init__(
        self,
        cluster: Cluster,
        jobs: Jobs,
        source: Source,
        target: Target,
        tracking: Tracking,
        slot_gate: SlotGate,
        slot_cleanup: SlotCleanup,
        old_keys: OldKeys,
        orders: Orders,
        is_primary: Callable[[], bool],
        settle: Callable[[], None],
    ) -> None:
        self._cluster = cluster
        self._slot_gate = slot_gate
        self._slot_cleanup = slot_cleanup
        self._is_primary = is_primary
        self._settle = settle
        self._nursery: trio.Nursery | None = None
        self.jobs = jobs
        self.source = source
        self.target = target
        self.tracking = tracking
        self.old_keys = old_keys
        self.orders = orders

    async def run(self) -> None:
        """The task; runs until cancelled."""
        async with trio.open_nursery() as self._nursery:
            if self._is_primary():
                self.tracking.restarted()
            self._nursery.start_soon(self.old_keys.run)
            while True:
                await self._slot_cleanup.wanted.wait()
                self._slot_cleanup.wanted = trio.Event()
                while self._slot_cleanup.work(SLICE_S):
                    self._settle()
                    await trio.sleep(0)
                self._settle()

    def start(self, task: Callable[[], Awaitable[None]]) -> None:
        """Starts a task for one migration in this service's nursery."""
        assert self._nursery is not None, "the node does not run yet"
        self._nursery.start_soon(task)

    @property
    def is_staging(self) -> bool:
        """Whether any keys are staged here. They are in our stream and AOF but in no snapshot, so no replica
        and no AOF may start from a snapshot taken now.
        """
        return self.target.is_staging or self.tracking.is_staging

    @property
    def is_holding(self) -> bool:
        """Whether a slot is changing hands right now, so that its keys must not change."""
        return self._slot_gate.is_on

    def gate(self, client: Client, command: Command, argv: list[bytes]) -> Block | None:
        """Blocks requests for slots whose owner is about to change."""
        return self._slot_gate.check(client, command, argv)

    def establish(self, client: Client, words: list[bytes]) -> None:
        """A source wants to send slots. Raises CommandError, also while imports from before the last restart
        are still unresolved.
        """
        self.tracking.settle_open()
        if self.tracking.is_staging:
            raise CommandError(b"TRYAGAIN Imports from before the restart are still being resolved")
        self.target.establish(client, words)

    def refuse_if_moving(self, slot: int) -> None:
        """Raises CommandError if the slot is in an atomic migration: a slot moves in one way at a time."""
        if self.source.moves(slot) or self.target.moves(slot):
            raise CommandError(b"ERR Slot %d is being moved by CLUSTER MIGRATESLOTS" % slot)

    def refuse_to_import(self, slot: int) -> None:
        """Raises CommandError while this node still has keys of the slot that may be stale."""
        if slot in self.old_keys.slots:
            raise CommandError(
                b"TRYAGAIN Old keys of slot %d are still being compared with those of its owner" % slot
            )

    def info(self) -> Sources:
        """The fields of INFO stats."""
        return {
            "slot_migrations_ongoing": lambda: self.source.ongoing + self.target.ongoing,
            **self.jobs.info(),
        }

    # Events

    def routes_changed(self) -> None:
        """Slot ownership has changed. Runs as one of the core's effects, so it must not call `order`."""
        self.source.routes_changed()
        self.target.routes_changed()
        if self._slot_cleanup.count:
            self._slot_cleanup.finish(self._cluster.core.state.me.slots)

    def role_changed(self) -> None:
        """This node has become a replica or a primary."""
        if self._is_primary():
            self.tracking.promoted()
            return
        self.routes_changed()  # giving away its last slots is what makes a source a replica
        self._slot_cleanup.abandon()
        self.old_keys.forget()
        self.source.demoted()
        for incoming in self.target.demoted():
            self.tracking.add(incoming.job, incoming.job.source, incoming.staging)

    def data_replaced(self) -> None:
        """A full sync has replaced the data."""
        self.tracking.data_replaced()
        self._slot_cleanup.drop()
        self.old_keys.forget()

    def cut_off(self, peers: frozenset[str]) -> None:
        """An injected fault: breaks the links to and from these nodes."""
        self.source.cut_off(peers)
        self.target.cut_off(peers)

    def every_second(self) -> None:
        self.target.every_second()
        self.orders.every_second()
        self.jobs.trim()
