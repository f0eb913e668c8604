"""A slot that moves back and forth between two shards whatever fails, and a client that follows it."""

import time
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from random import Random
from threading import Event
from typing import Any

from gossip.node_lines import parse_slots, split_reply
from whole_cluster.connection import Connection, Request, parsed

PAUSE_S = 0.05
CALL_TIMEOUT_S = 3
REDIRECTS = 3


class RefusedError(Exception):
    """The request was not executed."""


class Connections(ExitStack):
    """One connection for each port, opened when it is first needed."""

    def __init__(self, timeout_s: float) -> None:
        super().__init__()
        self._timeout_s = timeout_s
        self._open: dict[int, Connection] = {}

    def to(self, port: int) -> Connection:
        if port not in self._open:
            try:
                self._open[port] = self.enter_context(Connection(port, None, {}, self._timeout_s))
            except OSError:
                raise RefusedError from None
        return self._open[port]


class _Primary:
    """A node, and what it has said of itself and the slot."""

    def __init__(self, connection: Connection, slot: int) -> None:
        self._connection, self.port = connection, connection.port
        line = next(
            line for line in split_reply(self.call("CLUSTER", "NODES").decode()) if "myself" in line.flags
        )
        # A replaced primary may call itself one while its successor is down, and import what it has lost.
        is_recorded = f"shard_record_primary:{line.node}".encode() in self.call("CLUSTER", "INFO")
        self.id, self.rank = line.node, ("master" in line.flags and is_recorded, int(line.config_epoch))
        self.owns, self.migrates, self.imports = (slot in slots for slots in parse_slots(line.slots))

    def call(self, *request: bytes | str | int) -> Any:
        (reply,) = self._connection.exchange(request)
        if reply.startswith(b"-"):
            raise RefusedError(reply)
        return parsed(reply)


class SlotMover:
    """Starts over after each error, from what the nodes report. `shards` has the ports of each shard."""

    def __init__(self, slot: int, shards: Sequence[Sequence[int]], rng: Random) -> None:
        self._slot, self._shards, self._rng = slot, shards, rng
        self.moves: Counter[str] = Counter()
        self.owner_changes = 0
        self._owner = 0

    def run(self, stop: Event) -> None:
        while not stop.wait(PAUSE_S):
            self.proceed(may_begin=True)

    def proceed(self, *, may_begin: bool) -> bool:
        """Returns whether the slot was closed, and had one owner."""
        with suppress(OSError, RefusedError), Connections(CALL_TIMEOUT_S) as connections:
            ends = [self._primary(connections, ports) for ports in self._shards]
            source, target = sorted(ends, key=lambda end: (end.imports, not end.migrates, not end.owns))
            if not (target.imports or source.migrates):
                if source.owns and not target.owns and may_begin:
                    self._rng.choice([self._by_keys, self._by_keys, self._atomically])(source, target)
                return source.owns and not target.owns
            if source.owns and not target.owns:
                self._by_keys(source, target)
            else:
                self._close(source, target)
        return False

    def _primary(self, connections: Connections, ports: Sequence[int]) -> _Primary:
        nodes = []
        for port in ports:
            with suppress(RefusedError):
                nodes.append(_Primary(connections.to(port), self._slot))
        if not any(node.rank[0] for node in nodes):
            raise RefusedError
        return max(nodes, key=lambda node: node.rank)

    def _atomically(self, source: _Primary, target: _Primary) -> None:
        self._begin(source)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", self._slot, self._slot, "NODE", target.id)
        self.moves["atomic moves"] += 1

    def _by_keys(self, source: _Primary, target: _Primary) -> None:
        self._begin(source)
        target.call("CLUSTER", "SETSLOT", self._slot, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", self._slot, "MIGRATING", target.id)
        while keys := self._slowly(source, "CLUSTER", "GETKEYSINSLOT", self._slot, self._rng.randint(1, 2)):
            timeout_ms = self._rng.choice((100, 2000))
            self._slowly(
                source, "MIGRATE", "127.0.0.1", target.port, "", 0, timeout_ms, "REPLACE", "KEYS", *keys
            )
        self._close(source, target)

    def _begin(self, source: _Primary) -> None:
        owner = int(source.port in self._shards[1])
        self.owner_changes += owner != self._owner
        self._owner = owner

    def _close(self, source: _Primary, target: _Primary) -> None:
        like_ctl = self._rng.choice((("TIMEOUT", 1000), ()))
        self._slowly(target, "CLUSTER", "SETSLOT", self._slot, "NODE", target.id, *like_ctl)
        self._slowly(source, "CLUSTER", "SETSLOT", self._slot, "NODE", target.id)
        self.moves["moves by keys"] += 1

    def _slowly(self, node: _Primary, *request: bytes | str | int) -> Any:
        """Leaves time for a fault between two steps."""
        time.sleep(self._rng.choice((0, 0, 0, 1, 4)) * PAUSE_S)
        return node.call(*request)


class Redirected:
    """Follows MOVED and ASK for the first exchange, and then stays with that node, as WATCH requires."""

    def __init__(self, connections: Connections, port: int, mover: SlotMover) -> None:
        self._connections, self._port, self._mover = connections, port, mover
        self._owner_changes = mover.owner_changes
        self._is_asking = False
        self._redirects = REDIRECTS

    def exchange(self, *requests: Request) -> list[bytes]:
        redirects, self._redirects = self._redirects, 0
        while True:
            if self._is_asking and self._mover.owner_changes > self._owner_changes + 1:
                raise RefusedError  # a node cannot tell that the ASK was for an earlier move
            sent = list(requests)
            if self._is_asking:  # it holds for one command, or for a whole transaction
                sent.insert(0 if sent[0] == ("MULTI",) else -1, ("ASKING",))
            replies = self._connections.to(self._port).exchange(*sent)
            if not (redirects and replies[-1].startswith((b"-MOVED ", b"-ASK "))):
                return replies
            redirects -= 1
            self._port, self._is_asking = (
                int(replies[-1].rpartition(b":")[2]),
                replies[-1].startswith(b"-ASK"),
            )
