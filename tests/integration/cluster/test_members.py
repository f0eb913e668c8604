"""With a password, only nodes that prove the cluster's key take part. No change of users cuts them off."""

import socket
from contextlib import ExitStack, suppress

import pytest
import redis

from gossip import wire
from gossip.messages import Header, MessageType, Ping, Publish
from gossip.slots import SlotSet
from programs import server_program
from shoal import testing
from waiting import TIMEOUT_S, wait_until

PASSWORD = {"requirepass": "secret"}
ALL = ("on", "~*", "&*", "+@all")


def ask(node, password, *request, user=None):
    login = {"username": user, "password": password}
    with redis.Redis(port=node.port, **login, protocol=2, retry=None, socket_timeout=TIMEOUT_S) as client:
        client.response_callbacks.clear()
        return client.execute_command(*request)


def bus_of(node):
    return node.call("CLUSTER", "SHARED")[7]


def known_by(node):
    return len([line for line in node.call("CLUSTER", "NODES").splitlines() if b"handshake" not in line])


def key_of(cluster):
    return wait_until(
        lambda: len(keys := {n.call("CLUSTER", "KEY") for n in cluster.nodes}) == 1 and keys.pop()
    )


def refusals(node):
    return int(node.call("INFO", "stats").partition(b"acl_access_denied_auth:")[2].split()[0])


def bus_port(node):
    [own] = [line for line in node.call("CLUSTER", "NODES").split(b"\n") if b"myself" in line]
    return int(own.split()[1].partition(b"@")[2].split(b",")[0])


def meet(node, other):
    node.call("CLUSTER", "MEET", "127.0.0.1", other.port, bus_port(other))


@pytest.fixture(scope="module")
def protected():
    with testing.Cluster(shards=2, replicas=0, config=PASSWORD) as cluster:
        yield cluster


@pytest.mark.parametrize("its_password", ["", "other"])
def test_another_cluster_neither_joins_nor_takes_slots(protected, its_password):
    ours, slots = protected.nodes[0], protected.nodes[0].call("CLUSTER", "SLOTS")
    with testing.Cluster(shards=1, replicas=0, config={"requirepass": its_password}) as other:
        [theirs] = other.nodes
        for _ in range(5):
            theirs.call("CLUSTER", "BUMPEPOCH")
        for first, second in ((theirs, ours), (ours, theirs)):
            before = refusals(ours)
            meet(first, second)
            wait_until(lambda before=before: refusals(ours) > before + 2, "the link is refused")
        assert (known_by(ours), known_by(theirs)) == (2, 1)
    assert ours.call("CLUSTER", "SLOTS") == slots
    assert "A new node needs the password of one of this cluster's administrators" in ours.log


def test_a_members_id_does_not_open_the_bus(protected):
    first, second = protected.nodes
    header = Header(second.node_id, 0, 0, 0, 0, SlotSet(), port=1, bus_port=2)
    frames = Ping(header, MessageType.PING), Publish(header, b"news", b"forged")
    with redis.Redis(port=first.port, password="secret").pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        with socket.create_connection(("127.0.0.1", bus_port(first)), 60) as link, suppress(ConnectionError):
            link.sendall(b"".join(map(wire.encode, frames)))
            assert link.recv(1) == b""
        second.call("PUBLISH", "news", "real")
        assert subscriber.get_message(timeout=60)["data"] == b"real"


def test_wrong_proofs_are_logged_and_open_nothing(protected):
    first, second = protected.nodes
    first.call("ACL", "LOG", "RESET")
    with socket.create_connection(("127.0.0.1", first.port), 60) as link, link.makefile("rb") as replies:
        proofs = f"_MEMBER '{second.node_id} nonce {first.address}{' 00' * 512}'\r\n"
        link.sendall(f"_MEMBER\r\n{proofs}_MEMBER a\r\n_ENTRIES x\r\n_TRUNK\r\nPSYNC ? -1\r\n".encode())
        assert replies.readline().startswith(b"+" + first.node_id.encode())
        errors = [replies.readline().split()[0] for _ in range(5)]
    assert errors == [b"-WRONGPASS", b"-WRONGPASS", b"-ERR", b"-ERR", b"-NOAUTH"]
    [entry] = first.call("ACL", "LOG")
    assert {b"auth", b"_MEMBER", b"(member)"} <= set(entry)


@pytest.mark.parametrize(
    ("password", "change"),
    [
        ("", "CONFIG SET requirepass new"),
        ("secret", "ACL SETUSER default off"),
        ("secret", "ACL SETUSER default -@dangerous"),
        pytest.param("secret", "CONFIG SET requirepass new", marks=pytest.mark.slow),
        pytest.param("", "ACL SETUSER default off", marks=pytest.mark.slow),
        pytest.param("", "ACL SETUSER default -@dangerous", marks=pytest.mark.slow),
    ],
)
def test_no_change_of_users_cuts_a_member_off(change, password):
    def admin(node, *request):
        return ask(node, "ops", *request, user="ops")

    def follows(node):
        return b"master_link_status:up" in admin(node, "INFO", "replication")

    with testing.Cluster(shards=2, replicas=1, proxy=True, config={"requirepass": password}) as cluster:
        old, other, new, _ = cluster.nodes
        tag = next(key for key in "abcd" if cluster.primary_of(key) is old)
        ids = {node: node.node_id for node in cluster.nodes}
        with redis.Redis(
            port=cluster.proxy_port, password=password or None, socket_timeout=TIMEOUT_S
        ) as proxy:
            proxy.execute_command("ACL", "SETUSER", "ops", ">ops", *ALL)
            # A first password is refused unless all nodes answer within half a second.
            wait_until(lambda: proxy.execute_command(*change.split()), not_yet=redis.ResponseError)
        for node in cluster.nodes:
            admin(node, "CLIENT", "KILL", "TYPE", "REPLICA")
        wait_until(lambda: follows(new))
        admin(new, "CLUSTER", "FAILOVER")
        wait_until(lambda: admin(old, "ROLE")[0] == b"slave" and follows(old), "the old primary follows")
        with redis.Redis(
            port=cluster.proxy_port, username="ops", password="ops", socket_timeout=TIMEOUT_S
        ) as proxy:
            assert proxy.mset(dict.fromkeys("abcd", 1))
            slot = cluster.slot_of(tag)
            admin(new, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", ids[other])
            wait_until(lambda: admin(other, "EXISTS", tag), "the slot has moved", not_yet=redis.ResponseError)
            assert proxy.mget(*"abcd") == [b"1"] * 4
        wait_until(lambda: {admin(node, "CLUSTER", "SHARED")[7] for node in cluster.nodes} == {b"protected"})


def test_the_key_is_replaced_when_an_administrator_goes_and_a_node_that_was_down_still_gets_in():
    with testing.Cluster(shards=1, replicas=2, config=PASSWORD) as cluster:
        primary, replica, down = cluster.nodes
        primary.call("ACL", "SETUSER", "former", ">former", *ALL)
        leaked = key_of(cluster)
        primary.call("ACL", "SETUSER", "app", "on", ">app", "+get")
        primary.call("ACL", "DELUSER", "app")
        assert key_of(cluster) == leaked

        down.kill()
        replica.call("ACL", "DELUSER", "former")
        wait_until(lambda: primary.call("CLUSTER", "KEY") != leaked, "there is a new key")
        down.restart()
        assert down.call("ACL", "USERS") == [b"default"]
        files = [node.directory / "nodes.conf.settings" for node in cluster.nodes]
        wait_until(lambda: not any(leaked in file.read_bytes() for file in files), "the old key is retired")

        with testing.Cluster(shards=0, joined=False) as elsewhere:
            thief = elsewhere.start_node()
            thief.call("CLUSTER", "KEY", leaked)
            meet(thief, primary)
            wait_until(lambda: refusals(primary) > 2)
            assert known_by(primary) == 3


def test_a_node_that_is_given_the_key_needs_no_password_and_takes_the_clusters():
    with testing.Cluster(shards=1, replicas=0, config=PASSWORD) as cluster:
        [member], new = cluster.nodes, cluster.start_node(config={"requirepass": ""})
        member.call("ACL", "SETUSER", "tool", "on", ">tool", "+cluster")
        with pytest.raises(redis.exceptions.NoPermissionError):
            ask(member, "tool", "CLUSTER", "KEY", user="tool")
        ask(new, None, "CLUSTER", "KEY", wait_until(lambda: member.call("CLUSTER", "KEY")))
        ask(new, None, "CLUSTER", "MEET", "127.0.0.1", member.port, bus_port(member))
        wait_until(lambda: ask(new, "secret", "PING"), not_yet=redis.RedisError)
        with pytest.raises(redis.AuthenticationError):
            ask(new, None, "PING")
        wait_until(lambda: bus_of(new) == b"protected")


def test_one_common_password_among_many_is_enough():
    own = [
        {"user": "ops on +@all " + " ".join(f">{side}{n}" for n in range(12)) + " >common"} for side in "ab"
    ]
    config = {"cluster-node-timeout": 60_000}  # it limits the handshake, which stretches 26 passwords
    with testing.Cluster(shards=0, joined=False, config=config) as cluster:
        first, second = (cluster.start_node(config=each) for each in own)
        port = bus_port(first)
        for node in (first, second):
            node.call("ACL", "SETUSER", "default", "off")
        ask(second, "common", "CLUSTER", "MEET", "127.0.0.1", first.port, port, user="ops")

        def users():
            return {tuple(ask(node, "common", "ACL", "LIST", user="ops")) for node in (first, second)}

        ask(first, "common", "CLUSTER", "ADDSLOTS", 0, user="ops")
        wait_until(lambda: len(users()) == 1, "the new node has the users of the other")


def test_a_former_password_in_masterauth_lets_nobody_join():
    with testing.Cluster(shards=1, replicas=0, config=PASSWORD | {"masterauth": "secret"}) as cluster:
        [member], late = cluster.nodes, cluster.start_node()
        meeting = "CLUSTER", "MEET", "127.0.0.1", member.port, bus_port(member)
        member.call("CLUSTER", "SHARE", "CONFIG", "SET", "requirepass", "new")
        late.call(*meeting)
        wait_until(lambda: "refused the node" in late.log)
        assert known_by(late) == 1


def test_a_password_can_be_introduced_by_a_rolling_restart(tmp_path):
    (included := tmp_path / "password.conf").write_text("")
    with testing.Cluster(shards=1, replicas=2, config={"include": str(included)}) as cluster:
        ports = [node.port for node in cluster.nodes]
        included.write_text("user default on >secret ~* &* +@all\n")
        for node in reversed(cluster.nodes):
            with suppress(testing.Error):  # it waits for an answer without the password
                node.kill()
                node.restart()

            def is_linked(node=node):
                return ask(node, "secret", "CLUSTER", "NODES").count(b" connected") == len(ports)

            wait_until(is_linked, not_yet=redis.RedisError)
        wait_until(
            lambda: {ask(n, "secret", "CLUSTER", "SHARED")[7] for n in cluster.nodes} == {b"protected"}
        )


def test_a_proof_cannot_be_relayed_from_another_address(protected, free_port):
    """What listens at a member's former address could otherwise get an open link."""
    first, second = protected.nodes
    with ExitStack() as stack:
        relay = stack.enter_context(socket.create_server(("127.0.0.1", free_port())))
        relay.settimeout(60)
        second.call("CONFIG", "SET", "cluster-announce-bus-port", relay.getsockname()[1])
        stack.callback(protected.settle)
        dialler = stack.enter_context(relay.accept()[0])
        second.call("CONFIG", "SET", "cluster-announce-bus-port", 0)
        listener = stack.enter_context(socket.create_connection(("127.0.0.1", bus_port(second)), 60))
        for sender, receiver in [(dialler, listener), (listener, dialler), (dialler, listener)]:
            receiver.sendall(sender.recv(1 << 16))
        assert listener.recv(1 << 16).startswith(b"-the address that was dialled")
    assert known_by(first) == 2


@pytest.mark.cache_mode
@pytest.mark.parametrize("peer", ["redis-8/redis-server", "valkey-9/valkey-server"])
def test_redis_and_valkey_join_only_by_an_explicit_choice(peer):
    config = PASSWORD | {"masterauth": "secret"}
    with testing.Cluster(shards=1, replicas=0, config=config) as cluster:
        [ours], theirs = cluster.nodes, cluster.start_node(server=server_program(peer))
        ours.call("SET", "key", 1)
        meet(ours, theirs)
        wait_until(lambda: "set cluster-bus-port-protected-mode no" in ours.log)
        assert (known_by(ours), known_by(theirs), bus_of(ours)) == (1, 1, b"protected")

        ours.call("CONFIG", "SET", "cluster-bus-port-protected-mode", "no")
        cluster.join(theirs, replica_of=ours)
        cluster.failover(theirs)
        assert theirs.call("INCR", "key") == 2
        wait_until(lambda: b"master_link_status:up" in ours.call("INFO", "replication"))
        assert bus_of(ours) == b"off"
