"""Plain commands on a durable shard are linearizable through faults that follow each other closely.

Each client stays with one node, whatever its role. So a primary that was replaced goes on getting requests.
With two shards the keys' slot moves back and forth, and each request follows its redirects from that node.
SHOAL_FAULTS sets the number of faults of the slow test.
"""

from __future__ import annotations

import math
import os
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from random import Random

import pytest

from gossip.slots import key_slot
from shoal.testing import Cluster, Error
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import parsed
from whole_cluster.history import Operation, counter_faults, register_faults
from whole_cluster.moving_slot import Connections, Redirected, RefusedError, SlotMover

PAUSE_S = 0.01
NODE_TIMEOUT_MS = 600
FAULTS_PER_ROUND = 4
NOT_EXECUTED = (b"-MOVED", b"-ASK", b"-CLUSTERDOWN", b"-NOREPLICAS", b"-TRYAGAIN", b"-LOADING", b"-EXECABORT")
SHAPES = {
    "three copies": ({"shards": 1, "replicas": 2, "voters": True}, "refuse"),
    "two copies": ({"shards": 1, "replicas": 1, "witness": True}, "refuse"),
    "a survivor writes alone": ({"shards": 1, "replicas": 1, "witness": True}, "shrink"),
    "a moving slot": ({"shards": 2, "replicas": 2, "voters": True, "proxy": True}, "refuse"),
    "a moving slot, and two copies": ({"shards": 2, "replicas": 1, "witness": True}, "refuse"),
    "a moving slot, and survivors write alone": ({"shards": 2, "replicas": 1, "witness": True}, "shrink"),
}
_values = count()


def ask(connection, *requests):
    """The last reply. Raises OSError if the outcome is unknown."""
    reply = connection.exchange(*requests)[-1]
    if reply.startswith(NOT_EXECUTED):
        raise RefusedError
    if reply.startswith(b"-UNCONFIRMED"):
        raise ConnectionError
    assert not reply.startswith(b"-"), (requests, reply)
    return parsed(reply)


class Round:
    """The clients and their histories, on keys of their own."""

    def __init__(self, number, shards, rng):
        self.register, self.lock, self.counter = (
            f"{name}:{{{number}}}" for name in ("register", "lock", "counter")
        )
        self.mover = SlotMover(key_slot(b"%d" % number), shards, rng) if len(shards) > 1 else None
        self.histories = defaultdict(list)
        self.stop = threading.Event()

    def _way(self, connections, port):
        return Redirected(connections, port, self.mover) if self.mover else connections.to(port)

    def run_client(self, port, rng, steps):
        while not self.stop.wait(5 * PAUSE_S):
            with suppress(OSError), Connections(TIMEOUT_S) as connections:
                while not self.stop.wait(PAUSE_S):
                    try:
                        rng.choice(steps)(self._way(connections, port))
                    except RefusedError:
                        self.stop.wait(5 * PAUSE_S)

    @contextmanager
    def _recorded(self, key, name, value=None):
        """Yields a function that takes the result, and the name if the command has only read."""
        history, begin_s = self.histories[key], time.monotonic()
        try:
            yield lambda result, did=name: history.append(
                Operation(did, value, begin_s, time.monotonic(), result)
            )
        except OSError:
            history.append(Operation(name, value, begin_s, math.inf, None))
            raise

    def get(self, connection, key=None):
        with self._recorded(key := key or self.register, "GET") as done:
            done(value := ask(connection, ("GET", key)))
        return value

    def get_lock(self, connection):
        self.get(connection, self.lock)

    def set(self, connection):
        with self._recorded(self.register, "SET", value := b"%d" % next(_values)) as done:
            done(ask(connection, ("SET", self.register, value, "GET")))

    def increment(self, connection):
        with self._recorded(self.counter, "INCR") as done:
            done(ask(connection, ("INCR", self.counter)))

    def compare_and_set(self, connection):
        ask(connection, ("UNWATCH",), ("WATCH", self.register))
        seen = self.get(connection)
        with self._recorded(self.register, "SET", value := b"%d" % next(_values)) as done:
            if ask(connection, ("MULTI",), ("SET", self.register, value), ("EXEC",)):
                done(seen)

    def acquire(self, connection):
        with self._recorded(self.lock, "SET", token := b"%d" % next(_values)) as done:
            holder = ask(connection, ("SET", self.lock, token, "NX", "GET"))
            done(holder, "GET" if holder else "SET")

    def release(self, connection):
        with self._recorded(self.lock, "GETDEL") as done:
            done(ask(connection, ("GETDEL", self.lock)))

    def check(self, nodes):
        """Reads every key once more, which also shows that the shard has recovered."""

        def read_all(port):
            with suppress(OSError, RefusedError), Connections(TIMEOUT_S) as connections:
                for step in (self.get, self.get_lock, self.increment):
                    step(self._way(connections, port))
                return True

        if self.mover:
            wait_until(lambda: self.mover.proceed(may_begin=False), "the slot is closed")
        wait_until(lambda: any(read_all(node.port) for node in nodes), "the shard accepts writes")
        increments = self.histories[self.counter]
        assert not (faults := list(counter_faults(increments, increments[-1].result))), faults[:3]
        for key in (self.register, self.lock):
            assert not (faults := list(register_faults(self.histories[key]))), (key, faults)


def strike(cluster, rng, kind):
    """One fault, which is over when this returns. The shard may not have recovered by then."""
    first, second = rng.sample(cluster.nodes, 2)
    for_s = rng.choice((0, 0.3, 1, 2.5)) * NODE_TIMEOUT_MS / 1000
    if kind == "pause":
        first.pause()
        time.sleep(for_s)
        first.resume()
    elif kind == "partition":
        cluster.partition(first)
        time.sleep(for_s)
        cluster.reconnect()
    elif kind == "failover":
        with suppress(Error):
            first.call("CLUSTER", "FAILOVER")
        time.sleep(for_s)
    elif kind in ("cut the bus", "cut the stream"):  # lasts into the next fault
        peer = second.node_id if kind == "cut the bus" else f"127.0.0.1:{second.port}"
        first.call("DEBUG", "FAULT", "CUT-OFF", int(2000 * for_s) + 1, peer)
        time.sleep(for_s)
    else:
        killed = {"kill": [first], "kill two": [first, second], "kill all": list(cluster.nodes)}[kind]
        for node in killed:
            node.kill()
        time.sleep(for_s)
        for node in killed:
            node.restart()


def play(shape, faults):
    rng, totals = Random(f"{shape} {os.environ.get('SHOAL_SEED', '1')}"), Counter()
    options, policy = SHAPES[shape]
    is_default = (options["replicas"] == 1) == (policy == "shrink")  # the minimum that follows the shard
    fixed = {"min-replicas-to-acknowledge": 1, "min-replicas-policy": policy, "appendonly": "yes"}
    config = {"cache": "no"} if is_default else fixed
    kinds = ("kill", "pause", "partition", "failover") * 2 + (
        "kill two",
        "kill all",
        "cut the bus",
        "cut the stream",
    )
    with Cluster(config={**config, "cluster-node-timeout": NODE_TIMEOUT_MS}, **options) as cluster:
        shards = [[cluster.primary_of(key), *cluster.replicas_of(key)] for key in "ab"[: options["shards"]]]
        nodes = [node for shard in shards for node in shard]
        ports = [[node.port for node in shard] for shard in shards]
        entries = [node.port for node in nodes] + ([cluster.proxy_port] * 2 if "proxy" in options else [])
        for number in range(faults // FAULTS_PER_ROUND):
            clients = Round(number, ports, Random(rng.random()))
            reads = [clients.get, clients.get_lock]
            writes = [
                clients.set,
                clients.increment,
                clients.compare_and_set,
                clients.acquire,
                clients.release,
            ]
            with ThreadPoolExecutor(3 * len(entries) + 1) as pool:
                running = [
                    pool.submit(clients.run_client, port, Random(rng.random()), steps)
                    for port in entries
                    for steps in (reads, writes, reads + writes)
                ]
                if clients.mover:
                    running.append(pool.submit(clients.mover.run, clients.stop))
                try:
                    for kind in rng.choices(kinds, k=FAULTS_PER_ROUND):
                        strike(cluster, rng, kind)
                        totals[kind] += 1
                finally:
                    clients.stop.set()
            for client in running:
                client.result()
            clients.check(nodes)
            totals.update(clients.mover.moves if clients.mover else ())
            totals.update(
                "answered" if o.is_known else "unknown" for h in clients.histories.values() for o in h
            )
    print(f"{shape}: {dict(totals)}")


@pytest.mark.quick
def test_a_few_faults():
    play("three copies", FAULTS_PER_ROUND)


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_many_faults(shape):
    play(shape, int(os.environ.get("SHOAL_FAULTS", "20")))
