"""A proxy port that fetches more replies than fit disconnects clients. It replaces no reply."""

from contextlib import suppress

import pytest

from address_space import room_of
from gossip.slots import key_slot
from waiting import wait_until

from .conftest import APART

pytestmark = pytest.mark.costly

MB = 1 << 20
VALUE = b"x" * 10_000
KEYS = [b"{%b}%d" % (tag, number) for tag in (b"a", b"b", b"c") for number in range(25)]


def connect_many(cluster, count: int):
    return [cluster.connect(0, ("EXISTS", *KEYS)) for _ in range(count)]


def last_replies(clients: list, count: int) -> list:
    """The last of `count` replies, of each client that has not been disconnected."""
    replies = []
    for client in clients:
        with suppress(ConnectionError):
            replies.append([client.next() for _ in range(count)][-1])
    return replies


def test_popped_jobs_reach_their_workers_while_memory_is_short(start_cluster):
    cluster, job = start_cluster(), b"j" * 50_000
    admin, workers = cluster.connect(0), connect_many(cluster, 20)
    admin.ask("RPUSH", "{a}jobs", *[job] * 200)
    cluster.connect(0).pipeline(("MULTI",), *[("SET", "{b}", VALUE)] * 600)  # the largest client
    with room_of(cluster.nodes[0].pid, 6 * MB):
        for _ in range(10):
            for worker in workers:
                worker.post(("LPOP", "{a}jobs"))
            assert [worker.next() == job for worker in workers] == [True] * len(workers)
        wait_until(lambda: cluster.admins[0].info("stats")["evicted_clients"] == "1")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("requests", "isolated"),
    [
        ([("MGET", *KEYS)], "no"),
        ([("MGET", *KEYS)], "yes"),
        ([("MULTI",), ("INCR", "{a}n"), ("MGET", *KEYS), ("EXEC",)], "yes"),
        ([("FT.SEARCH", "i", "*", "LIMIT", 0, 75, "TIMEOUT", 0)], "no"),
    ],
    ids=["MGET", "isolated MGET", "transaction", "FT.SEARCH"],
)
def test_many_clients_gather_from_all_shards(start_cluster, requests, isolated):
    cluster = start_cluster(*APART if isolated == "no" else ())
    admin = cluster.connect(0, ("FT.CREATE", "i", "SCHEMA", "t", "TAG"))
    admin.pipeline(*(("SET", key, VALUE) for key in KEYS))
    admin.pipeline(*(("HSET", key + b"h", "t", "a", "v", VALUE) for key in KEYS))
    whole, clients = admin.pipeline(*requests)[-1], connect_many(cluster, 250)
    assert isinstance(whole, list)

    with room_of(cluster.nodes[0].pid, 40 * MB):
        for client in clients:
            client.post(*requests)
        for reply in last_replies(clients, len(requests)):  # a search may be refused before it runs
            assert len(reply) == len(whole) or "too little memory for the query" in reply, reply[:100]
    assert len(admin.pipeline(*requests)[-1]) == len(whole)


@pytest.mark.slow
def test_transactions_that_share_no_slots_run_at_once(start_cluster):
    cluster = start_cluster()
    admin, clients = cluster.connect(0), connect_many(cluster, 350)
    names = [b"%d" % number for number in range(2000)]
    lists = [name for name in names if key_slot(name) < 5000][: len(clients)]
    counters = [name for name in names if key_slot(name) > 11_000]
    admin.pipeline(*(("RPUSH", name, *[VALUE] * 15) for name in lists))

    cluster.admins[0].ask("CONFIG", "SET", "maxmemory-clients", "8mb")
    for client, name, counter in zip(clients, lists, counters, strict=False):
        client.post(("MULTI",), ("INCR", counter), ("LRANGE", name, 0, -1), ("EXEC",))
    replies = last_replies(clients, 4)
    assert len(replies) > 1
    assert all(reply == [1, [VALUE] * 15] for reply in replies)


@pytest.mark.slow
@pytest.mark.parametrize(
    "request_",
    [("GET", "{a}"), ("EVAL", "return redis.call('GET', KEYS[1])", 1, "{a}")],
    ids=["read", "script"],
)
def test_pipelines_of_short_replies_that_are_read_late(start_cluster, request_):
    cluster, count = start_cluster(), 1000
    admin, clients = cluster.connect(0, ("SET", "{a}", VALUE), request_), connect_many(cluster, 20)

    def has_settled() -> bool:
        is_any_closed = cluster.admins[0].info("stats")["evicted_clients"] != "0"
        return is_any_closed or int(cluster.admins[2].info("stats")["keyspace_hits"]) > count * len(clients)

    with room_of(cluster.nodes[0].pid, 40 * MB):
        for client in clients:
            client.post(*[request_] * count)
        wait_until(has_settled)
        for client in clients:
            with suppress(ConnectionError):
                assert all(client.next() == VALUE for _ in range(count))
        assert admin.ask(*request_) == VALUE


@pytest.mark.slow
def test_the_waiting_requests_of_many_pipelines(start_cluster):
    cluster, count = start_cluster(), 3000
    admin, clients = cluster.connect(0, ("SET", "{a}", VALUE[:400])), connect_many(cluster, 200)
    with room_of(cluster.nodes[0].pid, 30 * MB):
        for client in clients:
            with suppress(ConnectionError):
                client.socket.sendall(b"*2\r\n$3\r\nGET\r\n$3\r\n{a}\r\n" * count)
        for client in clients:
            with suppress(ConnectionError):
                assert client.next() == VALUE[:400]
        assert admin.ask("PING") == b"PONG"
        for client in clients:
            client.socket.close()
        assert admin.ask("GET", "{a}") == VALUE[:400]
