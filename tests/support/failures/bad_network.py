"""A cluster with default settings on a bad network, where no node fails and none may be replaced.

Frames between nodes are lost and delayed at random, and every 30 s a node runs a script of five seconds.
In the end all nodes sleep for longer than the node timeout, as on a laptop. It is a program, like `trial.py`.
"""

import heapq
import math
import multiprocessing
import os
import pickle
import random
import select
import signal
import socket
import sys
import time
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from failures.cells import NODE_TIMEOUT_S, Setup
from failures.network import CLIENT
from failures.nodes import Nodes
from failures.writers import Prober
from waiting import wait_until

LOSS, JITTER_S = 0.05, 0.2
SCRIPT_EVERY_S = 30
SCRIPT = """local function now() local time = redis.call('TIME') return time[1] + time[2] / 1e6 end
local deadline = now() + 4 while now() < deadline do end"""
"""TIME stands still in a script until busy-reply-threshold, so that is when it ends."""
_ALL_PROTOCOLS, _SOL_PACKET, _PACKET_VNET_HDR, _VNET_HEADER_SIZE = 3, 263, 15, 10


def switch(machines: range) -> None:
    """Stands in for the bridge, since not every kernel has netem. The client's frames pass unharmed."""
    with suppress(PermissionError):  # a switch does not share the nodes' CPUs
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    ports = []
    for machine in (CLIENT, *machines):
        port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
        port.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)  # checksums and segmentation are still to be done
        port.bind((f"port{machine}", _ALL_PROTOCOLS))
        ports.append(port)
    delayed: list[tuple[float, int, bytes]] = []
    while True:
        wait_s = max(0, delayed[0][0] - time.monotonic()) if delayed else None
        for port in select.select(ports, [], [], wait_s)[0]:
            frame = port.recv(1 << 17)
            receiver = frame[_VNET_HEADER_SIZE + 5]
            if frame[_VNET_HEADER_SIZE] & 1:  # multicast
                continue
            if CLIENT in (receiver, ports.index(port)):
                ports[receiver].send(frame)
            elif random.random() >= LOSS:
                heapq.heappush(delayed, (time.monotonic() + random.uniform(0, JITTER_S), receiver, frame))
        while delayed and delayed[0][0] <= time.monotonic():
            _, receiver, frame = heapq.heappop(delayed)
            ports[receiver].send(frame)


def sleep_and_wake(nodes: Nodes) -> None:
    processes = list(nodes.processes.values())
    for each, pause_s in ((signal.SIGSTOP, 2 * NODE_TIMEOUT_S), (signal.SIGCONT, NODE_TIMEOUT_S)):
        for process in random.sample(processes, len(processes)):
            process.send_signal(each)
        time.sleep(pause_s)


def run(setup: Setup, directory: Path, duration_s: float) -> dict[str, object]:
    nodes = Nodes(setup, directory, None, None)
    shards, machines = nodes.create(), nodes.network.machines
    relay = multiprocessing.Process(target=switch, args=(machines,), daemon=True)
    relay.start()
    nodes.network.unplug([CLIENT, *machines])
    probers = [Prober(shard, nodes, shard.machines[0]) for shard in shards]
    for prober in probers:
        prober.period_s = 0.1
        prober.start()
    for _ in range(math.ceil(duration_s / SCRIPT_EVERY_S)):
        end_s = time.monotonic() + SCRIPT_EVERY_S
        with nodes.connect(random.choice(machines)) as connection:
            connection.exchange(["EVAL", SCRIPT, 0])
        time.sleep(max(0, end_s - time.monotonic()))
    for prober in probers:
        prober.ended.set()
        prober.join()
    assert relay.is_alive()
    relay.kill()
    nodes.network.plug([CLIENT, *machines])
    sleep_and_wake(nodes)
    wait_until(lambda: nodes.are_settled(machines), "all nodes serve", not_yet=OSError)
    logs = "".join(path.read_text() for path in directory.glob("*/node.log"))
    answers = [pair for each in probers for pair in pairwise(each.acknowledged)]
    return {
        "failovers": logs.count("Failover election won"),
        "times that a node was down": logs.count("Cluster state changed: fail"),
        "writes": len(answers),
        "longest gap, s": round(max(later.answered_s - first.answered_s for first, later in answers), 1),
        "errors": {error for each in probers for error in each.errors},
    }


def main() -> None:
    directory, setup, duration_s = pickle.load(sys.stdin.buffer)
    (directory / "outcome").write_bytes(pickle.dumps(run(setup, directory, duration_s)))


if __name__ == "__main__":
    main()
