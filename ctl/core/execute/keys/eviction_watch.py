"""Keeps a move, a restore or an import from evicting keys under a `volatile-*` policy.

A Shoal node does that itself, once the connection is marked: it replies OOM instead. Any other server is
asked for its free memory before each batch, whose size in memory is only a guess, so it may evict for one.
"""

from collections.abc import Iterable, Sequence

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.memory import memory_remedy
from ctl.core.plan.engines import is_supported_shoal
from ctl.errors import CtlError
from ctl.slots.plan.capacity import Capacity
from ctl.snapshot import Address, parse_info, server_name
from ctl.text import count
from node.base.copy_marks import SPARES_KEYS
from node.formats.batches.keys import KeyBatch
from node.resp.client import LinkError, ReplyError

KEY_BYTES = 100
"""Roughly what a key needs beyond its name and value."""
GROWTH = 2
"""Allows for values that are larger in memory than as they are sent, and for the request's buffer."""
MARK = ("CLIENT", "SETINFO", "LIB-NAME", SPARES_KEYS)


def needed_bytes(commands: Iterable[Sequence[str | int | bytes]]) -> int:
    """A guess of the memory that these writes will take."""
    return sum(KEY_BYTES + GROWTH * sum(len(a) for a in args if isinstance(a, bytes)) for args in commands)


def needed_for(keys: KeyBatch) -> int:
    """Like `needed_bytes`, for the writes of a batch."""
    return KEY_BYTES * len(keys) + GROWTH * (keys.name_bytes + keys.size_bytes)


class EvictionWatch:
    """Watches the nodes that evict keys, but are no caches.

    Each check raises CtlError if such a node has evicted since it was first asked.
    """

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._evicted: dict[Address, int] = {}  # evicted_keys at the first look
        self._unwatched: set[Address] = set()

    async def check(self, node: Address, size_bytes: int = 0, db: int = 0) -> None:
        """Marks the fleet's connection to `db`. Raises CtlError if `size_bytes` more do not fit."""
        if node in self._unwatched:
            return
        try:
            _, reply = await self._fleet.pipeline(node, [MARK, ("INFO",)], db=db)
        except LinkError, ReplyError:
            return  # sending the keys reports this, or finds the node's successor
        if not isinstance(reply, bytes):
            return
        info = parse_info(reply.decode(errors="replace"))
        capacity, total = Capacity.of(node, info), int(info.get("evicted_keys", 0))
        evicted = total - self._evicted.setdefault(node, total)
        problem = None
        if evicted > 0 and not capacity.policy.startswith("allkeys"):
            problem = f"{node} has reached its maxmemory and evicted {count(evicted, 'key')}"
        elif capacity.is_cache or not capacity.evicts:
            self._unwatched.add(node)
        elif not size_bytes and capacity.used_bytes > capacity.limit_bytes:
            problem = f"{node} is above its maxmemory and is about to evict keys"
        elif not is_supported_shoal(server_name(info)):
            problem = capacity.shortage(size_bytes)
        if problem:
            raise CtlError(problem, await memory_remedy(self._fleet, node, size_bytes))

    async def check_anew(self, node: Address) -> None:
        """Like `check`, by the settings that the node has now."""
        self._unwatched.discard(node)
        await self.check(node)

    async def check_last(self) -> None:
        """Raises CtlError if the last batches have cost a node keys."""
        for node in list(self._evicted):
            await self.check_anew(node)
