"""Gets the parts of one request (`node.proxy.pieces`) to their owners, while slots move and primaries change.

*Apart*, the parts run independently, and each is repeated by itself.

*Isolated*, they run in two phases. First each owner in turn checks its part and reserves its slots
(`node.dispatch.reservations`). All coordinators go by node ID, so they never wait in a circle. Then all
owners run their parts at once. Since nothing runs before everything is reserved, no client sees half, and
after a refusal the whole may be repeated. The decision is not logged: if a node fails in the second phase,
only some parts may run.
"""

from __future__ import annotations

from functools import partial
from time import monotonic
from typing import TYPE_CHECKING

from node.config import table as directives
from node.proxy.courier import UNKNOWN, Parcel, Patience, not_served
from node.proxy.gathering import PartFailedError, checked
from node.proxy.pieces import Part, Piece, divide, slots_of
from node.proxy.pool import PoolLink
from node.proxy.refusals import Refusal, refusal_in
from node.proxy.rounds import Ask, Rounds, send
from node.proxy.topology import Address
from node.resp.encode import OK

if TYPE_CHECKING:
    from node.proxy.session import Session

LEASES_PER_TIMEOUT = 10  # cluster-proxy-timeout
LEASE_MS_MIN = 500
BYTES_PER_LEASE_MS = 5000  # a long transaction takes a while to reach the later owners

_IN_PART = (
    b"-UNCONFIRMED A node failed while this request ran on several shards. "
    b"Some parts may have been executed, and none was repeated.\r\n"
)


class Scatter:
    """The methods raise PartFailedError with the reply for the client."""

    asks = False  # one of the `redirects` needs ASKING
    has_run = False  # any piece
    _patience: Patience | None = None

    def __init__(self, session: Session, *, is_write: bool) -> None:
        self._session, self._is_write = session, is_write
        self._requests, self._topology = session.deps.links.requests, session.deps.links.topology
        self.redirects: dict[int, Address] = {}  # by slot
        self._is_untracked = session.skips_tracking

    def links_for(self, slots: list[int]) -> list[PoolLink | None]:
        """The link to each slot's node, if one is ready."""
        links = self._session.links_for(slots)
        if self.redirects:
            ready = {slot: self._session.pool.ready_to(node) for slot, node in self.redirects.items()}
            return list(map(ready.get, slots, links))
        return links

    def divide(self, pieces: list[Piece], watched: dict[bytes, int]) -> Rounds[list[Part]]:
        """Waits until all their nodes have links."""
        slots = [*slots_of(pieces), *watched.values()]
        while None in (links := self.links_for(slots)):
            yield partial(self._connect, slots[links.index(None)])
        parts = divide(pieces, watched, links)
        self._topology.forwarded_count += len(parts)
        return parts

    async def _connect(self, slot: int) -> None:
        node = self.redirects.get(slot) or self._topology.owner(slot)
        patience = self._patience = self._patience or self._session.courier.patience()
        found = await self._session.courier.reach(self._session.pool, node, patience)
        self._session.deps.lineages.refresh()  # a new link may lead to a new process
        if isinstance(found, bytes):
            raise PartFailedError(found)
        if found is None:
            await self._pause(slot, None)

    async def _pause(self, slot: int, refusal: Refusal | None) -> None:
        self.redirects, self.asks = {}, False
        patience = self._patience = self._patience or self._session.courier.patience()
        if not await self._session.courier.pause(self._session.pool, patience):
            raise PartFailedError(not_served(slot, refusal))

    def _recover(self, part: Part, refusal: Refusal | None) -> Rounds[None]:
        """Prepares the next attempt: follows a slot's first redirect, and else waits for a change."""
        if refusal and refusal.node and refusal.slot not in self.redirects:
            node = self._topology.named(*refusal.node)
            if node is not None:
                self.redirects[refusal.slot] = node
                self.asks |= refusal.asks
                return
        yield partial(self._pause, part.slots[0], refusal)

    def note_writes(self, parts: list[Part]) -> None:
        """Records the slots for WAIT."""
        for part in parts if self._is_write else ():
            self._session.written.add_each(part.slots)
            for slot in self.redirects.keys() & part.slots if self.redirects else ():
                self._session.note_write(slot, part.link)

    def _prefix(self) -> tuple[bytes, int]:
        """What precedes each part, and the number of its replies."""
        if self.asks:
            return self._requests.asking, 1
        return (self._requests.untracked, 1) if self._is_untracked else (b"", 0)

    # Apart

    def run_apart(self, parts: list[Part], done: list[Part] | None = None) -> Rounds[list[Piece]]:
        """Makes one attempt at parts of one piece each, and returns the pieces that are left.

        If the caller wants to know where they ran, `done` gets the parts, and they are not split further.
        """
        self.note_writes(parts)
        (prefix, count), failed = self._prefix(), []
        answers = yield [(part.link, part.encode(prefix), count + 1) for part in parts]
        for part, replies in zip(parts, answers, strict=True):
            if replies is None or replies[-1].startswith(b"-"):
                failed.append((part, replies[-1] if replies else UNKNOWN if self._is_write else b""))
                continue
            part.pieces[0].answer(replies[-1])
            self.has_run = True
            if done is not None:
                done.append(part)
        left: list[Piece] = []
        if failed:
            checked([reply for _, reply in failed if not refusal_in(reply)])
        for part, reply in failed:
            if reply.startswith(b"-TRYAGAIN") and done is None:
                yield partial(self._run_by_key, part.pieces[0])
            else:
                left += part.pieces
                yield from self._recover(part, refusal_in(reply))
        return left

    async def _run_by_key(self, whole: Piece) -> None:
        """For a piece whose keys are on both ends of a migration."""
        for slot, request, piece in whole.by_key():
            piece.answer(*checked([await self._session.deliver(Parcel(slot, request, self._is_write))]))
            self.has_run = True

    # Isolated

    def queue(self, part: Part) -> Ask:
        """MULTI and the part's requests."""
        prefix, count = self._prefix()
        return part.link, part.encode(prefix + self._requests.multi), count + 1 + len(part.pieces)

    def run_isolated(self, parts: list[Part]) -> Rounds[bool]:
        """Makes one attempt; False if nothing has changed, and it may be repeated."""
        node_ids = self._topology.node_ids()
        parts.sort(key=lambda part: node_ids.get(part.link.node, ""))
        if not (yield from self._reserve(parts)):
            return False
        self.note_writes(parts)
        answers = yield [(part.link, self._requests.exec, 1) for part in parts]
        for part, replies in zip(parts, answers, strict=True):
            if replies is None or replies[0].startswith(b"-"):
                if self._is_write:
                    raise PartFailedError(_IN_PART)
                yield from self._recover(part, None)
                return False
        for part, replies in zip(parts, answers, strict=True):
            part.answer(replies[0])
        return True

    def _reserve(self, parts: list[Part]) -> Rounds[bool]:
        """Reserves all parts, with at least half of each lease left, or none."""
        asks = list(map(self.queue, parts))
        timeout_ms = self._session.deps.config[directives.CLUSTER_PROXY_TIMEOUT]
        lease_ms = max(timeout_ms // LEASES_PER_TIMEOUT, LEASE_MS_MIN)
        lease_ms += sum([len(ask[1]) for ask in asks]) // BYTES_PER_LEASE_MS
        reserve = [self._requests.reserve, b"WRITE" if self._is_write else b"READ", b"%d" % lease_ms]
        since_s = monotonic()
        for at, (link, queued, reply_count) in enumerate(asks):
            [replies] = yield [(link, queued + parts[at].encode_keys(reserve), reply_count + 1)]
            if replies is None or replies[-1] != OK:
                return (yield from self._give_up(parts[: at + 1], parts[at], replies))
        while (monotonic() - since_s) * 1000 > lease_ms / 2:
            since_s = monotonic()
            answers = yield [(part.link, part.encode_keys(reserve), 1) for part in parts]
            for part, replies in zip(parts, answers, strict=True):
                if replies != [OK]:
                    return (yield from self._give_up(parts, part, None))
        for part in parts:
            if part.link.closing:
                return (yield from self._give_up(parts, part, None))
        return True

    def _give_up(self, begun: list[Part], failed: Part, replies: list[bytes] | None) -> Rounds[bool]:
        """`replies` without an error mean that a watched key has changed."""
        for part in begun:
            send(part.link, self._requests.discard, 1)
        error = next((reply for reply in replies or () if reply.startswith(b"-")), b"")
        if error and not refusal_in(error):
            raise PartFailedError(error)
        if error or replies is None:
            yield from self._recover(failed, refusal_in(error))
        return False
