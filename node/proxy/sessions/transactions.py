"""WATCH, and the transactions that take more than one link's MULTI and EXEC.

`node.proxy.sessions.scatter` runs them.

Keys are watched by the client's links. EXEC fails, as if a key had changed, if such a link is lost or a
watched slot moves. It also fails where it would have to be repeated, since an attempt ends the watch.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from functools import partial
from typing import Any

from node.proxy.forwarding.rounds import send
from node.proxy.forwarding.splitting import Part, Pieces
from node.proxy.peers.pool import PoolLink
from node.proxy.peers.topology import Address
from node.proxy.sessions.base import BaseSession
from node.proxy.sessions.errors import across_slots
from node.proxy.sessions.lineages import SlotTransfer
from node.proxy.sessions.scatter import Scatter
from node.resp.encode import OK

_NO_SLOT = -1


class WatchedKeys:
    """The keys that a client watches, and where."""

    def __init__(self) -> None:
        self.keys: dict[bytes, int] = {}  # with their slots
        self.links: dict[int, PoolLink | None] = {}  # by slot; None if it has had several, or has moved
        self.redirects: dict[int, Address] = {}
        self.used: set[PoolLink] = set()

    def is_on_links_of(self, parts: list[Part]) -> bool:
        """Whether each watched slot would be served by the link that watches it."""
        return all(self.links.get(slot, p.link) is p.link for p in parts for slot in p.keys().values())

    def note_request(self, slot: int, node: Address) -> None:
        """What the client sees at another node is not watched by Redis or Valkey."""
        if (link := self.links.get(slot)) is not None and not link.is_native and link.node != node:
            self.links[slot] = None

    def end(self) -> None:
        """Sends each link an empty transaction, since the user may not be allowed UNWATCH."""
        for link in self.used:
            send(link, link.pool.requests.multi + link.pool.requests.exec, 2)


def plan_watch(session: BaseSession, pieces: Pieces) -> Iterator[object]:
    """Returns the rounds that serve WATCH. Raises CommandError."""
    watch, keys = session.watch or WatchedKeys(), pieces.keys()
    if not session.spans_slots() and len({*watch.links, *keys.values()}) > 1:
        raise across_slots([*watch.keys, *keys], needs_directive=True)
    scatter = Scatter(session, pieces, False)
    scatter.on_done = partial(_record, session, watch)
    return scatter.command()


def _record(session: BaseSession, watch: WatchedKeys, part: Part, has_asked: bool) -> None:
    session.watch, session.client.watches_remotely = watch, True
    watch.used.add(part.link)
    if not (part.link.is_native or session.follows_moves) and session.client.is_connected:
        session.follows_moves, listener = True, partial(_note_move, session)
        session.deps.lineages.listen(listener)
        session.closers.append(partial(session.deps.lineages.listeners.discard, listener))
    for key, slot in part.keys().items():
        if (
            watch.keys.setdefault(key, slot) != slot
            or watch.links.setdefault(slot, part.link) is not part.link
        ):
            watch.links[watch.keys[key]] = None
        if has_asked:
            watch.redirects[slot] = part.link.node


def _note_move(session: BaseSession, transfer: SlotTransfer) -> None:
    """Redis and Valkey go on watching a missing key whose slot leaves, and the slot may return."""
    if session.watch is not None and transfer.has_new_owner:
        for slot in [each for each in session.watch.links if each in transfer.slots]:
            session.watch.links[slot] = None


def plan_exec(session: BaseSession, pieces: Pieces, slot: int | None, is_write: bool) -> Iterator[object]:
    """Returns the rounds that serve EXEC. Raises CommandError.

    `slot` is that of the queued requests: None if they have several, -1 if none.
    """
    watch, is_sharded = session.watch, session.client.db.only_slot < 0
    has_one_slot = watch is not None and slot is not None and len({slot, *watch.links} - {_NO_SLOT}) == 1
    if not (has_one_slot or (is_sharded and session.spans_slots())):
        raise across_slots([*(watch.keys if watch else ()), *pieces.keys()], needs_directive=is_sharded)
    scatter = Scatter(session, pieces, is_write)
    rounds = scatter.transaction(watch, has_one_slot)
    if watch is not None:
        scatter.redirects, scatter.asks = watch.redirects, bool(watch.redirects)
        link = next(iter(watch.links.values()))
        if has_one_slot and link is not None and not (link.is_native and link.pool.requests.can_reserve):
            rounds = _without_reservation(watch, link, set(pieces.keys()), rounds)
        for key, watched_slot in watch.keys.items():
            pieces.add_watched(key, watched_slot)
    return rounds


def _without_reservation(
    watch: WatchedKeys, link: PoolLink, queued_keys: set[bytes], rounds: Iterator[object]
) -> Generator[object, Any, None]:
    """A plain EXEC is routed by its queued keys alone. So it must fail if the watched ones may be elsewhere.

    An importing node takes any key after ASKING, but the owner has redirected only the watched ones.
    """
    requests, asks = link.pool.requests, bool(watch.redirects)
    may_run = not asks or queued_keys <= watch.keys.keys()
    if may_run and not watch.keys.keys() <= queued_keys:
        [replies] = yield [(link, requests.asking * asks + requests.encode(b"WATCH", *watch.keys), 1 + asks)]
        may_run = replies is not None and replies[-1] == OK
    if not may_run:
        watch.links = dict.fromkeys(watch.links)
    yield from rounds
