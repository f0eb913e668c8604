"""Each client has links of its own: their limits, their flow control, and their isolation from each other."""

import socket
from contextlib import suppress

import pytest

from waiting import wait_until

pytestmark = pytest.mark.costly

MB = 1 << 20
LONG = bytes(range(256)) * (MB // 256)
LONG_REPLY = b"$%d\r\n%b\r\n" % (MB, LONG)


@pytest.fixture
def configure(cluster):
    """Sets a directive on one node, until the end of the test."""
    earlier = []

    def set_directive(number, name, value):
        admin = cluster.admins[number]
        earlier.append((admin, admin.ask("CONFIG", "GET", name)))
        assert admin.ask("CONFIG", "SET", name, value) == b"OK"

    yield set_directive
    for admin, setting in reversed(earlier):
        assert admin.ask("CONFIG", "SET", *setting) == b"OK"


def links_at(admin):
    return admin.ask("CLIENT", "LIST", "NAME", "shoal-proxy").splitlines()


def used_memory(admin):
    return int(admin.info("memory")["used_memory"])


def let_replies_flow(cluster):
    """Each round trip on the trunk from node 0 to node 1 would let a link grant more credit."""
    other = cluster.connect(0)
    for _ in range(200):
        assert other.ask("EXISTS", "c") == 1


def read_until_closed(client):
    with suppress(ConnectionResetError):
        while client.socket.recv(MB):
            pass


@pytest.mark.parametrize("then", ["waits", "sends a command that stalls", "ends its input"])
def test_unread_replies_stay_at_the_owner(cluster, then):
    client = cluster.connect(0, ("SET", "c", LONG))
    before = [used_memory(admin) for admin in cluster.admins[:2]]
    client.post(*[("GET", "c")] * 60, *[("DBSIZE",)] * then.endswith("stalls"))
    if then == "ends its input":
        client.socket.shutdown(socket.SHUT_WR)
    let_replies_flow(cluster)
    assert all(used_memory(cluster.admins[number]) < before[number] + 8 * MB for number in (0, 1))
    count = 50 if then == "ends its input" else 60  # as on one server, a hang-up drops the last output
    assert all(client.receive() == LONG_REPLY for _ in range(count))


def test_replies_behind_a_late_one_stay_at_the_owner(cluster):
    client = cluster.connect(0, ("SET", "c", LONG), ("SET", "a", 1))
    before = used_memory(cluster.admins[0])
    assert cluster.admins[2].ask("CLIENT", "PAUSE", 60_000, "WRITE") == b"OK"
    client.post(("INCR", "a"), *[("GET", "c")] * 40)
    let_replies_flow(cluster)
    grown = used_memory(cluster.admins[0]) - before
    assert cluster.admins[2].ask("CLIENT", "UNPAUSE") == b"OK"
    assert grown < 8 * MB
    assert client.next() == 2
    assert all(client.receive() == LONG_REPLY for _ in range(40))


@pytest.mark.parametrize("query_limit", ["1gb", "2mb"])
def test_a_client_may_write_a_huge_pipeline_before_it_reads(cluster, configure, query_limit):
    configure(0, "client-query-buffer-limit", query_limit)
    client = cluster.connect(0, ("SET", "c", LONG), ("SET", "a", LONG))
    client.post(*[("GET", "c"), ("GET", "a")] * 15, *[("SET", "{c}other", bytes(5000))] * 4000)
    assert all(client.receive() == LONG_REPLY for _ in range(30))
    assert all(client.receive() == b"+OK\r\n" for _ in range(4000))


def test_input_for_a_paused_client_delays_no_other(cluster):
    client = cluster.connect(0, ("SET", "c", 1))
    assert cluster.admins[1].ask("CLIENT", "PAUSE", 60_000, "WRITE") == b"OK"
    client.post(("INCR", "c"), *[("SET", "{c}long", LONG)] * 3)
    let_replies_flow(cluster)
    assert cluster.admins[1].ask("CLIENT", "UNPAUSE") == b"OK"
    assert [client.next() for _ in range(4)] == [2, b"OK", b"OK", b"OK"]


@pytest.mark.parametrize("node", [0, 1], ids=["at its node", "at the owner"])
@pytest.mark.parametrize(
    ("name", "value"), [("client-output-buffer-limit", "normal 200kb 0 0"), ("maxmemory-clients", "200kb")]
)
def test_a_limit_closes_only_the_client_that_exceeds_it(cluster, configure, node, name, value):
    greedy, other = cluster.connect(0, ("SET", "c", LONG)), cluster.connect(0, ("SET", "{c}n", 0))
    greedy_id = greedy.ask("CLIENT", "ID")
    configure(node, name, value)
    greedy.post(*[("GET", "c")] * 60)
    assert [other.ask("INCR", "{c}n") for _ in range(50)] == list(range(1, 51))
    wait_until(lambda: not cluster.admins[0].ask("CLIENT", "LIST", "ID", greedy_id), "the client is closed")
    read_until_closed(greedy)
    assert other.ask("INCR", "{c}n") == 51


def not_counted(admin):
    return int(admin.info("memory")["mem_not_counted_for_evict"])


@pytest.mark.parametrize(
    "requests",
    [[("GET", "c")], [("MGET", "a", "b", "c")], [("MULTI",), ("GET", "c"), ("EXEC",)]],
    ids=["GET", "MGET", "EXEC"],
)
def test_no_key_is_evicted_for_replies_of_other_nodes(cluster, configure, requests):
    configure(0, "maxmemory-policy", "allkeys-lru")  # an older key would gain 4 uncounted bytes when read
    admin, first = cluster.admins[0], cluster.connect(0, ("SET", "c", LONG * 5), ("MSET", "a", LONG, "b", 1))
    expected = first.pipeline(*requests) * 3
    clients = [cluster.connect(0) for _ in range(6)]
    configure(0, "maxmemory", "1gb")  # measures the code just loaded
    before = used_memory(admin)
    configure(0, "maxmemory", before + 8 * MB)
    for client in clients:
        client.post(*requests * 3)
    wait_until(lambda: used_memory(admin) > before + 20 * MB, "the replies wait for their readers")
    assert first.ask("SET", "{b}new", 1) == b"OK"
    for client in clients[2:]:
        client.socket.close()
    assert all(client.next() == reply for client in clients[:2] for reply in expected)
    assert admin.ask("DBSIZE") == 2
    wait_until(lambda: not_counted(admin) == 0, "all memory counts again")


def test_the_output_limit_applies_to_the_sum_of_the_parts_as_they_arrive(cluster, configure):
    client = cluster.connect(0, ("MSET", "a", LONG, "b", LONG, "c", LONG))
    configure(0, "client-output-buffer-limit", "normal 8mb 0 0")
    for _ in range(3):
        assert client.ask("MGET", *"abc" * 2) == [LONG] * 6
    client.post(("MGET", *"abc" * 5))
    assert client.socket.recv(MB)[:4] in (b"", b"-OOM")
    read_until_closed(client)
    wait_until(lambda: not_counted(cluster.admins[0]) == 0, "all memory counts again")


def test_a_write_that_waits_for_a_replica_delays_no_other_client(cluster, configure):
    writer, reader = cluster.connect(0), cluster.connect(0, ("SET", "{c}read", 1))
    wait_until(lambda: reader.ask("GET", "{c}read") and cluster.admins[1].ask("WAIT", 1, 100) == 1)
    configure(1, "min-replicas-acknowledge-timeout", 60_000)
    configure(1, "min-replicas-to-acknowledge", 1)
    cluster.nodes[3].pause()
    try:
        writer.post(("SET", "c", 1))
        wait_until(lambda: cluster.admins[1].ask("EXISTS", "c"), "the write has run")
        assert reader.ask("GET", "{c}read") == b"1"
    finally:
        cluster.nodes[3].resume()
    assert writer.next() == b"OK"


def test_links_share_a_connection_and_leave_with_their_clients(cluster, configure):
    configure(1, "maxclients", 10)
    clients = [cluster.connect(0, ("GET", "c")) for _ in range(20)]
    wait_until(lambda: len(links_at(cluster.admins[1])) == 20)
    assert len({line.split()[1] for line in links_at(cluster.admins[1])}) == 1
    assert cluster.direct(1).ask("PING") == b"PONG"
    for client in clients:
        client.socket.close()
    wait_until(lambda: not links_at(cluster.admins[1]), "the links are closed")


def test_a_busy_script_is_killed_through_its_own_trunk_or_a_new_one(start_cluster):
    cluster = start_cluster("--busy-reply-threshold", "10")
    client = cluster.connect(0)
    for number in (0, 2):
        client.post(("EVAL", "while true do end", 1, "c"))
        wait_until(lambda: cluster.admins[1].ask("GET", "c"), "the script is busy")
        client.post(("GET", "c"))
        other = cluster.connect(number)
        assert other.ask("GET", "c").startswith("-BUSY")
        assert other.ask("SCRIPT", "KILL") == b"OK"
        assert "killed" in client.next()
        assert client.next() is None


def test_slow_workers_get_all_jobs(cluster, configure):
    jobs = [b"%d" % number + LONG[:200_000] for number in range(90)]
    assert cluster.admins[1].ask("RPUSH", "c", *jobs) == len(jobs)
    for node in (0, 1):
        configure(node, "maxmemory-clients", "500kb")
    pipelines = [[("LPOP", "c", 30)], [("MULTI",), ("LPOP", "c", 30), ("EXEC",)], [("LPOP", "c", 1)] * 30]
    workers = [cluster.connect(0) for _ in pipelines]
    for worker, requests in zip(workers, pipelines, strict=True):
        worker.post(*requests)
        assert worker.socket.recv(1, socket.MSG_PEEK)
    counted, framed, single = ([w.next() for _ in each] for w, each in zip(workers, pipelines, strict=True))
    assert sorted([*counted[0], *framed[2][0], *(job for [job] in single)]) == sorted(jobs)
