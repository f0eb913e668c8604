"""A connection's requests take effect in their order, whichever shards they concern."""

import random
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from threading import Event

import pytest

from seeded import slow_after
from waiting import wait_until

from .test_transactions import KEYS, calls

APPEND = "redis.call('APPEND', KEYS[1], '!') return {ok='QUEUED'}"
COUNTERS = [f"counter:{number}" for number in range(12)]


def blocked_clients(admin):
    return int(admin.info("clients")["blocked_clients"])


@pytest.mark.parametrize("others", [[], [("SET", "a", 1), ("SET", "d", 1)]], ids=["two runs", "a batch"])
@pytest.mark.parametrize("at", [0, 2, 3])
def test_no_job_is_seen_before_its_payload(cluster, at, others):
    producer = cluster.connect(at, *[("GET", key) for key in KEYS])
    cluster.admins[1].ask("CLIENT", "PAUSE", 600_000, "WRITE")
    producer.post(("SET", "c", "payload"), ("LPUSH", "b", "job"), *others)
    wait_until(lambda: blocked_clients(cluster.admins[1]))
    consumer = cluster.connect(at)  # its requests follow the producer's on each trunk
    assert consumer.ask("RPOP", "b") is None
    cluster.admins[1].ask("CLIENT", "UNPAUSE")
    assert [consumer.ask("BRPOP", "b", 0), consumer.ask("GET", "c")] == [[b"b", b"job"], b"payload"]
    assert [producer.next() for _ in range(2 + len(others))] == [b"OK", 1] + [b"OK"] * len(others)


def test_a_write_does_not_overtake_an_earlier_read(cluster):
    holder = cluster.connect(3, ("SET", "b", "lock"), ("SET", "c", 1))
    cluster.nodes[1].pause()
    holder.post(("GET", "c"), ("DEL", "b"))
    assert [cluster.connect(3).ask("GET", "b") for _ in range(2)] == [b"lock"] * 2
    cluster.nodes[1].resume()
    assert [holder.next(), holder.next()] == [b"1", 1]


def test_an_owner_that_hangs_holds_up_no_slots_of_others(cluster):
    client, owner = cluster.connect(3, *[("SET", key, 1) for key in KEYS]), cluster.admins[0]
    cluster.nodes[2].pause()
    client.post(*[("INCR", key) for key in "abc"])
    cluster.connect(3).ask("GET", "{b}other")
    assert owner.ask("INCRBY", "b", 10) == 11
    cluster.nodes[2].resume()
    assert [client.next() for _ in KEYS] == [2, 12, 2]


def test_the_reads_of_a_node_that_hangs_hold_up_no_writer(start_cluster):
    cluster = start_cluster("--cluster-node-timeout", "600000")
    client = cluster.connect(3, *[("SET", key, 1) for key in KEYS])
    other = cluster.connect(3, ("GET", "b"))
    cluster.nodes[2].pause()
    client.post(*[("GET", key) for key in "abc"])
    other.ask("GET", "{b}other")
    cluster.nodes[3].pause()
    assert cluster.admins[0].ask("INCR", "b") == 2
    for number in (2, 3):
        cluster.nodes[number].resume()
    assert [client.next() for _ in KEYS] == [b"1", b"2", b"1"]


def test_reads_whose_lease_may_have_ended_are_repeated(cluster):
    """All keys are at one owner, and the first request keeps it from answering in time."""
    keys = [key for key in "bfjnrsw" if cluster.admins[0].ask("INCR", key) == 1][:2]
    client, before = cluster.connect(3, ("GET", "b")), calls(cluster.admins[0], "get")
    slow = "local start = os.clock() repeat until os.clock() > start + 0.3 return 1"
    replies = client.pipeline(("EVAL_RO", slow, 1, keys[0]), ("GET", keys[1]), ("GET", keys[0]))
    assert replies == [1, b"1", b"1"]
    assert calls(cluster.admins[0], "get") - before in (2, 4), "2: the machine was too busy for a batch"


def test_each_request_of_a_batch_gets_its_own_reply(cluster, at):
    client = cluster.connect(at, ("SET", "c", "text"), ("GET", "a"), ("GET", "b"))
    cluster.admins[0].ask("CONFIG", "SET", "min-replicas-to-write", 3)
    requests = [("INCR", "a"), ("INCR", "b"), ("PING",), ("INCR", "c"), ("MULTI",), ("INCR", "a"), ("EXEC",)]
    replies = client.pipeline(*requests, ("GET", "b"), ("EVAL", APPEND, 1, "c"), ("GET", "a"))
    cluster.admins[0].ask("CONFIG", "SET", "min-replicas-to-write", 0)
    assert replies == [
        *[1, "-NOREPLICAS Not enough good replicas to write.", b"PONG"],
        *["-ERR value is not an integer or out of range", b"OK", b"QUEUED", [2], None, b"QUEUED", b"2"],
    ]


def test_a_blocked_client_is_served_in_the_middle_of_a_batch(cluster):
    client, waiter = cluster.connect(3, *[("GET", key) for key in KEYS]), cluster.direct(0)
    waiter.post(("BLPOP", "b", 0))
    wait_until(lambda: blocked_clients(cluster.admins[0]))
    assert client.pipeline(("LPUSH", "b", "job"), ("GET", "a"), ("LLEN", "b")) == [1, None, 0]
    assert waiter.next() == [b"b", b"job"]


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_full_cache_evicts_from_the_slots_of_a_batch(start_cluster):
    cluster = start_cluster("--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru")
    requests = [("SET", f"{{{key}}}{number}", "v" * 20_000) for number in range(600) for key in KEYS]
    assert set(cluster.connect(3).pipeline(*requests)) == {b"OK"}
    assert int(cluster.admins[0].info("stats")["evicted_keys"]) > 0


@pytest.mark.slow
def test_a_worker_that_does_not_read_keeps_no_queue_reserved(start_cluster):
    cluster = start_cluster("--cluster-node-timeout", "600000", "--maxmemory-clients", "2mb")
    owner, jobs = cluster.admins[0], [b"%02d" % number * 100_000 for number in range(20)]
    queues = [key for key in "bfjnrsw" if owner.ask("LLEN", key) == 0][:2]
    for queue, job in product(queues, jobs):
        owner.ask("RPUSH", queue, job)
    worker = cluster.connect(3, ("LLEN", "b"))
    worker.post(*[("LPOP", queue) for _ in jobs for queue in queues])
    wait_until(lambda: calls(owner, "lpop"))
    assert owner.ask("RPUSH", queues[0], "another") >= 1
    assert [worker.next() for _ in jobs for _ in queues] == [job for job in jobs for _ in queues]


def test_a_long_pipeline_takes_few_round_trips(cluster):
    client, owner = cluster.connect(3, *[("GET", key) for key in KEYS]), cluster.admins[0]
    before = int(owner.info("stats")["total_reads_processed"])
    assert client.pipeline(*[("SET", number, 1) for number in range(3000)]) == [b"OK"] * 3000
    assert int(owner.info("stats")["total_reads_processed"]) - before < 300, "one by one takes 1,000"
    assert calls(owner, "_reserve") == 0, "the statistics show only the client's commands"


def watch_counters(cluster, disturb):
    """Writers raise counters from first to last, so a reader that begins with the last finds no drop."""
    is_over = Event()

    def write(client, prefix):
        total = 0
        while not is_over.is_set():
            total += 1
            replies = client.pipeline(*[("INCR", key) for key in ("shared", *(prefix + c for c in COUNTERS))])
            assert replies[1:] == [total] * len(COUNTERS)
        assert total > 1

    def read(client, chance):
        while not is_over.is_set():
            prefix, keys = chance.choice("xy"), sorted(chance.sample(range(len(COUNTERS)), 4), reverse=True)
            requests = [("GET", prefix + COUNTERS[number]) for number in keys]
            replies = (
                client.pipeline(*requests) if chance.random() < 0.5 else [client.ask(*r) for r in requests]
            )
            values = [int(reply or 0) for reply in replies]
            assert values == sorted(values), (prefix, keys)

    with ThreadPoolExecutor(4) as pool:
        tasks = [pool.submit(write, cluster.connect(at), prefix) for at, prefix in ((0, "x"), (3, "y"))]
        tasks += [pool.submit(read, cluster.connect(at), random.Random(at)) for at in (1, 2)]
        try:
            disturb()
        finally:
            is_over.set()
        for task in tasks:
            task.result()


@pytest.mark.parametrize("workers", slow_after(1, ["1", "3"]))
def test_the_order_holds_through_stalls_moves_and_a_failover(start_cluster, workers):
    cluster = start_cluster("--worker-threads", workers, "--enable-debug-command", "yes")

    def disturb():
        for number in (0, 1, 2, 3) * 2:
            assert cluster.admins[number].ask("DEBUG", "SLEEP", 0.15) == b"OK"
        for key in (b"x" + counter.encode() for counter in COUNTERS[:4]):
            owner = next(n for n in range(3) if isinstance(cluster.admins[n].ask("EXISTS", key), int))
            cluster.move(key, owner, (owner + 1) % 3)
        assert cluster.admins[3].ask("CLUSTER", "FAILOVER") == b"OK"
        wait_until(lambda: cluster.admins[3].ask("ROLE")[0] == b"master")

    watch_counters(cluster, disturb)
