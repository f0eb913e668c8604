"""`create --proxy-port`: a local cluster has that port to itself, and keeps it."""

import shutil
import socket
from collections.abc import Callable
from typing import Any

from redis import Redis


def test_the_port_is_named_kept_and_never_shared_with_another_cluster(
    ctl: Any, free_run: Callable[[int], int]
) -> None:
    base = free_run(5)
    port = base + 4
    shape = ("--nodes", "1", "--replicas", "0", "--base-port", str(base))
    assert "is a port of a node" in ctl("create", *shape, "--proxy-port", str(base), status=2)
    with socket.create_server(("127.0.0.1", port)):
        assert f"proxy port {port} is in use" in ctl("create", *shape, "--proxy-port", str(port), status=1)
    line = f"one address: redis://127.0.0.1:{port} · /0 is sharded, /1 to /15 are unsharded"
    created = ctl("create", *shape, "--proxy-port", str(port))
    assert line in created
    url = f"redis://127.0.0.1:{port}"
    assert f"ctl shell\nCaches:         {url}\nQueues, locks:  {url}/1\n" in created
    assert "no proxy port 1" in ctl("create", *shape, "--proxy-port", "1", "--if-missing", status=1)
    assert "one address" in ctl("status", "--addr", f"127.0.0.1:{port}")

    ctl("stop")
    with socket.create_server(("127.0.0.1", port)):
        assert "not by this cluster" in ctl("start", status=1)
    assert line in ctl("start")

    copy = ctl.directory.with_name("copy")
    shutil.copytree(ctl.directory, copy, ignore=shutil.ignore_patterns("*.tmp"))
    ctl("adopt-copy", "--dir", str(copy), "--base-port", str(base + 3), "--yes")
    assert f"cluster-proxy-port {port}\n" not in (copy / str(base + 3) / "node.conf").read_text()

    ctl("add-node", "--yes")
    status = ctl.json("status")
    assert status["proxy_urls"] == [f"redis://127.0.0.1:{port}"]
    assert status["unsharded_databases"][0] == {"db": 1, "slot": 9842}
    with Redis(port=ctl.cluster.nodes[1].port) as added:
        assert added.info("cluster")["cluster_proxy_port"] == port


def test_it_needs_shoal_nodes(ctl: Any) -> None:
    assert "needs Shoal nodes" in ctl("create", "--proxy-port", "7379", "--server", "valkey-server", status=2)
