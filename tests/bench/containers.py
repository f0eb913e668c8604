"""What fits into a container, by peak resident memory under writes.

    python tests/bench/containers.py peaks [--megabytes 1024] [--percent 80] [--rate 50000]
    python tests/bench/containers.py capacity [--megabytes 1024] [--sessions 1000000]

The data is session hashes with a TTL. Each write replaces a field of a random one; rate 0 is unthrottled.

`peaks` fills a primary with an append-only file nearly to maxmemory. It and its replica then go through a
save, a rewrite and full syncs, and half of its slots move away and back. Exits with 1 if a node exceeds the
container. No limit is enforced, and the page cache is not counted.

`capacity` measures a BGSAVE on each server (lineup.py), and scales the memory above the empty process to the
container. A peer's figure includes the pages that its child no longer shares.
"""

import argparse
import random
import shlex
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import hiredis
from dumps import running
from lineup import lineup
from peer import SHOAL
from snapshots import Client

from shoal.testing import Cluster

MB = 1 << 20
ROOM_BYTES = 6 * MB  # below maxmemory, for the backlog and the clients
REPLICA_LIMIT = "replica 96mb 64mb 60"  # as in the manifests
BATCH = 500
POLL_S = 0.05
DEADLINE_S = 600


def template(request: str) -> bytes:
    """A packed request, in which a run of 12 or 32 `#` takes a number."""
    packed = bytes(hiredis.pack_command(tuple(request.split())))
    return packed.replace(b"#" * 32, b"%032x").replace(b"#" * 12, b"%012d")


KEY = "session:############"
CREATE = template(
    f"HSET {KEY} user_id u############ csrf_token {'#' * 32} created_at 1767225600 last_seen 1767225600"
    " ip_address 203.0.113.57 locale en-US role member theme dark cart_items 3 logged_in 1"
) + template(f"EXPIRE {KEY} 86400")
TOUCH = template(f"HSET {KEY} last_seen 1767229200")


def exchange(link: socket.socket, requests: list[bytes], reply_count: int) -> int:
    """Sends requests whose replies are single lines. Returns how many were refused for lack of memory."""
    link.sendall(b"".join(requests))
    replies = b""
    while replies.count(b"\n") < reply_count:
        if not (data := link.recv(MB)):
            raise EOFError
        replies += data
    return replies.count(b"-OOM")


def fill(client: Client, is_full: Callable[[int], bool]) -> int:
    """Returns the number of sessions."""
    count, bits = 0, random.Random(1).getrandbits
    while not is_full(count):
        requests = [CREATE % (n, bits(32), bits(128), n) for n in range(count, count + 4 * BATCH)]
        assert not exchange(client.socket, requests, 2 * len(requests))
        count += len(requests)
    return count


@contextmanager
def writing(port: int, sessions: int, rate: int) -> Iterator[list[int]]:
    """Yields the running counts of writes sent and refused."""
    ended, counts = threading.Event(), [0, 0]

    def write() -> None:
        start_s = time.monotonic()
        with socket.create_connection(("127.0.0.1", port)) as link:
            while not ended.wait(rate and start_s + counts[0] / rate - time.monotonic()):
                counts[1] += exchange(
                    link, [TOUCH % n for n in random.choices(range(sessions), k=BATCH)], BATCH
                )
                counts[0] += BATCH

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield counts
        assert thread.is_alive()
    finally:
        ended.set()
        thread.join()


def kernel_bytes(pid: object, file: str, label: str) -> int:
    return int(Path(f"/proc/{pid}/{file}").read_text().partition(f"\n{label}:")[2].split()[0]) * 1024


def reset_peak(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def wait_until(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + DEADLINE_S
    while not condition():
        if time.monotonic() > end_s:
            raise TimeoutError
        time.sleep(POLL_S)


def is_idle(client: Client) -> bool:
    fields = client.info("persistence")
    assert fields["rdb_last_bgsave_status"] == fields["aof_last_bgrewrite_status"] == "ok"
    busy = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled", "loading")
    return all(fields[name] == "0" for name in busy)


# Peaks


def steps(cluster: Cluster) -> Iterator[str]:
    """Yields the name of each step when it is done."""
    nodes = cluster.nodes
    primary, replica, _ = clients = [Client(node.port) for node in nodes]

    def catch_up() -> None:
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up")
        offset = int(primary.info("replication")["master_repl_offset"])
        wait_until(lambda: int(replica.info("replication")["master_repl_offset"]) >= offset)
        wait_until(lambda: all(map(is_idle, clients)))

    yield "at rest"
    assert replica.call("CLUSTER", "REPLICATE", nodes[0].node_id) == b"OK"
    catch_up()
    yield "full sync of an empty replica"
    for request in ("BGSAVE", "BGREWRITEAOF"):
        for node in nodes[:2]:
            node.call(request)
        catch_up()
        yield request
    syncs = primary.info("stats")["sync_full"]
    nodes[1].pause()
    while primary.info("replication")["connected_slaves"] != "0":
        for _ in range(50):
            primary.call("SET", "filler", bytes(10_000))
    primary.call("DEL", "filler")
    yield "the replica stalls until it is dropped"
    nodes[1].resume()
    wait_until(lambda: primary.info("stats")["sync_full"] != syncs)
    catch_up()
    yield "full sync of a full replica"
    for name, target in (("away", nodes[2]), ("back", nodes[0])):
        cluster.reshard(range(8192), to=target)
        catch_up()
        yield f"half of the slots move {name}"


def peaks(limit_bytes: int, percent: int, rate: int) -> bool:
    """Returns whether all nodes stayed within the limit."""
    maxmemory_bytes, highest_bytes = limit_bytes * percent // 100, 0
    config = {
        "maxmemory": maxmemory_bytes,
        "cluster-node-timeout": 15_000,
        "repl-diskless-sync-delay": 0,
        "cluster-allow-replica-migration": "no",
        "client-output-buffer-limit": REPLICA_LIMIT,
    }
    with Cluster(shards=1, replicas=0, server=shlex.join(SHOAL), config=config) as cluster:
        for _ in range(2):
            cluster.join(cluster.start_node())
        client, pids = Client(cluster.nodes[0].port), [node.pid for node in cluster.nodes]
        sessions = fill(
            client, lambda _: int(client.info("memory")["used_memory"]) > maxmemory_bytes - ROOM_BYTES
        )
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "appendonly", "yes")
        wait_until(lambda: is_idle(client))
        print(f"{sessions:,} sessions; maxmemory {maxmemory_bytes // MB} of {limit_bytes // MB} MB\n")
        print("| peak resident MB | primary | replica | other primary |\n|---|---|---|---|")
        start_s = time.monotonic()
        with writing(cluster.nodes[0].port, sessions, rate) as counts:
            for step in steps(cluster):
                sizes = [kernel_bytes(pid, "status", "VmHWM") for pid in pids]
                for pid in pids:
                    reset_peak(pid)
                print(f"| {step} | " + " | ".join(str(size // MB) for size in sizes) + " |", flush=True)
                highest_bytes = max(highest_bytes, *sizes)
        assert client.call("DBSIZE") == sessions
        print(f"\n{counts[0] / (time.monotonic() - start_s):,.0f} writes a second; {counts[1]:,} refused")
    return highest_bytes < limit_bytes


# Capacity


def peak_of_save(client: Client, pid: int) -> int:
    sizes = []

    def has_ended() -> bool:
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            with suppress(OSError, IndexError):  # it has exited
                copied_bytes = kernel_bytes(child, "smaps_rollup", "Private_Dirty")
                sizes.append(kernel_bytes(pid, "status", "VmRSS") + copied_bytes)
        return is_idle(client)

    reset_peak(pid)
    assert client.call("BGSAVE") == b"Background saving started"
    wait_until(has_ended)
    return max([*sizes, kernel_bytes(pid, "status", "VmHWM")])


def capacity(limit_bytes: int, wanted: int) -> None:
    print("| million sessions | no snapshot | 10,000 writes a second | unthrottled |\n|---|---|---|---|")
    for name, command in lineup().items():
        with running(name, command) as server:
            assert server.process is not None
            client, pid = Client(server.port), server.process.pid
            empty_bytes = kernel_bytes(pid, "status", "VmRSS")
            sessions = fill(client, lambda count: count >= wanted)
            sizes = [kernel_bytes(pid, "status", "VmRSS")]
            for rate in (10_000, 0):
                with writing(server.port, sessions, rate):
                    sizes.append(peak_of_save(client, pid))
        fitting = (sessions * (limit_bytes - empty_bytes) / (size - empty_bytes) for size in sizes)
        print(f"| {name} | " + " | ".join(f"{count / 1e6:.2f}" for count in fitting) + " |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("what", choices=("peaks", "capacity"))
    parser.add_argument("--megabytes", type=int, default=1024)
    parser.add_argument("--percent", type=int, default=80)
    parser.add_argument("--rate", type=int, default=50_000)
    parser.add_argument("--sessions", type=int, default=1_000_000)
    options = parser.parse_args()
    if options.what == "capacity":
        capacity(options.megabytes * MB, options.sessions)
    elif not peaks(options.megabytes * MB, options.percent, options.rate):
        raise SystemExit("bench: a node exceeded the container")


if __name__ == "__main__":
    main()
