"""Transfers between shards of a durable cluster are strictly serializable, whatever happens to its nodes.

A transfer also appends its name to a list beside each account. So the lists give the order at each shard.
SHOAL_KILLS and SHOAL_FAULTS set the numbers of faults.
"""

import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from graphlib import TopologicalSorter
from itertools import count, pairwise

import pytest

from gossip.slots import key_slot
from waiting import wait_until

from .conftest import Connection
from .durable import durable, stat
from .test_transactions import transaction

ACCOUNTS = "abcdfg"  # two of each shard
CLIENTS = 8


@dataclass(eq=False)
class Operation:
    """A read has no name. If it was answered, it has `ended_s` and the `lengths` of its accounts' lists."""

    name: bytes
    accounts: list[str]
    began_s: float = field(default_factory=time.monotonic)
    ended_s: float | None = None
    lengths: list[int] | None = None
    is_refused: bool = False

    def requests(self):
        if not self.name:
            return transaction(*[("LLEN", f"{{{each}}}log") for each in self.accounts])
        amounts = [1 - len(self.accounts), *[1] * (len(self.accounts) - 1)]
        appends = [("RPUSH", f"{{{each}}}log", self.name) for each in self.accounts]
        return transaction(
            *appends, *[("INCRBY", *each) for each in zip(self.accounts, amounts, strict=True)]
        )


class Load:
    def __init__(self, cluster):
        self.cluster, self.operations, self.acknowledged = cluster, [], 0
        self.places = [(port, node.directory / "node.log") for node, port in cluster.proxy_ports.items()]
        self.stopped = threading.Event()

    def work(self, number):
        chance, names = random.Random(number), count()
        while not self.stopped.is_set():
            try:
                client = Connection(*chance.choice(self.places))
            except OSError:
                continue
            with client.socket:
                for _ in range(200):
                    name = b"%d.%d" % (number, next(names)) if chance.random() < 0.8 else b""
                    operation = Operation(name, chance.sample(ACCOUNTS, chance.choice((2, 2, 3))))
                    if self.stopped.is_set() or not self.send(client, operation):
                        break

    def send(self, client, operation):
        self.operations.append(operation)
        try:
            reply = client.pipeline(*operation.requests())[-1]
        except OSError:
            return False
        if isinstance(reply, list):
            operation.ended_s, operation.lengths = time.monotonic(), reply[: len(operation.accounts)]
            self.acknowledged += 1
        else:
            operation.is_refused = not reply.startswith("-UNCONFIRMED")
        return True

    def go_on(self, operations=50):
        before = self.acknowledged
        wait_until(lambda: self.acknowledged > before + operations, "the clients make progress")


@contextmanager
def under_load(free_port):
    with durable(free_port, auto_aof_rewrite_min_size="256kb", repl_backlog_size="16kb") as cluster:
        load = Load(cluster)
        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(load.work, number) for number in range(CLIENTS)]
            try:
                load.go_on()
                yield load
            finally:
                load.stopped.set()
        for each in clients:
            each.result()
        cluster.wait_until_forgotten()
        client = cluster.connect(cluster.nodes[0])
        assert sum(map(int, client.ask("MGET", *ACCOUNTS))) == 0
        check(load.operations, {each: client.ask("LRANGE", f"{{{each}}}log", 0, -1) for each in ACCOUNTS})


def check(operations, logs):
    """Raises CycleError unless one order explains all lists, all replies and the times."""
    places = {(account, name): at for account, log in logs.items() for at, name in enumerate(log, 1)}
    assert len(places) == sum(map(len, logs.values())), "none has run twice"
    order, has_run = TopologicalSorter(), []
    for log in logs.values():
        for earlier, later in pairwise(log):
            order.add(later, earlier)
    for each in operations:
        if each.name:
            found = [places.get((account, each.name)) for account in each.accounts]
            assert all(found) or not any(found), each
            assert each.lengths in (None, found), each
            assert not (each.is_refused and any(found)), each
            has_run += [each] * any(found)
        elif each.lengths is not None:
            has_run.append(each)
            for account, length in zip(each.accounts, each.lengths, strict=True):
                order.add(each, *[logs[account][length - 1]] if length else ())
                for later in logs[account][length : length + 1]:
                    order.add(later, each)
    moments = sorted({time_s for each in has_run for time_s in (each.began_s, each.ended_s) if time_s})
    for earlier, later in pairwise(moments):
        order.add(later, earlier)
    for each in has_run:
        order.add(each.name or each, each.began_s)
        if each.ended_s:
            order.add(each.ended_s, each.name or each)
    order.prepare()


@pytest.mark.slow
def test_kills_leave_no_half_and_no_stuck_slot(free_port):
    chance, resolved = random.Random(), 0
    with under_load(free_port) as load:
        cluster = load.cluster
        for _ in range(int(os.environ.get("SHOAL_KILLS", "10"))):
            victim = chance.choice(cluster.setup.primaries if chance.random() < 0.8 else cluster.nodes)
            resolved += stat(victim, "resolved_transactions")
            victim.kill()
            load.go_on()
            victim.restart()
            cluster.wait_until_in_sync()
            load.go_on()
        resolved += sum(stat(node, "resolved_transactions") for node in cluster.nodes)
    print(f"{load.acknowledged} acknowledged, {resolved} parts resolved")
    assert resolved


@pytest.mark.slow
def test_pauses_partitions_and_reshards_keep_one_order(free_port):
    chance = random.Random()
    with under_load(free_port) as load:
        setup = load.cluster.setup
        for number in range(int(os.environ.get("SHOAL_FAULTS", "8"))):
            victim, account = chance.choice(setup.primaries), chance.choice(ACCOUNTS)
            match number % 4:
                case 0:
                    victim.pause()
                    until_s = time.monotonic() + chance.choice((0.3, 1, 4))
                    wait_until(lambda until_s=until_s: time.monotonic() > until_s)
                    victim.resume()
                case 1:
                    target = chance.choice(
                        [each for each in setup.primaries if each != setup.primary_of(account)]
                    )
                    setup.reshard([key_slot(account.encode())], to=target)
                case 2:
                    setup.partition(victim)
                    load.go_on(300)
                    setup.reconnect()
                case 3:
                    setup.failover(victim)
            setup.settle()
            load.cluster.wait_until_in_sync()
            load.go_on()
