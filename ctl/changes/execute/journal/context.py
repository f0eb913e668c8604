"""The context in which a change runs: the live cluster, and everything that a step needs to work on it.

Plans name nodes by id, and a primary may have failed over since the plan was made. Its steps then apply to
its successor, which is found through the shard members listed in the plan's roster.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio

from ctl.access.plan.passwords import DEFAULT, NODES
from ctl.changes.execute.journal.deployment import Deployment
from ctl.changes.execute.journal.lock import Lock
from ctl.changes.plan.change import Roster
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.core.plan.steps import Waiting
from ctl.errors import UnreachableError
from ctl.local.execute import membership as local_growth
from ctl.local.execute.cluster import LocalCluster
from ctl.local.execute.first_aof import loaded_aof
from ctl.local.execute.save_state import keeping_edits
from ctl.machines.execute.record import DeployedCluster
from ctl.restarts.plan.rolling import FormerSettings, FormerUsers
from ctl.roles.execute.failover import Interruption
from ctl.snapshot import Address, ClusterSnapshot, Member


@dataclass
class ChangeContext:
    """What the steps of a change work with.

    `check_lock` raises if ctl may no longer make changes. `say` shows the operator what ctl is waiting
    for, `report` does so for waits that may be long, and `note` shows text that stays on the screen;
    `shown_notes` has the notes already shown. `local` and `deployed` follow the nodes that start and stop.
    `regain` takes
    the lock again after the node that holds it was restarted. `interruption` is what writers saw during
    failovers and restarts. `former` maps node ids to the server that they ran before their restart.
    `secrets` are passwords that ctl was given. `marks` has a client id for each node, taken just after it got
    a new password. With `ignore_maxmemory`, nodes are given data even if they lack the memory.
    With `accept_data`, an upgrade goes on with a node that an earlier run found to lack data.
    `joins_replica` says that a node which joins becomes a replica next.
    With `renew_ids`, a removed node gets a new id, since the members refuse its old one for a minute,
    and running verbs would take its next cluster for this one.
    With `delete_first`, a local node that leaves is deleted before it is forgotten, which cannot be undone.
    `record_users` writes to the journal for the current step; `recorded_users` is what an earlier run wrote.
    The same holds for settings, whose record is cleared with None.
    """

    deployment: Deployment
    seeds: tuple[Address, ...]
    roster: Roster
    local: LocalCluster | None
    timeout_s: float
    check_lock: Callable[[], None]
    say: Callable[[str], None]
    verb: str = ""
    atomic: bool = True
    note: Callable[[str], None] = lambda _: None
    regain: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
    interruption: Interruption = field(default_factory=Interruption)
    former: dict[str, str] = field(default_factory=dict)
    report: Callable[[Waiting], None] = lambda _: None
    lock: Lock | None = None
    secrets: tuple[str, ...] = ()
    ignore_maxmemory: bool = False
    accept_data: bool = False
    joins_replica: bool = False
    renew_ids: bool = False
    delete_first: bool = False
    record_users: Callable[[FormerUsers], None] = lambda _: None
    is_step_resumed: bool = False
    recorded_users: FormerUsers | None = None
    record_settings: Callable[[FormerSettings | None], None] = lambda _: None
    recorded_settings: FormerSettings | None = None
    shown_notes: set[str] = field(default_factory=set)
    marks: dict[Address, int] = field(default_factory=dict)
    deployed: DeployedCluster | None = None
    spares: set[Address] = field(default_factory=set)  # they stay known while their autopilot restarts

    @property
    def fleet(self) -> Fleet:
        """The connections to the nodes that hold data."""
        return self.deployment.fleet

    @property
    def credentials(self) -> Credentials:
        return self.fleet.credentials

    async def look(self, *, patience_s: float | None = None) -> ClusterSnapshot:
        """A current snapshot of all nodes. Raises UnreachableError."""
        return await self.deployment.look(self.seeds, patience_s=patience_s)

    def follow(self, snapshot: ClusterSnapshot) -> None:
        """From now on looks for the members and the lock where `snapshot` found them. Restarted pods move."""
        self.seeds = tuple(member.address for member in snapshot.members if member.address)
        if self.lock is not None and (lockable := self.deployment.lockable(snapshot)):
            self.lock.look_among(lockable)

    async def hold(self) -> None:
        """Takes the lock again, waiting as long as needed."""
        if self.lock is not None:
            await self.lock.retake(self.say)

    @asynccontextmanager
    async def lent(self) -> AsyncIterator[None]:
        """Releases the lock for the block, and afterwards waits for any other ctl's change to finish."""
        if self.lock is not None:
            await self.lock.lend()
        yield
        await self.hold()

    async def log_in(self, user: str, password: str, among: Collection[str]) -> None:
        """If ctl logs in as `user`, switches it to `password`, with the previous one as a fallback for nodes
        that lack the new one. `among` is NODES, SENTINELS or both.
        """
        for kind, fleet in self.deployment.fleets.items():
            own = fleet.credentials
            if kind not in among or (own.user or DEFAULT) != user or own.password == password:
                continue
            await fleet.log_in(password, own.password)
            if kind == NODES and self.lock is not None:
                await self.lock.log_in(password, own.password)
            if self.local is not None:
                self.local = local_growth.with_password(self.local, password, kind)
            if self.deployed is not None:
                self.deployed = self.deployed.with_password(password)

    async def save(self, node: Address, changed: Collection[str]) -> None:
        """Makes a node save its users and settings. A local node's files keep their edits, except those of
        the `changed` directives and users. Raises CtlError.
        """
        async with keeping_edits(self.local, node, self.fleet, self.note_once, changed):
            await self.deployment.save(node, loaded_aof(self.local, node))

    def note_once(self, text: str) -> None:
        if text not in self.shown_notes:
            self.shown_notes.add(text)
            self.note(text)

    def primary(self, snapshot: ClusterSnapshot, node: str) -> Member:
        """Returns `node` if it is a healthy primary, or else its successor. Raises UnreachableError if
        neither is.
        """
        member = snapshot.member(node)
        if member is not None and member.is_primary and member.healthy:
            return member
        shard = self.roster.shard_of(node)
        for other in snapshot.primaries:
            if other.node_id in shard and other.healthy:
                return other
        for other in snapshot.members:  # a source that had given away all its slots may have taken over
            head = snapshot.member(other.line.primary_id or "")
            if other.node_id in shard and other.healthy and head and head.node_id not in shard:
                raise UnreachableError(
                    f"{other.name} has become a replica of {head.name}",
                    f"If a failover has caused that, run `ctl cluster failover {other.name}`, "
                    "and then `ctl cluster resume`.",
                )
        name = self.roster.name(node)
        why = f": {member.reason}" if member is not None and member.reason else ""
        raise UnreachableError(
            f"{name} does not answer{why}", "Run `ctl cluster resume` when the node or its replica answers."
        )

    def has_left(self, snapshot: ClusterSnapshot, node: str) -> bool:
        """Whether the cluster has forgotten `node` and all that could replace it."""
        return not any(map(snapshot.member, self.roster.shard_of(node)))


def addresses(snapshot: ClusterSnapshot) -> list[Address]:
    """The addresses of all reachable nodes."""
    return [view.address for view in snapshot.views]


def primary_addresses(snapshot: ClusterSnapshot) -> list[Address]:
    return [member.view.address for member in snapshot.primaries if member.view]
