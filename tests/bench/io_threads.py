"""What I/O threads take off the thread that runs commands: Shoal beside its peer (peer.py), in turns.

For each number of threads, depth of the pipeline and number of clients: CPU time a command, of the main
thread and of all, by the kernel's account, beside the rate and the latency that redis-benchmark tells.
On a machine with fewer cores than threads only the CPU time means something.

The main thread runs when the others leave it a core (`SCHED_IDLE`), so requests gather before it as they do
when it is the bottleneck: what a command costs it then is what limits a node. With more threads than cores it
runs like them.

    python tests/bench/io_threads.py [--threads 1,2,4] [--depths 1,16] [--clients 50,1000] [--rounds 3]
                                     [--requests 200000] [--tls]
"""

from __future__ import annotations

import argparse
import csv
import io
import os
import statistics
import subprocess
import tempfile
from pathlib import Path

import trustme
from bench import Server, free_port
from peer import COMMANDS, peer_version


def main() -> None:
    parser = argparse.ArgumentParser(description="Shoal's and its peer's I/O threads")
    parser.add_argument("--threads", default="1,2,4")
    parser.add_argument("--depths", default="1,16")
    parser.add_argument("--clients", default="50,1000")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--requests", type=int, default=200_000)
    parser.add_argument("--tls", action="store_true")
    args = parser.parse_args()
    print(f"peer: {peer_version()}; microseconds of CPU a GET\n")
    print("| threads | depth | clients | server | main thread | all threads | GETs a second | p99 ms |")
    print("|---|---|---|---|---|---|---|---|")
    for threads in args.threads.split(","):
        with tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory:
            options = ["--io-threads", threads]
            if args.tls:
                options += certified(Path(directory))
            servers = [
                Server(name, command, directory, None, False, *options) for name, command in COMMANDS.items()
            ]
            reached = {server: way_to(server, args.tls) for server in servers}
            spins = int(threads) > len(os.sched_getaffinity(0))  # the peer's threads would leave nothing
            for server in () if spins else servers:
                os.sched_setscheduler(server.process.pid, os.SCHED_IDLE, os.sched_param(0))
            try:
                for depth in map(int, args.depths.split(",")):
                    for clients in map(int, args.clients.split(",")):
                        requests = args.requests * (4 if depth > 1 else 1)
                        load = ["-n", str(requests), "-c", str(clients), "-P", str(depth)]
                        print_rows(f"{threads} | {depth} | {clients}", measured(reached, load, args.rounds))
            finally:
                for server in servers:
                    server.stop()


def certified(directory: Path) -> list[str]:
    """Options for a server that is to speak TLS too; its certificate is put into `directory`."""
    issued = trustme.CA().issue_cert("127.0.0.1")
    path = str(directory / "server.pem")
    issued.private_key_and_cert_chain_pem.write_to_path(path)
    return ["--tls-cert-file", path, "--tls-key-file", path, "--tls-auth-clients", "no"]


def way_to(server: Server, over_tls: bool) -> list[str]:
    """What redis-benchmark needs to reach a server."""
    if not over_tls:
        return ["-p", str(server.port)]
    port = str(free_port())
    server.ask("CONFIG", "SET", "tls-port", port)
    return ["-p", port, "--tls", "--insecure"]


def measured(reached: dict[Server, list[str]], load: list[str], rounds: int) -> dict[str, list[float]]:
    """For each server the medians of what `measure` tells, in turns."""
    rows: dict[str, list[tuple[float, ...]]] = {server.name: [] for server in reached}
    for _ in range(rounds):
        for server, way in reached.items():
            rows[server.name].append(measure(server, [*way, *load]))
    return {name: [statistics.median(each) for each in zip(*of, strict=True)] for name, of in rows.items()}


def print_rows(beginning: str, medians: dict[str, list[float]]) -> None:
    for name, figures in medians.items():
        told = " | ".join(f"{figure:,.2f}" for figure in figures)
        print(f"| {beginning} | {name} | {told} |", flush=True)


def measure(server: Server, options: list[str]) -> tuple[float, ...]:
    """CPU a command of the main thread and of all, the rate, and the 99th percentile."""
    before = main_cpu_s(server), server.cpu_s()
    command = ["redis-benchmark", *options, "-t", "get", "-r", "100000", "--csv"]
    told = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    requests = int(options[options.index("-n") + 1])
    row = next(csv.DictReader(io.StringIO(told)))
    used = main_cpu_s(server) - before[0], server.cpu_s() - before[1]
    return *(seconds / requests * 1e6 for seconds in used), float(row["rps"]), float(row["p99_latency_ms"])


def main_cpu_s(server: Server) -> float:
    """The first thread of a process has its number."""
    pid = server.process.pid
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


if __name__ == "__main__":
    main()
