"""Lists the keys of a changing cluster, a little with each request.

The browser keeps the cursor, so an abandoned search costs nothing. The cursor has the slots that are still
pending, and the pass in progress: a SCAN of one process for some of those slots. A slot is done only if the
process owned it throughout the pass. So after a failover, a restart or a move, the slot is scanned again
where it is now. A half-moved slot is scanned on its source and then on its target, the way its keys travel.

So a key that exists throughout is listed at least once. Slots that cannot be read are reported, and stay
pending.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field

import trio

from ctl.dashboard.execute.keys.connection import checked, optional, pairs
from ctl.dashboard.execute.keys.session import RoutedKey, Session, send
from ctl.dashboard.plan.notation import NAME_BYTES, Truncated, escape, is_literal, size_of
from ctl.dashboard.plan.value_page import PAGE_BYTES, PAGE_ROWS
from ctl.errors import UsageError
from ctl.execute.gather import gather_only
from ctl.execute.redirects import parse_redirect
from ctl.plan.unsharded import databases_in
from ctl.snapshot import Address, NodeLine, NodeView, keys_by_database
from ctl.text import slots_named
from gossip.slots import SlotSet, database_slot
from node.resp.client import LinkError, ReplyError

WORK_S = 0.25
COUNT_MIN = 10
COUNT_MAX = 2500
"""Keys that one SCAN examines: a millisecond or two of the node's time."""
LABEL_BYTES = 200


@dataclass(slots=True)
class Cursor:
    """The state of a search. `half_done` maps half-moved slots whose source has been scanned to their target.

    The pass in progress covers `slots` on the process `run_id` of `node_id`, and has reached `position`.
    """

    pending: SlotSet
    half_done: dict[int, str] = field(default_factory=dict)
    slots: SlotSet = field(default_factory=SlotSet)
    node_id: str = ""
    run_id: str = ""
    position: int = 0

    def __str__(self) -> str:
        sets = [self.pending.ranges(), self.slots.ranges()]
        half_done = [each for each in self.half_done.items() if each[0] in self.pending]
        return json.dumps([sets, half_done, self.node_id, self.run_id, self.position])

    def awaited_on(self, line: NodeLine) -> SlotSet:
        """The slots that the node is importing, and whose source has been scanned during that move."""
        return SlotSet(slot for slot in line.importing if self.half_done.get(slot) == line.node_id)

    @classmethod
    def parse(cls, text: str) -> Cursor:
        """Raises UsageError."""
        try:
            sets, half_done, node_id, run_id, position = json.loads(text)
            pending, slots = map(SlotSet.from_ranges, sets)
            targets = {int(slot): str(target) for slot, target in half_done}
            return cls(pending, targets, slots, str(node_id), str(run_id), int(position))
        except (ValueError, TypeError, OverflowError, RecursionError):
            raise UsageError("invalid cursor", "Search again.") from None


@dataclass(frozen=True, slots=True)
class ListedKey:
    """A key in the list. `type` and `ttl_ms` are None if the node would not tell."""

    name: str
    name_bytes: int
    truncated: bool = False
    type: str | None = None
    ttl_ms: int | None = None


@dataclass(slots=True)
class KeyPage:
    """The result of one request. `cursor` is None when the search is complete.

    `examined` estimates the keys looked at. `missing` says which slots cannot be read, and `stalled` that
    no others are left. `databases` has those that may have keys, with the counts that are known.
    """

    keys: list[ListedKey] = field(default_factory=list)
    cursor: str | None = None
    examined: int = 0
    missing: list[str] = field(default_factory=list)
    stalled: bool = False
    databases: dict[int, int] = field(default_factory=dict)


class KeyScan:
    """One request's part of a search. `kind` is a reply of TYPE, or empty for all types."""

    def __init__(self, session: Session, pattern: bytes, kind: bytes, cursor: str) -> None:
        self._session = session
        self._pattern = pattern
        self._kind = kind
        is_unsharded = session.db in session.snapshot.unsharded
        slots = SlotSet([database_slot(session.db)]) if is_unsharded else SlotSet.all()
        self._cursor = Cursor.parse(cursor) if cursor else Cursor(slots)
        self._page = KeyPage()
        self._failures: dict[str, str] = {}
        self._deadline = trio.current_time() + WORK_S

    async def run(self) -> KeyPage:
        """Raises CtlError, LinkError, ReplyError."""
        page = self._page
        await (self._look_up(self._pattern) if is_literal(self._pattern) else self._search())
        for member, slots in self._session.shards():
            unknown = dict.fromkeys(databases_in(self._session.snapshot, slots), 0)
            for db, keys in (keys_by_database(member.view.info) if member.view else unknown).items():
                page.databases[db] = page.databases.get(db, 0) + keys
        return page

    async def _look_up(self, name: bytes) -> None:
        kind, ttl_ms = await RoutedKey(self._session, name).pipeline([("TYPE", name), ("PTTL", name)])
        checked([kind])
        if self._kind in (b"", kind):
            self._add(name, kind, optional(ttl_ms))

    async def _search(self) -> None:
        cursor, page = self._cursor, self._page
        while cursor.pending:
            if node := self._next_node():
                try:
                    await self._visit(node.address)
                except (LinkError, ReplyError) as error:
                    why = error.reason if isinstance(error, LinkError) else error.text
                    self._failures[node.myself.node_id] = why
                    cursor.slots = SlotSet()
                    continue
                if page.examined and self._is_full():  # a slow refresh must not prevent all progress
                    break
            elif not await self._session.refresh():
                page.stalled = True
                break
        page.cursor = str(cursor) if cursor.pending else None
        page.missing = self._missing()

    def _is_full(self) -> bool:
        return (
            len(self._page.keys) >= PAGE_ROWS
            or self._session.received_bytes >= PAGE_BYTES
            or trio.current_time() >= self._deadline
        )

    def _holders(self) -> dict[str, SlotSet]:
        """The pending slots by the id of the node to scan for them, according to the snapshot."""
        holders: dict[str, SlotSet] = {}
        left = self._cursor.pending
        for member in self._session.snapshot.primaries:
            holders[member.node_id] = self._cursor.awaited_on(member.line) & left
            left -= holders[member.node_id]
        for member, slots in self._session.shards():
            holders[member.node_id] |= slots & left
        return {node_id: slots for node_id, slots in holders.items() if slots}

    def _next_node(self) -> NodeView | None:
        for node_id in (*([self._cursor.node_id] if self._cursor.slots else []), *self._holders()):
            member = self._session.snapshot.member(node_id)
            if member and member.view and node_id not in self._failures:
                return member.view
        return None

    def _missing(self) -> list[str]:
        holders, found = self._holders(), []
        for member in self._session.snapshot.primaries:
            if member.node_id in holders and (member.node_id in self._failures or not member.view):
                why = self._failures.get(member.node_id) or member.reason or "no address"
                found.append(f"{slots_named(holders[member.node_id])} on {member.name}: {why}")
        if orphans := self._cursor.pending - SlotSet.joined(holders.values()):
            found.append(f"{slots_named(orphans, 'has')} no owner")
        return found

    async def _view(self, address: Address) -> NodeView:
        found = await gather_only(self._session.fleet, [address], "server")
        if not found.views:
            raise LinkError(str(address), found.unreachable[address])
        return found.views[0]

    def _held(self, view: NodeView) -> SlotSet:
        """The pending slots that a pass on this node would advance, according to the node itself."""
        line, cursor = view.myself, self._cursor
        scanned = SlotSet(slot for slot, _ in line.migrating.items() & cursor.half_done.items())
        return ((line.slots - scanned) | cursor.awaited_on(line)) & cursor.pending

    async def _visit(self, address: Address) -> None:
        """Starts or continues a pass, until it ends or the page is full."""
        cursor, view = self._cursor, await self._view(address)
        process = view.myself.node_id, view.info.get("run_id", "")
        cursor.slots &= self._held(view)
        if not cursor.slots or process != (cursor.node_id, cursor.run_id):
            cursor.slots, cursor.position = self._held(view), 0
            cursor.node_id, cursor.run_id = process
        if not cursor.slots:
            if not await self._session.refresh():
                raise LinkError(str(address), "moving to another node")
            return
        await self._scan(view)
        view = await self._view(address)
        cursor.slots &= self._held(view)
        if not cursor.position:
            leaving = cursor.slots & SlotSet(view.myself.migrating)
            cursor.half_done |= {slot: view.myself.migrating[slot] for slot in leaving}
            cursor.pending -= cursor.slots - leaving
            cursor.slots = SlotSet()

    async def _scan(self, view: NodeView) -> None:
        cursor, count = self._cursor, COUNT_MIN
        connection = await self._session.connection(view.address)
        options = ("MATCH", self._pattern, *(("TYPE", self._kind) if self._kind else ()))
        while True:
            command = ("SCAN", cursor.position, *options, "COUNT", count)
            [(position, found)] = checked(await connection.pipeline([command], NAME_BYTES))
            names = []
            for name in found:
                if isinstance(name, Truncated):
                    self._page.keys.append(
                        ListedKey(escape(name[:LABEL_BYTES]), size_of(name), truncated=True)
                    )
                elif self._session.slot_of(name) in cursor.slots:
                    names.append(name)
            if names:
                commands = [(each, name) for name in names for each in ("TYPE", "PTTL")]
                replies = await send(connection, commands, asking=bool(view.myself.importing))
                for name, (kind, ttl_ms) in zip(names, pairs(replies), strict=True):
                    if parse_redirect(view.address, kind):
                        await self._look_up(name)
                    else:
                        self._add(name, optional(kind), optional(ttl_ms))
            cursor.position = int(position)
            self._page.examined += count
            if not cursor.position or self._is_full():
                return
            if len(names) < PAGE_ROWS // 4:
                count = min(2 * count, COUNT_MAX)

    def _add(self, name: bytes, kind: bytes | None, ttl_ms: int | None) -> None:
        if kind != b"none":
            listed = ListedKey(escape(name), len(name), type=escape(kind) if kind else None, ttl_ms=ttl_ms)
            self._page.keys.append(listed)
