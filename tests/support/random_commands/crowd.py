"""Random commands from many clients at the same time, for a node with worker threads.

Each client has a thread, and requests that were encoded in advance. The clients form teams. Those of one team
compete for the same keys. All teams send the same commands, each on keys of its own, so that workers are in
the same code at the same time with no slot's lock between them.
"""

import random
import socket
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import islice
from threading import Barrier

from random_commands.clients import EVENTS, POLICIES, SUBSCRIPTIONS, TRACKING, filling, has_exact_copies
from random_commands.generator import Generator, Step
from random_commands.nodes import Node
from random_commands.scripts import with_declared_key
from random_commands.table import SERVER, commands
from wire import SETTLED, SETTLED_REPLY, Wire, packed

TEAMS = (b"a", b"b", b"c", b"{d}")
TEAMS_IN_CLUSTER = (b"{a}", b"{b}", b"{c}", b"{d}")
"""The prefixes of their keys."""
_WRITERS_PER_TEAM = 3
_DEPTHS = (1, 5, 20, 60)
_SHARE_OF_SCRIPTS = 0.05
_STEPS_PER_VISIT = 60
_OF_VISITORS = (
    *("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe", "reset"),
    *(
        "publish",
        "publish",
        "publish",
        "spublish",
        "pubsub|channels",
        "pubsub|numsub",
        "hello",
        "time",
        "info",
    ),
    *("client|list", "client|info", "client|setname", "client|tracking", "client|caching", "client|reply"),
)
_RESTRICT = [
    b"ACL",
    b"SETUSER",
    b"restricted",
    b"reset",
    b"on",
    b"nopass",
    b"~*:[01]",
    b"&*",
    b"+@all",
    b"-@geo",
]
_UPKEEP = (
    _RESTRICT,
    *(
        line.encode().split()
        for line in (
            "BGSAVE SCHEDULE",
            "BGREWRITEAOF",
            "INFO everything",
            "MEMORY STATS",
            "CLIENT KILL TYPE pubsub",
            "WAIT 1 1",
            "HOTKEYS START METRICS 2 CPU NET",
            "HOTKEYS STOP",
            "HOTKEYS STOP",
            "PUBLISH news " + "x" * 20_000,
            "CONFIG SET latency-monitor-threshold 1",
            "CONFIG SET latency-monitor-threshold 0",
            "CONFIG SET tracking-table-max-keys 3",
            "CONFIG SET tracking-table-max-keys 1000000",
        )
    ),
)


def at_once[T](works: Sequence[Callable[[], T]]) -> list[T]:
    """Calls each in a thread of its own; returns their results."""
    start = Barrier(len(works))

    def run(work: Callable[[], T]) -> T:
        start.wait()
        return work()

    with ThreadPoolExecutor(len(works)) as threads:
        return list(threads.map(run, works))


def in_pipelines[T](rng: random.Random, items: Sequence[T]) -> Iterator[Sequence[T]]:
    start = 0
    while start < len(items):
        yield items[start : (start := start + rng.choice(_DEPTHS))]


class Crowd:
    """The clients of a seed. They send only the steps that `is_wanted` accepts: `count` requests.

    *Writers* wait for the replies to each pipeline, and some use tracking or are restricted by the ACL.
    *Visitors* connect again and
    again, subscribe or block, and leave without having read anything.
    """

    def __init__(
        self, seed: int, step_count: int, is_wanted: Callable[[Step], bool], teams: Sequence[bytes]
    ) -> None:
        self._rng = rng = random.Random(f"crowd {seed}")
        self._is_wanted = is_wanted
        self.count = 0
        self._writers: list[list[bytes]] = []
        self._visitors: list[list[bytes]] = []
        self._events = rng.choice(EVENTS) if seed % 3 == 0 else b""
        self._policy = rng.choice(POLICIES) if seed % 4 == 0 else b""
        self._acknowledging = b"1" if seed % 5 == 0 else b"0"
        for prefix in teams:
            generator = Generator(seed, prefix=prefix, deterministic=False)
            steps = filter(is_wanted, filter(has_exact_copies, generator.steps()))
            self._loading = next(steps)
            for _ in range(_WRITERS_PER_TEAM):
                own = list(islice(steps, step_count // len(teams) // _WRITERS_PER_TEAM))
                if seed % 2 == 0:
                    for step in filter(is_wanted, ([filling(rng, prefix)], [rng.choice(_UPKEEP)])):
                        own.insert(rng.randrange(len(own)), step)
                self._writers.append(self._pipelines(own, is_tracking=seed % 2 == 1 and rng.random() < 0.3))
            self._visitors.append(
                [self._visit(generator) for _ in range(step_count // len(teams) // _STEPS_PER_VISIT)]
            )

    def _pipelines(self, steps: list[Step], is_tracking: bool) -> list[bytes]:
        rng = self._rng
        for step in steps:
            if rng.random() < _SHARE_OF_SCRIPTS:
                step[-1] = with_declared_key(step[-1])
        if is_tracking:
            steps.insert(0, [[b"HELLO", b"3"], [b"CLIENT", b"TRACKING", b"ON", *rng.choice(TRACKING)]])
        if rng.random() < 0.1:
            steps.insert(0, [[b"AUTH", b"restricted", b"any"]])
        self.count += sum(map(len, steps))
        return [b"".join(map(packed, [*some, [[b"PING", SETTLED]]])) for some in in_pipelines(rng, steps)]

    def _visit(self, generator: Generator) -> bytes:
        rng = self._rng
        requests = [generator.request(rng.choice(_OF_VISITORS)) for _ in range(rng.choice((0, 1, 4)))]
        if rng.random() < 0.3:
            requests += rng.choice(SUBSCRIPTIONS)
        else:
            blocking = [
                title for title, each in commands(False).items() if each.is_blocking and each.group != SERVER
            ]
            requests.append(generator.request(rng.choice(blocking), may_block=True))
        requests = [request for request in requests if self._is_wanted([request])]
        self.count += len(requests)
        return packed(requests)

    def run(self, node: Node) -> None:
        """The node needs a replica. Afterwards none of their requests runs, and there is no memory limit."""
        node.ask([*self._loading, _RESTRICT])
        node.configure(
            [(b"notify-keyspace-events", self._events), (b"min-replicas-to-acknowledge", self._acknowledging)]
        )
        if self._policy:
            limit = int(node.info(b"memory")["used_memory"]) + self._rng.choice((300_000, 1_000_000))
            node.configure([(b"maxmemory-policy", self._policy), (b"maxmemory", b"%d" % limit)])
        writers = [partial(_write, node, pipelines) for pipelines in self._writers]
        visitors = [partial(_visit, node, visits) for visits in self._visitors]
        at_once([*writers, *visitors])
        node.ask([[b"CLIENT", b"KILL", b"TYPE", kind] for kind in (b"normal", b"pubsub")])
        node.configure(
            [
                (b"maxmemory", b"0"),
                (b"maxmemory-policy", b"noeviction"),
                (b"min-replicas-to-acknowledge", b"0"),
            ]
        )

    def read(self, replica: Node) -> None:
        """A writer of each team sends its requests to a replica, which refuses the writes."""
        first = packed([[b"READONLY"], [b"PING", SETTLED]])
        at_once(
            [
                partial(_write, replica, [first, *pipelines])
                for pipelines in self._writers[::_WRITERS_PER_TEAM]
            ]
        )


def _write(node: Node, pipelines: list[bytes]) -> None:
    with Wire(node.port, node.log).socket as connection:
        for pipeline in pipelines:
            connection.sendall(pipeline)
            received = b""
            while SETTLED_REPLY not in received:  # invalidations may follow it
                data = connection.recv(1 << 17)
                assert data, f"{node.name} has closed the connection:\n{node.log_end()}"
                received = received[-len(SETTLED_REPLY) :] + data


def _visit(node: Node, visits: list[bytes]) -> None:
    """A few visits overlap. Each begins with a timeout, which spreads them over the run."""
    staying: list[socket.socket] = []
    try:
        for requests in visits:
            wire = Wire(node.port, node.log)
            staying.append(wire.socket)
            wire.call(b"BLPOP", b"nothing", b"0.001")
            with suppress(ConnectionError):  # a subscriber that does not read may be dropped
                wire.socket.sendall(requests)
            if len(staying) > 3:
                staying.pop(0).close()
    finally:
        for connection in staying:
            connection.close()
