"""Random commands on a server or on two shards, for tests that copy their data."""

from collections.abc import Collection
from contextlib import ExitStack
from functools import partial
from itertools import islice

from live_imports import DEADLINE_S, Side
from random_commands.generator import Generator
from waiting import wait_until
from wire import SETTLED, SETTLED_REPLY, Wire

SERVERS = {"redis": "redis-8/redis-server", "valkey": "valkey-9/valkey-server", "shoal": None}
_NOT_COPIED = {b"STREAM-IDMP-MAXSIZE", b"HLL-SPARSE-MAX-BYTES"}  # directives that show in new values


class Writers(ExitStack):
    """The keys of a single server share a slot for one seed in three. Each shard has its own writer."""

    def __init__(self, seed: int, source: Side, server: str) -> None:
        super().__init__()
        self._writers = []
        prefixes = [b"{a}", b"{b}"] if len(source.nodes) > 1 else [b"" if seed % 3 else b"{a}"]
        self._unwanted = _NOT_COPIED | (set() if prefixes[0] else {b"TS.CREATERULE"})  # it needs one slot
        for number, prefix in enumerate(prefixes):
            node = source.owner(prefix)
            wire = Wire(node.port, node.log)
            self.enter_context(wire.socket)
            generator = Generator(
                seed + 1000 * number, prefix=prefix, deterministic=False, for_redis=server != "shoal"
            )
            self._writers.append((wire, generator.steps()))

    def write(self, steps: int, without: Collection[bytes] = ()) -> None:
        for wire, generated in self._writers:
            requests = [
                request for step in islice(generated, steps // len(self._writers)) for request in step
            ]
            unwanted = self._unwanted.union(without)
            kept = [each for each in requests if unwanted.isdisjoint(map(bytes.upper, each))]
            wire.send([*kept, [b"PING", SETTLED]])
            wait_until(partial(_has_answered, wire), "the source has answered", not_yet=TimeoutError)


def _has_answered(wire: Wire) -> bool:
    """Valkey 9.1 may leave the rest of a pipeline unanswered until more input arrives."""
    wire.socket.settimeout(1)
    wire.socket.sendall(b"\r\n")
    wire.receive_until(SETTLED_REPLY)
    wire.socket.settimeout(DEADLINE_S)
    return True
