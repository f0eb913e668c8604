"""A key that moves during KEYS, DBSIZE or a flush does so before the request or after it, on both nodes."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from seeded import slow_after
from waiting import wait_until

from .conftest import APART
from .test_keyspace import SLOT, migrate, open_slot
from .test_transactions import KEYS, ON, calls, in_order, make_spare, transaction


def wait_for_blocked(admin, count):
    wait_until(lambda: admin.info("clients")["blocked_clients"] == str(count))


@pytest.mark.parametrize("transactions", slow_after(1, ["yes", "no"]))
def test_a_flush_keeps_a_later_transaction_whole_although_one_of_its_keys_moves(start_cluster, transactions):
    cluster = start_cluster(*ON, *APART if transactions == "no" else ())
    client, writer, (slow, source, target, _) = cluster.connect(3), cluster.connect(1), cluster.admins
    open_slot(cluster, 1, 2)
    slow.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    client.post(("FLUSHALL",))
    wait_until(lambda: calls(source, "flushall") == calls(target, "flushall") == 1)
    assert writer.pipeline(*transaction("SET {g}x 1", "SET {g}y 1"))[-1] == [b"OK"] * 2
    open_slot(cluster, 1, 2, b"g")
    migrate(cluster, 1, 2, "{g}x")
    slow.ask("CLIENT", "UNPAUSE")
    assert client.next() == b"OK"
    assert sorted(client.ask("KEYS", "*")) == [b"{g}x", b"{g}y"]
    assert client.ask("DBSIZE") == 2


@pytest.mark.slow
def test_keys_sees_one_state_of_an_importing_node(start_cluster):
    cluster = start_cluster(*ON)
    client, writer = cluster.connect(0, ("SET", "{a}0", 1)), cluster.direct(2)
    open_slot(cluster, 1, 2)
    with ThreadPoolExecutor() as pool:
        reads, number = pool.submit(client.pipeline, *[("KEYS", "*")] * 50), 0
        while not reads.done():
            assert writer.ask("RENAME", f"{{a}}{number}", f"{{a}}{number + 1}") == b"OK"
            number += 1
    assert set(map(len, reads.result())) == {1}


def test_a_fence_waits_for_keys_in_flight_and_then_lets_none_pass(start_cluster, start_single):
    cluster, outside = start_cluster(*ON, "--cluster-node-timeout", "600000"), start_single()()
    client = cluster.connect(3, ("MSET", "a", 1, "b", 1, "c", 1))
    first, second, last = in_order(cluster)
    admin, leaving, arriving = cluster.admins[second], cluster.direct(second), cluster.direct(second)
    payload = admin.ask("DUMP", KEYS[second])
    away = ("MIGRATE", "127.0.0.1", outside.socket.getpeername()[1])
    outside.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    cluster.direct(last).post((*away, KEYS[last], 0, 60_000))
    wait_for_blocked(outside, 1)
    assert client.ask("DBSIZE") == 3, "without an open slot, it need not wait"
    open_slot(cluster, 1, 2, b"g")
    client.post(("KEYS", "*"))
    wait_for_blocked(cluster.admins[last], 2)
    steps = calls(admin, "_reserve")
    cluster.nodes[first].pause()  # it is fenced, and holds up the sealing
    outside.ask("CLIENT", "UNPAUSE")
    wait_until(lambda: calls(admin, "_reserve") > steps, "the fence is sealed")
    arriving.post(("RESTORE-ASKING", f"{{{KEYS[second]}}}new", 0, payload))
    leaving.post((*away, KEYS[second], 0, 60_000))
    wait_until(lambda: admin.ask("CLIENT", "LIST").count(b" flags=b ") == 2, "both wait")
    cluster.nodes[first].resume()
    assert set(client.next()) == {KEYS[first].encode(), KEYS[second].encode()}
    assert leaving.next() == arriving.next() == b"OK"


@pytest.mark.slow
def test_a_flush_whose_fence_has_expired_is_not_repeated_after_the_timeout(start_cluster):
    cluster = start_cluster(*ON)
    client, slow = cluster.connect(3, ("DBSIZE",)), cluster.admins[0]
    cluster.admins[3].ask("CONFIG", "SET", "cluster-proxy-timeout", 5000)  # so fences last for 0.5 s
    slow.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    client.post(("FLUSHALL",))
    wait_for_blocked(slow, 1)
    assert cluster.connect(1).ask("EXISTS", "b", "c") == 0  # waits for the end of the fence
    assert cluster.admins[2].ask("BLPOP", "a", 5) is None  # and this for the timeout
    slow.ask("CLIENT", "UNPAUSE")
    assert client.next().startswith("-UNCONFIRMED")
    assert calls(slow, "flushall") == 1


@pytest.mark.slow
def test_a_key_may_arrive_until_all_nodes_are_fenced(start_cluster):
    """Its MIGRATE may hold up a transaction that a later fence waits for."""
    cluster = start_cluster(*ON, "--cluster-node-timeout", "600000")
    client, (first, _, last) = cluster.connect(3, ("MSET", "a", 1, "b", 1, "c", 1)), in_order(cluster)
    admin, key = cluster.admins[first], KEYS[first]
    steps = calls(admin, "_reserve")
    cluster.nodes[last].pause()
    client.post(("KEYS", "*"))
    wait_until(lambda: calls(admin, "_reserve") == steps + 2, "it is fenced")
    assert admin.ask("RESTORE-ASKING", f"{{{key}}}new", 0, admin.ask("DUMP", key)) == b"OK"
    cluster.nodes[last].resume()
    assert len(client.next()) == 4
    assert calls(admin, "keys") == 2


@pytest.mark.slow
def test_a_flush_reaches_the_keys_of_an_import_that_was_given_up(start_cluster):
    cluster = start_cluster(*ON)
    client, spare = cluster.connect(0, ("SET", "c", 1)), cluster.admins[3]
    make_spare(cluster)
    open_slot(cluster, 1, 3)
    migrate(cluster, 1, 3, "c")
    assert cluster.admins[1].ask("CLUSTER", "SETSLOT", SLOT, "STABLE") == b"OK"
    assert client.ask("FLUSHALL") == b"OK"
    assert spare.ask("DBSIZE") == 0


@pytest.mark.slow
def test_a_flush_waits_for_a_silent_spare_until_it_is_suspected(start_cluster):
    cluster = start_cluster(*ON)
    make_spare(cluster)
    client, admin = cluster.connect(0, ("FLUSHALL",), ("SET", "b", 1)), cluster.admins[0]
    cluster.nodes[3].pause()
    client.post(("FLUSHALL",))
    assert admin.pipeline(("BLPOP", "{b}none", 0.2), ("DBSIZE",)) == [None, 1]
    admin.ask("CONFIG", "SET", "cluster-node-timeout", 4000)
    assert (client.next(), admin.ask("DBSIZE")) == (b"OK", 0)
    cluster.nodes[3].resume()
