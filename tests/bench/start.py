"""What a start costs, and what a cluster at rest does.

    python tests/bench/start.py [--tries 10] [--nodes 20] [--port 15000]

Everything is CPU time, which a busy machine changes less than the time that passes: of one node until its
port accepts a connection; of `ctl cluster create`, and of its nodes until all is well; of each node of a
cluster that nobody uses, with a node timeout of 3 s. It also reports the memory of an empty node,
beside the peers' (lineup.py).
"""

import argparse
import json
import os
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from lineup import lineup
from tables import heading, row

ROOT = Path(__file__).resolve().parents[2]
CTL = str(Path(sys.executable).with_name("ctl"))
REST_S = 20


def cpu_s(pid: int) -> float:
    """Of all threads of a process so far."""
    threads = Path(f"/proc/{pid}/task").iterdir()
    return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1e9


def resident_mb(pid: int) -> tuple[float, float]:
    """All resident memory of a process, and the part that is not shared through files."""
    _, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_text().split())
    page_mb = resource.getpagesize() / 2**20
    return resident * page_mb, (resident - shared) * page_mb


def one_node(server: list[str], port: int, in_cluster: str) -> list[float]:
    """CPU until the port accepts; `resident_mb` of the empty node."""
    with tempfile.TemporaryDirectory() as directory:
        options = ("--port", str(port), "--bind", "127.0.0.1", "--dir", directory)
        command = [*server, *options, "--cluster-enabled", in_cluster]
        node = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL)
        try:
            while node.poll() is None:
                with socket.socket() as client:
                    if client.connect_ex(("127.0.0.1", port)) == 0:
                        start_s = cpu_s(node.pid)
                        client.sendall(b"PING\r\n")
                        client.recv(64)
                        return [start_s, *resident_mb(node.pid)]
                time.sleep(0.001)
            raise SystemExit(f"bench: no node could start on port {port}")
        finally:
            node.terminate()
            node.wait()


def ctl(directory: str, *args: str) -> float:
    """CPU of ctl, with the process that forks the nodes."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run([CTL, "cluster", *args, "--dir", directory], capture_output=True, text=True)
    if done.returncode:
        raise SystemExit(f"bench: ctl {args[0]} failed: {done.stderr or done.stdout}")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def cluster(nodes: int, port: int, rest_s: float) -> tuple[float, float, float]:
    """CPU of its making: of ctl, of all nodes; and at rest, of each node in a second."""
    with tempfile.TemporaryDirectory() as parent:
        directory = os.path.join(parent, "cluster")
        shape = ("--nodes", str(nodes), "--base-port", str(port), "--yes", "--timeout", "300")
        made_s = ctl(directory, "create", *shape, "--node-option", "cluster-node-timeout=3000")
        try:
            record = json.loads(Path(directory, "cluster.json").read_text())
            pids = [node["process"]["pid"] for node in record["nodes"]]
            begun_s = [cpu_s(pid) for pid in pids]
            time.sleep(rest_s / 4)  # what a new cluster has to tell has been told
            before_s, since = sum(map(cpu_s, pids)), time.monotonic()
            time.sleep(rest_s)
            rest = (sum(map(cpu_s, pids)) - before_s) / (time.monotonic() - since) / nodes
            return made_s, sum(begun_s), rest
        finally:
            ctl(directory, "destroy", "--yes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--tries", type=int, default=10)
    parser.add_argument("--nodes", type=int, default=20, help="of the cluster at rest; 0: single nodes only")
    parser.add_argument("--port", type=int, default=15000)
    asked = parser.parse_args()
    print(heading("an empty node", "CPU until its port accepts, ms", "resident MB", "private MB"))
    for name, server in lineup().items():
        for mode, in_cluster in (("standalone", "no"), ("in cluster mode", "yes")):
            tries = [one_node(server, asked.port, in_cluster) for _ in range(asked.tries)]
            start_s, *sizes_mb = map(statistics.median, zip(*tries, strict=True))
            print(row(f"{name} {mode}", round(start_s * 1000), *map(round, sizes_mb)))
    if not asked.nodes:
        return
    made_s, nodes_s, _ = cluster(6, asked.port, 0)
    print(f"ctl cluster create of six nodes: ctl {made_s:.2f} s, its nodes {nodes_s:.2f} s together")
    rest = cluster(asked.nodes, asked.port, REST_S)[2]
    print(f"each of {asked.nodes} nodes at rest: {rest * 1000:.1f} ms a second")


if __name__ == "__main__":
    main()
