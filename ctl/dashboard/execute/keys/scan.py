"""Lists the keys of a changing cluster, a little with each request.

The browser keeps the `Cursor`, so an abandoned search costs nothing. Slots that cannot be read are reported,
and stay pending.
"""

from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

import trio

from ctl.core.execute.connect.call import checked
from ctl.core.execute.connect.redirects import parse_redirect, send
from ctl.core.execute.keys.scan import Cursor, Scan
from ctl.core.execute.read.gather import ask
from ctl.core.execute.read.inspection import LINKS
from ctl.dashboard.execute.keys.connection import optional, pairs
from ctl.dashboard.execute.keys.session import RoutedKey, Session
from ctl.dashboard.execute.keys.without_info import run_id_from
from ctl.dashboard.plan.notation import NAME_BYTES, Search, Truncated, escape, size_of
from ctl.dashboard.plan.value_page import PAGE_BYTES, PAGE_ROWS
from ctl.errors import CtlError
from ctl.slots.plan.unsharded import databases_in
from ctl.snapshot import Address, NodeView, keys_by_database
from ctl.text import slots_named
from gossip.slots import SlotSet, database_slot
from node.resp.client import LinkError, ReplyError

WORK_S = 0.25
COUNT_MIN = 10
COUNT_MAX = 2500
"""Keys that one SCAN examines: a millisecond or two of the node's time."""
LABEL_BYTES = 200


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

    def __init__(self, session: Session, search: Search, kind: bytes, cursor: str) -> None:
        self._session = session
        self._names, self._pattern = search
        self._is_first = not cursor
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
        if self._pattern:
            await self._search()
        if page.cursor is None:
            await self._look_up_names()
        elif self._is_first:
            with suppress(CtlError, LinkError, ReplyError):  # the last page tries again
                await self._look_up_names()
        for member, slots in self._session.shards():
            unknown = dict.fromkeys(databases_in(self._session.snapshot, slots), 0)
            for db, keys in (keys_by_database(member.view.info) if member.view else unknown).items():
                page.databases[db] = page.databases.get(db, 0) + keys
        return page

    async def _look_up_names(self) -> None:
        """A name that the user may not read is an error only if nothing else can be meant."""
        denied = 0
        for name in self._names:
            try:
                await self._look_up(name)
            except ReplyError as error:
                denied += 1
                if error.code != "NOPERM" or (denied == len(self._names) and not self._pattern):
                    raise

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
                    cursor.abandon()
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

    def _next_node(self) -> NodeView | None:
        cursor = self._cursor
        for node_id in (*([cursor.node_id] if cursor.slots else []), *cursor.holders(self._session.snapshot)):
            member = self._session.snapshot.member(node_id)
            if member and member.view and node_id not in self._failures:
                return member.view
        return None

    def _missing(self) -> list[str]:
        holders, found = self._cursor.holders(self._session.snapshot), []
        for member in self._session.snapshot.primaries:
            if member.node_id in holders and (member.node_id in self._failures or not member.view):
                why = self._failures.get(member.node_id) or member.reason or "no address"
                found.append(f"{slots_named(holders[member.node_id])} on {member.name}: {why}")
        if orphans := self._cursor.pending - SlotSet.joined(holders.values()):
            found.append(f"{slots_named(orphans, 'has')} no owner")
        return found

    async def _visit(self, address: Address) -> None:
        """Starts or continues a pass, until it ends or the page is full."""
        if self._cursor.enter(view := await self._view(address)):
            position = await self._scan(view)
            self._cursor.leave(await self._view(address), position)
        elif not await self._session.refresh():
            raise LinkError(str(address), "moving to another node")

    async def _view(self, address: Address) -> NodeView:
        view = await ask(self._session.fleet, address, "server")
        if view.info:
            return view
        [links] = await self._session.fleet.pipeline(address, [LINKS])
        return replace(view, info={"run_id": run_id_from(links)})

    async def _scan(self, view: NodeView) -> int:
        """Returns the position that it has reached."""
        connection = await self._session.connection(view.address)

        async def call(*command: bytes | str | int) -> Any:
            return (await connection.pipeline([command], NAME_BYTES))[0]

        options: tuple[str | bytes, ...] = ("MATCH", self._pattern)
        options += ("TYPE", self._kind) if self._kind else ()
        async for found in (scan := Scan(call, COUNT_MIN, options, self._cursor.position)):
            names = []
            for name in found:
                if isinstance(name, Truncated):
                    self._page.keys.append(
                        ListedKey(escape(name[:LABEL_BYTES]), size_of(name), truncated=True)
                    )
                elif self._session.slot_of(name) in self._cursor.slots:
                    names.append(name)
            if names:
                commands = [(each, name) for name in names for each in ("TYPE", "PTTL")]
                replies = await send(connection.pipeline, commands, asking=bool(view.myself.importing))
                for name, (kind, ttl_ms) in zip(names, pairs(replies), strict=True):
                    if parse_redirect(view.address, kind):
                        await self._look_up(name)
                    else:
                        self._add(name, optional(kind), optional(ttl_ms))
            self._page.examined += scan.count
            if self._is_full():
                break
            if len(names) < PAGE_ROWS // 4:
                scan.count = min(2 * scan.count, COUNT_MAX)
        return scan.position

    def _add(self, name: bytes, kind: bytes | None, ttl_ms: int | None) -> None:
        if kind != b"none":
            listed = ListedKey(escape(name), len(name), type=escape(kind) if kind else None, ttl_ms=ttl_ms)
            self._page.keys.append(listed)
