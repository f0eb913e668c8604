"""Serves a client's requests that may involve several owners: MGET and the like, WATCH, and transactions.

With `cluster-proxy-transactions` they are isolated (`node.proxy.scatter`). Without it a transaction needs one
slot, and the parts of a split command run apart.

Keys are watched by the client's links. EXEC fails, as if a key had changed, if such a link is lost or a
watched slot moves. It also fails where it would have to be repeated, since an attempt ends the watch.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.config import table as directives
from node.proxy.commands import across_slots
from node.proxy.courier import UNKNOWN
from node.proxy.gathering import PartFailedError
from node.proxy.pieces import Part, Request
from node.proxy.pool import PoolLink
from node.proxy.refusals import aborted_by, outcome, refusal_in
from node.proxy.rounds import Rounds, send
from node.proxy.scatter import Scatter
from node.proxy.topology import Address
from node.registry.command import Command

if TYPE_CHECKING:
    from node.proxy.session import Session

_NO_SLOT = -1
_OTHERS_CHANGED = b" (but some of the keys were changed)\r\n"
_FOREIGN_OWNER = (
    b"CROSSSLOT A transaction across slots needs Shoal 0.9 or newer on their primaries, so nothing was done. "
    b"Upgrade %b, or give the keys the same hash tag."
)


def spans_slots(session: Session) -> bool:
    """Whether the client's transactions may."""
    deps = session.deps
    return deps.config[directives.CLUSTER_PROXY_TRANSACTIONS] and deps.links.requests.can_reserve


def split(session: Session, command: Command, argv: list[bytes]) -> Rounds[bytes]:
    """Serves MGET, MSET, DEL or the like."""
    request, scatter = Request(command, argv, session.client.db), Scatter(session, is_write=command.is_write)
    pieces = [request.whole()]
    try:
        while pieces:
            parts = yield from scatter.divide(pieces, {})
            if len(parts) == 1 or not spans_slots(session) or _foreign_link(parts):
                pieces = yield from scatter.run_apart(parts)
            elif (yield from scatter.run_isolated(parts)):
                break
    except PartFailedError as failed:
        return failed.reply[:-2] + _OTHERS_CHANGED if command.is_write and scatter.has_run else failed.reply
    return request.reply()


def _foreign_link(parts: list[Part]) -> PoolLink | None:
    for part in parts:
        if not part.link.is_native:
            return part.link
    return None


class Watch:
    """The keys that a client watches, and where."""

    def __init__(self) -> None:
        self.keys: dict[bytes, int] = {}  # with their slots
        self.links: dict[int, PoolLink | None] = {}  # by slot; None if it has had several
        self.redirects: dict[int, Address] = {}
        self.used: set[PoolLink] = set()

    def add(self, part: Part, *, has_asked: bool) -> None:
        self.used.add(part.link)
        self.keys.update(zip(part.keys, part.slots, strict=True))
        for slot in part.slots:
            if self.links.setdefault(slot, part.link) is not part.link:
                self.links[slot] = None
            if has_asked:
                self.redirects[slot] = part.link.node

    def end(self) -> None:
        """Sends each link an empty transaction, since the user may not be allowed UNWATCH."""
        for link in self.used:
            send(link, link.pool.requests.multi + link.pool.requests.exec, 2)


def watch(session: Session, command: Command, argv: list[bytes]) -> Rounds[bytes]:
    """Serves WATCH. Raises CommandError at once."""
    request, watched = Request(command, argv, session.client.db), session.watch or Watch()
    if not spans_slots(session) and len({*watched.links, *request.slots}) > 1:
        raise across_slots([*watched.keys, *request.keys], needs_directive=True)
    return _watch(session, request, watched)


def _watch(session: Session, request: Request, watched: Watch) -> Rounds[bytes]:
    pieces, scatter = [request.whole()], Scatter(session, is_write=False)
    done: list[Part] = []
    try:
        while pieces:
            pieces = yield from scatter.run_apart((yield from scatter.divide(pieces, {})), done)
        reply = request.reply()
    except PartFailedError as failed:
        reply = failed.reply
    for part in done:
        watched.add(part, has_asked=scatter.asks)
        session.watch, session.client.watches_remotely = watched, True
    return reply


def execute(session: Session, slot: int | None, *, is_write: bool) -> Rounds[bytes]:
    """Serves EXEC. `slot` is that of the queued requests: None if several, -1 if none.

    Raises CommandError at once.
    """
    client, watched = session.client, session.watch or Watch()
    requests = [Request(command, argv, client.db) for command, argv in client.queued_requests()]
    has_one_slot = slot is not None and len({slot, *watched.links} - {_NO_SLOT}) == 1
    if not has_one_slot and (client.db.only_slot >= 0 or not spans_slots(session)):
        keys = [*watched.keys, *[key for request in requests for key in request.keys]]
        raise across_slots(keys, needs_directive=client.db.only_slot < 0)
    client.discard_transaction()
    scatter = Scatter(session, is_write=is_write)
    scatter.redirects, scatter.asks = watched.redirects, bool(watched.redirects)
    return _execute(scatter, requests, watched, client.reply.null_array, has_one_slot=has_one_slot)


def _execute(
    scatter: Scatter, requests: list[Request], watched: Watch, aborted: bytes, *, has_one_slot: bool
) -> Rounds[bytes]:
    pieces = [request.whole() for request in requests]
    try:
        while True:
            parts = yield from scatter.divide(pieces, watched.keys)
            if watched.keys and scatter.links_for([*watched.links]) != [*watched.links.values()]:
                return aborted
            foreign = _foreign_link(parts)
            if has_one_slot and (foreign or not scatter.asks):  # else only a reservation routes by all keys
                watched.used.discard(parts[0].link)
                return (yield from _execute_in_slot(scatter, parts[0])) or aborted
            if foreign:
                return b"-%b\r\n" % (_FOREIGN_OWNER % foreign.address)
            if (yield from scatter.run_isolated(parts)):
                watched.used.clear()
                return b"*%d\r\n%b" % (len(requests), b"".join([request.reply() for request in requests]))
            if watched.keys:
                return aborted
    except PartFailedError as failed:
        is_own = failed.reply.startswith((b"-UNCONFIRMED", b"-CLUSTERDOWN"))
        return failed.reply if is_own else aborted_by(failed.reply)


def _execute_in_slot(scatter: Scatter, part: Part) -> Rounds[bytes | None]:
    """Runs a watched transaction as any server can; None if it is refused."""
    scatter.note_writes([part])
    link, queued, reply_count = scatter.queue(part)
    [replies] = yield [(link, queued + link.pool.requests.exec, reply_count + 1)]
    if replies is None:
        return UNKNOWN
    return None if refusal_in(outcome(replies), part.slots[0]) else outcome(replies)
