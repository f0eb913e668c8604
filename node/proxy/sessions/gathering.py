"""Commands that are sent to all shards or nodes, and whose replies are combined.

None of them is atomic. If a part fails, its error is the reply.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import trio

from gossip.member import Member
from node.base.free_memory import can_allocate
from node.observe.python_heap import exempted
from node.proxy.forwarding.frames import TOO_LARGE, elements
from node.proxy.peers.pool import LinkPool
from node.proxy.peers.retries import RetryingSender, SlotRequest
from node.proxy.peers.topology import Topology
from node.resp.encode import Encoder, array, command

_ELEMENT_BYTES = 160  # its object, and its entries in a list and a dict or a join
_UNCHECKED_BYTES_MAX = 1 << 20


class ClusterClient(NamedTuple):
    """The cluster as one client sees it. `is_write` describes the current request."""

    sender: RetryingSender
    pool: LinkPool
    topology: Topology
    encoder: Encoder
    is_write: bool
    has_transactions: bool = False  # across shards
    note_slotless: Callable[[Member], None] | None = None  # for WAIT, if the request writes

    async def ask_first_shard(self, argv: list[bytes]) -> bytes:
        """Raises PartFailedError."""
        receipt = await self.sender.deliver(self.pool, SlotRequest(0, exempted(command(argv)), self.is_write))
        return checked([receipt.reply])[0]

    async def ask_shards(self, argv: list[bytes], slots: Sequence[int] = ()) -> list[bytes]:
        """Sends a read to the owners of these slots, or to every shard. Raises PartFailedError."""
        slots = slots or self.topology.shard_slots() or [0]
        return checked(await self.sender.deliver_all(self.pool, slots, exempted(command(argv))))

    async def least_of_shards(self, argv: list[bytes]) -> bytes:
        return least_of(await self.ask_shards(argv))

    async def try_everyone(self, argv: list[bytes]) -> list[bytes]:
        """The replies of all nodes that are not known to be down. Raises PartFailedError."""
        retry_budget = self.sender.retry_budget()
        while True:
            nodes, began_s = self.topology.everyone(), trio.current_time()
            replies = await self.sender.try_all(self.pool, nodes, exempted(command(argv)))
            if len(replies) == len(nodes):
                return replies
            retry_budget.left_s -= trio.current_time() - began_s
            if not await self.sender.pause(self.pool, retry_budget):
                raise PartFailedError(b"-CLUSTERDOWN Not every node has answered. Try again later.\r\n")


Gather = Callable[[ClusterClient, list[bytes]], Awaitable[bytes]]


class PartFailedError(Exception):
    def __init__(self, reply: bytes) -> None:
        super().__init__(reply)
        self.reply = reply


def first_error(replies: list[bytes]) -> bytes | None:
    """An error that leaves the outcome open is the one to report."""
    errors = [reply for reply in replies if reply.startswith(b"-")]
    return max(errors, key=lambda error: error.startswith(b"-UNCONFIRMED"), default=None)


def checked(replies: list[bytes]) -> list[bytes]:
    if (error := first_error(replies)) is not None:
        raise PartFailedError(error)
    return replies


def number_in(reply: bytes) -> int:
    return int(reply[1:])


def check_room(arrays: list[bytes]) -> None:
    """Raises PartFailedError unless there is memory to take these arrays apart and join them."""
    size_bytes = sum(int(each[1 : each.index(b"\r")]) * _ELEMENT_BYTES + 3 * len(each) for each in arrays)
    if size_bytes > _UNCHECKED_BYTES_MAX and not can_allocate(size_bytes):
        raise PartFailedError(TOO_LARGE)


def union_of(replies: list[bytes]) -> bytes:
    """Raises PartFailedError."""
    check_room(replies)
    return array(list(dict.fromkeys([name for reply in replies for name in elements(reply)])))


def least_of(replies: list[bytes]) -> bytes:
    """Returns the minimum of integer replies, element by element if they are arrays."""
    if replies[0].startswith(b":"):
        return min(replies, key=number_in)
    return array([min(numbers, key=number_in) for numbers in zip(*map(elements, replies), strict=True)])
