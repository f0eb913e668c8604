"""INFO keysizes: for each type, a histogram of element counts (for strings, bytes) by powers of two.

Redis 8 updates the counts whenever a key changes. We count only on request: all keys are scanned, for one
time slice per turn, and the requesting client is blocked until the scan ends. So writes pay nothing and no
other client waits. The scan advances a few buckets at a time, so a key that changes during the scan may be
counted in its old or its new state.

Source: https://redis.io/commands/info/, "keysizes".
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator

from node.client.blocks import Block
from node.client.client import Client
from node.client.long_replies import SLICE_S
from node.client.registry import POSTPONED
from node.context import NodeContext
from node.memory.size_counts import SizeCounter
from node.observe.info import Fields

_PART_KEYS = 512
_NAMES = {
    b"string": "strings_sizes",
    b"list": "lists_items",
    b"set": "sets_items",
    b"zset": "zsets_items",
    b"hash": "hashes_items",
}
"""In reporting order; streams and arrays are not reported."""

_UNITS = ("", "K", "M", "G", "T")

Sizes = Counter[tuple[bytes, int]]
"""The number of keys, by type and by the bit length of their size."""


class _Waiter:
    """A client waiting for a count that starts after its request."""

    __slots__ = ("client", "reply")

    def __init__(self, client: Client, reply: Callable[[], bytes]) -> None:
        self.client = client
        self.reply = reply


class KeySizes:
    """One count serves all the clients that asked while the previous count was in progress."""

    def __init__(self, context: NodeContext) -> None:
        self._databases = context.databases
        self._clock = context.clock
        self._clients = context.clients
        self._timers = context.timers
        self._sizes: dict[int, Sizes] | None = None  # by database, once the count is complete
        self._counting: list[_Waiter] = []
        self._next: list[_Waiter] = []
        self._walk: Iterator[None] = iter(())

    def answer(self, client: Client, reply: Callable[[], bytes]) -> bytes | Block:
        """The INFO reply, built by `reply` from `fields`; a Block if counting takes more than one slice. In
        that case a client that cannot block, in a transaction or a script, gets an empty section.
        """
        asked = _Waiter(client, reply)
        if not self._counting:
            self._begin()
            if self._goes_on():
                if client.in_unit:
                    return reply()
                self._counting.append(asked)
                self._later()
                return self._block(asked)
            return self._reply(asked)
        if client.in_unit:
            return reply()
        self._next.append(asked)
        return self._block(asked)

    def _block(self, asked: _Waiter) -> Block:
        def forget() -> None:
            for waiting in (self._counting, self._next):
                if asked in waiting:
                    waiting.remove(asked)

        return Block(POSTPONED, None, lambda: b"", forget, may_time_out=False)

    def _reply(self, asked: _Waiter) -> bytes:
        """Builds the reply, which reads the counts through `fields`, then discards the counts."""
        try:
            return asked.reply()
        finally:
            self._sizes = None

    def fields(self) -> Fields:
        """Fields of INFO keysizes; empty if nothing has been counted."""
        for index, sizes in (self._sizes or {}).items():
            for kind, name in _NAMES.items():
                bits = sorted(bits for each, bits in sizes if each == kind)
                if bits:
                    text = ",".join(f"{_bound(each)}={sizes[kind, each]}" for each in bits)
                    yield f"db{index}_distrib_{name}", text

    # Counting

    def _begin(self) -> None:
        self._counted: dict[int, Sizes] = {}
        self._walk = self._count()

    def _goes_on(self) -> bool:
        """Counts for one time slice; False once the count is complete."""
        end_s = time.monotonic() + SLICE_S
        for _ in self._walk:
            if time.monotonic() > end_s:
                return True
        self._sizes = self._counted
        return False

    def _later(self) -> None:
        self._timers.at(self._clock.update_steady() + 1, self._work)

    def _work(self) -> None:
        with self._clients.working_for(asked.client for asked in self._counting):
            if self._counting and self._goes_on():
                self._later()
                return
        counting, self._counting = self._counting, []
        sizes = self._sizes
        for asked in counting:
            self._sizes = sizes
            with self._clients.working_for([asked.client]):
                self._clients.unblock(asked.client, self._reply(asked))
        self._counting, self._next = self._next, []
        if self._counting:
            self._begin()
            self._later()

    def _count(self) -> Iterator[None]:
        """Yields after every few keys."""
        for database in self._databases:
            if not database.count:
                continue
            census = SizeCounter()
            while census.step(database.slots, _PART_KEYS):
                yield
            sizes = self._counted[database.index] = Counter()
            for kind, bits, keys in census.sizes():
                sizes[kind, bits] += keys


def _bound(bits: int) -> str:
    """The smallest size with this bit length: 0, 1, 2, 4, … 1K, 2K, … 1M."""
    if bits <= 10:
        return str(1 << bits >> 1)
    units, rest = divmod(bits - 1, 10)
    return f"{1 << rest}{_UNITS[units]}"
