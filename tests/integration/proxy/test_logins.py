"""A proxy port with passwords, users and TLS, and how it is shared."""

from __future__ import annotations

import socket

import pytest
import redis

from shoal.testing import Cluster
from waiting import wait_until


def test_every_node_applies_the_clients_own_permissions(start_cluster):
    cluster = start_cluster()
    for number, admin in enumerate(cluster.admins):
        keys = "~*" if number == 0 else "~{c}open*"
        assert admin.ask("ACL", "SETUSER", "app", "on", ">secret", keys, "+get", "+set", "+eval") == b"OK"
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


def test_a_password_that_another_node_refuses_ends_the_connection(start_cluster):
    cluster = start_cluster()
    assert cluster.admins[0].ask("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all") == b"OK"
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


def test_clients_and_links_use_tls(free_port, tls_arguments, certificates):
    ports = [{"tls-port": free_port(), "cluster-proxy-tls-port": free_port()} for _ in range(2)]
    config = {
        "tls-replication": "yes",
        "requirepass": "secret",
        "masterauth": "",
        "cluster-node-timeout": 15_000,
    }
    config.update(zip(tls_arguments[::2], tls_arguments[1::2], strict=True))
    files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "client.crt", "ssl_keyfile": "client.key"}
    tls = {name: str(certificates / file) for name, file in files.items()}
    with (
        Cluster(shards=2, replicas=0, config=config, node_config=ports) as pair,
        redis.Redis(
            "127.0.0.1", ports[0]["cluster-proxy-tls-port"], password="secret", ssl=True, **tls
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
