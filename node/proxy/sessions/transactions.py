"""WATCH, and the transactions that take more than one link's MULTI and EXEC.

`node.proxy.sessions.scatter` runs them.

Keys are watched by the client's links. EXEC fails, as if a key had changed, if such a link is lost or a
watched slot moves. It also fails where it would have to be repeated, since an attempt ends the watch.
"""

from collections.abc import Iterable
from functools import partial

from node.proxy.peers.pool import PoolLink
from node.proxy.peers.refusals import refusal_in
from node.proxy.peers.topology import Address, Topology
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

    def is_on_link(self, link: PoolLink, slots: Iterable[int]) -> bool:
        """Whether this link watches each of the slots that is watched."""
        return all(self.links.get(slot, link) is link for slot in slots)

    def note_request(self, slot: int, node: Address) -> None:
        """What the client sees at another node is not watched by Redis or Valkey."""
        if (link := self.links.get(slot)) is not None and not link.is_native and link.node != node:
            self.links[slot] = None

    def end(self) -> None:
        """Sends each link an empty transaction, since the user may not be allowed UNWATCH."""
        for link in self.used:
            link.tell(link.pool.requests.multi + link.pool.requests.exec, 2)


def plan_watch(session: BaseSession, scatter: Scatter) -> None:
    """Raises CommandError."""
    watch, keys = session.watch or WatchedKeys(), scatter.keys()
    is_refused = not session.spans_slots() and len({*watch.links, *keys.values()}) > 1
    if is_refused and not one_shard_allows(session):
        raise across_slots([*watch.keys, *keys], lacks_support=True)
    scatter.plan_watch(partial(_record, session, watch))


def one_shard_allows(session: BaseSession) -> bool:
    """Whether `cluster-one-shard` allows what is about to be refused. If so, counts the request."""
    policy = session.client.db.policy
    if policy.is_one_shard:
        policy.count_one_shard_request()
    return policy.is_one_shard


def _record(
    session: BaseSession, watch: WatchedKeys, link: PoolLink, keys: dict[bytes, int], has_asked: bool
) -> None:
    session.watch, session.client.watches_remotely = watch, True
    watch.used.add(link)
    if not (link.is_native or session.follows_moves) and session.client.is_connected:
        session.follows_moves, listener = True, partial(_note_move, session)
        session.deps.lineages.listen(listener)
        session.closers.append(partial(session.deps.lineages.listeners.discard, listener))
    for key, slot in keys.items():
        if watch.keys.setdefault(key, slot) != slot or watch.links.setdefault(slot, link) is not link:
            watch.links[watch.keys[key]] = None
        if has_asked:
            watch.redirects[slot] = link.node


def _note_move(session: BaseSession, transfer: SlotTransfer) -> None:
    """Redis and Valkey go on watching a missing key whose slot leaves, and the slot may return."""
    if session.watch is not None and transfer.has_new_owner:
        for slot in [each for each in session.watch.links if each in transfer.slots]:
            session.watch.links[slot] = None


def plan_exec(session: BaseSession, scatter: Scatter, slot: int | None) -> None:
    """Raises CommandError.

    `slot` is that of the queued requests: None if they have several, -1 if none.
    """
    watch, is_sharded = session.watch, session.client.db.only_slot < 0
    has_one_slot = watch is not None and slot is not None and len({slot, *watch.links} - {_NO_SLOT}) == 1
    if not (has_one_slot or (is_sharded and session.spans_slots()) or one_shard_allows(session)):
        raise across_slots([*(watch.keys if watch else ()), *scatter.keys()], lacks_support=is_sharded)
    check = None
    if watch is not None:
        if watch.redirects or not all(map(_can_reserve, watch.used)):
            check = partial(_check_routes, session.deps.links.topology, watch, scatter.keys())
        for key, watched_slot in watch.keys.items():
            scatter.add_watched(key, watched_slot)
    scatter.plan_exec(watch, has_one_slot or session.client.db.policy.is_one_shard, check)


def _can_reserve(link: PoolLink) -> bool:
    return link.is_native and link.pool.requests.can_reserve


async def _check_routes(topology: Topology, watch: WatchedKeys, queued: dict[bytes, int]) -> None:
    """Fails the watch unless each slot's owner still sends its keys to the node that watches them.

    An importing node takes any key after ASKING, even one that the owner serves. And without a reservation,
    EXEC is routed by its queued keys alone, although the watched ones may have been created elsewhere.
    """
    for slot, link in list(watch.links.items()):
        if link is None:
            break
        owner = topology.owner(slot) if slot in watch.redirects else link.node
        if owner == link.node and (_can_reserve(link) or watch.keys.keys() <= queued.keys()):
            continue
        named = watch.keys if owner == link.node else watch.keys | queued
        replies = None
        if owner is not None and (asked := link.pool.links.get(owner)) is not None:
            watch.used.add(asked)
            keys = [key for key, its_slot in named.items() if its_slot == slot]
            replies = await asked.call(link.pool.requests.encode(b"WATCH", *keys), 1)
        if replies is None or (owner if replies == [OK] else _named_in(topology, replies[0])) != link.node:
            watch.links[slot] = None
            break


def _named_in(topology: Topology, reply: bytes) -> Address | None:
    refusal = refusal_in(reply)
    return topology.named(*refusal.node) if refusal and refusal.node else None
