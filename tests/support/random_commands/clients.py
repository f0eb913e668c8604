"""Several clients at once: who sends which of the generator's requests, and how each of them behaves.

A run is a list of turns. A seed chooses which kinds of client take part, because each kind (a subscriber, a
monitor, a blocked client) moves the others' requests to another code path.
"""

import random
import socket
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple
from zlib import crc32

from node.config.table import MAXMEMORY_POLICY
from random_commands.generator import Generator, Request, Step
from random_commands.nodes import Node
from wire import SETTLED, SETTLED_REPLY, Wire, packed

# Clients. A number after the name tells several of a kind apart.
WRITER = "writer"  # sends a pipeline and reads the replies
PATIENT = "patient"  # reads each reply before it sends the next request
BLOCKED = "blocked"  # never reads, like the next one
SLOW = "slow"
LEAVER = "leaver"  # disconnects in the middle of what it sends
LISTENER = "listener"  # a subscriber or monitor that reads
TRACKER = "tracker"  # a writer with CLIENT TRACKING
READER = "reader"  # a writer at the replica, which refuses its writes

# Turns that the test itself takes
CHECKPOINT = "checkpoint"  # compares some copies now, before later requests overwrite a difference
RESYNC = "resync"  # the replica starts over with a full sync
MEMORY = "memory"  # its request is a policy, and the bytes that maxmemory leaves free

SAME_EVERYWHERE = frozenset((b"hll-sparse-max-bytes", b"stream-idmp-maxsize"))
"""These directives change what a command stores, as in Redis, so a replay needs the original's values."""

POLICIES = [policy.encode() for policy in MAXMEMORY_POLICY.kind.choices]
SUBSCRIPTIONS = (
    [[b"PSUBSCRIBE", b"*"]],
    [[b"HELLO", b"3"], [b"PSUBSCRIBE", b"__key*:*"], [b"SUBSCRIBE", b"news"]],
    [[b"SUBSCRIBE", b"news", b"__keyevent@0__:del", b"__keyevent@0__:expired"]],
)
TRACKING = ([], [b"BCAST"], [b"NOLOOP"], [b"OPTOUT"], [b"BCAST", b"NOLOOP"])
EVENTS = (b"KEA", b"KEAnmoc", b"Ex", b"Kg$lshzt")
_UPKEEP = (
    *[[b"DEBUG", b"SLEEP", b"0.002"]] * 8,
    *[[b"PUBLISH", b"news", b"x" * 20_000]] * 4,
    *([b"DEBUG", b"SET-ACTIVE-EXPIRE", switch] for switch in (b"0", b"1")),
    [b"BGREWRITEAOF"],
    [b"CLIENT", b"KILL", b"TYPE", b"pubsub"],
)
_FILLING = b"""for n = 1, ARGV[1] do
    local name = string.rep('n', n %% 500 == 1 and ARGV[2] or n %% 40) .. n
    redis.pcall(%b)
end"""
_FILLS = (
    (b"string:0", 200, b"'SET', KEYS[1] .. n, n, 'PX', n % 20 + 1"),
    (b"string:0", 1, b"'SETRANGE', KEYS[1], 300000, name"),
    (b"hash:0", 1500, b"'HSETEX', KEYS[1], 'PX', 2, 'FIELDS', 1, n, name"),
    (b"hash:0", 3000, b"'HSETEX', KEYS[1], 'EX', 10000 + n, 'FIELDS', 1, n, name"),
    (b"list:0", 3000, b"'RPUSH', KEYS[1], name"),
    (b"set:0", 3000, b"'SADD', KEYS[1], name"),
    (b"sorted-set:0", 3000, b"'ZADD', KEYS[1], n / 7, name"),
    (b"stream:0", 3000, b"'XADD', KEYS[1], '*', n % 2, name"),
    (b"array:0", 3000, b"'ARSET', KEYS[1], n * 3, name"),
)
"""A key, how often a script may run a command on it, and the command: for more data than a node handles in
one step. The first element and a few others are long.
"""
_LONG_BYTES = (100, 5000, 9000, 70_000)
_SMALL_BUFFER_BYTES = 4096
_ROUND_REQUESTS = (100, 300, 1000)


class Turn(NamedTuple):
    actor: str
    requests: Step


def turns(seed: int, request_count: int, *, prefix: bytes = b"") -> list[Turn]:
    """Rounds of requests with checkpoints between them. A checkpoint disconnects all clients."""
    rng = random.Random(f"clients {seed}")
    generator = Generator(seed, prefix=prefix, deterministic=False)
    steps = filter(has_exact_copies, generator.steps())
    found = [Turn(WRITER, next(steps))]
    count = 0
    while count < request_count:
        end = min(count + rng.choice(_ROUND_REQUESTS), request_count)
        for turn in round_of(rng, generator, steps, prefix):
            found.append(turn)
            count += len(turn.requests)
            if count >= end:
                break
        found.append(Turn(CHECKPOINT, []))
    return found[:-1]


def has_exact_copies(step: Step) -> bool:
    """An RDB cannot tell a stream that was given Redis's default settings from a stream without settings. A
    copy of an index has the keys that SKIPINITIALSCAN left out.
    """
    if any(b"SKIPINITIALSCAN" in map(bytes.upper, request) for request in step):
        return False
    has_default = any(b"XCFGSET" in request and b"100" in request for request in step)
    return not has_default and SAME_EVERYWHERE.isdisjoint(step[0][:3])


def filling(rng: random.Random, prefix: bytes) -> Request:
    key, times, command = rng.choice(_FILLS)
    sizes = [b"%d" % rng.choice((3, 3, times // 10 + 1, times)), b"%d" % rng.choice(_LONG_BYTES)]
    return [b"EVAL", _FILLING % command, b"1", prefix + key, *sizes]


def round_of(
    rng: random.Random, generator: Generator, steps: Iterator[Step], prefix: bytes
) -> Iterator[Turn]:
    """Hands the steps to a random choice of clients, without end."""
    actors = [WRITER] * 4 + [f"{WRITER} 2", PATIENT, LEAVER]
    actors += [actor for actor in (READER, SLOW, TRACKER) if rng.random() < 0.25]
    share_of_blocked, is_tight = rng.choice((0, 0.3)), rng.random() < 0.2
    if TRACKER in actors:
        yield Turn(TRACKER, [[b"HELLO", b"3"], [b"CLIENT", b"TRACKING", b"ON", *rng.choice(TRACKING)]])
    if READER in actors:
        yield Turn(READER, [[b"READONLY"]])
    events = rng.choice(EVENTS) if rng.random() < 0.25 else b""
    yield Turn(WRITER, [[b"CONFIG", b"SET", b"notify-keyspace-events", events]])
    for actor in (LISTENER, f"{SLOW} 2") if events else ():
        yield Turn(actor, rng.choice(SUBSCRIPTIONS))
    if rng.random() < 0.1:
        yield Turn(rng.choice((f"{LISTENER} 2", f"{SLOW} 3")), [[b"MONITOR"]])
    if rng.random() < 0.25:
        yield Turn(WRITER, [filling(rng, prefix)])
    while True:
        actor = rng.choice(actors)
        for _ in range(rng.choice((1, 3) if actor in (LEAVER, PATIENT) else (1, 10, 40, 100))):
            yield Turn(actor, next(steps))
        while rng.random() < share_of_blocked:
            request = generator.request(rng.choice(generator.blocking_titles), may_block=True)
            yield Turn(f"{BLOCKED} {rng.randrange(6)}", [request])
        if rng.random() < 0.2:
            yield Turn(WRITER, [rng.choice(_UPKEEP)])
        if rng.random() < 0.002:
            yield Turn(RESYNC, [])
        if is_tight and rng.random() < 0.2:
            yield Turn(MEMORY, [[rng.choice(POLICIES), b"%d" % rng.choice((-10_000, 0, 20_000, 10**9))]])


class Clients:
    """Each client connects when it first sends something, and starts in `database`."""

    def __init__(self, primary: Node, replica: Node, database: int) -> None:
        self._database = database
        self._primary = primary
        self._replica = replica
        self._wires: dict[str, Wire] = {}
        self._unheard: list[bytes] = []  # IDs of the clients whose requests may not have run yet

    def send(self, actor: str, requests: list[Request]) -> None:
        kind = actor.partition(" ")[0]
        if actor not in self._wires:
            self._connect(actor, kind)
        wire = self._wires[actor]
        if kind == WRITER:
            wire.send([*requests, [b"PING", SETTLED]])
            wire.receive_until(SETTLED_REPLY)
        elif kind == TRACKER:
            wire.send([*requests, [b"PING", SETTLED]])
            while wire.receive() != SETTLED_REPLY:  # invalidations may follow it
                pass
        elif kind == READER:  # a replica that is loading does not answer PING
            wire.send(requests)
            for _ in requests:
                wire.receive()
        elif kind == PATIENT:
            for request in requests:
                wire.call(*request)
        elif not _stays_after_sending(wire.socket, kind, packed(requests)):
            self._wires.pop(actor).socket.close()
        for name, listener in self._wires.items():
            if name.startswith(LISTENER):
                with suppress(BlockingIOError, ConnectionError):  # nothing new, or the node has dropped it
                    listener.socket.recv(1 << 20)

    def _connect(self, actor: str, kind: str) -> None:
        node = self._replica if kind == READER else self._primary
        wire = self._wires[actor] = Wire(node.port, node.log)
        if self._database:
            wire.call(b"SELECT", b"%d" % self._database)
        if kind in (BLOCKED, SLOW, LEAVER, LISTENER):
            self._unheard.append(wire.call(b"CLIENT", b"ID")[1:-2])
            wire.socket.setblocking(False)
        if kind == SLOW:
            wire.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _SMALL_BUFFER_BYTES)

    def dismiss(self) -> None:
        """After this, no request of any of them runs."""
        self.close()
        self._primary.ask([b"CLIENT", b"KILL", b"ID", client] for client in self._unheard)
        self._unheard.clear()

    def close(self) -> None:
        while self._wires:
            self._wires.popitem()[1].socket.close()


def _stays_after_sending(connection: socket.socket, kind: str, data: bytes) -> bool:
    size = crc32(data) % (len(data) + 1) if kind == LEAVER else len(data)
    try:
        return connection.send(data[:size]) == size and kind != LEAVER
    except BlockingIOError, ConnectionError:  # the node reads no more of it, or has dropped it
        return False
