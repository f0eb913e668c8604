"""Users belong to the cluster by every route. A directive does too, unless it is set on a node's own port."""

import random

import pytest
import redis

from seeded import slow_after
from shoal import testing
from waiting import wait_until

SAVED = "nodes.conf.settings"
DIRECTIVE, AT_START = "acllog-max-len", b"128"


def users_of(node):
    return node.call("ACL", "LIST")


def value_of(node, directive=DIRECTIVE):
    return node.call("CONFIG", "GET", directive)[1]


def in_transaction(node, *request):
    with redis.Redis.from_url(node.url) as client:
        client.pipeline().execute_command(*request).execute()


@pytest.mark.parametrize("seed", slow_after(1, range(4)))
def test_routes_crossed_with_changes_and_restarts(seed):
    rng, users, shared, own = random.Random(seed), {}, AT_START, {}
    with testing.Cluster(shards=2, replicas=1, proxy=True, config={"requirepass": "secret"}) as cluster:

        def on_proxy_port(_node, *request):
            with redis.Redis.from_url(cluster.proxy_url) as client:
                client.execute_command(*request)

        def is_as_modelled(node):
            found = {line.split()[1].decode(): line for line in users_of(node)}
            return (
                found.keys() == {"default", *users}
                and all(f" ~{keys} ".encode() in found[name] for name, keys in users.items())
                and value_of(node) == own.get(node, shared)
            )

        routes = {
            "own port": lambda node, *request: node.call(*request),
            "transaction": in_transaction,
            "share": lambda node, *request: node.call("CLUSTER", "SHARE", *request),
            "proxy port": on_proxy_port,
        }
        for step in range(30):
            down = rng.choice(cluster.nodes[2:]) if rng.random() < 0.25 else None
            up = [node for node in cluster.nodes if node is not down]
            route, node, name = rng.choice(list(routes)), rng.choice(up), rng.choice(["ann", "bob"])
            if down is not None:
                down.kill()
            match change := rng.choice(["set", "delete", "directive"]):
                case "set":
                    routes[route](node, "ACL", "SETUSER", name, "resetkeys", f"~{step}")
                    users[name] = step
                case "delete":
                    routes[route](node, "ACL", "DELUSER", name)
                    users.pop(name, None)
                case _:
                    routes[route](node, "CONFIG", "SET", DIRECTIVE, 200 + step)
                    if route in ("own port", "transaction"):
                        own[node] = b"%d" % (200 + step)
                    else:
                        shared, own = b"%d" % (200 + step), {}
            what = f"step {step}: {change} by {route}"
            if route == "transaction":  # it does not wait for the other nodes
                wait_until(lambda up=up: all(map(is_as_modelled, up)), what)
            assert all(map(is_as_modelled, up)), what
            if down is not None:
                if rng.random() < 0.3:
                    (down.directory / SAVED).unlink(missing_ok=True)
                down.restart()
                own.pop(down, None)
                assert is_as_modelled(down), what
                cluster.settle()
        for node in cluster.nodes:
            node.kill()
        own = {}
        for node in cluster.nodes:
            node.restart()
            assert is_as_modelled(node)


def test_acl_load_takes_back_temporary_rights_and_keeps_the_password(tmp_path):
    (file := tmp_path / "users.acl").write_text("user bob on nopass +get\n")
    with testing.Cluster(shards=2, replicas=0, config={"aclfile": str(file)}) as cluster:
        first, second = cluster.nodes
        first.call("ACL", "SETUSER", "default", ">secret", "nopass", "-flushall")
        expected = users_of(first)
        first.call("ACL", "SETUSER", "bob", "+@all")
        first.call("ACL", "SETUSER", "guest", "on")
        second.call("ACL", "LOAD")
        assert users_of(first) == users_of(second) == expected
        first.restart()
        assert users_of(first) == expected


@pytest.mark.parametrize("had_slots", [False, True])
def test_a_node_that_was_tried_alone_imposes_nothing(had_slots):
    config = {"requirepass": "secret", "user": "app on >app +get"}
    with testing.Cluster(shards=2, replicas=0, config=config) as cluster:
        members = cluster.nodes
        members[0].call("CLUSTER", "SHARE", "CONFIG", "SET", "hz", 20)
        expected = users_of(members[0])
        tried = cluster.start_node(config={"user": "local on nopass +get"})
        if had_slots:
            tried.call("CLUSTER", "ADDSLOTS", 1)
        tried.call("CLUSTER", "SHARE", "CONFIG", "SET", "maxmemory", "5mb", "hz", 30)
        tried.call("ACL", "SETUSER", "default", ">test")
        tried.call("CLUSTER", "MEET", "127.0.0.1", members[0].port)
        wait_until(lambda: value_of(tried, "hz") == b"20", "it has joined")
        wait_until(lambda: len({node.call("CLUSTER", "SHARED")[1] for node in cluster.nodes}) == 1)
        for _ in range(2):
            assert [users_of(node) for node in cluster.nodes] == [expected] * 3
            assert {value_of(node, "maxmemory") for node in cluster.nodes} == {b"0"}
            tried.restart()


def test_a_new_node_takes_the_users_of_a_cluster_that_has_only_one():
    with testing.Cluster(shards=1, replicas=0) as cluster:
        [only] = cluster.nodes
        only.call("ACL", "SETUSER", "app", "on", ">app")
        expected, new = users_of(only), cluster.join(cluster.start_node(), replica_of=only)
        wait_until(lambda: users_of(new) == expected)
        assert users_of(only) == expected


def test_a_hung_node_fails_no_change_and_catches_up():
    with testing.Cluster(shards=1, replicas=1, config={"cluster-node-timeout": 600_000}) as cluster:
        primary, replica = cluster.nodes
        replica.pause()
        for number in range(200):  # a wait for each would exceed the test's time
            assert primary.call("ACL", "SETUSER", f"user-{number}") == b"OK"
        replica.resume()
        wait_until(lambda: users_of(replica) == users_of(primary))


def test_a_change_adds_to_a_long_file_which_opens_whole():
    with testing.Cluster(shards=1, replicas=1) as cluster:
        primary, replica = cluster.nodes
        primary.call("ACL", "DELUSER", *[f"gone-{number}" for number in range(2000)])
        file = replica.directory / SAVED
        before = file.read_bytes()
        for request in ("SETUSER ann on", "SETUSER bob on", "DELUSER ann"):
            primary.call("ACL", *request.split())
        after, expected = file.read_bytes(), (users_of(replica), replica.call("CLUSTER", "SHARED"))
        assert after.startswith(before)
        assert len(after) < len(before) + 2000
        for node in cluster.nodes:
            node.kill()
        file.write_bytes(after + b'{"entries": {"user cut')
        replica.restart()
        assert (users_of(replica), replica.call("CLUSTER", "SHARED")) == expected
