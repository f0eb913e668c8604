"""SCAN: of one database on one node, and of a cluster that changes meanwhile.

A cluster is scanned in passes. A pass is a SCAN of one process, for the pending slots that it holds. A slot
is done only if the process owned it throughout, which a slot that left and returned betrays by a new epoch.
So after a failover, a restart or a move, the slot is scanned again where it is now. A half-moved slot is
scanned on its source and then on its target, the way its keys travel.

So a key that exists throughout is listed at least once.
"""

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Self

from ctl.errors import UsageError
from ctl.snapshot import ClusterSnapshot, NodeLine, NodeView, owners
from gossip.slots import SlotSet
from node.formats.batches.keys import KeyBatch
from node.formats.batches.replies import Replies
from node.resp.client import Client, Reply, ReplyError, encode_command


@dataclass(slots=True)
class Scan:
    """Iterates over the pages of names, each about `count` keys further. `call` sends a command.

    Raises what `call` does, and ReplyError.
    """

    call: Callable[..., Awaitable[Reply]]
    count: int
    options: tuple[str | bytes, ...] = ()
    position: int = 0
    is_done: bool = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> list[bytes]:
        if self.is_done:
            raise StopAsyncIteration
        match reply := await self.call("SCAN", self.position, *self.options, "COUNT", self.count):
            case [bytes(position), list(names)]:
                self.position, self.is_done = int(position), position == b"0"
                return [name for name in names if isinstance(name, bytes)]
        raise reply if isinstance(reply, ReplyError) else ReplyError("invalid reply to SCAN")


@dataclass(slots=True)
class BatchScan:
    """Like `Scan`, with pages that are batches. `exchange` sends a request, and parses one nested reply."""

    exchange: Callable[[bytes], Awaitable[Replies]]
    db: int
    count: int
    position: bytes | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> KeyBatch:
        if self.position == b"0":
            raise StopAsyncIteration
        page = await self.exchange(encode_command(("SCAN", self.position or 0, "COUNT", self.count)))
        if not isinstance(first := page[0] if page else None, bytes):
            raise first if isinstance(first, ReplyError) else ReplyError("invalid reply to SCAN")
        self.position = first
        page.drop(1)
        return page.as_names(self.db)


async def read_page(client: Client, request: bytes, timeout_s: float | None = None) -> Replies:
    """An `exchange` for `BatchScan`. Raises LinkError."""
    return await client.exchange_into(request, Replies(1, has_arrays=True), timeout_s)


@dataclass(slots=True)
class Cursor:
    """How far the scan of a cluster is. `half_done` maps half-moved slots whose source has been scanned to
    their target. The pass in progress covers `slots` on a `process` of `node_id`, and is at `position`.
    """

    pending: SlotSet
    half_done: dict[int, str] = field(default_factory=dict)
    slots: SlotSet = field(default_factory=SlotSet)
    node_id: str = ""
    process: str = ""
    position: int = 0

    def __str__(self) -> str:
        sets = [self.pending.ranges(), self.slots.ranges()]
        half_done = [each for each in self.half_done.items() if each[0] in self.pending]
        return json.dumps([sets, half_done, self.node_id, self.process, self.position])

    @classmethod
    def parse(cls, text: str) -> Cursor:
        """Reads a cursor from its text. Raises UsageError."""
        try:
            sets, half_done, node_id, process, position = json.loads(text)
            pending, slots = map(SlotSet.from_ranges, sets)
            targets = {int(slot): str(target) for slot, target in half_done}
            return cls(pending, targets, slots, str(node_id), str(process), int(position))
        except ValueError, TypeError, OverflowError, RecursionError:
            raise UsageError("invalid cursor", "Search again.") from None

    def holders(self, snapshot: ClusterSnapshot) -> dict[str, SlotSet]:
        """The pending slots by the id of the node to scan for them."""
        holders: dict[str, SlotSet] = {}
        left = self.pending
        for member in snapshot.primaries:
            holders[member.node_id] = self._awaited_on(member.line) & left
            left -= holders[member.node_id]
        for node_id, slots in owners(snapshot).items():
            holders[node_id] |= slots & left
        return {node_id: slots for node_id, slots in holders.items() if slots}

    def enter(self, view: NodeView) -> bool:
        """Continues the pass, or starts one, on the node of this current view. False if it holds nothing."""
        self._narrow(view)
        if not self.slots:
            self.slots, self.position = self._held(view), 0
            self.node_id, self.process = view.myself.node_id, _process(view)
        return bool(self.slots)

    def leave(self, view: NodeView, position: int = 0) -> None:
        """Records that the pass has reached `position`, 0 at its end. `view` was taken after that."""
        self._narrow(view)
        self.position = position
        if not position:
            leaving = self.slots & SlotSet(view.myself.migrating)
            self.half_done |= {slot: view.myself.migrating[slot] for slot in leaving}
            self.pending -= self.slots - leaving
            self.abandon()

    def abandon(self) -> None:
        """Ends the pass without a result."""
        self.slots = SlotSet()

    def _narrow(self, view: NodeView) -> None:
        is_same = (self.node_id, self.process) == (view.myself.node_id, _process(view))
        self.slots &= self._held(view) if is_same else SlotSet()

    def _held(self, view: NodeView) -> SlotSet:
        """The pending slots that a pass on this node would advance, according to the node itself."""
        line = view.myself
        scanned = SlotSet(slot for slot, _ in line.migrating.items() & self.half_done.items())
        return ((line.slots - scanned) | self._awaited_on(line)) & self.pending

    def _awaited_on(self, line: NodeLine) -> SlotSet:
        """The slots that the node is importing, and whose source has been scanned during that move."""
        return SlotSet(slot for slot in line.importing if self.half_done.get(slot) == line.node_id)


def _process(view: NodeView) -> str:
    return f"{view.info.get('run_id', '')}/{view.myself.config_epoch}"
