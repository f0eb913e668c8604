"""A durable cluster is strictly serializable through faults that follow each other closely.

Each client of plain commands stays with one node, whatever its role. So a primary that was replaced goes on
getting requests. With several shards the keys' slot moves back and forth, and each request follows its
redirects from that node. Other clients then run transactions across all shards on the proxy port.
SHOAL_FAULTS sets the number of faults of the slow test.
"""

import math
import os
import threading
import time
from bisect import bisect
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain, count
from random import Random

import pytest

from gossip.slots import key_slot
from shoal.testing import Cluster, Error
from waiting import TIMEOUT_S, wait_until
from whole_cluster.connection import parsed
from whole_cluster.deployment import directives_for
from whole_cluster.history import ANYTHING, Operation, counter_faults, register_faults
from whole_cluster.moving_slot import Connections, Redirected, RefusedError, SlotMover
from whole_cluster.transactions import Transaction, transaction_faults

PAUSE_S = 0.01
NODE_TIMEOUT_MS = 600
FAULTS = (
    *("kill", "pause", "partition", "failover") * 2,
    *("kill two", "kill all", "cut the bus", "cut the stream"),
)
FAULTS_PER_ROUND = 4
NOT_EXECUTED = (b"-MOVED", b"-ASK", b"-CLUSTERDOWN", b"-NOREPLICAS", b"-TRYAGAIN", b"-LOADING", b"-EXECABORT")
SHAPES = {
    "the default cluster": {"shards": 3, "replicas": 1},
    "three copies": {"shards": 1, "replicas": 2},
    "a survivor writes alone": {"shards": 1, "replicas": 1, "witness": True},
    "two shards of three copies": {"shards": 2, "replicas": 2},
    "two shards that need both copies": {"shards": 2, "replicas": 1, "config": directives_for(2)},
}
TAGS = "abc"
"""Each is in another of three shards, and the first two are in different ones of two."""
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


def whole(values):
    """The value that all keys of a group have."""
    assert len(set(values)) == 1, f"half a transaction: {values}"
    return values[0]


class Round:
    """The clients and their histories, on keys of their own."""

    def __init__(self, number, shards, first_slots, rng):
        self.register, self.lock, self.counter = (
            f"{name}:{{{number}}}" for name in ("register", "lock", "counter")
        )
        slot = key_slot(b"%d" % number)
        owner = bisect(first_slots, slot) - 1
        self.mover = SlotMover(slot, [shards[owner], shards[owner - 1]], rng) if len(shards) > 1 else None
        self.histories = defaultdict(list)
        # The lists and the groups of registers have a key in each shard, and at last one in the moving slot.
        tags = [*TAGS[: len(shards)], number]
        self.lists = [f"list:{number}:{{{tag}}}" for tag in tags]
        self.groups = [
            tuple(f"group:{number}:{size}:{{{tag}}}" for tag in tags[:size]) for size in (-1, None)
        ]
        self.transactions = []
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

    def set_group(self, group, connection):
        """A group is written and read as a whole, so it must act as one register."""
        with self._recorded(group, "SET", value := b"%d" % next(_values)) as done:
            ask(connection, ("MSET", *(word for key in group for word in (key, value))))
            done(ANYTHING)

    def swap_group(self, group, connection):
        with self._recorded(group, "SET", value := b"%d" % next(_values)) as done:
            done(
                whole(ask(connection, ("MULTI",), *(("SET", key, value, "GET") for key in group), ("EXEC",)))
            )

    def get_group(self, group, connection):
        with self._recorded(group, "GET") as done:
            done(whole(ask(connection, ("MGET", *group))))

    def transact(self, lists, rng, connection):
        keys = rng.sample(lists, rng.randint(1, len(lists)))
        appends, value = [key for key in keys if rng.random() < 0.6], b"%d" % next(_values)
        requests = [("RPUSH", key, value) if key in appends else ("LLEN", key) for key in keys]
        requests += [("LINDEX", key, -1) for key in keys]
        begin_s = time.monotonic()
        try:
            replies = ask(connection, ("MULTI",), *requests, ("EXEC",))
        except OSError:
            self.transactions.append(Transaction(value, appends, begin_s))
            raise
        seen = {key: (replies[at], replies[len(keys) + at]) for at, key in enumerate(keys)}
        self.transactions.append(Transaction(value, appends, begin_s, time.monotonic(), seen))

    def steps_across_shards(self, rng):
        """For each client. Most avoid the moving slot, where transactions wait while it is open."""
        for lists, group in [(self.lists[:-1], self.groups[0])] * 4 + [(self.lists, self.groups[1])] * 2:
            steps = [partial(step, group) for step in (self.set_group, self.swap_group, self.get_group)]
            yield [*steps, *[partial(self.transact, lists, Random(rng.random()))] * len(steps)]

    def close_slot(self):
        wait_until(lambda: self.mover.proceed(may_begin=False), "the slot is closed")

    def check(self, nodes):
        """Reads every key once more, which also shows that the shard has recovered."""

        def read_all(port):
            with suppress(OSError, RefusedError), Connections(TIMEOUT_S) as connections:
                for step in (self.get, self.get_lock, self.increment):
                    step(self._way(connections, port))
                return True

        wait_until(lambda: any(read_all(node.port) for node in nodes), "the shard accepts writes")
        increments = self.histories[self.counter]
        assert not (faults := list(counter_faults(increments, increments[-1].result))), faults[:3]
        for key in (self.register, self.lock):
            assert not (faults := list(register_faults(self.histories[key]))), (key, faults)

    def check_across_shards(self, proxy_port):
        """A slot that an undecided transaction holds for ever fails this too."""

        def read_all():
            with Connections(TIMEOUT_S) as connections:
                for group in self.groups:
                    self.get_group(group, connections.to(proxy_port))
                reads = (("LRANGE", key, 0, -1) for key in self.lists)
                return ask(connections.to(proxy_port), ("MULTI",), *reads, ("EXEC",))

        lists = wait_until(read_all, "all shards serve", not_yet=(OSError, RefusedError))
        final = dict(zip(self.lists, lists, strict=True))
        assert not (faults := list(transaction_faults(self.transactions, final))), faults[:3]
        for group in self.groups:
            assert not (faults := list(register_faults(self.histories[group]))), (group, faults)

    def totals(self):
        totals = Counter(self.mover.moves if self.mover else ())
        for key, history in self.histories.items():
            kind = "requests for groups" if key in self.groups else "plain commands"
            totals.update(kind if each.is_known else f"unanswered {kind}" for each in history)
        totals.update(
            "transactions" if each.seen else "unanswered transactions" for each in self.transactions
        )
        return totals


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


def play_round(cluster, clients, ports, kinds, rng):
    reads = [clients.get, clients.get_lock]
    writes = [clients.set, clients.increment, clients.compare_and_set, clients.acquire, clients.release]
    work = [(port, steps) for port in ports for steps in (reads, writes, reads + writes)]
    if clients.mover:
        work += [(cluster.proxy_port, steps) for steps in (reads, writes, *clients.steps_across_shards(rng))]
    with ThreadPoolExecutor(len(work) + 1) as pool:
        running = [pool.submit(clients.run_client, port, Random(rng.random()), steps) for port, steps in work]
        moving = clients.mover and pool.submit(clients.mover.run, clients.stop)
        try:
            for kind in kinds:
                strike(cluster, rng, kind)
        finally:
            clients.stop.set()
        if moving:
            moving.result()
            clients.close_slot()
    for client in running:
        client.result()
    clients.check(cluster.nodes)
    if clients.mover:
        clients.check_across_shards(cluster.proxy_port)


def play(shape, faults):
    rng, totals = Random(f"{shape} {os.environ.get('SHOAL_SEED', '1')}"), Counter()
    options = SHAPES[shape]
    config = {**options.get("config", {}), "cluster-node-timeout": NODE_TIMEOUT_MS}
    with Cluster(**options | {"config": config}, proxy=True) as cluster:
        assert all(b"durability_mode:durable" in node.call("INFO", "persistence") for node in cluster.nodes)
        tags = sorted(TAGS[: options["shards"]], key=cluster.slot_of)
        shards = [
            [node.port for node in (cluster.primary_of(tag), *cluster.replicas_of(tag))] for tag in tags
        ]
        first_slots = sorted(each[0] for each in cluster.nodes[0].call("CLUSTER", "SLOTS"))
        for number in range(faults // FAULTS_PER_ROUND):
            clients = Round(number, shards, first_slots, Random(rng.random()))
            kinds = rng.choices(FAULTS, k=FAULTS_PER_ROUND)
            play_round(cluster, clients, list(chain(*shards)), kinds, rng)
            totals += clients.totals() + Counter(kinds)
    print(f"{shape}: {dict(totals)}")


@pytest.mark.quick
def test_a_few_faults():
    play("the default cluster", FAULTS_PER_ROUND)


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_many_faults(shape):
    play(shape, int(os.environ.get("SHOAL_FAULTS", "20")))
