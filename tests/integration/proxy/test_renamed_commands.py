"""rename-command also applies to the requests that a node composes for its links."""

import pytest

from gossip.slots import key_slot
from shoal import testing
from waiting import wait_until

pytestmark = pytest.mark.costly

RENAMED = (
    *("ASKING", "CLUSTERSCAN", "DBSIZE", "DEL", "EXEC", "FT.SEARCH", "HELLO", "MULTI", "PSUBSCRIBE"),
    *("SELECT", "SSUBSCRIBE", "UNWATCH"),
)


def assert_unwatched_key_is_ignored(client, prefix):
    multi, execute = (f"{prefix}MULTI",), (f"{prefix}EXEC",)
    client.pipeline(("WATCH", "{c}1"), multi, ("DISCARD",), ("SET", "{c}1", 1))
    assert client.pipeline(("WATCH", "{c}2"), multi, ("GET", "{c}1"), execute)[-1] == [b"1"]


def test_links_use_the_new_names(start_cluster):
    renames = [f"{name} NEW-{name}" for name in RENAMED]
    cluster = start_cluster("--rename-command", renames, "--notify-keyspace-events", "K$")
    client = cluster.connect(0)
    events = cluster.connect(0, ("NEW-PSUBSCRIBE", "__keyspace@0__:*"))
    messages = cluster.connect(0, ("NEW-SSUBSCRIBE", "c"))
    assert client.pipeline(("NEW-MULTI",), ("SET", "c", 1), ("NEW-EXEC",))[-1] == [b"OK"]
    assert events.next()[2:] == [b"__keyspace@0__:c", b"set"]
    client.ask("SPUBLISH", "c", "hello")
    assert messages.next() == [b"smessage", b"c", b"hello"]
    assert client.ask("RANDOMKEY") == b"c"
    assert client.ask("SCAN", key_slot(b"c"))[1] == [b"c"]
    assert_unwatched_key_is_ignored(client, "NEW-")
    assert cluster.connect(3, ("NEW-SELECT", 1)).ask("INCR", "c") == 1

    assert client.ask("FT.CREATE", "index", "SCHEMA", "n", "NUMERIC") == b"OK"
    assert client.ask("HSET", "a", "n", 1) == 1
    assert client.ask("NEW-FT.SEARCH", "index", "*", "NOCONTENT") == [1, b"a"]
    outdated = cluster.admins[2].ask("NEW-FT.SEARCH", "SHOAL-PART", "", "", "index", "*")
    assert outdated == "-TRYAGAIN The nodes have different definitions of the index"
    assert client.pipeline(("FT.DROPINDEX", "index", "DD"), ("EXISTS", "a")) == [b"OK", 0]

    assert cluster.admins[2].ask("CLUSTER", "SETSLOT", key_slot(b"c"), "IMPORTING", cluster.ids[1]) == b"OK"
    assert cluster.admins[1].ask("CLUSTER", "SETSLOT", key_slot(b"c"), "MIGRATING", cluster.ids[2]) == b"OK"
    assert client.ask("INCR", "{c}new") == 1


@pytest.mark.slow
def test_a_disabled_command_is_named_in_the_error(start_cluster):
    disabled = [f'{name} ""' for name in ("CLUSTERSCAN", "DBSIZE", "DEL", "UNLINK", "UNWATCH")]
    cluster = start_cluster("--rename-command", disabled)
    client = cluster.connect(0, ("FT.CREATE", "index", "SCHEMA", "n", "NUMERIC"), ("HSET", "c", "n", 1))
    assert "CLUSTERSCAN (disabled by rename-command)" in client.ask("SCAN", 0)
    assert client.ask("RANDOMKEY") == b"c"
    assert "DEL (disabled by rename-command)" in client.ask("FT.DROPINDEX", "index", "DD")
    assert_unwatched_key_is_ignored(client, "")

    wait_until(lambda: cluster.admins[3].info("keyspace"), "the replica has the keys")
    cluster.move(b"c", 1, 2)
    wait_until(lambda: not cluster.admins[3].info("keyspace"), "the replica deletes the keys that have moved")


def test_a_proxy_port_without_hello_is_refused_at_the_start(free_port):
    config = {"rename-command": 'HELLO ""', "cluster-proxy-port": free_port()}
    with (
        pytest.raises(testing.Error, match="A proxy port needs HELLO"),
        testing.Cluster(shards=1, config=config),
    ):
        pass
