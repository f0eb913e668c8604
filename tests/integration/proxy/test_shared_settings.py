"""Users and directives belong to the whole cluster."""

import stat

import pytest

from programs import server_program
from shoal import testing
from waiting import wait_until

from .conftest import Connection

ALL = ("on", "~*", "&*", "+@all")
SAVED = "nodes.conf.settings"


def values(nodes, directive):
    return {node.call("CONFIG", "GET", directive)[1] for node in nodes}


def states(node):
    entries = node.call("CLUSTER", "SHARED")[5]
    return {each[3].decode(): each[9].decode() for each in entries}


def test_a_replica_that_was_down_does_not_bring_a_deleted_user_back(start_cluster):
    cluster = start_cluster()
    client, replica = cluster.connect(0, ("ACL", "SETUSER", "old", ">old", *ALL)), cluster.nodes[3]
    assert replica.call("CONFIG", "REWRITE")
    replica.kill()
    assert client.pipeline(("ACL", "DELUSER", "old", "nobody"), ("ACL", "SETUSER", "new", ">new", *ALL)) == [
        1,
        b"OK",
    ]
    assert (
        client.pipeline(("CONFIG", "SET", "maxmemory", "50%", "timeout", 500), ("ACL", "SAVE")) == [b"OK"] * 2
    )
    replica.restart()
    log = replica.log
    assert log.rindex("'user old' was deleted by 'default at 127.") < log.rindex("Server initialized")
    assert "WRONGPASS" in cluster.direct(3).ask("AUTH", "old", "old")
    cluster.settle()
    replica.call("CLUSTER", "FAILOVER")
    wait_until(lambda: replica.call("ROLE")[0] == b"master")
    assert cluster.connect(3, ("AUTH", "new", "new")).ask("MSET", "a", 1, "b", 2, "c", 3) == b"OK"

    for node in cluster.nodes:
        node.kill()
    for node in reversed(cluster.nodes):
        node.restart()
        assert node.call("ACL", "USERS") == [b"default", b"new"]
        assert stat.S_IMODE((node.directory / SAVED).stat().st_mode) == 0o600
    assert values(cluster.nodes, "timeout") == {b"500"}
    assert b"0" not in values(cluster.nodes, "maxmemory")


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        ("ACL SETUSER eve on +nothing", "Unknown command"),
        ("ACL DELUSER eve default", "cannot be removed"),
        ("CONFIG SET timeout 7 maxclients x", "maxclients"),
        ("CONFIG SET timeout 7 port 1", "concerns a single node"),
        ("CONFIG SET timeout 7 databases 1", "immutable"),
        ("CONFIG SET timeout 7 hz", "syntax"),
    ],
)
def test_an_invalid_change_changes_nothing(cluster, request_, error):
    before = [node.call("CLUSTER", "SHARED") for node in cluster.nodes]
    assert error in cluster.connect(0).ask(*request_.split())
    assert error in cluster.admins[3].ask("CLUSTER", "SHARE", *request_.split())
    assert [node.call("CLUSTER", "SHARED") for node in cluster.nodes] == before
    assert values(cluster.nodes, "timeout") == {b"0"}


def test_changes_of_one_user_at_the_same_time_all_count(cluster):
    clients = [cluster.connect(number) for number in range(4)]
    for number, client in enumerate(clients):
        client.post(*[("ACL", "SETUSER", "busy", f"~{number}:{each}") for each in range(5)])
    assert {client.next() for client in clients for _ in range(5)} == {b"OK"}
    assert [len(admin.ask("ACL", "GETUSER", "busy")[7].split()) for admin in cluster.admins] == [20] * 4


def test_a_user_who_deletes_itself_gets_the_reply(cluster):
    for connect, prefix in ((cluster.connect, ()), (cluster.direct, ("CLUSTER", "SHARE"))):
        cluster.connect(0, ("ACL", "SETUSER", "self", ">p", *ALL))
        client, other = connect(1), cluster.connect(2, ("AUTH", "self", "p"))
        assert client.pipeline(("AUTH", "self", "p"), (*prefix, "ACL", "DELUSER", "self")) == [b"OK", 1]
        assert client.socket.recv(1) == other.socket.recv(1) == b""


def test_sharing_needs_the_permission_of_the_command_and_shows_no_secret(cluster):
    admin, client = cluster.admins[0], cluster.direct(0)
    admin.ask("CONFIG", "SET", "slowlog-log-slower-than", 0)
    assert admin.ask("CLUSTER", "SHARE", "ACL", "SETUSER", "ops", "on", ">hush", "+cluster") == b"OK"
    assert admin.ask("CLUSTER", "SHARE", "CONFIG", "SET", "tls-key-file-pass", "hush") == b"OK"
    shown = admin.ask("SLOWLOG", "GET"), admin.ask("CLUSTER", "SHARED")
    assert "hush" not in f"{shown} {cluster.nodes[0].log}"
    client.ask("AUTH", "ops", "hush")
    for request in ("SHARE ACL SETUSER ops +@all", "SHARE CONFIG SET hz 9", "UNSHARE USER ops"):
        assert client.ask("CLUSTER", *request.split()).startswith("-NOPERM")
    assert "Only ACL SETUSER" in admin.ask("CLUSTER", "SHARE", "CONFIG", "GET", "x")
    assert "internal" in admin.ask("_ENTRIES", "x")


def test_a_node_that_cannot_apply_or_save_a_change_is_named(cluster):
    client, node = cluster.connect(0), cluster.nodes[2]
    client.ask("CONFIG", "SET", "hz", 11)
    (node.directory / SAVED).unlink()
    (node.directory / SAVED).mkdir()
    assert f"failed on {node.address}: it cannot save" in client.ask("CONFIG", "SET", "hz", 12)
    (node.directory / SAVED).rmdir()
    wait_until((node.directory / SAVED).exists, "the save is repeated")
    assert values(cluster.nodes, "hz") == {b"12"}


@pytest.mark.slow
def test_the_clusters_value_holds_until_the_nodes_own_files_change_it(tmp_path):
    (users := tmp_path / "users.acl").write_text("user gone on nopass\nuser kept on nopass\n")
    (included := tmp_path / "included.conf").write_text("timeout 100\n")
    with testing.Cluster(
        shards=2, replicas=0, config={"include": str(included), "aclfile": str(users)}
    ) as cluster:
        first, second = cluster.nodes
        for change in (
            "CONFIG SET timeout 200 hz 20 maxclients 500",
            "ACL DELUSER gone",
            "ACL SETUSER kept off",
        ):
            first.call("CLUSTER", "SHARE", *change.split())
        second.call("CONFIG", "SET", "hz", 30)
        assert (states(second)["hz"], values([first], "hz")) == ("changed", {b"20"})

        users.write_text("user gone on nopass\nuser kept on nopass +get\n")
        included.write_text("timeout 300\n")
        first.call("CLUSTER", "UNSHARE", "DIRECTIVE", "maxclients")
        for node in cluster.nodes:
            node.restart()
            assert states(node) == {"timeout": "edited", "hz": "same", "gone": "same", "kept": "edited"}
        cluster.settle()
        joined = cluster.join(cluster.start_node(), replica_of=first)
        wait_until(lambda: states(joined) == states(first), "a new node keeps the same edits")
        assert values(cluster.nodes, "timeout") == {b"300"}
        assert b"500" not in values(cluster.nodes, "maxclients")

        second.call("CLUSTER", "SHARE", "CONFIG", "SET", "timeout", 400)
        joined.call("CONFIG", "SET", "hz", 10)
        joined.call("CONFIG", "REWRITE")
        joined.restart()
        assert (values(cluster.nodes, "timeout"), values([joined], "hz")) == ({b"400"}, {b"10"})
        joined.call("CLUSTER", "RESET")
        assert not (joined.directory / SAVED).exists()


def test_a_new_node_has_the_users_when_its_proxy_port_opens(new_cluster, free_port):
    cluster, port = new_cluster(1), free_port()
    cluster.nodes[0].call("CLUSTER", "SHARE", "ACL", "SETUSER", "app", ">p", *ALL)
    spare = cluster.start_node(config={"cluster-proxy-port": port})
    spare.call("CLUSTER", "MEET", "127.0.0.1", cluster.nodes[0].port)
    client = wait_until(
        lambda: Connection(port, spare.directory / "node.log"), not_yet=ConnectionRefusedError
    )
    with client.socket:
        assert client.pipeline(("AUTH", "app", "p"), ("SET", "a", 1)) == [b"OK"] * 2


@pytest.mark.cache_mode  # it turns the AOF on
def test_a_directive_that_waits_for_the_load_is_applied_after_it(new_cluster):
    cluster = new_cluster(1, replicas=1)
    primary, replica = cluster.nodes
    replica.kill()
    primary.call("CLUSTER", "SHARE", "CONFIG", "SET", "appendonly", "yes", "cluster-one-shard", "yes")
    replica.restart()
    wait_until(lambda: states(replica) == {"appendonly": "same", "cluster-one-shard": "same"})


def met(ready_node, *passwords):
    """Nodes that know each other, each with its password and a connection."""
    nodes = [ready_node("--cluster-enabled", "yes", "--requirepass", password) for password in passwords]
    clients = [Connection(node.port, node.log) for node in nodes]
    for client, password in zip(clients, passwords, strict=True):
        client.ask("AUTH", password)
        client.ask("CLUSTER", "MEET", "127.0.0.1", nodes[0].port)
    for client in clients:
        wait_until(lambda c=client: c.ask("CLUSTER", "NODES").count(b"master") == len(nodes), "all have met")
    return nodes, clients


def test_a_node_catches_up_after_every_password_has_changed(ready_node):
    (_, down), (client, other) = met(ready_node, "old", "old")
    with client.socket, other.socket:
        client.ask("CLUSTER", "ADDSLOTS", 0)
        wait_until((down.directory / SAVED).exists, "the cluster has its key")
        down.process.kill()
        down.process.wait()
        assert client.ask("CLUSTER", "SHARE", "CONFIG", "SET", "requirepass", "new") == b"OK"
    options = "--cluster-enabled", "yes", "--requirepass", "old", "--dir", str(down.directory)
    back = Connection(down.port, ready_node(*options, port=down.port).log)
    with back.socket:
        assert "WRONGPASS" in back.ask("AUTH", "old")
        assert back.ask("AUTH", "new") == b"OK"


def test_a_node_that_was_cut_off_disconnects_a_deleted_user_once_it_learns(new_cluster):
    cluster = new_cluster(2)
    first, second = cluster.nodes
    first.call("CLUSTER", "SHARE", "ACL", "SETUSER", "app", ">p", *ALL)
    client = Connection(second.port, second.directory / "node.log")
    with client.socket:
        client.ask("AUTH", "app", "p")
        cluster.partition(second)
        assert first.call("CLUSTER", "SHARE", "ACL", "DELUSER", "app") == 1
        assert second.call("CLUSTER", "SHARE", "ACL", "SETUSER", "app", ">later")
        cluster.reconnect()
        assert client.socket.recv(1) == b""
    assert first.call("ACL", "USERS") == second.call("ACL", "USERS") == [b"default"]


@pytest.mark.cache_mode
def test_with_another_server_only_keyspace_events_are_set(new_cluster, free_port):
    cluster = new_cluster(1, node_config=[{"cluster-proxy-port": (port := free_port())}])
    other = cluster.join(cluster.start_node(server=server_program("valkey-9/valkey-server")))
    client = Connection(port, cluster.nodes[0].directory / "node.log")
    with client.socket:
        for request in ("ACL SETUSER app", "CONFIG SET hz 20", "ACL SAVE"):
            assert f"{other.address} cannot share" in client.ask(*request.split())
        assert client.ask("CONFIG", "SET", "notify-keyspace-events", "gE") == b"OK"
    assert values(cluster.nodes, "notify-keyspace-events") == {b"gE"}
