"""Server CPU per request in each state that a node or a client can be in, beside the faster peer.

    python tests/bench/states.py [--only REGEX] [--rounds 5] [--steps 40] [--cpu N]

Unless a state says otherwise, one client sends GET and SET in turns, 16 in a pipeline.
"""

import argparse
import contextlib
import itertools
import re
import socket
import ssl
import tempfile
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import trustme
from bench import Measured, Server, cluster_of, encode, wait_for
from lineup import free_port, lineup
from side_by_side import Client, RefusedError, against_quicker, in_turns, peers_named, pinned

DEPTH = 16
KEYS = 8000
VALUE = "x" * 32
CLUSTER = "--cluster-enabled yes"
FULL = "--maxmemory 16mb --maxmemory-policy "

Step = Callable[[], int]
"""Does a few milliseconds of work, and returns how many requests or jobs that was."""


def certified(directory: Path) -> list[str]:
    """Options for a server that is to speak TLS too; its certificate is put into `directory`."""
    issued = trustme.CA().issue_cert("127.0.0.1")
    path = str(directory / "server.pem")
    issued.private_key_and_cert_chain_pem.write_to_path(path)
    return ["--tls-cert-file", path, "--tls-key-file", path, "--tls-auth-clients", "no"]


def request(text: str) -> bytes:
    return encode(text.encode().split())


def mixed(tag: str = "") -> list[bytes]:
    return [request(f"SET {tag}k:{n} {VALUE}" if n % 2 else f"GET {tag}k:{n + 1}") for n in range(KEYS)]


class Node:
    """A server under test with its clients and replicas. `measured` is the process whose CPU counts."""

    def __init__(self, name: str, options: str, cpu: str | None, stack: contextlib.ExitStack) -> None:
        self._name, self._options, self._cpu, self._stack = name, options, cpu, stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-")))
        if CLUSTER in options:
            self.cluster = cluster_of(lineup()[name], cpu, *options.replace(CLUSTER, "").split())
            [owner] = stack.enter_context(self.cluster).nodes
            self.server = self.measured = Measured(name, owner.port, owner.pid)
        else:
            self.server = self.measured = self.start()
        self.client = self.connect()

    def start(self, *options: str) -> Server:
        command, directory = lineup()[self._name], tempfile.mkdtemp(dir=self.directory)
        server = Server(self._name, command, directory, self._cpu, *self._options.split(), *options)
        self._stack.callback(server.stop)
        return server

    def connect(self, *first: str, server: Server | None = None) -> Client:
        client = Client(server or self.server)
        self._stack.callback(client.close)
        client.run([request(text) for text in first], 1)
        return client

    def listen(self, *first: str) -> None:
        """Another client sends these requests, and reads whatever comes."""
        link = self._stack.enter_context(socket.create_connection(("127.0.0.1", self.server.port)))
        link.sendall(b"".join(map(request, first)))

        def drain() -> None:
            with contextlib.suppress(OSError):
                while link.recv(1 << 20):
                    pass

        threading.Thread(target=drain, daemon=True).start()

    def add_replica(self) -> Server:
        self.client.ask("CONFIG", "SET", "repl-diskless-sync-delay", "0")
        replica = self.start("--replicaof", "127.0.0.1", str(self.server.port))
        self.client.run([request("SET k v"), request("WAIT 1 30000")], 1)
        return replica

    def pipelines(self, requests: Iterable[bytes], depth: int = DEPTH, replies: int = 1) -> Step:
        """Sends `requests`, over and over if they are a list."""
        endless = itertools.cycle(requests) if isinstance(requests, list) else requests

        def step() -> int:
            self.client.run(list(itertools.islice(endless, 16 * depth)), depth, replies)
            return 16 * depth

        return step


def after(*first: str) -> Callable[[Node], Step]:
    def prepare(node: Node) -> Step:
        node.client.run([request(text) for text in first], 1)
        return node.pipelines(mixed())

    return prepare


def beside(*first: str) -> Callable[[Node], Step]:
    def prepare(node: Node) -> Step:
        node.listen(*first)
        return node.pipelines(mixed())

    return prepare


def sending(*texts: str, depth: int = DEPTH, first: tuple[str, ...] = ()) -> Callable[[Node], Step]:
    """In `texts`, `#` is a running number."""

    def prepare(node: Node) -> Step:
        node.client.run([request(text) for text in first], 1)
        numbers = range(KEYS // len(texts))
        return node.pipelines([request(text.replace("#", str(n))) for n in numbers for text in texts], depth)

    return prepare


def with_replica(node: Node) -> Step:
    node.add_replica()
    return node.pipelines(mixed())


def as_replica(node: Node) -> Step:
    node.measured = node.add_replica()
    return node.pipelines(mixed())


def reading_replica(node: Node) -> Step:
    node.client.run(mixed(), 500)
    node.measured = node.add_replica()
    node.client = node.connect(server=node.measured)
    return node.pipelines([request(f"GET k:{n}") for n in range(KEYS)])


def waiting_for_replica(node: Node) -> Step:
    node.add_replica()
    wait = request("WAIT 1 0")
    return node.pipelines([wait if n % DEPTH == DEPTH - 1 else each for n, each in enumerate(mixed())])


def durable(node: Node) -> Step:
    """The peers have no such mode: their client ends each pipeline with WAIT."""
    if node.server.name != "shoal":
        return waiting_for_replica(node)
    node.add_replica()
    return after("CONFIG SET min-replicas-to-acknowledge 1")(node)


def full(tag: str = "", ttl_every: int = 0) -> Callable[[Node], Step]:
    def write(n: int) -> bytes:
        has_ttl = ttl_every and (n >= 50_000 or n % ttl_every == 0)
        return request(f"SET {tag}k:{n} {'x' * 200}{' EX 3600' if has_ttl else ''}")

    def prepare(node: Node) -> Step:
        node.client.run([write(n) for n in (*range(20_000), *range(50_000, 130_000))], 500)
        numbers = itertools.count(130_000)
        return node.pipelines(write(n) if n % 2 else request(f"GET {tag}k:{n - 20_001}") for n in numbers)

    return prepare


def expiring(node: Node) -> Step:
    """Only what the keys cost to write and to expire, with nobody reading them."""
    writes = [request(f"SET k:{n} {VALUE} PX 20") for n in range(10_000)]

    def step() -> int:
        node.client.run(writes, 500)
        wait_for(lambda: node.client.ask("DBSIZE") == 0, "the keys have expired")
        return len(writes)

    return step


def without_replies(node: Node) -> Step:
    pipelines = itertools.cycle(zip(*[iter(mixed())] * DEPTH, strict=True))
    off, on = request("CLIENT REPLY OFF"), request("CLIENT REPLY ON")

    def step() -> int:
        for pipeline in itertools.islice(pipelines, 16):
            node.client.run([b"".join((off, *pipeline, on))], 1)
        return 16 * DEPTH

    return step


def over_tls(depth: int) -> Callable[[Node], Step]:
    def prepare(node: Node) -> Step:
        port = free_port()
        settings = [each.removeprefix("--") for each in certified(node.directory)]
        node.client.run([request(" ".join(["CONFIG SET", *settings, f"tls-port {port}"]))], 1)
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        node.client = Client(node.server, context.wrap_socket(socket.create_connection(("127.0.0.1", port))))
        return node.pipelines(mixed(), depth)

    return prepare


def _add_stranger(node: Node) -> Measured:
    """Introduces a node without slots."""
    other = node.cluster.join(node.cluster.start_node())
    return Measured(node.server.name, other.port, other.pid)


def in_flight(node: Node) -> Step:
    """The keys' slot is being migrated, and they are still here."""
    node.client.run(mixed("{a}"), 500)
    slot = node.client.ask("CLUSTER", "KEYSLOT", "a")
    node.client.ask("CLUSTER", "SETSLOT", str(slot), "MIGRATING", _add_stranger(node).ask("CLUSTER", "MYID"))
    return node.pipelines(mixed("{a}"))


def redirected(node: Node) -> Step:
    slot = node.client.ask("CLUSTER", "KEYSLOT", "a")
    node.client.ask("CLUSTER", "SETSLOT", str(slot), "NODE", _add_stranger(node).ask("CLUSTER", "MYID"))
    return failing("GET {a}k")(node)


def over_the_bus(depth: int, *, receiving: bool = False) -> Callable[[Node], Step]:
    def prepare(node: Node) -> Step:
        other = _add_stranger(node)
        if receiving:
            node.measured = other
        return node.pipelines([request(f"PUBLISH news {VALUE}")], depth)

    return prepare


def failing(text: str, *first: str) -> Callable[[Node], Step]:
    def prepare(node: Node) -> Step:
        node.client.run([request(each) for each in first], 1)

        def step() -> int:
            for _ in range(16):
                with contextlib.suppress(RefusedError):
                    node.client.run([request(text)] * DEPTH, DEPTH)
            return 16 * DEPTH

        return step

    return prepare


def publishing(subscribe: str, subscribers: int, publish: str = "PUBLISH") -> Callable[[Node], Step]:
    def prepare(node: Node) -> Step:
        listeners = [node.connect(subscribe) for _ in range(subscribers)]

        def step() -> int:
            for _ in range(16):
                node.client.ask(publish, "news", VALUE)
                for listener in listeners:
                    listener.reply()
            return 16

        return step

    return prepare


def working(wait: str, serve: str) -> Callable[[Node], Step]:
    """A job is the worker's request, a PING that returns once the worker waits, and the producer's."""

    def prepare(node: Node) -> Step:
        worker = node.connect("XGROUP CREATE stream g $ MKSTREAM")

        def step() -> int:
            for _ in range(16):
                worker.send(request(wait))
                node.client.run([request("PING"), request(serve)], 1)
                worker.reply()
            return 16

        return step

    return prepare


def inline(node: Node) -> Step:
    return node.pipelines(
        [b"SET k:%d x\r\n" % n if n % 2 else b"GET k:%d\r\n" % (n + 1) for n in range(KEYS)]
    )


def large(size: int, depth: int) -> Callable[[Node], Step]:
    return lambda node: node.pipelines([request(f"SET k {'x' * size}"), request("GET k")], depth)


@dataclass(frozen=True)
class State:
    name: str
    prepare: Callable[[Node], Step]
    options: str = ""
    steps_share: float = 1


PLAIN = after()
TEN = " ".join(f"k:#:{n}" for n in range(10))
USER = "ACL SETUSER app on >x "
SCRIPT = "EVAL return{redis.call('GET',KEYS[1]),redis.call('SET',KEYS[1],5)} 1 k:#"
STATES = [
    State("standalone", PLAIN),
    State("cluster", PLAIN, CLUSTER),
    State("append-only file", PLAIN, "--appendonly yes"),
    State("appendfsync always", PLAIN, "--appendonly yes --appendfsync always", 0.25),
    State("with a replica", with_replica),
    State("a replica applies writes", as_replica),
    State("reads on a replica", reading_replica),
    State("WAIT after each pipeline", waiting_for_replica),
    State("durable mode", durable),
    State("slot statistics", PLAIN, CLUSTER + " --cluster-slot-stats-enabled yes"),
    State("keys in flight", in_flight, CLUSTER),
    State("MOVED", redirected, CLUSTER),
    State("LRU, not full", PLAIN, FULL + "allkeys-lru"),
    State("full cache, LRU", full(), FULL + "allkeys-lru"),
    State("full cache, LFU", full(), FULL + "allkeys-lfu"),
    State("full cache, volatile-lru", full(ttl_every=50), FULL + "volatile-lru"),
    State("full cache, volatile-ttl", full(ttl_every=50), FULL + "volatile-ttl"),
    State("full cache, one hash tag", full("{a}"), f"{FULL}allkeys-lru {CLUSTER}"),
    State("full, writes refused", failing("SET k v"), "--maxmemory 1"),
    State("a key that is written and expires", expiring, steps_share=0.05),
    State("keyspace events, no listener", PLAIN, "--notify-keyspace-events KEA"),
    State("keyspace events, a listener", beside("PSUBSCRIBE __keyevent@*"), "--notify-keyspace-events KEA"),
    State("keyspace events of misses", sending("GET k:#"), "--notify-keyspace-events Em"),
    State("MONITOR", beside("MONITOR")),
    State("latency monitor", PLAIN, "--latency-monitor-threshold 10"),
    State("slow log of every command", PLAIN, "--slowlog-log-slower-than 0"),
    State("maxmemory-clients", PLAIN, "--maxmemory-clients 100mb"),
    State("timeout", PLAIN, "--timeout 300"),
    State("writes are paused", sending("GET k:#", first=("CLIENT PAUSE 600000 WRITE",))),
    State("another client is blocked", beside("BLPOP jobs 0")),
    State("another client watches a key", beside("WATCH other")),
    State("CLIENT TRACKING", after("HELLO 3", "CLIENT TRACKING ON")),
    State("CLIENT TRACKING BCAST", beside("HELLO 3", "CLIENT TRACKING ON BCAST PREFIX k:")),
    State("CLIENT CAPA redirect", after("CLIENT CAPA redirect")),
    State("CLIENT REPLY OFF", without_replies),
    State("database 5", after("SELECT 5")),
    State("a user with key patterns", after(USER + "+@all ~k:*", "AUTH app x")),
    State("a user with selectors", after(USER + "+@read ~k:* (+@write ~k:*)", "AUTH app x")),
    State("WRONGTYPE", failing("INCR k", "RPUSH k v")),
    State("unknown command", failing("NOTHING k")),
    State("inline requests", inline),
    State("TLS", over_tls(DEPTH)),
    State("values of 100 KB", large(100_000, DEPTH), steps_share=0.1),
    State("MGET and MSET of ten", sending(f"MGET {TEN}", f"MSET {TEN.replace(' ', ' v ')} v")),
    State("transactions", sending("MULTI", "GET k:#", "SET k:# v", "EXEC")),
    State("scripts", sending(SCRIPT)),
    State("PUBLISH over the bus", over_the_bus(DEPTH), CLUSTER),
    State("PUBLISH from the bus", over_the_bus(DEPTH, receiving=True), CLUSTER),
    State("no pipeline: GET", sending("GET k", depth=1, first=("SET k v",))),
    State("no pipeline: GET and SET over TLS", over_tls(1)),
    State("no pipeline: values of 1 MB", large(1_000_000, 1), steps_share=0.25),
    State("no pipeline: a transaction", sending("MULTI", "INCR k:#", "EXPIRE k:# 60", "EXEC", depth=1)),
    State("no pipeline: WATCH", sending("WATCH k:#", "GET k:#", "MULTI", "SET k:# v", "EXEC", depth=1)),
    State("no pipeline: a script", sending(SCRIPT, depth=1)),
    State("no pipeline: PUBLISH to one", publishing("SUBSCRIBE news", 1)),
    State("no pipeline: PUBLISH to ten patterns", publishing("PSUBSCRIBE n*", 10)),
    State("no pipeline: SPUBLISH to one", publishing("SSUBSCRIBE news", 1, "SPUBLISH"), CLUSTER),
    State("no pipeline: PUBLISH over the bus", over_the_bus(1), CLUSTER),
    State("no pipeline: PUBLISH from the bus", over_the_bus(1, receiving=True), CLUSTER),
    State("no pipeline: SUBSCRIBE, UNSUBSCRIBE", sending("SUBSCRIBE c:#", "UNSUBSCRIBE c:#", depth=1)),
    State("no pipeline: a job for BLPOP", working("BLPOP jobs 5", "RPUSH jobs job")),
    State(
        "no pipeline: a job for XREADGROUP",
        working("XREADGROUP GROUP g c BLOCK 5000 NOACK STREAMS stream >", "XADD stream MAXLEN 100 * a job"),
    ),
]


@contextlib.contextmanager
def prepared(state: State, cpu: str | None) -> Iterator[tuple[list[Measured], list[Step]]]:
    """The measured process and the step of Shoal, and of each peer that has this state."""
    servers, steps = [], []
    with contextlib.ExitStack() as stack:
        for name in lineup():
            node = Node(name, state.options, cpu, stack)
            try:
                steps.append(state.prepare(node))
                servers.append(node.measured)
            except RefusedError:
                if name == "shoal":
                    raise
        yield servers, steps


def cpu_us(servers: list[Measured], steps: list[Step], count: int) -> list[float]:
    done = [0] * len(servers)

    def take(number: int, _: int) -> None:
        done[number] += steps[number]()

    return [took_s / n * 1e6 for took_s, n in zip(in_turns(servers, range(count), take), done, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", default="", metavar="REGEX", help="states whose name matches")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--steps", type=int, default=40, help="in a round; most are 16 pipelines")
    parser.add_argument("--cpu", help="pin the servers to this core, and the clients to another")
    options = parser.parse_args()
    print(f"peer: {peers_named()}; microseconds of CPU a request\n")
    print("| state | Shoal | peer | ratio |\n|---|---|---|---|")
    for state in STATES:
        if re.search(options.only, state.name):
            with pinned(options.cpu), prepared(state, options.cpu) as (servers, steps):
                count = max(1, round(options.steps * state.steps_share))
                ours, theirs, ratio = against_quicker(
                    [cpu_us(servers, steps, count) for _ in range(options.rounds)]
                )
            print(f"| {state.name} | {ours:.2f} | {theirs:.2f} | {ratio:.2f} |", flush=True)


if __name__ == "__main__":
    main()
