"""Definitions of indexes reach every node of a cluster."""

import pytest
from redis import Redis
from redis.cluster import RedisCluster
from redis.commands.search.field import TextField

from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster, Error
from waiting import wait_until

pytestmark = pytest.mark.costly

CREATE = ("FT.CREATE", "i", "PREFIX", 1, "{", "SCHEMA", "t", "TEXT")
KEYS = [b"{a}", b"{b}", b"{c}"]
MODULE_MESSAGES = 9
SOON_BACK = ("--cluster-node-timeout", "5000")  # a primary stays marked as failed for twice as long


def fill(client) -> None:
    assert client.pipeline(*[("HSET", key, "t", "kettle", "n", 1) for key in KEYS]) == [2, 2, 2]


def found(client, query="kettle", index="i"):
    reply = client.ask("FT.SEARCH", index, query, "NOCONTENT", "DIALECT", 2)
    return sorted(reply[1:]) if isinstance(reply, list) else reply


def at_once(client, *request):
    """In a transaction a node does not ask the others."""
    return client.pipeline(("MULTI",), request, ("EXEC",))[-1][0]


def info(client, name="i") -> dict:
    reply = client.ask("FT.INFO", name)
    return dict(zip(reply[::2], reply[1::2], strict=True))


def restart(cluster, number: int) -> None:
    cluster.nodes[number].restart()
    cluster.admins[number] = cluster.direct(number)


@pytest.fixture
def pair():
    """Two primaries without proxy ports. The first has the tag {b}."""
    with Cluster(shards=2, replicas=0, config={"cluster-node-timeout": 15_000}) as pair:
        assert pair.nodes[0].call(*CREATE) == b"OK"
        yield pair


@pytest.mark.parametrize("port", ["direct 0", "connect 2", "connect 3"])
def test_every_node_has_a_change_when_it_is_confirmed(cluster, port):
    way, number = port.split()
    client = getattr(cluster, way)(int(number))
    fill(cluster.connect(0))
    changes = [CREATE, ("FT.ALTER", "i", "SCHEMA", "ADD", "n", "NUMERIC"), ("FT.ALIASADD", "other", "i")]
    changes += [("FT.SYNUPDATE", "i", "g", "kettle", "boiler"), ("FT.DICTADD", "d", "x", "y")]
    assert client.pipeline(*changes) == [b"OK"] * 4 + [2]
    for admin in cluster.admins:
        assert at_once(admin, "FT._LIST") == [b"i"]
        assert at_once(admin, "FT.DICTDUMP", "d") == [b"x", b"y"]
        assert found(admin, "boiler @n:[1 1]", "other") == KEYS
        assert info(admin)[b"num_docs"] == 3
    assert cluster.admins[1].ask(*CREATE) == "-Index already exists"
    assert client.ask("FT.DROPINDEX", "other") == b"OK"
    assert [at_once(admin, "FT._LIST") for admin in cluster.admins] == [[]] * 4
    assert cluster.connect(0).ask("DBSIZE") == 3


def test_the_cluster_client_of_redis_py(cluster):
    with RedisCluster(host="127.0.0.1", port=cluster.nodes[0].port) as client:
        for _ in range(2):
            client.ft("i").create_index([TextField("t")])
            client.hset("k", "t", "kettle")
            assert client.ft("i").dict_add("d", "x") == 1
            client.flushall()
        assert cluster.admins[3].ask("FT._LIST") == []


@pytest.mark.parametrize("number", [0, 3])
def test_dd_deletes_the_documents_of_all_shards(cluster, number):
    client = cluster.connect(number)
    fill(client)
    assert client.pipeline(("HSET", "other", "t", "x"), CREATE, ("FT.DROPINDEX", "i", "DD")) == [
        1,
        b"OK",
        b"OK",
    ]
    assert client.ask("KEYS", "*") == [b"other"]
    wait_until(
        lambda: cluster.admins[3].ask("CLUSTER", "COUNTKEYSINSLOT", 7365) == 0, "the replica deletes {c}"
    )


def test_a_transaction_defines_but_does_not_delete(cluster):
    client = cluster.direct(0)
    fill(cluster.connect(0))
    assert at_once(client, *CREATE) == b"OK"
    assert found(cluster.admins[2]) == KEYS
    assert "cannot delete" in at_once(client, "FT.DROPINDEX", "i", "DD")
    assert "not supported in a cluster" in client.ask("FT.CREATE", "j", "TEMPORARY", 9, "SCHEMA", "t", "TEXT")


def test_one_of_concurrent_creations_succeeds_and_all_added_fields_stay(cluster):
    clients = [cluster.direct(number) for number in range(3)]
    for name in map(str, range(10)):
        for number, client in enumerate(clients):
            client.post(("FT.CREATE", name, "SCHEMA", f"first{number}", "TAG"))
        replies = [client.next() for client in clients]
        assert sorted(map(str, replies)) == ["-Index already exists"] * 2 + ["b'OK'"]
        for number, client in enumerate(clients):
            client.post(("FT.ALTER", name, "SCHEMA", "ADD", f"added{number}", "TAG"))
        assert [client.next() for client in clients] == [b"OK"] * 3
        first, *added = [field[1] for field in info(cluster.admins[3], name)[b"attributes"]]
        assert first == b"first%d" % replies.index(b"OK")
        assert sorted(added) == [b"added0", b"added1", b"added2"]


@pytest.mark.slow
def test_a_node_that_is_behind_catches_up_for_a_query(start_cluster):
    cluster = start_cluster()
    fill(cluster.connect(0))
    first, behind = cluster.admins[0], cluster.admins[2]
    changes = (CREATE, "kettle"), (("FT.ALTER", "i", "SCHEMA", "ADD", "n", "NUMERIC"), "@n:[1 1]")
    for asked in (first, behind):
        for change, query in (*changes, (("FT.SYNUPDATE", "i", "g", "kettle", "boiler"), "boiler")):
            assert behind.ask("DEBUG", "DROP-CLUSTER-PACKET-FILTER", MODULE_MESSAGES) == b"OK"
            assert at_once(first, *change) == b"OK"
            assert behind.ask("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1) == b"OK"
            assert found(asked, query) == KEYS
        assert first.ask("FT.DROPINDEX", "i") == b"OK"


@pytest.mark.guarantee
def test_a_node_that_was_down_learns_of_a_creation_and_of_a_drop(start_cluster):
    cluster = start_cluster(*SOON_BACK)
    first = cluster.admins[0]
    fill(cluster.connect(0))
    assert first.ask("FT.CREATE", "old", "SCHEMA", "t", "TEXT") == b"OK"
    cluster.nodes[2].kill()
    assert first.pipeline(("FT.DROPINDEX", "old"), CREATE) == [b"OK"] * 2
    restart(cluster, 2)
    wait_until(lambda: at_once(cluster.admins[2], "FT._LIST") == [b"i"], "it learns without being asked")
    assert first.ask("FT._LIST") == [b"i"]
    wait_until(lambda: found(first) == KEYS, "the cluster is up")

    fields = ("aof_rewrite_in_progress", "aof_rewrite_scheduled")
    wait_until(lambda: {*map(cluster.admins[3].info("persistence").get, fields)} == {"0"}, "it has an AOF")
    for number in range(4):
        cluster.nodes[number].kill()
    for number in (2, 3):  # neither has taken the commands, and neither can serve alone
        restart(cluster, number)
        assert cluster.admins[number].info("search")["search_number_of_indexes"] == "1"
        cluster.nodes[number].kill()


@pytest.mark.slow
def test_a_promoted_replica_has_the_index(start_cluster):
    cluster = start_cluster("--cluster-replica-no-failover", "yes")
    fill(cluster.connect(0))
    assert cluster.admins[1].pipeline(CREATE, ("HSET", "{c}", "n", 2), ("WAIT", 1, 0)) == [b"OK", 0, 1]
    cluster.nodes[1].kill()
    assert cluster.admins[3].ask("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
    wait_until(lambda: found(cluster.admins[0]) == KEYS, "the replica serves the slots")
    assert cluster.admins[3].ask("FT.DROPINDEX", "i") == b"OK"
    assert at_once(cluster.admins[2], "FT._LIST") == []


@pytest.mark.slow
def test_a_node_without_slots_neither_drops_nor_brings_back_an_index(pair):
    first, second = pair.nodes

    def listed(node) -> list[bytes]:
        with Redis(port=node.port, protocol=2) as client:
            return client.pipeline().execute_command("FT._LIST").execute()[0]

    spare = pair.join(pair.start_node())
    wait_until(lambda: listed(spare) == [b"i"], "a new node learns without being asked")
    spare.call("FLUSHALL")
    assert spare.call("FT._LIST") == first.call("FT._LIST") == [b"i"]
    spare.call("CLUSTER", "RESET", "SOFT")
    assert listed(spare) == []
    with pytest.raises(Error, match="CLUSTERDOWN"):
        spare.call("FT.SEARCH", "i", "*")
    spare.call("FLUSHALL")
    pair.join(spare)
    wait_until(lambda: listed(spare) == [b"i"], "it learns again")
    assert second.call("FT._LIST") == [b"i"]


@pytest.mark.guarantee
def test_permissions(start_cluster):
    cluster = start_cluster()
    fill(cluster.connect(0))
    for admin in cluster.admins:
        admin.ask("ACL", "SETUSER", "reader", "on", ">p", "+@search", "+del", "%R~*")
        admin.ask("ACL", "SETUSER", "narrow", "on", ">p", "+@search", "~{a}*")
        admin.ask("ACL", "SETUSER", "owner", "on", ">p", "+@search", "+del", "+dbsize", "~{*")
        assert admin.ask("CONFIG", "SET", "requirepass", "unknown to the other nodes") == b"OK"
    reader, narrow, owner = (
        cluster.connect(0, ("AUTH", user, "p")) for user in ("reader", "narrow", "owner")
    )
    assert reader.ask(*CREATE) == b"OK"
    assert found(reader) == KEYS
    for request in (("FT.INFO", "i"), ("FT.DROPINDEX", "i"), ("FT.ALIASADD", "a", "i")):
        assert narrow.ask(*request).startswith("-NOPERM")
    assert reader.ask("FT.DROPINDEX", "i", "DD").startswith("-NOPERM")
    assert owner.pipeline(("DBSIZE",), ("FT.DROPINDEX", "i", "DD"), ("DBSIZE",)) == [3, b"OK", 0]


@pytest.mark.slow
@pytest.mark.cache_mode
@pytest.mark.parametrize("peer", ["redis-8/redis-server", "valkey-9/valkey-server"])
def test_a_replica_of_another_server_is_sent_nothing_that_it_lacks(pair, peer):
    first = pair.nodes[0]
    replica = pair.join(pair.start_node(server=program(peer)), replica_of=first)
    with Redis(port=first.port, socket_timeout=60) as client:
        client.hset("{b}", "t", "kettle")
        assert client.execute_command("FT.DROPINDEX", "i", "DD") == b"OK"
        client.set("{b}last", "v")
        assert client.wait(1, 60_000) == 1
    assert replica.call("DBSIZE") == 1
    assert b"unexpected_error_replies:0" in replica.call("INFO", "stats")
    assert b"cluster_stats_messages_module_received" not in replica.call("CLUSTER", "INFO")


@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL"])
def test_definitions_stay_until_every_shard_is_flushed(cluster, flush):
    client, (*others, last) = cluster.connect(3), cluster.admins[:3]
    fill(client)
    assert client.ask(*CREATE) == b"OK"
    for admin, left in zip(others, ([b"{a}", b"{c}"], [b"{a}"]), strict=True):
        assert admin.pipeline((flush,), (flush,), ("FT._LIST",)) == [b"OK", b"OK", [b"i"]]
        assert found(client) == left
    assert client.ask("FT.CREATE", "later", "SCHEMA", "t", "TEXT") == b"OK"
    assert last.ask(flush) == b"OK"
    assert client.ask("FT._LIST") == [b"later"]
    for _ in range(10):
        replies = client.pipeline(CREATE, (flush,), ("FT.SEARCH", "i", "*"), ("FT._LIST",))
        assert replies == [b"OK", b"OK", "-No such index i", []]


@pytest.mark.slow
@pytest.mark.cache_mode  # a durable node finds the definitions in its AOF
def test_the_flush_of_a_primary_that_has_yet_to_learn_the_definitions_counts(start_cluster):
    cluster = start_cluster(*SOON_BACK)
    client = cluster.connect(0)
    assert client.ask(*CREATE) == b"OK"
    cluster.nodes[2].kill()
    restart(cluster, 2)
    behind = cluster.admins[2]
    assert behind.ask("DEBUG", "DROP-CLUSTER-PACKET-FILTER", MODULE_MESSAGES) == b"OK"
    wait_until(lambda: behind.ask("SET", "a", 1) == b"OK", "the cluster is up")
    cluster.settle()  # flushes are not reported to a node that is still marked as failed
    assert behind.pipeline(("DEBUG", "DROP-CLUSTER-PACKET-FILTER", -1), ("FLUSHALL",)) == [b"OK"] * 2
    assert [admin.ask("FLUSHALL") for admin in cluster.admins[:2]] == [b"OK"] * 2
    wait_until(lambda: client.ask("FT._LIST") == [], "the index is removed")


@pytest.mark.slow
def test_documents_are_deleted_in_batches_while_a_slot_moves(start_cluster):
    cluster = start_cluster("--search-max-query-memory", "1mb")
    client, source, target = cluster.connect(3), cluster.admins[1], cluster.admins[2]
    adding = "for n = 1, ARGV[1] do redis.call('HSET', KEYS[1] .. n, 't', 'x') end"
    assert client.pipeline(CREATE, ("HSET", "other", "t", "x")) == [b"OK", 1]
    for prefix, count in (("{a}" + "x" * 1000, 3000), ("{b}", 5), ("{c}", 600)):
        assert client.ask("EVAL", adding, 1, prefix, count) is None
    assert target.ask("CLUSTER", "SETSLOT", key_slot(b"c"), "IMPORTING", cluster.ids[1]) == b"OK"
    assert source.ask("CLUSTER", "SETSLOT", key_slot(b"c"), "MIGRATING", cluster.ids[2]) == b"OK"
    moved = [f"{{c}}{number}" for number in range(1, 600, 2)]
    assert source.ask("MIGRATE", "127.0.0.1", cluster.nodes[2].port, "", 0, 60_000, "KEYS", *moved) == b"OK"
    assert cluster.admins[0].ask("FT.DROPINDEX", "i", "DD") == b"OK"
    assert [key for admin in cluster.admins[:3] for key in admin.ask("KEYS", "*")] == [b"other"]
