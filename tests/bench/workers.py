"""What worker threads gain: one, two and eight workers, two independent nodes, and the peers' I/O threads.

The client shares the cores with the servers, so it is cheap: it sends prepared pipelines, and counts the
bytes of the replies. Two independent nodes are the ceiling. All set-ups take turns, and figures are medians.
Rounds are many and short, because a shared machine changes its speed within seconds.

    python tests/bench/workers.py [--loads get,set] [--setups 1,2] [--rounds 41] [--seconds 0.25]
    python tests/bench/workers.py --others      the exclusive share, a long command, a replica
"""

import argparse
import contextlib
import random
import select
import signal
import socket
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import hiredis
from bench import Server
from lineup import peers
from peer import SHOAL
from side_by_side import Client, RefusedError

CLIENTS = 8
KEYS = 100_000
VALUE = "v" * 16
AOF = ("--appendonly", "yes", "--auto-aof-rewrite-percentage", "0")
LOOP = "local sum = 0 for i = 1, 8000 do sum = sum + i % 7 end "
DECLARED = "redis.call('SET', KEYS[1], 1) " + LOOP + "return redis.call('INCR', KEYS[1])"
UNDECLARED = DECLARED.replace("KEYS[1]", "KEYS[1] .. ':more'")

Request = Sequence[Any]


class Load(NamedTuple):
    """`prepare` and `request` get the client's number. All replies must have the same size."""

    depth: int
    request: Callable[[int], Request]
    prepare: Callable[[int], list[Request]] = lambda _: []
    options: Sequence[str] = ()


def any_key(_client: int) -> str:
    return f"key:{random.randrange(KEYS)}"


def all_keys(client: int) -> list[Request]:
    return [("SET", f"key:{number}", VALUE) for number in range(KEYS if client < 2 else 0)]


def texts(client: int) -> list[Request]:
    return [("SET", f"{name}:{client}", random.randbytes(750).hex()) for name in "ab"]


def sets(client: int, size: int = 2000) -> list[Request]:
    members = [f"m{each}" for each in range(size)]
    return [("SADD", f"{name}:{client}", *members) for name in "ab"]


def vectors(client: int) -> list[Request]:
    def point() -> list[float]:
        return [random.random() for _ in range(64)]

    return [("VADD", f"v:{client}", "VALUES", 64, *point(), f"e{each}") for each in range(2000)]


LOADS = {
    "lcs": Load(8, lambda client: ("LCS", f"a:{client}", f"b:{client}", "LEN"), texts),
    "sintercard": Load(8, lambda client: ("SINTERCARD", 2, f"a:{client}", f"b:{client}"), sets),
    "vsim": Load(8, lambda client: ("VSIM", f"v:{client}", "ELE", "e1", "COUNT", 1, "EF", 200), vectors),
    "script": Load(8, lambda client: ("EVAL", DECLARED, 1, f"s:{client}")),
    "script-undeclared": Load(8, lambda client: ("EVAL", UNDECLARED, 1, f"s:{client}")),
    "get": Load(1000, lambda client: ("GET", any_key(client)), all_keys, AOF),
    "set": Load(1000, lambda client: ("SET", any_key(client), VALUE), all_keys, AOF),
    "hot-get": Load(1000, lambda _: ("GET", "key:1"), all_keys, AOF),
    "hot-set": Load(1000, lambda _: ("SET", "key:1", VALUE), all_keys, AOF),
    "set-16": Load(16, lambda client: ("SET", any_key(client), VALUE), all_keys, AOF),
    "set-1": Load(1, lambda client: ("SET", any_key(client), VALUE), all_keys, AOF),
    "full-cache": Load(
        100,
        lambda _: ("SET", random.randbytes(8).hex(), VALUE * 4),
        options=("--maxmemory", "4mb", "--maxmemory-policy", "allkeys-lru"),
    ),
    "roomy-cache": Load(
        100,
        lambda _: ("SET", random.randbytes(8).hex(), VALUE * 4),
        options=("--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"),
    ),
}


def setups() -> dict[str, list[list[str]]]:
    """The commands of each one's servers."""
    return {
        **{str(count): [[*SHOAL, "--worker-threads", str(count)]] for count in (1, 2, 8)},
        "two nodes": [SHOAL, SHOAL],
        **{f"{name}, 2 I/O threads": [[path, "--io-threads", "2"]] for name, path in peers().items()},
    }


@contextlib.contextmanager
def started(command: list[str], *options: str) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
        server = Server(command[0], command, directory, None, *options)
        try:
            yield server
        finally:
            signal_all([server], signal.SIGCONT)
            server.stop()


def encoded(request: Request) -> bytes:
    return hiredis.pack_command(tuple(request))


class Sender:
    """A connection that sends one of its pipelines whenever the one before is answered."""

    def __init__(self, server: Server, load: Load, number: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", server.port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        Client(server, self.socket).run([encoded(each) for each in load.prepare(number)], 1000)
        count = max(10_000 // load.depth, 1)
        self._pipelines = [
            b"".join(encoded(load.request(number)) for _ in range(load.depth)) for _ in range(count)
        ]
        self._sent = self.missing_bytes = 0
        self._reply_bytes = load.depth * self._size_of_reply(encoded(load.request(number)))

    def _size_of_reply(self, request: bytes) -> int:
        """Raises ValueError if the server lacks the command."""
        self.socket.sendall(request)
        if (reply := self.socket.recv(65536)).startswith(b"-"):
            raise ValueError(reply)
        return len(reply)

    def send(self) -> None:
        self.socket.sendall(self._pipelines[self._sent % len(self._pipelines)])
        self._sent, self.missing_bytes = self._sent + 1, self._reply_bytes


def drive(senders: list[Sender], seconds: float) -> int:
    """Returns how many pipelines were answered."""
    buffer, answered, end_s = bytearray(1 << 20), 0, time.monotonic() + seconds
    busy = {sender.socket.fileno(): sender for sender in senders}
    with select.epoll() as poll:
        for fd, sender in busy.items():
            poll.register(fd, select.EPOLLIN)
            sender.send()
        while busy:
            for fd, _ in poll.poll():
                sender = busy[fd]
                sender.missing_bytes -= sender.socket.recv_into(buffer)
                if not sender.missing_bytes:
                    answered += 1
                    sender.send() if time.monotonic() < end_s else busy.pop(fd)
    return answered


def measure(servers: list[Server], senders: list[Sender], depth: int, seconds: float) -> tuple[float, float]:
    """Commands a second, and microseconds of CPU for each."""
    signal_all(servers, signal.SIGCONT)
    began_s, cpu_s = time.monotonic(), sum(server.cpu_s() for server in servers)
    commands = depth * drive(senders, seconds)
    cpu_s, took_s = sum(server.cpu_s() for server in servers) - cpu_s, time.monotonic() - began_s
    signal_all(servers, signal.SIGSTOP)  # an I/O thread of a peer may go on spinning
    return commands / took_s, cpu_s / commands * 1e6


def signal_all(servers: list[Server], number: int) -> None:
    for server in servers:
        server.process.send_signal(number)


def compare(name: str, chosen: dict[str, list[list[str]]], rounds: int, seconds: float) -> None:
    load, ready = LOADS[name], {}
    with contextlib.ExitStack() as stack:
        for setup, commands in chosen.items():
            servers = [stack.enter_context(started(command, *load.options)) for command in commands]
            try:
                ready[setup] = servers, [Sender(servers[n % len(servers)], load, n) for n in range(CLIENTS)]
            except ValueError, RefusedError:
                continue
        figures = [
            {s: measure(*each, load.depth, seconds) for s, each in ready.items()} for _ in range(rounds)
        ]
    first = next(iter(ready))
    for setup in ready:
        rate, cpu = (statistics.median(each[setup][at] for each in figures) for at in (0, 1))
        times = [statistics.median(each[setup][at] / each[first][at] for each in figures) for at in (0, 1)]
        print(f"| {name} | {setup} | {rate:,.0f} | {times[0]:.2f} | {cpu:.2f} | {times[1]:.2f} |", flush=True)


def info_of(client: Client, section: str) -> dict[str, str]:
    lines = client.ask("INFO", section).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


def exclusive_share(seconds: float) -> float:
    """With a scraper, once a second, and a job queue that runs scripts as fast as one client can."""
    add = "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', ARGV[1] .. id, 'data', 1) "
    add += "return redis.call('LPUSH', KEYS[2], id)"
    finish = "redis.call('LREM', KEYS[1], 1, ARGV[2]) return redis.call('DEL', ARGV[1] .. ARGV[2])"
    with started([*SHOAL, "--worker-threads", "2"]) as server:
        scraper, producer, consumer = Client(server), Client(server), Client(server)
        scraper.ask("CONFIG", "RESETSTAT")
        end_s, scrape_s = time.monotonic() + seconds, 0.0
        while (now_s := time.monotonic()) < end_s:
            if now_s > scrape_s:
                scrape_s = now_s + 1
                for request in ("INFO all", "CONFIG GET *", "SLOWLOG LEN", "LATENCY LATEST", "CLIENT LIST"):
                    scraper.ask(*request.split())
            consumer.send(encoded(("BLMOVE", "waiting", "active", "RIGHT", "LEFT", 5)))
            producer.ask("EVAL", add, "2", "id", "waiting", "job:")
            consumer.ask("EVAL", finish, "1", "active", "job:", consumer.reply())
        info = info_of(scraper, "threads")
    return int(info["exclusive_usec"]) / int(info["observed_usec"])


def beside_a_long_command(workers: int, seconds: float) -> tuple[float, float]:
    """How long the long command takes, and the longest wait of another client meanwhile, in milliseconds."""
    with (
        started([*SHOAL, "--worker-threads", str(workers)]) as server,
        socket.create_connection(("127.0.0.1", server.port)) as connection,
    ):
        slow, quick, took, waits = Client(server, connection), Client(server), [], []
        slow.run([encoded(each) for each in sets(0, 700_000)], 2)
        end_s = time.monotonic() + seconds
        while (began_s := time.monotonic()) < end_s:
            slow.send(encoded(("SINTERCARD", 2, "a:0", "b:0")))
            while not select.select([connection], [], [], 0)[0]:
                asked_s = time.monotonic()
                quick.ask("INCR", "other")
                waits.append(time.monotonic() - asked_s)
            took.append(time.monotonic() - began_s)
            slow.reply()
    return statistics.median(took) * 1000, max(waits) * 1000


def with_a_replica(workers: int, seconds: float) -> str:
    """Under as many writes as the primary takes. The replica joins when they have begun."""
    load = LOADS["set"]
    with started([*SHOAL, "--worker-threads", str(workers)]) as primary, started(SHOAL) as replica:
        senders, client = [Sender(primary, load, number) for number in range(CLIENTS)], Client(primary)
        replica.ask("REPLICAOF", "127.0.0.1", str(primary.port))
        rate, most_bytes = 0.0, 0
        for _ in range(int(10 * seconds)):
            rate += load.depth * drive(senders, 0.1) / seconds
            most_bytes = max(most_bytes, int(info_of(client, "memory")["mem_total_replication_buffers"]))
        info = info_of(client, "all")
    slowed = int(info.get("exclusive_usec_slow_replica", 0)) / 1e6 / seconds
    lag = f"up to {most_bytes >> 20} MB behind, full syncs: {info['sync_full']}"
    return f"{rate:,.0f} SETs a second, slowed {slowed:.0%} of the time, {lag}"


def main() -> None:
    parser = argparse.ArgumentParser(description="What Shoal's worker threads gain")
    parser.add_argument("--loads", default=",".join(LOADS))
    parser.add_argument("--setups", help="beginnings of their names")
    parser.add_argument("--rounds", type=int, default=41)
    parser.add_argument("--seconds", type=float, default=0.25)
    parser.add_argument("--others", action="store_true")
    args = parser.parse_args()
    if args.others:
        print(f"exclusive share with a scraper and a job queue: {exclusive_share(5):.2%}")
        for workers in (1, 2):
            took_ms, wait_ms = beside_a_long_command(workers, 3)
            print(
                f"workers: {workers}; beside commands of {took_ms:.0f} ms, others wait up to {wait_ms:.1f} ms"
            )
            print(f"workers: {workers}; with a replica: {with_a_replica(workers, 20)}")
        return
    wanted = tuple(args.setups.split(",")) if args.setups else ""
    chosen = {name: commands for name, commands in setups().items() if name.startswith(wanted)}
    print("| load | workers | commands a second | against the first | µs of CPU each | against the first |")
    print("|---|---|---|---|---|---|")
    for name in args.loads.split(","):
        compare(name, chosen, args.rounds, args.seconds)


if __name__ == "__main__":
    main()
