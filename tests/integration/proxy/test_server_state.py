"""The clients, statistics, logs and directives of a proxy port are those of one server."""

import re

import pytest

from node.proxy.commands import info_fields
from waiting import wait_until

from .conftest import PATIENCE, running

pytestmark = pytest.mark.costly

EVENTS = "notify-keyspace-events"


@pytest.fixture(scope="module")
def shared_cluster(free_port):
    with running(free_port, *PATIENCE) as cluster:
        yield cluster


def listed(client, *filters):
    lines = client.ask("CLIENT", "LIST", *filters).decode().splitlines()
    return [dict(pair.split("=", 1) for pair in line.split()) for line in lines]


def is_closed(client):
    return client.socket.recv(1) == b""


def counters(client):
    return info_fields.counters_of(info_fields.parse(client.ask("INFO", "everything")))


def test_each_application_is_listed_once(cluster, at):
    clients = [cluster.connect(number, ("MGET", "a", "b", "c")) for number in range(4)]
    ids = [str(each.ask("CLIENT", "ID")) for each in (*clients, *cluster.admins)]
    assert len(set(map(float, ids))) == 8
    lines = listed(clients[at])
    assert sorted(line["id"] for line in lines if line["id"] in ids) == sorted(ids)
    assert {(line["name"], line["flags"]) for line in lines} == {("", "N")}
    assert [line["id"] for line in listed(clients[at], "ID", *ids)] == ids
    assert listed(clients[at], "ID", ids[at])[0]["cmd"] == "client|list"
    assert listed(clients[at], "ID", ids[at], "SKIPME", "yes") == listed(clients[at], "TYPE", "replica") == []
    wait_until(lambda: int(clients[at].info("clients")["connected_clients"]) == len(listed(clients[at])))


def test_kill_closes_only_the_clients_meant(cluster, at):
    setup = ("CLIENT", "SETNAME", "doomed"), ("MGET", "a", "b", "c")
    caller, *others = (cluster.connect(number, *setup) for number in (at, 0, 1, 2, 3))
    first, second = listed(caller, "ID", *[each.ask("CLIENT", "ID") for each in others[:2]])
    others[0].post(("BLPOP", "a", 0))
    wait_until(lambda: cluster.admins[2].info("clients")["blocked_clients"] == "1")
    assert [caller.ask("CLIENT", "KILL", "ID", first["id"]) for _ in range(2)] == [1, 0]
    assert [caller.ask("CLIENT", "KILL", second["addr"]) for _ in range(2)] == [b"OK", "-ERR No such client"]
    assert caller.ask("CLIENT", "KILL", "NAME", "shoal-proxy") == 0
    assert caller.ask("CLIENT", "KILL", "NAME", "doomed") == 2
    assert caller.ask("CLIENT", "KILL", "NAME", "doomed", "SKIPME", "no") == 1
    assert all(map(is_closed, (caller, *others)))
    wait_until(lambda: cluster.admins[2].info("clients")["blocked_clients"] == "0")


@pytest.mark.parametrize(
    ("request_", "how", "reply"),
    [
        ("BLPOP c 0", "TIMEOUT", None),
        ("BLPOP c 0", "ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK"),
        ("WAIT 2 0", "TIMEOUT", 0),
    ],
)
def test_a_client_is_unblocked_wherever_it_waits(cluster, at, request_, how, reply):
    caller, waiter = cluster.connect(2), cluster.connect(at)
    number = waiter.ask("CLIENT", "ID")
    waiter.post(request_.split())
    wait_until(lambda: listed(caller, "ID", number, "FLAGS", "b"))
    if request_.startswith("WAIT"):  # UNBLOCK ends only the parts that have reached their shards
        links = ("NAME", "shoal-proxy", "FLAGS", "b")
        wait_until(lambda: all(listed(admin, *links) for admin in cluster.admins[:3]))
    assert caller.info("clients")["blocked_clients"] == "1"
    assert caller.ask("CLIENT", "UNBLOCK", number, how) == 1
    assert waiter.next() == reply
    assert caller.ask("CLIENT", "UNBLOCK", number) == 0


def test_a_request_counts_once(cluster, at):
    client = cluster.connect(at, ("MGET", "a", "b", "c"), ("CONFIG", "RESETSTAT"))
    client.pipeline(*[("SET", key, "x") for key in "abccc"], ("MGET", "a", "b", "c"), ("DBSIZE",))
    client.pipeline(("MULTI",), ("APPEND", "c", 1), ("APPEND", "c", 1), ("EXEC",), ("LPOP", "a"))
    assert client.ask("MSET", "a", 1, "b", 1) == b"OK"
    assert cluster.admins[1].ask("WAIT", 1, 0) == 1
    counts = counters(client)
    expected = {"set": 5, "mget": 1, "mset": 1, "dbsize": 1, "multi": 1, "append": 2, "exec": 1, "lpop": 1}
    assert {name: counts[f"cmdstat_{name} calls"] for name in expected} == expected
    assert counts["total_commands_processed"] == sum(counts[n] for n in counts if n.endswith(" calls"))
    assert (counts["keyspace_hits"], counts["errorstat_WRONGTYPE count"]) == (3, 1)


def test_a_burst_of_info_is_not_passed_on(cluster):
    clients = [cluster.connect(0, ("HELLO", 2 + number % 2)) for number in range(100)]
    cluster.admins[2].ask("CONFIG", "RESETSTAT")
    cluster.nodes[0].pause()  # so that the requests arrive together
    for client in clients:
        client.post(("INFO",))
    cluster.nodes[0].resume()
    assert all(b"redis_mode:standalone" in client.next() for client in clients)
    assert counters(cluster.admins[2])["cmdstat_info calls"] < len(clients)


def test_a_reset_of_one_node_changes_no_counter(cluster):
    client = cluster.connect(0, ("SET", "c", 1))
    client.ask("AUTH", "nobody", "wrong")
    before = counters(client)
    for admin in cluster.admins:
        admin.ask("CONFIG", "RESETSTAT")
    after = counters(client)
    assert all(after[name] >= count for name, count in before.items())
    assert all(after[name] == before[name] for name in ("cmdstat_set calls", "acl_access_denied_auth"))


@pytest.mark.parametrize("protocol", [2, 3])
def test_info_in_a_transaction(cluster, at, protocol):
    client = cluster.connect(at, ("HELLO", protocol), ("MSET", "a", 1, "b", 1), ("SELECT", 1))
    *queued, (_, report, count) = client.pipeline(
        ("MULTI",), ("INCR", "n"), ("INFO",), ("INCR", "n"), ("EXEC",)
    )
    assert (queued, count) == ([b"OK", *[b"QUEUED"] * 3], 2)
    assert re.findall(rb"redis_mode:\w+|db\d:keys=\d", report) == [
        b"redis_mode:standalone", b"db0:keys=2", b"db1:keys=1",
    ]  # fmt: skip


def test_an_unsharded_database_needs_no_other_shard(cluster):
    client = cluster.connect(2, ("SELECT", 1), ("CONFIG", "RESETSTAT"))
    assert client.ask("WAIT", 1, 0) == 1
    for watching in ([], [("WATCH", "n")]):
        (report,) = client.pipeline(*watching, ("MULTI",), ("INFO", "server"), ("EXEC",))[-1]
        assert b"redis_mode:standalone" in report
    assert not {"cmdstat_exec", "cmdstat_wait"} & cluster.admins[0].info("commandstats").keys()


def test_wait_asks_only_the_shards_that_were_written(cluster, at):
    client = cluster.connect(at, ("GET", "a"), ("SET", "c", 1))
    assert client.pipeline(("WAIT", 1, 0), ("WAIT", 1, 0), ("SET", "a", 1), ("WAIT", 1, 1)) == [
        1,
        1,
        b"OK",
        0,
    ]


def test_logs_are_merged(cluster, at):
    client = cluster.connect(at, ("COMMANDLOG", "RESET", "large-request"), ("ACL", "LOG", "RESET"))
    for number, key in enumerate("abc"):
        client.ask("SET", key, "x" * 2**20)
        cluster.connect(number).ask("AUTH", key, "wrong")
    assert cluster.admins[1].ask("WAIT", 1, 0) == 1
    assert client.ask("COMMANDLOG", "LEN", "large-request") == 3
    assert [entry[3][1] for entry in client.ask("COMMANDLOG", "GET", 2, "large-request")] == [b"c", b"b"]
    assert sorted(entry[9] for entry in client.ask("ACL", "LOG")) == [b"a", b"b", b"c"]
    client.ask("HELLO", 3)
    assert client.ask("MEMORY", "STATS")[b"keys.count"] == 3
    memory = client.info("memory")
    assert int(memory["used_memory"]) > 3 * 2**20
    assert float(memory["allocator_frag_ratio"]) >= 1


def test_latency_is_merged(cluster):
    client, admin = cluster.connect(0, ("HELLO", 3), ("CONFIG", "RESETSTAT")), cluster.admins[2]
    admin.ask("CONFIG", "SET", "latency-monitor-threshold", 1)
    client.pipeline(("EVAL", "for i = 1, 3e6 do end", 1, "a"), ("EVAL", "return 1", 1, "b"))
    admin.ask("CONFIG", "SET", "latency-monitor-threshold", 0)
    assert b"command" in [event[0] for event in client.ask("LATENCY", "LATEST")]
    assert client.ask("LATENCY", "HISTORY", "command")
    assert client.ask("LATENCY", "GRAPH", "command").startswith(b"command - high")
    assert b":%d\nSpikes were seen" % cluster.nodes[2].port in client.ask("LATENCY", "DOCTOR")
    histogram = client.ask("LATENCY", "HISTOGRAM", "eval")[b"eval"]
    assert histogram[b"calls"] == max(histogram[b"histogram_usec"].values()) == 2
    assert client.ask("LATENCY", "RESET", "command") == 1


@pytest.mark.parametrize(
    "request_",
    [
        "CLIENT LIST x", "CLIENT KILL ID x", "CLIENT KILL USER x", "CLIENT UNBLOCK x", "CLIENT UNBLOCK 0",
        "SLOWLOG GET x", "COMMANDLOG LEN x", "ACL LOG x", "ACL LOG -1", "LATENCY GRAPH x", "INFO x",
        f"CONFIG SET {EVENTS} ?", "CONFIG GET x", "FT.CONFIG SET x 1", "FT.CONFIG GET *",
    ],
)  # fmt: skip
def test_odd_requests_get_the_reply_of_a_node(cluster, request_):
    assert cluster.connect(3).raw(*request_.split()) == cluster.admins[0].raw(*request_.split())


def test_config_get_agrees_with_info(cluster, at):
    client = cluster.connect(at, ("HELLO", 3))
    for limit in (2**30, 0):
        for admin in cluster.admins:
            admin.ask("CONFIG", "SET", "maxmemory", limit)
        config, info = client.ask("CONFIG", "GET", "*"), client.info("default")
        assert int(config[b"maxmemory"]) == int(info["maxmemory"]) == 3 * limit
    assert int(config[b"port"]) == int(info["tcp_port"]) == cluster.proxy_ports[at]
    assert int(config[b"maxclients"]) == int(info["maxclients"])
    assert (config[b"cluster-enabled"], config[b"replicaof"], config[b"databases"]) == (b"no", b"", b"4")


@pytest.mark.slow
def test_the_state_outlives_a_node(start_cluster):
    cluster = start_cluster()
    replica, other = cluster.nodes[3], cluster.connect(0)
    client = cluster.connect(3, ("CONFIG", "SET", EVENTS, "gE"), ("ECHO", 1))
    before, run_id = counters(client), client.info("server")["run_id"]
    assert [admin.ask("CONFIG", "GET", EVENTS)[1] for admin in cluster.admins] == [b"gE"] * 4

    def check(client):
        after = counters(client)
        assert all(after[name] >= count for name, count in before.items())
        assert (after["cmdstat_echo calls"], client.info("server")["run_id"]) == (1, run_id)

    replica.pause()
    check(other)
    assert other.info("stats")["proxy_missing_nodes"] == "1"
    assert other.ask("FT.CONFIG", "SET", "TIMEOUT", 1234) == b"OK"
    replica.kill()
    wait_until(lambda: isinstance(other.ask("CLIENT", "LIST"), bytes))
    replica.restart()
    check(cluster.connect(3))
    assert replica.call("CONFIG", "GET", EVENTS, "search-timeout")[1::2] == [b"gE", b"1234"]

    for node in cluster.nodes:  # as `ctl cluster set-config` does
        node.call("CONFIG", "SET", EVENTS, "xE")
        node.call("CONFIG", "REWRITE")
    replica.restart()
    check(cluster.connect(3))
    assert [node.call("CONFIG", "GET", EVENTS)[1] for node in cluster.nodes] == [b"xE"] * 4

    cluster.nodes[2].kill()
    check(other)
    assert other.info("keyspace")["proxy_missing_shards"] == "1"
