"""A cluster whose nodes are all at `maxclients`, with more applications waiting to connect."""

import socket
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from connections import redis_client
from ctl.cli import cli
from seeded import slow_after
from shoal.testing import Cluster, Error, Tls
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.mark.slow
@pytest.mark.parametrize("is_secured", slow_after(1, [True, False]), ids=["TLS and a password", "plain"])
def test_members_and_ctl_still_connect(
    new_cluster: Callable[..., Cluster], certificates: Path, is_secured: bool
) -> None:
    tls = Tls(certificates / "ca.crt", certificates / "node.crt", certificates / "node.key")
    files = {"ssl_ca_certs": tls.ca_cert, "ssl_certfile": tls.cert, "ssl_keyfile": tls.key}
    login = {"ssl": True, "password": "pw", **files} if is_secured else {}
    config = {"requirepass": "pw", "masterauth": "pw"} if is_secured else {}
    cluster = new_cluster(2, config, replicas=2, voters=True, proxy=True, tls=tls if is_secured else None)
    primary, other = cluster.primary_of("b"), cluster.primary_of("a")

    def ctl(*arguments: object) -> None:
        result = CliRunner().invoke(cli, ["cluster", *map(str, arguments), "--dir", str(cluster.directory)])
        assert result.exit_code == 0, result.output

    with ExitStack() as stack:
        proxied = stack.enter_context(redis.Redis(primary.host, cluster.proxy_port, **login))
        assert proxied.client_setname("proxied")
        assert primary.call("SET", "b", 1) == b"OK"
        assert primary.call("SET", "f", 2) == b"OK"
        assert primary.call("WAIT", 2, 0) == 2
        for node in cluster.nodes:
            stack.enter_context(redis_client(node, **login)).config_set("maxclients", 1)
            for _ in range(70):
                stack.enter_context(socket.create_connection((node.host, node.port)))
            with pytest.raises(redis.ConnectionError, match="max number of clients reached"):
                redis_client(node, **login).ping()

        replicas = cluster.replicas_of("b")
        primary = next(node for node in replicas if b"name=proxied" not in node.call("CLIENT", "LIST"))
        ctl("failover", primary.address, "--yes")
        cluster.settle()
        primary.kill()
        cluster.settle()
        successor = cluster.primary_of("b")
        wait_until(lambda: b"state=online" in successor.call("INFO", "replication"), not_yet=Error)
        assert proxied.mget("a", "b") == [None, b"1"]
        primary.restart()
        cluster.settle()

        for key, options in (("b", []), ("f", ["--no-atomic"])):
            ctl("reshard", "--slot", cluster.slot_of(key), "--to", other.address, "--yes", *options)
        assert (other.call("GET", "b"), other.call("GET", "f")) == (b"1", b"2")
        ctl("set-config", "maxclients", 100, "--yes")
        assert stack.enter_context(redis_client(successor, **login)).ping()
