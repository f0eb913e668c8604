"""A proxy port with passwords, users and TLS, and how it is shared."""

import socket

import pytest
import redis
import trustme

from programs import program
from shoal.testing import Cluster, Tls
from waiting import wait_until


def test_every_node_applies_the_clients_own_permissions(start_cluster):
    cluster = start_cluster()
    rules = "on", ">secret", "~{c}open*", "+get", "+set", "+eval"
    assert cluster.admins[0].ask("ACL", "SETUSER", "app", *rules) == b"OK"
    trusted, app = cluster.connect(0), cluster.connect(0, ("AUTH", "app", "secret"))
    assert trusted.ask("SET", "{c}closed", 1) == app.ask("SET", "{c}open", 1) == b"OK"
    assert app.ask("GET", "{c}closed") == "-NOPERM No permissions to access a key"
    assert app.ask("DEL", "{c}open").startswith("-NOPERM User app has no permissions to run the 'del'")
    assert "ACL failure" in app.ask("EVAL", "return redis.call('DEL', KEYS[1])", 1, "{c}open")
    assert app.pipeline(("RESET",), ("GET", "{c}closed"))[1] == b"1"


def test_nothing_is_forwarded_before_the_login(start_cluster):
    cluster = start_cluster()
    assert cluster.connect(0).ask("SET", "c", 1) == b"OK"  # there is a link now
    assert cluster.admins[0].ask("CONFIG", "SET", "requirepass", "secret") == b"OK"
    assert cluster.connect(0).ask("GET", "c") == "-NOAUTH Authentication required."


def test_a_user_that_another_node_lacks_ends_the_connection(start_cluster):
    cluster = start_cluster()
    with (cluster.nodes[0].directory / "node.conf").open("a") as file:
        file.write("\nuser app on >secret ~* +@all\n")
    cluster.nodes[0].restart()
    cluster.settle()
    app = cluster.connect(0, ("AUTH", "app", "secret"))
    assert app.ask("SET", "c", 1).startswith("-WRONGPASS")
    assert app.socket.recv(1) == b""
    assert cluster.admins[1].ask("DBSIZE") == 0


def test_links_do_not_keep_the_password_of_a_client_that_has_left(start_cluster):
    """rotate-password waits for every connection that has the old password."""
    cluster = start_cluster()
    for admin in cluster.admins:
        assert admin.ask("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all") == b"OK"
    staying, leaving = cluster.connect(0), cluster.connect(0, ("AUTH", "app", "secret"))
    assert staying.ask("SET", "c", 1) == leaving.ask("SET", "c", 1) == b"OK"
    leaving.socket.close()
    wait_until(lambda: b"user=app" not in cluster.admins[1].ask("CLIENT", "LIST"), timeout_s=30)
    assert b"name=shoal-proxy" in cluster.admins[1].ask("CLIENT", "LIST")


def test_a_login_outlives_its_password_but_not_its_user(start_cluster):
    cluster = start_cluster("--notify-keyspace-events", "K$")
    assert cluster.admins[0].ask("FT.CREATE", "index", "SCHEMA", "n", "NUMERIC") == b"OK"
    for admin in cluster.admins:
        assert admin.ask("ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all") == b"OK"
        assert admin.ask("ACL", "SETUSER", "default", "off") == b"OK"
    early, late, subscriber, direct = *[cluster.connect(0) for _ in range(3)], cluster.direct(0)
    assert {each.ask("AUTH", "app", "old") for each in (early, late, subscriber, direct)} == {b"OK"}
    assert cluster.admins[0].ask("ACL", "SETUSER", "app", "<old", ">new") == b"OK"
    assert early.ask("GET", "c") is None
    assert subscriber.ask("SUBSCRIBE", "__keyspace@0__:c")[-1] == 1
    assert late.ask("SET", "c", 1) == b"OK"
    assert subscriber.next()[-1] == b"set"
    assert direct.ask("FT.SEARCH", "index", "*") == late.ask("FT.SEARCH", "index", "*") == [0]

    assert cluster.admins[1].ask("ACL", "DELUSER", "app") == 1
    assert late.socket.recv(1) == b""


def test_a_certificate_logs_its_user_in_at_all_nodes(free_port, tls_arguments, certificates):
    ports = [{"tls-port": free_port(), "cluster-proxy-tls-port": free_port()} for _ in range(2)]
    config = {
        "requirepass": "secret",
        "tls-auth-clients-user": "cn",
        "cluster-node-timeout": 15_000,
    }
    config.update(zip(tls_arguments[::2], tls_arguments[1::2], strict=True))
    with Cluster(shards=2, replicas=0, config=config, node_config=ports) as pair:
        for node in pair.nodes:
            node.call("ACL", "SETUSER", "client", "on", "~*", "+@all")
        with redis.Redis(
            "127.0.0.1", ports[0]["cluster-proxy-tls-port"], **client_tls(certificates)
        ) as client:
            assert wait_until(lambda: client.set("a", 1), not_yet=redis.ConnectionError)
            assert b"user=client" in pair.nodes[1].call("CLIENT", "LIST")


def test_nodes_that_have_only_certificates_forward_transactions(free_port, tmp_path):
    """No administrator has a password, so the nodes have no secret to prove."""
    authority = trustme.CA()
    issued = authority.issue_cert("127.0.0.1", common_name="admin")
    ca, cert, key = (tmp_path / name for name in ("ca.crt", "admin.crt", "admin.key"))
    authority.cert_pem.write_to_path(ca)
    issued.cert_chain_pems[0].write_to_path(cert)
    issued.private_key_pem.write_to_path(key)
    (users := tmp_path / "users.conf").write_text("user default off\nuser admin on ~* &* +@all\n")
    ports = [{"cluster-proxy-tls-port": free_port()} for _ in range(2)]
    config = {"include": str(users), "tls-auth-clients-user": "cn", "cluster-node-timeout": 15_000}
    login = {"ssl": True, "ssl_ca_certs": str(ca), "ssl_certfile": str(cert), "ssl_keyfile": str(key)}
    with (
        Cluster(shards=2, replicas=0, tls=Tls(ca, cert, key), config=config, node_config=ports) as pair,
        redis.Redis("127.0.0.1", ports[0]["cluster-proxy-tls-port"], **login) as client,
    ):
        wait_until(client.ping, not_yet=redis.ConnectionError)
        assert client.pipeline().incr("a").incr("b").execute() == [1, 1]
        assert pair.nodes[1].call("CLUSTER", "SHARED")[-2:] == [b"bus", b"off"]


def test_a_challenge_alone_grants_nothing():
    with Cluster(shards=1, replicas=0, config={"requirepass": "secret"}) as cluster:
        address = ("127.0.0.1", cluster.nodes[0].port)
        with socket.create_connection(address, 60) as stranger, stranger.makefile("rb") as replies:
            stranger.sendall(b"HELLO 2 SHOAL-LINKS\r\nGET key\r\n")
            assert replies.readline().startswith(b"+SHOAL-LINKS ")
            assert replies.readline().startswith(b"-NOAUTH")


@pytest.mark.cache_mode
@pytest.mark.parametrize("peer", ["redis-server", "valkey-9/valkey-server"])
def test_another_server_gets_a_connection_with_the_password(free_port, peer):
    port, value = free_port(), bytes(1 << 20)
    config = {"requirepass": "secret", "cluster-node-timeout": 15_000}
    with Cluster(shards=1, replicas=0, server=program(peer), config=config) as cluster:
        own = {"cluster-proxy-port": port, "cluster-bus-port-protected-mode": "no"}
        cluster.join(cluster.start_node(server="shoal", config=own))
        with redis.Redis(port=port, password="secret") as client:
            assert wait_until(lambda: client.set("key", value), not_yet=redis.ConnectionError)
            pipeline = client.pipeline(transaction=False)
            for _ in range(20):
                pipeline.get("key").set("other", value)
            assert pipeline.execute() == [value, True] * 20
        wait_until(lambda: b"shoal-proxy" not in cluster.nodes[0].call("CLIENT", "LIST"), "the link has gone")


def client_tls(certificates):
    files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "client.crt", "ssl_keyfile": "client.key"}
    return {"ssl": True} | {name: str(certificates / file) for name, file in files.items()}


def test_clients_and_links_use_tls(free_port, tls_arguments, certificates):
    ports = [{"tls-port": free_port(), "cluster-proxy-tls-port": free_port()} for _ in range(2)]
    config = {
        "tls-replication": "yes",
        "requirepass": "secret",
        "masterauth": "",
        "cluster-node-timeout": 15_000,
    }
    config.update(zip(tls_arguments[::2], tls_arguments[1::2], strict=True))
    with (
        Cluster(shards=2, replicas=0, config=config, node_config=ports) as pair,
        redis.Redis(
            "127.0.0.1", ports[0]["cluster-proxy-tls-port"], password="secret", **client_tls(certificates)
        ) as client,
    ):
        value = b"x" * 3_000_000
        assert wait_until(lambda: client.mset({"a": value, "b": 2}), not_yet=redis.ConnectionError)
        assert [client.get("a"), client.get("b")] == [value, b"2"]
        assert client.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TEXT") == b"OK"
        assert [client.hset(key, "t", "x") for key in ("{a}", "{b}")] == [1, 1]
        assert client.execute_command("FT.DROPINDEX", "i", "DD") == b"OK"
        assert client.exists("{a}", "{b}") == 0
        clients = pair.nodes[1].call("CLIENT", "LIST")
    links = [line for line in clients.splitlines() if b"name=shoal-proxy" in line]
    assert links
    assert all(b"laddr=127.0.0.1:%d " % ports[1]["tls-port"] in line for line in links)


def test_a_transaction_opens_a_tls_link(free_port, tls_arguments, certificates):
    """Its task is a compiled coroutine, and only TLS makes it take one of trio's locks."""
    ports = [{"tls-port": free_port(), "cluster-proxy-tls-port": free_port()} for _ in range(2)]
    config = {"tls-replication": "yes", "cluster-node-timeout": 15_000}
    config.update(zip(tls_arguments[::2], tls_arguments[1::2], strict=True))
    with (
        Cluster(shards=2, replicas=0, config=config, node_config=ports),
        redis.Redis("127.0.0.1", ports[0]["cluster-proxy-tls-port"], **client_tls(certificates)) as client,
    ):
        wait_until(client.ping, not_yet=redis.ConnectionError)
        assert client.pipeline().incr("a").incr("b").execute() == [1, 1]


def test_a_node_takes_connections_only_while_it_knows_a_cluster():
    with Cluster(shards=2, replicas=0, proxy=True, joined=False) as pair:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", pair.proxy_port))
        pair.form(pair.nodes[0])
        for count in range(1, 21):
            with redis.Redis(port=pair.proxy_port) as client:
                assert wait_until(lambda: client.incr("k"), not_yet=redis.ConnectionError) == count


def test_a_port_that_cannot_be_used_stops_the_start(starter, free_port):
    taken = starter.start_ready().port
    for options, why in (
        (("--cluster-enabled", "yes", "--cluster-proxy-port", str(taken)), "Address already in use"),
        (("--cluster-proxy-port", str(free_port())), "cluster-proxy-port needs cluster-enabled yes"),
    ):
        node = starter.start(*options)
        assert node.exit_status() == 1
        assert why in node.logged()
