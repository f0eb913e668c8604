"""CLIENT TRACKING REDIRECT on a proxy port, with the two connections on any nodes."""

import pytest
import redis

from programs import program
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly

CHANNEL = b"__redis__:invalidate"
KEYS = [b"a", b"b", b"c"]
NO_TARGET = "-ERR The client ID you want redirect to does not exist"


class Target:
    """The connection that gets the invalidations."""

    def __init__(self, connection, protocol: int = 2) -> None:
        self.connection, self.id = connection, connection.ask("CLIENT", "ID")
        self._head = [b"invalidate"] if protocol == 3 else [b"message", CHANNEL]
        connection.ask(*(("HELLO", 3) if protocol == 3 else ("SUBSCRIBE", CHANNEL)))

    def next(self) -> list[bytes] | None:
        *head, keys = self.connection.next()
        assert head == self._head
        return keys

    def tracking(self, *options) -> tuple:
        return ("CLIENT", "TRACKING", "ON", "REDIRECT", self.id, *options)


@pytest.mark.parametrize("mode", ["", "BCAST", "OPTOUT NOLOOP"])
@pytest.mark.parametrize(("protocol", "target_protocol"), [(2, 2), (3, 2), (2, 3)])
def test_the_target_gets_the_changes_of_every_shard(cluster, at, protocol, target_protocol, mode):
    writer = cluster.connect(2, ("HSET", "{c}hash", "field", 1), ("WAIT", 1, 0))
    for connection in (cluster.connect(at), cluster.connect(2), cluster.direct(0)):
        target = Target(connection, target_protocol)
        reader = cluster.connect(at, ("HELLO", protocol), target.tracking(*mode.split()))
        assert reader.ask("CLIENT", "GETREDIR") == target.id
        assert reader.raw("HGETALL", "{c}hash").startswith(b"%" if protocol == 3 else b"*")
        reader.pipeline(("GET", "c"), ("MGET", "a", "b"))
        for key in KEYS:
            writer.ask("INCR", key)
            assert target.next() == [key]
        assert reader.ask("PING") == b"PONG"


def test_only_the_chosen_reads_are_tracked(cluster, at):
    target, writer = Target(cluster.connect(2)), cluster.connect(2)
    reader = cluster.connect(at, target.tracking("OPTIN", "NOLOOP"))
    for key in KEYS:
        own, untracked, tracked = (b"{%b}%d" % (key, number) for number in range(3))
        reader.pipeline(
            ("CLIENT", "CACHING", "YES"), ("MGET", own, tracked), ("GET", untracked), ("INCR", own)
        )
        writer.pipeline(("INCR", untracked), ("INCR", tracked))
        assert target.next() == [tracked]


def test_clients_of_all_nodes_share_a_target(cluster):
    target, writer = Target(cluster.connect(2)), cluster.connect(0)
    keys = [b"%d" % number for number in range(2000)]
    for number in range(4):
        cluster.connect(number, target.tracking(), ("MGET", *keys[number::4]))
    writer.pipeline(*[("SET", key, 1) for key in keys])
    missing = set(keys)
    while missing:
        missing.difference_update(target.next())
    writer.ask("FLUSHALL")
    wait_until(lambda: target.next() is None)


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_client_may_be_its_own_target(cluster, at, protocol):
    client = cluster.connect(at, ("HELLO", protocol))
    client.pipeline(("CLIENT", "TRACKING", "ON", "REDIRECT", client.ask("CLIENT", "ID")), ("GET", "c"))
    target = Target(client, protocol)
    cluster.admins[1].ask("SET", "c", 1)
    assert target.next() == [b"c"]


def test_a_key_too_long_to_queue_empties_the_cache(cluster, at):
    target, key = Target(cluster.connect(2)), b"{c}" + bytes(300_000)
    cluster.connect(at, target.tracking(), ("GET", key), ("SET", key, 1))
    assert target.next() is None


def test_a_new_target_or_protocol_loses_nothing(cluster, at):
    first, second = Target(cluster.connect(2)), Target(cluster.connect(0))
    reader = cluster.connect(at, first.tracking(), ("GET", "a"), second.tracking())
    assert first.next() is None
    cluster.admins[2].ask("INCR", "a")
    assert second.next() == [b"a"]
    for protocol in (3, 2):
        reader.pipeline(("HELLO", protocol), ("GET", "a"))
        assert second.next() is None
        cluster.admins[2].ask("INCR", "a")
        assert second.next() == [b"a"]


@pytest.mark.parametrize("ending", ["CLIENT TRACKING OFF", "CLIENT TRACKING ON", "RESET", "QUIT"])
def test_the_cache_is_emptied_when_the_redirection_ends(cluster, ending):
    target = Target(cluster.connect(2))
    cluster.connect(0, target.tracking(), ("GET", "c"), ending.split())
    assert target.next() is None


def test_errors_are_those_of_one_server(cluster, start_single):
    def replies(connect) -> list:
        client, target = connect(), Target(connect())
        options = [
            "ON", "OFF", "ON REDIRECT 0", "ON REDIRECT -1", "ON REDIRECT x", "ON REDIRECT LINK",
            "ON REDIRECT", "ON REDIRECT 99999", "OFF REDIRECT 99999", "ON REDIRECT ID REDIRECT ID",
            "ON REDIRECT ID PREFIX a", "MAYBE REDIRECT ID", "OFF REDIRECT ID",
            "ON BCAST PREFIX PREFIX REDIRECT ID", "ON REDIRECT ID",
        ]  # fmt: skip
        return [
            (
                client.ask("CLIENT", "TRACKING", *each.replace("ID", str(target.id)).split()),
                client.ask("CLIENT", "GETREDIR") == target.id,
            )
            for each in options
        ]

    nodes = iter((0, 2))
    assert replies(lambda: cluster.connect(next(nodes))) == replies(start_single())


def test_clients_cannot_send_invalidations_themselves(cluster):
    assert "not available on a proxy port" in cluster.connect(0).ask("_INVALIDATE", "KEYS")
    assert "is internal" in cluster.admins[0].ask("_INVALIDATE", "TARGET", 1)
    script = "return redis.call('_INVALIDATE', 'KEYS')"
    assert "not allowed from script" in cluster.connect(0).ask("EVAL", script, 1, "c")


def test_a_target_that_has_gone_breaks_the_redirection(cluster, at):
    target, writer = Target(cluster.connect(2)), cluster.connect(0)
    reader = cluster.connect(at, ("HELLO", 3), target.tracking(), ("MGET", *KEYS))
    assert writer.ask("CLIENT", "KILL", "ID", target.id) == 1
    for key in KEYS:
        writer.ask("SET", key, 1)
        assert reader.next() == [b"tracking-redir-broken", target.id]
    assert b"broken_redirect" in reader.ask("CLIENT", "TRACKINGINFO")[b"flags"]
    assert reader.ask(*target.tracking()) == NO_TARGET


def test_a_lost_link_to_an_owner_empties_the_cache(cluster):
    target = Target(cluster.connect(0))
    reader = cluster.connect(0, target.tracking(), ("GET", "a"))
    cluster.admins[2].ask("CLIENT", "KILL", "TYPE", "normal")
    assert target.next() is None
    assert reader.ask("GET", "a") is None
    cluster.admins[2].ask("SET", "a", 1)
    assert target.next() == [b"a"]


def test_both_ends_notice_a_lost_link_to_the_target(cluster):
    target = Target(cluster.connect(2))
    reader = cluster.connect(0, target.tracking(), ("GET", "c"))
    cluster.admins[2].ask("CLIENT", "KILL", "TYPE", "normal")
    assert target.next() is None
    assert reader.socket.recv(1) == b""


@pytest.mark.slow
def test_the_survivor_notices_that_the_other_node_has_died_or_is_cut_off(start_cluster):
    cluster = start_cluster()
    survivor, victim = Target(cluster.connect(0)), Target(cluster.connect(3))
    cluster.connect(3, survivor.tracking(), ("GET", "a"))
    readers = [cluster.connect(0, victim.tracking()) for _ in range(3)]
    for reader, key in zip(readers, "ab", strict=False):
        reader.post(("BLPOP", key, 0))
    wait_until(lambda: all(cluster.admins[at].info("clients")["blocked_clients"] == "1" for at in (0, 2)))
    cluster.nodes[3].kill()
    assert survivor.next() is None
    assert [reader.socket.recv(1) for reader in readers] == [b""] * 3
    cut_off = cluster.connect(1, survivor.tracking())
    assert cluster.admins[1].ask("DEBUG", "FAULT", "CUT-OFF", 600_000, cluster.ids[0]) == b"OK"
    assert cut_off.socket.recv(1) == b""


@pytest.mark.cache_mode
def test_a_redis_primary_serves_only_resp3_and_says_so(free_port):
    port = free_port()
    config = {"cluster-node-timeout": 15_000}
    with testing.Cluster(shards=1, replicas=0, server=program("redis-server"), config=config) as setup:
        setup.join(setup.start_node(server="shoal", config={"cluster-proxy-port": port}))
        target, old, new = (redis.Connection(port=port, protocol=each) for each in (2, 2, 3))

        def ask(connection, *request):
            connection.send_command(*request)
            return connection.read_response()

        tracking = ("CLIENT", "TRACKING", "ON", "REDIRECT")
        target_id = wait_until(lambda: ask(target, "CLIENT", "ID"), not_yet=redis.ConnectionError)
        ask(target, "SUBSCRIBE", CHANNEL)
        assert [ask(new, *tracking, target_id), ask(new, "GET", "a")] == [b"OK", None]
        setup.nodes[0].call("SET", "a", 1)
        assert target.read_response() == [b"message", CHANNEL, [b"a"]]
        with pytest.raises(redis.ResponseError, match=r"needs Shoal on every primary"):
            ask(old, *tracking, target_id)
        for connection in (target, old, new):
            connection.disconnect()


def test_a_client_that_has_gone_is_no_longer_tracked(cluster):
    reader = cluster.connect(0, Target(cluster.connect(2)).tracking())
    reader.socket.close()
    wait_until(lambda: cluster.admins[0].info("clients")["tracking_clients"] == "0")


@pytest.mark.slow
def test_the_target_is_told_if_the_tracking_clients_node_hangs(start_cluster):
    cluster = start_cluster()
    target = Target(cluster.connect(2))
    cluster.connect(3, target.tracking(), ("GET", "b"))
    cluster.nodes[3].pause()
    for admin in cluster.admins[:3]:
        admin.ask("CONFIG", "SET", "cluster-node-timeout", 1000)
    assert target.next() is None
    cluster.nodes[3].resume()
