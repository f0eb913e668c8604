"""What clients of a proxy port see while slots move and primaries are replaced."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from gossip.slots import key_slot
from waiting import wait_until

from .conftest import APART

SLOT = key_slot(b"c")


class Counter:
    """Increments keys of {c}. Every reply must be the next number, unless an outcome was unknown."""

    def __init__(self, client, name: str) -> None:
        self._client, self._keys = client, [f"{{c}}{name}:{number}" for number in range(5)]
        self._values = dict.fromkeys(self._keys, 0)
        self._unknown = dict.fromkeys(self._keys, 0)
        self.rounds = 0
        self.errors: list[str] = []

    def run(self, stop: threading.Event) -> None:
        while not stop.is_set():
            keys = self._keys * 3
            *replies, values = self._client.pipeline(
                *[("INCR", key) for key in keys], ("MGET", "b", *self._keys)
            )
            for key, reply in zip(keys, replies, strict=True):
                self._check(key, reply)
            assert self.errors or values == [None, *[b"%d" % value for value in self._values.values()]]
            self.rounds += 1

    def _check(self, key: str, reply: int | str) -> None:
        if isinstance(reply, str):
            self.errors.append(reply)
            self._unknown[key] += 1
        else:
            assert self._values[key] < reply <= self._values[key] + 1 + self._unknown[key]
            self._values[key], self._unknown[key] = reply, 0


@contextmanager
def counting(cluster, numbers) -> Iterator[tuple[list[Counter], object]]:
    """Yields the counters, and a function that waits until each has gone on."""
    counters, stop = [Counter(cluster.connect(number), str(number)) for number in numbers], threading.Event()
    with ThreadPoolExecutor(len(counters)) as pool:
        running = [pool.submit(counter.run, stop) for counter in counters]

        def go_on() -> None:
            goals = [(counter, counter.rounds + 3) for counter in counters]
            wait_until(lambda: any(r.done() for r in running) or all(c.rounds >= goal for c, goal in goals))

        try:
            go_on()
            yield counters, go_on
            go_on()
        finally:
            stop.set()
        for each in running:
            each.result()


def errors_of(counters: list[Counter]) -> set[str]:
    return {error for counter in counters for error in counter.errors}


def test_no_error_is_seen_while_a_slot_moves(cluster):
    with counting(cluster, range(4)) as (counters, go_on):
        for source, target in ((1, 0), (0, 2), (2, 1)):
            cluster.move(b"c", source, target)
            go_on()
    assert not errors_of(counters)


def open_slot(cluster) -> None:
    assert cluster.admins[2].ask("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.ids[1]) == b"OK"
    assert cluster.admins[1].ask("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.ids[2]) == b"OK"


def migrate(cluster, key) -> None:
    assert cluster.admins[1].ask("MIGRATE", "127.0.0.1", cluster.nodes[2].port, key, 0, 60_000) == b"OK"


def close_slot(cluster) -> None:
    for number in (2, 1):
        assert cluster.admins[number].ask("CLUSTER", "SETSLOT", SLOT, "NODE", cluster.ids[2]) == b"OK"


def test_no_error_is_seen_while_a_slot_moves_key_by_key(start_cluster):
    """An atomic MGET would wait until its keys are together again."""
    cluster = start_cluster(*APART)
    with counting(cluster, range(4)) as (counters, go_on):
        open_slot(cluster)
        for key in cluster.admins[1].ask("CLUSTER", "GETKEYSINSLOT", SLOT, 100):
            migrate(cluster, key)
            go_on()
        close_slot(cluster)
    assert not errors_of(counters)


def test_requests_for_keys_on_both_sides_of_a_move_wait_for_its_end(cluster, at):
    client, scanner = cluster.connect(at, ("MSET", "{c}1", 1, "{c}2", 2)), cluster.connect(at)
    open_slot(cluster)
    migrate(cluster, "{c}1")
    assert client.pipeline(("WATCH", "{c}1"), ("MULTI",), ("INCR", "{c}1"), ("EXEC",))[-1] == [2]
    assert cluster.admins[1].ask("CONFIG", "RESETSTAT") == b"OK"
    client.post(("MGET", "{c}1", "{c}2"))
    wait_until(lambda: "errorstat_TRYAGAIN" in cluster.admins[1].info("errorstats"))
    scanner.post(("SCAN", 0))
    wait_until(lambda: "cmdstat_clusterscan" in cluster.admins[1].info("commandstats"))
    migrate(cluster, "{c}2")
    close_slot(cluster)
    assert client.next() == [b"2", b"2"]
    assert sorted(scanner.next()[1]) == [b"{c}1", b"{c}2"]


@pytest.mark.parametrize("others", [("{c}1", "{c}2", "g"), ("{c}1", "{c}2", "a")], ids=["one owner", "two"])
def test_an_atomic_request_is_not_run_key_by_key_beside_a_half_moved_slot(start_cluster, others):
    cluster = start_cluster()
    client = cluster.connect(0, ("MSET", *[each for key in others for each in (key, "old")]))
    open_slot(cluster)
    migrate(cluster, "{c}1")
    client.post(("MSET", *[each for key in others for each in (key, "new")]))
    wait_until(lambda: "errorstat_TRYAGAIN" in cluster.admins[1].info("errorstats"))
    assert cluster.connect(2).pipeline(*[("GET", key) for key in others]) == [b"old"] * 3
    migrate(cluster, "{c}2")
    assert (client.next(), client.ask("MGET", *others)) == (b"OK", [b"new"] * 3)


def test_a_refused_request_is_not_repeated_after_a_later_write_to_its_key(start_cluster):
    cluster = start_cluster()
    client = cluster.connect(0, ("MSET", "{c}1", 1, "{c}2", 2))
    open_slot(cluster)
    migrate(cluster, "{c}1")

    def forwarded() -> int:
        return int(cluster.admins[0].info("stats")["proxy_forwarded_requests"])

    before, owner = forwarded(), cluster.nodes[1]
    owner.pause()  # or the refusal may be back before the second request leaves
    client.post(("MSET", "{c}1", "old", "{c}2", "old"), ("SET", "{c}2", "new"))
    wait_until(lambda: forwarded() == before + 2)
    owner.resume()
    assert (client.next().split()[0], client.next()) == ("-TRYAGAIN", b"OK")
    assert client.pipeline(("GET", "{c}1"), ("GET", "{c}2")) == [b"1", b"new"]


def test_a_scan_misses_no_key_of_a_slot_that_moves(cluster):
    client, keys = cluster.connect(0), {b"{c}%d" % number for number in range(20_000)}
    client.ask("MSET", *[arg for key in keys for arg in (key, 1)])
    found, cursor, has_moved = set(), b"0", False
    while not has_moved or cursor != b"0":
        cursor, more = client.ask("SCAN", cursor, "COUNT", 50)
        found.update(more)
        if found and not has_moved:
            assert found != keys
            cluster.move(b"c", 1, 0)
            has_moved = True
    assert found == keys


def fail_over(cluster, number: int) -> None:
    assert cluster.admins[number].ask("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: cluster.admins[number].ask("ROLE")[0] == b"master")


def test_no_error_is_seen_in_a_planned_fail_over(start_cluster):
    cluster = start_cluster()
    with counting(cluster, range(4)) as (counters, _):
        fail_over(cluster, 3)
    assert not errors_of(counters)


def test_a_planned_fail_over_in_the_durable_mode_logs_no_refusal(start_cluster):
    cluster = start_cluster()
    assert cluster.admins[3].ask("CONFIG", "SET", "min-replicas-to-acknowledge", 1) == b"OK"
    fail_over(cluster, 3)
    assert "writes are paused" in cluster.nodes[3].log
    assert "writes are refused" not in cluster.nodes[3].log


@pytest.mark.parametrize("change", ["move", "failover"])
def test_blocked_clients_keep_waiting_at_the_new_owner(start_cluster, change):
    cluster = start_cluster()
    waiters = [cluster.connect(number) for number in range(4)]
    for waiter in waiters:
        waiter.post(("BLPOP", "c", 0))
    wait_until(lambda: cluster.admins[1].info("clients")["blocked_clients"] == "4")
    cluster.move(b"c", 1, 2) if change == "move" else fail_over(cluster, 3)
    assert cluster.connect(0).ask("RPUSH", "c", 1, 2, 3, 4) == 4
    assert sorted(waiter.next()[1] for waiter in waiters) == [b"1", b"2", b"3", b"4"]


def test_a_watch_does_not_outlive_the_move_of_its_slot(cluster, at):
    client = cluster.connect(at, ("WATCH", "c"))
    cluster.move(b"c", 1, 2)
    assert cluster.admins[2].ask("SET", "c", 5) == b"OK"
    assert client.pipeline(("MULTI",), ("INCR", "c"), ("EXEC",), ("GET", "c"))[2:] == [None, b"5"]


def test_only_writes_in_flight_fail_when_a_primary_is_killed(start_cluster):
    """The counters also show that no write was repeated, and that none was lost after its reply."""
    cluster = start_cluster()
    with counting(cluster, (0, 2, 3)) as (counters, _):
        cluster.nodes[1].kill()
        wait_until(lambda: cluster.admins[3].ask("ROLE")[0] == b"master")
    assert all(error.startswith("-UNCONFIRMED The connection") for error in errors_of(counters))
    assert all(len(counter.errors) <= 15 for counter in counters)


def test_after_a_lost_link_a_read_is_repeated_and_a_write_is_not(start_cluster):
    cluster = start_cluster()
    reader, writer, waiter = (cluster.connect(0, ("SET", "c", 1)) for _ in range(3))
    assert cluster.admins[1].ask("WAIT", 1, 0) == 1
    waiter.post(("BLPOP", "{c}list", 0))
    wait_until(lambda: cluster.admins[1].info("clients")["blocked_clients"] == "1")
    before = int(cluster.admins[0].info("stats")["proxy_forwarded_requests"])
    cluster.nodes[1].pause()
    reader.post(("GET", "c"))
    writer.post(("INCR", "c"))
    wait_until(lambda: int(cluster.admins[0].info("stats")["proxy_forwarded_requests"]) == before + 2)
    cluster.nodes[1].kill()
    assert reader.next() == b"1"
    assert writer.next().startswith(
        "-UNCONFIRMED The connection to the node that serves this request was lost"
    )
    assert writer.ask("GET", "c") == b"1"
    assert waiter.socket.recv(1) == b""


def test_after_a_lost_link_a_write_to_two_slots_of_a_shard_is_not_repeated(start_cluster):
    cluster = start_cluster()
    client = cluster.connect(0, ("MSET", "c", 1, "g", 1))
    before = int(cluster.admins[0].info("stats")["proxy_forwarded_requests"])
    cluster.nodes[1].pause()
    client.post(("DEL", "c", "g"))
    wait_until(lambda: int(cluster.admins[0].info("stats")["proxy_forwarded_requests"]) > before)
    cluster.nodes[1].kill()
    assert str(client.next()).startswith("-UNCONFIRMED")


def test_requests_for_a_silent_primary_go_to_its_successor(start_cluster):
    cluster = start_cluster()
    client = cluster.connect(0, ("SET", "c", 1))
    assert cluster.admins[1].ask("WAIT", 1, 0) == 1
    cluster.nodes[1].pause()
    client.post(("GET", "c"))
    for number in (0, 2, 3):
        cluster.admins[number].ask("CONFIG", "SET", "cluster-node-timeout", 2000)
    assert client.next() == b"1"


def test_a_request_that_no_node_serves_fails_after_the_timeout(start_cluster):
    cluster = start_cluster("--cluster-proxy-timeout", "200", "--cluster-require-full-coverage", "no")
    client = cluster.connect(0)
    cluster.nodes[2].kill()
    *failed, served = client.pipeline(*[("INCR", "a")] * 500, ("INCR", "b"))
    assert set(failed) == {
        "-CLUSTERDOWN The request for slot 15495 was not executed; no node that serves it can be reached"
    }
    assert served == 1
