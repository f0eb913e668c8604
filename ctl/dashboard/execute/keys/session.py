"""The connections of one request from the page, and the way to a key.

Requests share no connections, so a slow one delays no other, and an edit can use WATCH.
"""

from collections.abc import Sequence
from typing import Any

import trio

from ctl.core.execute.connect.call import checked
from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.connect.redirects import REDIRECTS, NotServedError, RetryPolicy, route, send
from ctl.core.execute.read.gather import gather
from ctl.dashboard.execute.keys.connection import BoundedConnection
from ctl.dashboard.execute.keys.without_info import with_databases
from ctl.dashboard.plan.key_edits import Command
from ctl.errors import CtlError, UnreachableError
from ctl.pin import Pin
from ctl.snapshot import Address, ClusterSnapshot, Member, owners, pinned
from gossip.slots import SlotSet, slot_in
from node.resp.client import LinkError, ReplyError

PATIENCE_S = 2.0
ATTEMPTS = 8
PAUSE_S = 0.05
BOUNDED_LANE = 1


class Session:
    """Reaches one database. `snapshot` starts as the dashboard's latest, so it may be out of date."""

    def __init__(self, fleet: Fleet, snapshot: ClusterSnapshot, db: int) -> None:
        self.fleet = fleet
        self.snapshot = snapshot
        self.db = db
        self._refreshed = False
        self._connections: dict[Address, BoundedConnection] = {}

    @classmethod
    async def start(cls, fleet: Fleet, snapshot: ClusterSnapshot, db: int) -> Session:
        return cls(fleet, await with_databases(fleet, snapshot, db, PATIENCE_S), db)

    @property
    def received_bytes(self) -> int:
        return sum(each.received_bytes for each in self._connections.values())

    async def connection(self, address: Address) -> BoundedConnection:
        """Raises LinkError, or CtlError if the node refuses the login or the database."""
        known = self._connections.get(address)
        if known is None or known.client.closed:
            try:
                client = await self.fleet.client(address, BOUNDED_LANE, self.db)
            except ReplyError as error:
                raise CtlError(f"cannot open database {self.db} on {address}: {error.text}") from error
            known = self._connections[address] = BoundedConnection(client)
            # Browsing should not affect eviction or make keys hot. Before Redis 7.2, the reply is an error.
            await known.pipeline([("CLIENT", "NO-TOUCH", "ON")])
        return known

    async def refresh(self) -> bool:
        """Takes a new snapshot, unless this session already has. Raises UnreachableError."""
        if self._refreshed:
            return False
        self._refreshed = True
        seeds = [member.address for member in self.snapshot.members if member.address]
        pin = Pin(frozenset(node for view in self.snapshot.views if view.owners() for node in view.by_id))
        snapshot = await gather(self.fleet, pinned(seeds, pin), patience_s=PATIENCE_S)
        self.snapshot = await with_databases(self.fleet, snapshot, self.db, PATIENCE_S)
        return True

    def slot_of(self, name: bytes) -> int:
        return slot_in(self.db, name, has_unsharded=bool(self.snapshot.unsharded))

    def shards(self) -> list[tuple[Member, SlotSet]]:
        owned = owners(self.snapshot)
        return [(each, owned[each.node_id]) for each in self.snapshot.primaries if each.node_id in owned]

    async def owner(self, slot: int) -> Address:
        """Raises UnreachableError."""
        while True:
            member = next((member for member, slots in self.shards() if slot in slots), None)
            if member and member.view:
                return member.view.address
            if not await self.refresh():
                why = f"is on {member.name}, which does not answer" if member else "has no owner"
                why += f" ({member.reason})" if member and member.reason else ""
                raise UnreachableError(f"slot {slot} {why}", "Try again when the shard has recovered.")


class RoutedKey:
    """Sends commands to the node that has a key. `connection` and `asking` are those of the last reply."""

    connection: BoundedConnection

    def __init__(self, session: Session, name: bytes) -> None:
        self.session = session
        self.name = name
        self.slot = session.slot_of(name)
        self.node: Address | None = None
        self.asking = False

    async def call(self, command: str, *args: bytes | str | int) -> Any:
        """Sends `command KEY args`. Like `pipeline`, but also raises ReplyError."""
        return checked(await self.pipeline([(*command.split(), self.name, *args)]))[0]

    async def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """Sends reads, all of them again if one is redirected. Raises CtlError, LinkError."""
        first = self.node = self.node or await self.session.owner(self.slot)
        attempts = iter(range(ATTEMPTS))

        async def exchange(node: Address, _numbers: list[int], asking: bool) -> list[Any]:
            self.node, self.asking = node, asking or (self.asking and node == self.node)
            self.connection = await self.session.connection(node)
            replies = await send(self.connection.pipeline, commands, asking=self.asking)
            errors = (each for each in replies if isinstance(each, ReplyError))
            return [next((each for each in errors if each.code in (*REDIRECTS, "TRYAGAIN")), replies)]

        async def pause(failure: LinkError) -> None:
            if not isinstance(failure, NotServedError):
                if not await self.session.refresh() or await self.session.owner(self.slot) == self.node:
                    raise failure
                self.node = await self.session.owner(self.slot)
                self.asking = False
            if (attempt := next(attempts, None)) is None:
                raise CtlError(f"slot {self.slot} is moving, and no node serves the key yet", "Try again.")
            await trio.sleep(attempt * PAUSE_S)

        return list(
            (await route(1, lambda _: self.node or first, exchange, RetryPolicy(pause, ["TRYAGAIN"])))[0]
        )
