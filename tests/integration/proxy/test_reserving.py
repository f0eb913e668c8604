"""All owners are asked for their reservations at once, and a read is answered as it is reserved."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from waiting import wait_until

from .conftest import running
from .test_transactions import ABORTED, INCREMENTS, KEYS, ON, calls, in_order, transaction

SETTLING = [("MGET", *KEYS)] * 20
"""Then a client is no longer new, so the conflicts of others do not make it ask in order."""


@pytest.fixture(scope="module")
def shared_cluster(free_port):
    with running(free_port, *ON) as cluster:
        yield cluster


def test_later_owners_are_released_while_an_earlier_one_waits(cluster):
    first, *later = in_order(cluster)
    client = cluster.connect(3, ("MSET", "a", 0, "b", 0, "c", 0), *SETTLING)
    before = {number: calls(cluster.admins[number], "discard") for number in later}
    cluster.admins[first].ask("CLIENT", "PAUSE", 600_000, "WRITE")
    client.post(*INCREMENTS)
    for number in later:
        wait_until(lambda number=number: calls(cluster.admins[number], "discard") > before[number])
        assert cluster.admins[number].ask("INCRBY", KEYS[number], 10) == 10
    cluster.admins[first].ask("CLIENT", "UNPAUSE")
    assert sorted([client.next() for _ in INCREMENTS][-1]) == [1, 11, 11]


def reservations_at_the_last_owner(cluster, client, *, is_released):
    first, _, last = (cluster.admins[number] for number in in_order(cluster))
    reserved, discarded = calls(last, "_reserve"), calls(last, "discard")
    first.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    client.post(*INCREMENTS)
    wait_until(lambda: first.info("clients")["blocked_clients"] == "1")
    wait_until(lambda: calls(last, "discard") >= discarded + is_released)
    first.ask("CLIENT", "UNPAUSE")
    assert len([client.next() for _ in INCREMENTS][-1]) == 3
    return calls(last, "_reserve") - reserved - 1  # the last one prepares


def test_owners_are_asked_in_order_for_a_while_after_three_conflicts(cluster):
    client = cluster.connect(3, *SETTLING)
    reservations = partial(reservations_at_the_last_owner, cluster, client)
    assert [reservations(is_released=True) for _ in range(3)] == [2, 2, 2]
    assert reservations(is_released=False) == 1
    client.pipeline(*INCREMENTS * 50)
    assert reservations(is_released=True) == 2


@pytest.mark.slow
def test_a_new_client_asks_in_order_just_after_the_conflict_of_another(start_cluster):
    cluster = start_cluster(*ON)

    def reservations_of_a_new_client():
        old, new = cluster.connect(3, *SETTLING), cluster.connect(3)
        assert reservations_at_the_last_owner(cluster, old, is_released=True) == 2
        return reservations_at_the_last_owner(cluster, new, is_released=False)

    wait_until(lambda: reservations_of_a_new_client() == 1, "it comes within a second")


def delay_twice(cluster, first_s, second_s):
    """Returns the reply to a transaction that waits twice at the last owner, as in a hot key's queue."""
    order = in_order(cluster)
    last, client = cluster.admins[order[2]], cluster.connect(3, *INCREMENTS)

    def keep_waiting(seconds):
        wait_until(lambda: last.info("clients")["blocked_clients"] == "1")
        until_s = time.monotonic() + seconds
        wait_until(lambda: time.monotonic() > until_s)

    last.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    client.post(*INCREMENTS)
    keep_waiting(first_s)
    cluster.nodes[order[0]].pause()  # so that the next attempt begins only after the next pause
    last.ask("CLIENT", "UNPAUSE")
    wait_until(lambda: last.info("clients")["blocked_clients"] == "0")
    last.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    cluster.nodes[order[0]].resume()
    keep_waiting(second_s)
    last.ask("CLIENT", "UNPAUSE")
    return [client.next() for _ in INCREMENTS][-1]


@pytest.mark.slow
def test_the_patience_grows_to_outlast_the_wait_for_a_later_owner(start_cluster):
    cluster = start_cluster(*ON, "--cluster-proxy-timeout", "10000")  # so the usual patience is 1 s
    assert delay_twice(cluster, 5, 1.5) == [2, 2, 2]
    assert calls(cluster.admins[in_order(cluster)[0]], "multi") == 3, "one to connect, and two attempts"


def test_a_transaction_fails_if_no_patience_is_enough(start_cluster):
    cluster = start_cluster(*ON, "--cluster-proxy-timeout", "2000")
    assert delay_twice(cluster, 3, 4).startswith(f"{ABORTED}: TRYAGAIN")
    assert cluster.connect(3).ask("MGET", *KEYS) == [b"1"] * 3


@pytest.mark.slow
def test_a_connection_goes_on_working_after_an_owner_has_stalled(start_cluster):
    cluster = start_cluster(*ON, "--cluster-proxy-timeout", "20000", "--enable-debug-command", "yes")
    first, _, last = in_order(cluster)
    client = cluster.connect(first, ("MSET", "a", 0, "b", 0, "c", 0))
    sleeper = cluster.direct(last)
    sleeper.ask("PING")
    sleeper.post(("DEBUG", "SLEEP", 3))
    assert client.ask("MSET", "a", 1, "b", 1, "c", 1) == b"OK"
    assert [client.ask("GET", key) for key in KEYS] == [b"1"] * 3
    assert [client.ask("SET", key, 2) for key in KEYS] == [b"OK"] * 3
    assert [admin.ask("GET", key) for admin, key in zip(cluster.admins, KEYS, strict=False)] == [b"2"] * 3


def test_a_request_stays_whole_if_its_node_stalls_between_two_parts(start_cluster):
    """The node's own part sets off a stall, before the others' EXEC has left."""
    cluster = start_cluster(*ON, "--cluster-proxy-timeout", "5000", "--enable-debug-command", "yes")
    client, sleeper = cluster.connect(0, ("MSET", "a", 0, "b", 0, "c", 0)), cluster.direct(0)
    sleeper.post(("BLPOP", "{b}trigger", 0), ("DEBUG", "SLEEP", 1.5))
    wait_until(lambda: cluster.admins[0].info("clients")["blocked_clients"] == "1")
    assert client.pipeline(*transaction("INCR a", "LPUSH {b}trigger 1", "INCR c"))[-1] == [1, 1, 1]


def begin_read(cluster, client, owner):
    """Sends an MGET that `owner` answers, while the owner of "a" hangs. Only a cache answers so early."""
    before = calls(cluster.admins[owner], "mget")
    cluster.nodes[2].pause()
    client.post(("MGET", "a", KEYS[owner]))
    wait_until(lambda: calls(cluster.admins[owner], "mget") > before)


@pytest.mark.cache_mode
def test_a_read_that_outlasts_its_reservation_is_repeated(start_cluster):
    cluster = start_cluster(*ON)
    client = cluster.connect(3, ("MSET", "a", 1, "b", 1), *SETTLING)
    begin_read(cluster, client, 0)
    assert cluster.admins[0].ask("SET", "b", 2) == b"OK"
    cluster.nodes[2].resume()
    assert client.next() == [b"1", b"2"]


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_repeated_read_counts_once_toward_the_output_limit(start_cluster):
    cluster, value = start_cluster(*ON), "v" * 3_000_000
    client = cluster.connect(3, ("MSET", "a", value, "b", value))
    cluster.admins[3].ask("CONFIG", "SET", "client-output-buffer-limit", "normal 10mb 0 0")
    begin_read(cluster, client, 0)
    cluster.admins[0].ask("APPEND", "b", "")  # waits for the end of the lease
    cluster.nodes[2].resume()
    assert client.next() == [value.encode()] * 2


@pytest.mark.cache_mode
def test_a_planned_failover_waits_for_a_read_that_has_been_answered(start_cluster):
    """The successor knows no reservation, so a transfer could run between two answers."""
    cluster = start_cluster(*ON)
    reader = cluster.connect(0, ("MSET", "a", 0, "c", 0))
    assert cluster.admins[1].ask("WAIT", 1, 0) == 1
    since_s = time.monotonic()
    begin_read(cluster, reader, 1)
    assert cluster.admins[3].ask("CLUSTER", "FAILOVER") == b"OK"
    wait_until(lambda: cluster.admins[3].ask("ROLE")[0] == b"master")
    assert time.monotonic() - since_s > 0.25, "the answer could still have been used"
    assert cluster.connect(0).ask("SET", "c", 1) == b"OK"
    cluster.nodes[2].resume()
    assert reader.next() == [b"0", b"1"]


@pytest.mark.cache_mode
def test_the_read_of_a_dead_coordinator_ends_by_itself(start_cluster):
    cluster = start_cluster(*ON)
    begin_read(cluster, cluster.connect(3, ("MSET", "a", 1, "b", 1)), 0)
    cluster.nodes[3].kill()
    cluster.nodes[2].resume()
    assert cluster.connect(0).ask("MSET", "a", 2, "b", 2) == b"OK"


@pytest.mark.cache_mode
def test_an_owner_that_holds_writes_for_a_move_is_read_in_two_phases(start_cluster, start_single):
    """The receiver may serve the slot before a kept reservation ends."""
    cluster, target = start_cluster(*ON), start_single()()
    client, owner = cluster.connect(0, ("MSET", "b", 1, "c", 2, "{c}leaving", 3)), cluster.admins[1]
    owner.ask("CONFIG", "RESETSTAT")
    target.ask("CLIENT", "PAUSE", 600_000, "WRITE")
    cluster.direct(1).post(("MIGRATE", "127.0.0.1", target.socket.getpeername()[1], "{c}leaving", 0, 60_000))
    wait_until(lambda: target.info("clients")["blocked_clients"] == "1")
    assert client.ask("MGET", "b", "c") == [b"1", b"2"]
    assert (calls(owner, "mget"), calls(owner, "_reserve")) == (1, 1)
    target.ask("CLIENT", "UNPAUSE")


def test_a_durable_owner_is_read_in_two_phases(start_cluster):
    cluster = start_cluster(*ON)
    owner = cluster.admins[min(0, 1, key=cluster.ids.__getitem__)]  # the other may not be asked at first
    cluster.connect(0, ("MSET", "b", 1, "c", 2))

    def second_phases_of_three_reads():
        before = calls(owner, "exec")
        assert cluster.connect(0).pipeline(*[("MGET", "b", "c")] * 3) == [[b"1", b"2"]] * 3
        return calls(owner, "exec") - before

    wait_until(lambda: second_phases_of_three_reads() == 3, "the shard has to refuse no read")
    before = calls(owner, "get")
    assert cluster.connect(0).pipeline(*transaction("GET b", "GET c") * 3)[-1] == [b"1", b"2"]
    assert calls(owner, "get") == before + 4, "the first answer is unused, and the client tries no more"


def write_and_read_copies(client, chance):
    """Keys that are only written together are all equal, or all missing."""
    copies, value = chance.sample([f"{{{key}}}copy" for key in KEYS], 3), chance.randrange(4)
    write = ("MSET", *[each for key in copies for each in (key, value)]) if value else ("DEL", *copies)
    written, values, count = client.pipeline(write, ("MGET", *copies), ("EXISTS", *copies))
    assert written in (b"OK", 0, 3)
    assert len(set(values)) == 1
    assert count in (0, 3)


@pytest.mark.parametrize("workers", ["1", pytest.param("3", marks=pytest.mark.cache_mode)])
def test_transfers_between_hot_keys_keep_their_total_and_all_finish(start_cluster, workers):
    """A circle of waits would last for a lease, which is longer than a client waits."""
    cluster, accounts = start_cluster(*ON, "--worker-threads", workers), [*KEYS, "{a}2", "d"]

    def work(number):
        client, chance = clients[number], random.Random(number)
        for _ in range(25):
            source, target = chance.sample(accounts, 2)
            assert len(client.pipeline(*transaction(f"DECRBY {source} 7", f"INCRBY {target} 7"))[-1]) == 2
            order = chance.sample(accounts, len(accounts))
            assert sum(map(int, client.ask("MGET", *order))) == 0
            assert sum(map(int, client.pipeline(*transaction(*[("GET", key) for key in order]))[-1])) == 0
            assert isinstance(client.ask("INCRBY", source, 0), int)
            write_and_read_copies(client, chance)

    clients = [cluster.connect(number % 4) for number in range(8)]
    clients[0].ask("MSET", *[each for key in accounts for each in (key, 0)])
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(work, range(len(clients))))


def test_reservations_stop_no_worker(start_cluster):
    cluster = start_cluster(*ON, "--worker-threads", "3")
    client, owner = cluster.connect(3, *INCREMENTS), cluster.admins[0]
    owner.ask("CONFIG", "RESETSTAT")
    client.pipeline(*[*INCREMENTS, ("MGET", *KEYS)] * 20)
    stops = owner.info("threads")
    assert stops["exclusive_usec_mode"] == "0"
    assert "exclusive_cmd_exec" not in stops
