"""Asks nodes whether they have capacity: before the steps of a change, and while keys are loaded."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import trio

from ctl.errors import CtlError
from ctl.execute.fleet import Fleet
from ctl.execute.gather import view_of
from ctl.execute.slots.estimate import costs_of
from ctl.execute.slots.slot_move import Command
from ctl.plan.capacity import REMEDY, Capacity, limited_nodes, require_protection, shortages
from ctl.plan.change import Attach, Move, Step
from ctl.snapshot import Address, ClusterSnapshot, NodeView, parse_info
from ctl.text import count
from node.resp.client import LinkError, ReplyError

KEY_BYTES = 100
"""Roughly what a key needs beyond its name and value."""
GROWTH = 2
"""Allows for values that are larger in memory than as they are sent, and for the request's buffer."""
STRING_GROWTH = 1.25
"""A string takes its length, rounded up by the allocator."""
PORTIONS = 4
"""A nearly full node gets at most this fraction of its room at once, in case `GROWTH` is too low."""
MARGIN_BYTES = 256 << 10
"""Stays free, since INFO lags behind and connections take memory too."""
RESCUE_BEGINS_S, RESCUE_MAX_S, RESCUE_POLL_S = 0.5, 60.0, 0.1
"""A nearly full node that compresses strings looks for a better dictionary."""
MOVE_REMEDY = (
    "Raise maxmemory there. A rollback needs that too, since it first finishes the open slots. "
    "For a cache, --ignore-maxmemory goes on anyway, and the node evicts keys."
)
_LONG_STRING = b"\x00\x80"  # begins a payload: the type, and a length of 32 bits, so it is not compressed


async def find_shortages(
    fleet: Fleet, snapshot: ClusterSnapshot, steps: Sequence[Step], *, backward: bool = False
) -> list[str]:
    """A sentence for each node that lacks capacity for what `steps` give it. Moves without a size are
    measured if their target has a limit. Raises CtlError, also for a lack of protection unless `backward`.
    """
    moves = [step for step in steps if isinstance(step, Move)]
    if not backward:
        require_protection(snapshot, moves)
    unmeasured = [move for move in moves if move.size_bytes is None and limited_nodes(snapshot, move.target)]
    moves += (await costs_of(fleet, snapshot, unmeasured)).moves
    replicas = [
        (view, step.primary)
        for step in steps
        if isinstance(step, Attach) and (view := await _future_replica(fleet, snapshot, step))
    ]
    return list(shortages(snapshot, moves, replicas))


async def _future_replica(fleet: Fleet, snapshot: ClusterSnapshot, step: Attach) -> NodeView | None:
    """Returns the view of the node to attach.

    None for a node that ctl has yet to start, which gets the other nodes' maxmemory.
    """
    if (member := snapshot.member(step.node)) is not None:
        return member.view
    return await view_of(fleet, step.address) if step.node and step.address else None


def _estimated_bytes(commands: Sequence[Command]) -> int:
    sent_bytes = sum(len(arg) for args in commands for arg in args if isinstance(arg, bytes))
    is_one_string = len(commands) == 1 and _restores_long_string(commands[0])
    return int((STRING_GROWTH if is_one_string else GROWTH) * sent_bytes) + KEY_BYTES * len(commands)


def _restores_long_string(command: Command) -> bool:
    match command:
        case ["RESTORE", _, _, bytes(payload), *_]:
            return payload.startswith(_LONG_STRING)
    return False


def _require_room(capacity: Capacity, commands: Sequence[Command]) -> None:
    if not commands and capacity.used_bytes > capacity.limit_bytes:
        raise CtlError(f"{capacity.address} is above its maxmemory and is about to evict keys", REMEDY)
    if shortage := capacity.shortage(_estimated_bytes(commands)):
        raise CtlError(shortage, REMEDY)


class EvictionWatch:
    """Stops a move, a restore or an import before a node evicts keys for it.

    The size of values in memory is not known beforehand, so a node that may evict is asked before each batch.
    """

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._evicted: dict[Address, int] = {}  # evicted_keys at the first look
        self._never_evict: set[Address] = set()

    async def check(self, node: Address, commands: Sequence[Command]) -> None:
        """Raises CtlError if `commands` do not fit on `node`, or it evicted keys since the first check."""
        if capacity := await self._capacity_of(node):
            _require_room(capacity, commands)

    async def portion(self, node: Address, commands: Sequence[Command]) -> Sequence[Command]:
        """Like `check`, for as many of the first commands as leave ample room: at least one."""
        if capacity := await self._capacity_for(node, MARGIN_BYTES + _estimated_bytes(commands[:1])):
            capacity = replace(capacity, used_bytes=capacity.used_bytes + MARGIN_BYTES)
            while len(commands) > 1 and capacity.shortage(PORTIONS * _estimated_bytes(commands)):
                commands = commands[: len(commands) // 2]
            _require_room(capacity, commands)
        return commands

    async def room(self, node: Address, size_bytes: int) -> int | None:
        """The node's free bytes; None if it does not evict. Raises CtlError as `check` does."""
        if (capacity := await self._capacity_for(node, MARGIN_BYTES + size_bytes)) is None:
            return None
        capacity = replace(capacity, used_bytes=capacity.used_bytes + MARGIN_BYTES)
        if shortage := capacity.shortage(size_bytes):
            raise CtlError(shortage, MOVE_REMEDY)
        return capacity.limit_bytes - capacity.used_bytes

    async def _capacity_for(self, node: Address, size_bytes: int) -> Capacity | None:
        """Like `_capacity_of`, but waits while compression may yet make this much room."""
        begin_s = trio.current_time()
        while (
            (capacity := await self._capacity_of(node))
            and capacity.compresses
            and capacity.shortage(size_bytes)
        ):
            if trio.current_time() - begin_s > (RESCUE_MAX_S if capacity.is_compressing else RESCUE_BEGINS_S):
                break
            await trio.sleep(RESCUE_POLL_S)
        return capacity

    async def _capacity_of(self, node: Address) -> Capacity | None:
        """None if the node does not evict, or does not answer. Raises CtlError if it has evicted."""
        if node in self._never_evict:
            return None
        try:
            reply = await self._fleet.call(node, "INFO")
        except (LinkError, ReplyError):
            return None  # sending the commands reports this, or finds the node's successor
        assert isinstance(reply, bytes), reply
        info = parse_info(reply.decode(errors="replace"))
        capacity, total = Capacity.of(node, info), int(info.get("evicted_keys", 0))
        if not capacity.evicts:
            self._never_evict.add(node)
            return None
        if (evicted := total - self._evicted.setdefault(node, total)) > 0:
            raise CtlError(f"{node} has reached its maxmemory and evicted {count(evicted, 'key')}", REMEDY)
        return capacity

    async def check_last(self) -> None:
        """Raises CtlError if the last batches have cost a node keys."""
        for node in list(self._evicted):
            await self.check(node, ())
