"""Large clusters: what a node costs, and how soon a third of the primaries is replaced.

    python tests/bench/large.py [--real 6 120 250] [--cache 120] [--peer 6 120] [--mixed 120]
                                [--simulated 120 250 1000]

Each option takes sizes; without options, these are run. Half of the nodes are replicas, and the node timeout
is 15 s. Real nodes are processes on this machine, created by `ctl`: Shoal (--real), the peer (--peer), or
half of each (--mixed). Shoal is durable, unless it runs as --cache. The last primaries are killed with
SIGKILL, since the first ones are the voters. They count as replaced when their replicas are primaries and
every node says cluster_state:ok.
"""

import argparse
import gc
import multiprocessing
import os
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import redis
from local_cluster import CTL, ROOT
from peer import PEER, SHOAL, peer_version

from gossip.testing.checkers import unsettled
from gossip.testing.cluster import Cluster

BASE_PORT = 16000
NODE_TIMEOUT_MS = 15_000
PATIENCE_S = 180
SETTLE_S = 8
"""After a create, all PONG times are equally fresh; PINGs have their usual rate only once those are old."""
REAL_SETTLE_S = 20
"""A node timeout after the join, Valkey sends MEET to each node that has not used its link since."""
MANUAL_FAILOVERS = 9
REBALANCED_MAX = 120
"""More nodes leave two cores little time for anything but their heartbeats."""


def wait_for(condition: Callable[[], object], what: str, pause_s: float = 0.05) -> None:
    end_s = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > end_s:
            raise SystemExit(f"bench: gave up waiting until {what}")
        time.sleep(pause_s)


def wait_for_each(nodes: list[Node], condition: Callable[[Node], bool], what: str) -> None:
    """Asks one node at a time, which takes little of the CPU that the nodes need."""
    for node in nodes:
        wait_for(lambda: condition(node), what)  # noqa: B023


# --- real nodes --------------------------------------------------------------------------------------------


class Node:
    def __init__(self, port: int) -> None:
        self.port = port
        self.client = redis.Redis("127.0.0.1", port, decode_responses=True, protocol=2, socket_timeout=60)
        self.client.response_callbacks.clear()
        self.pid = int(self.field("process_id", "INFO", "server"))

    def ask(self, *request: str) -> str:
        return self.client.execute_command(*request)

    def field(self, name: str, *request: str) -> str:
        return self.ask(*request).partition(f"{name}:")[2].partition("\r")[0]

    def is_primary(self) -> bool:
        return self.ask("ROLE")[0] == "master"

    def is_ok(self) -> bool:
        return self.field("cluster_state", "CLUSTER", "INFO") == "ok"

    def has_synced(self) -> bool:
        return self.ask("ROLE")[3] == "connected"

    def cpu_s(self) -> float:
        return time.clock_gettime(~self.pid << 3 | 2)

    def memory_bytes(self) -> int:
        """With its share of the pages that it has in common with other processes."""
        return int(Path(f"/proc/{self.pid}/smaps_rollup").read_text().split("Pss:")[1].split()[0]) << 10


def ctl(verb: str, *arguments: str) -> None:
    command = [*CTL, "cluster", verb, *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"bench: ctl {verb} failed: {done.stderr or done.stdout}")


@contextmanager
def of_one_kind(count: int, directory: str, *server: str) -> Iterator[None]:
    try:
        ctl(
            "create", "--yes", "--nodes", str(count), "--base-port", str(BASE_PORT), "--dir", directory,
            *server, "--node-option", f"cluster-node-timeout={NODE_TIMEOUT_MS}",
        )  # fmt: skip
        yield
    finally:
        destroy = [*CTL, "cluster", "destroy", "--yes", "--dir", directory]
        subprocess.run(destroy, cwd=ROOT, capture_output=True, check=False)


@contextmanager
def mixed(count: int, directory: str) -> Iterator[None]:
    """Shoal and the peer take turns, so that the shards have all four pairs of primary and replica."""
    ports = range(BASE_PORT, BASE_PORT + count)
    with ExitStack() as stack:
        for number, port in enumerate(ports):
            is_shoal = (number if number < count // 2 else number // 2) % 2
            home = Path(directory, str(port))
            home.mkdir()
            options = f"--bind 127.0.0.1 --port {port} --dir {home} --logfile node.log --cluster-enabled yes"
            command = [*(SHOAL if is_shoal else PEER), *options.split()]
            process = subprocess.Popen([*command, "--cluster-node-timeout", str(NODE_TIMEOUT_MS)], cwd=ROOT)
            stack.callback(process.wait)
            stack.callback(process.kill)
        for port in ports:
            wait_for(lambda: answers(port), "every node runs")  # noqa: B023
        ctl("create", "--yes", *(f"127.0.0.1:{port}" for port in ports))
        yield


def answers(port: int) -> bool:
    with suppress(redis.ConnectionError):
        return bool(Node(port))
    return False


def idle_ms(nodes: list[Node], idle_s: float) -> float:
    """Milliseconds of CPU per node and second."""
    time.sleep(REAL_SETTLE_S)
    before_s = sum(node.cpu_s() for node in nodes)
    time.sleep(idle_s)
    return (sum(node.cpu_s() for node in nodes) - before_s) / len(nodes) / idle_s * 1000


def inspect_s(verb: str) -> float:
    start_s = time.monotonic()
    ctl(verb, "--addr", f"127.0.0.1:{BASE_PORT}")
    return time.monotonic() - start_s


def manual_failover_s(replica: Node) -> float:
    start_s = time.monotonic()
    replica.ask("CLUSTER", "FAILOVER")
    wait_for(replica.is_primary, "the replica has taken over", 0.001)
    took_s = time.monotonic() - start_s
    time.sleep(0.5)  # the news reaches all nodes
    return took_s


def rebalance_s(primary: Node) -> float:
    """One primary's share doubles, so every other one gives it slots."""
    start_s, address = time.monotonic(), f"127.0.0.1:{primary.port}"
    ctl("rebalance", "--yes", "--addr", address, "--weight", f"{address}=2", "--threshold", "0")
    return time.monotonic() - start_s


def replace_s(shards: list[tuple[Node, Node]], nodes: list[Node]) -> float:
    """Kills the primaries of these shards."""
    primaries, replicas = map(list, zip(*shards, strict=True))
    start_s = time.monotonic()
    for primary in primaries:
        os.kill(primary.pid, signal.SIGKILL)
    wait_for_each(replicas, Node.is_primary, "the replicas have taken over")
    wait_for_each([node for node in nodes if node not in primaries], Node.is_ok, "all nodes serve")
    return time.monotonic() - start_s


def measure_real(kind: str, count: int, idle_s: float) -> None:
    with tempfile.TemporaryDirectory(prefix="shoal-large-") as directory, ExitStack() as stack:
        start_s = time.monotonic()
        server = {"peer": ("--server", *PEER), "cache": ("--cache",)}.get(kind, ())
        stack.enter_context(
            mixed(count, directory) if kind == "mixed" else of_one_kind(count, directory, *server)
        )
        create_s = time.monotonic() - start_s
        nodes = [Node(BASE_PORT + number) for number in range(count)]
        name = {
            "real": "Shoal",
            "cache": "Shoal as a cache",
            "peer": peer_version(),
            "mixed": "half of each",
        }[kind]
        print(f"| {name} | {count} | {create_s:.1f} s |", end="", flush=True)
        replicas = [node for node in nodes if not node.is_primary()]
        wait_for_each(replicas, Node.has_synced, "the replicas have synced")
        shards = [(nodes[int(replica.ask("ROLE")[2]) - BASE_PORT], replica) for replica in replicas]
        for primary, _ in shards:
            primary.ask("FLUSHALL")  # a first write, so that the replicas have data
        memory_mb = statistics.mean(node.memory_bytes() for node in nodes) / 1e6
        print(f" {idle_ms(nodes, idle_s):.1f} ms/s | {memory_mb:.0f} MB |", end="", flush=True)
        print(f" {inspect_s('status'):.1f} s | {inspect_s('check'):.1f} s |", end="", flush=True)
        killed = len(shards) // 3
        manual_s = statistics.median(
            manual_failover_s(replica) for _, replica in shards[:-killed][:MANUAL_FAILOVERS]
        )
        print(f" {manual_s * 1000:.0f} ms |", end="", flush=True)
        rebalanced = (
            f"{rebalance_s(shards[-1][0]):.1f} s" if count <= REBALANCED_MAX and kind != "mixed" else ""
        )
        print(f" {rebalanced} | {killed} |", end="", flush=True)
        print(f" {replace_s(shards[-killed:], nodes):.1f} s |", flush=True)


# --- simulated nodes ---------------------------------------------------------------------------------------


def measure_simulated(count: int) -> None:
    """Raises InvariantError if a rule is broken."""
    gc.disable()  # nothing here becomes cyclic garbage, and collections would visit millions of objects
    cluster = Cluster(1, count)
    for node in cluster.nodes:
        node.offset_on_disk = 1  # replicas that start with data need not announce it
    cluster.form(replicas=1)
    cluster.advance(SETTLE_S * 1000)
    assert unsettled(cluster.cores()) is None
    print(f"| {count} | {time.process_time():.0f} s |", end="", flush=True)

    idle_s, start_s = 3, time.process_time()
    messages, frame_bytes = cluster.frames_received, cluster.bytes_received
    cluster.advance(idle_s * 1000)
    cpu_s = time.process_time() - start_s
    messages, frame_bytes = cluster.frames_received - messages, cluster.bytes_received - frame_bytes
    print(
        f" {messages / count / idle_s:.1f} | {frame_bytes / messages / 1000:.1f} kB |"
        f" {cpu_s / messages * 1e6:.0f} µs | {cpu_s / frame_bytes * 1e9:.0f} µs |"
        f" {cpu_s / count / idle_s * 1000:.1f} ms/s |",
        end="", flush=True,
    )  # fmt: skip

    primaries, start_ms, epoch = count // 2, cluster.agenda.now_ms, cluster.core(count).state.current_epoch
    killed = range(1, primaries // 3 + 1)
    for number in killed:
        cluster.crash(number)
    successors = [cluster.core(primaries + number).state.me for number in killed]
    assert cluster.advance_until(
        lambda: all(me.is_primary for me in successors) and all(core.ok for core in cluster.cores()),
        60_000,
        10,
    )
    for core in cluster.cores():
        core.state.check()
    cluster.safety.sample(cluster.cores())
    print(
        f" {len(killed)} | {(cluster.agenda.now_ms - start_ms) / 1000:.2f} s |"
        f" {cluster.core(count).state.current_epoch - epoch} | {time.process_time():.0f} s |"
        f" {resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e6:.2f} GB |",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    kinds = {
        "real": [6, 120, 250],
        "cache": [120],
        "peer": [6, 120],
        "mixed": [120],
        "simulated": [120, 250, 1000],
    }
    for kind in kinds:
        parser.add_argument(f"--{kind}", type=int, nargs="+", default=[], metavar="NODES")
    parser.add_argument(
        "--idle", type=float, default=20, metavar="SECONDS", help="how long to measure idle CPU"
    )
    options = parser.parse_args()
    if any(getattr(options, kind) for kind in kinds):
        kinds = {kind: getattr(options, kind) for kind in kinds}
    simulated = kinds.pop("simulated")
    if any(kinds.values()):
        print(
            "| servers | nodes | create | idle CPU | memory | status | check | manual failover | rebalance |"
            " killed | replaced in |"
        )
        print("|---" * 11 + "|")
    for kind, counts in kinds.items():
        for count in counts:
            measure_real(kind, count, options.idle)
    if simulated:
        print(
            "\n| simulated nodes | CPU of the start | messages a second | message | CPU per message |"
            " per kB | idle CPU | killed | replaced in | epochs | CPU of the run | memory |"
        )
        print("|---" * 12 + "|", flush=True)
    for count in simulated:
        process = multiprocessing.get_context("fork").Process(target=measure_simulated, args=(count,))
        process.start()  # a process each, for its own CPU time and memory
        process.join()
        if process.exitcode:
            sys.exit(1)


if __name__ == "__main__":
    main()
