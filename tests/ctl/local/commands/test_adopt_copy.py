"""Copies of a local cluster's directory: no verb touches the original, and `adopt-copy` makes a cluster."""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis.cluster import RedisCluster

from ctl.core.plan.proxy import PORT
from ctl.local.execute import cluster as local
from programs import program
from shoal.testing.forks import Fork
from small_clusters import Create, send
from waiting import wait_until

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def original(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    """Four nodes that run, with a hundred keys that are on disk. No slow start causes a failover."""
    shared_ctl("create", "--nodes", "4", "--base-port", str(free_run(4)), "--timeout", "120")
    shared_ctl("voters", "--primaries", "--yes")
    with RedisCluster(host="127.0.0.1", port=shared_ctl.cluster.nodes[0].port) as client:
        for number in range(100):
            client.set(f"key:{number}", number)
    shared_ctl("call", "SAVE")
    shared_ctl("call", "CLUSTER", "SAVECONFIG")
    return shared_ctl


@pytest.fixture
def copy(original: Any, tmp_path: Path) -> Iterator[Any]:
    """`ctl` for a copy of its directory."""
    directory = tmp_path / "copy"
    shutil.copytree(original.directory, directory, ignore=shutil.ignore_patterns("*.tmp", "temp-*"))
    copy = type(original)(directory)
    yield copy
    if local.load(directory) is not None:
        copy("destroy", "--yes", "--timeout", "0.5")


def addresses_by_id(cluster: Any) -> dict[str, str]:
    """Address by id, as the nodes know each other."""
    return {node["id"]: node["address"] for node in cluster.json("status")["nodes"]}


def health(cluster: Any, addr: str) -> set[str]:
    """Of the nodes at some addresses; `none` where none answers."""
    document = cluster.json("status", "--addr", addr, status=None)
    return {node["health"] for node in document["nodes"]} if "nodes" in document else {"none"}


def said(original: Any) -> set[str]:
    """What the nodes have warned of."""
    logs = [original.cluster.log_path(node).read_text() for node in original.cluster.nodes]
    return {line for log in logs for line in log.splitlines() if " # " in line}


@pytest.mark.parametrize("verb", ["start", "stop", "status", "check", "logs"])
def test_a_copy_is_refused_by_verbs_that_would_reach_the_original(
    original: Any, copy: Any, verb: str
) -> None:
    text = copy(verb, status=1)
    assert f"{copy.directory} is a copy of {original.directory}" in text
    assert f"`ctl cluster adopt-copy --dir {copy.directory}`" in text
    assert len(original.cluster.running) == 4


def test_destroying_a_copy_leaves_the_original(original: Any, copy: Any) -> None:
    copy("destroy", "--yes")
    assert not copy.directory.exists()
    assert len(original.cluster.running) == 4
    assert original.json("status")["state"] == "ok"


def test_an_adopted_copy_is_a_cluster_of_its_own(
    original: Any, copy: Any, free_run: Callable[[int], int]
) -> None:
    warned, before = said(original), addresses_by_id(original)
    ids = set(before)
    with copy.cluster.conf_path(copy.cluster.nodes[0]).open("a", encoding="latin-1") as conf:
        conf.write("# für uns\n")
    adopted = copy.json("adopt-copy", "--base-port", str(free_run(4)), "--yes")["adopted"]
    assert {node["former_id"] for node in adopted} == ids
    copy("start", "--timeout", "120")
    document = copy.json("status")
    assert document["state"] == "ok"
    assert {node["id"] for node in document["nodes"]} == {node["id"] for node in adopted}
    assert not ids & {node["id"] for node in adopted}
    with RedisCluster(host="127.0.0.1", port=copy.cluster.nodes[0].port) as client:
        assert [client.get(f"key:{number}") for number in range(100)] == [b"%d" % n for n in range(100)]
        client.set("key:0", "staging")
    with RedisCluster(host="127.0.0.1", port=original.cluster.nodes[0].port) as client:
        assert client.get("key:0") == b"0"
    assert addresses_by_id(original) == before
    assert said(original) == warned
    copy("stop")
    assert len(original.cluster.running) == 4


def test_without_a_port_free_ones_are_found(original: Any, copy: Any) -> None:
    copy("adopt-copy", "--yes")
    ports = {node.port for node in original.cluster.nodes}
    assert not ports & {node.port for node in copy.cluster.nodes}


def test_nodes_that_run_are_not_adopted(original: Any, copy: Any) -> None:
    said = original("adopt-copy", "--yes", status=1).replace("\n     ", ". ")
    assert f"nodes are running in {original.directory}. Stop them first" in said
    folder = original.cluster.node_directory(original.cluster.nodes[0])
    assert "a running node uses" in original("adopt-copy", str(folder), "--yes", status=1)


@pytest.mark.needs("redis-8/redis-server")
def test_a_copy_leaves_the_socket_to_its_original(ctl: Any, create: Create, tmp_path: Path) -> None:
    create(1, 0, f"--node-option=unixsocket={tmp_path}/s")
    ctl("stop")
    copy = type(ctl)(shutil.copytree(ctl.directory, tmp_path / "copy"))
    try:
        assert "stopped original" in copy("adopt-copy", "--yes")
        copy("adopt-copy", "--yes", "--base-port", str(ctl.cluster.nodes[0].port + 1))
        copy("start")
        assert send(copy.cluster.nodes[0].port, "CONFIG GET unixsocket") == ["unixsocket", ""]
    finally:
        copy("destroy", "--yes")


def test_a_running_redis_is_not_adopted(ctl: Any, create: Create, tmp_path: Path) -> None:
    folder = ctl.directory / str(create(1, 0, "--server", program("redis-8/redis-server")))
    assert "a running node uses" in ctl("adopt-copy", str(folder), "--yes", status=1)
    ctl("adopt-copy", str(shutil.copy(folder / "nodes.conf", tmp_path)), "--yes")


def test_a_folder_that_is_missing_is_named_before_anything_changes(copy: Any) -> None:
    first, *_, last = copy.cluster.nodes
    shutil.rmtree(copy.cluster.node_directory(last))
    files = copy.cluster.node_directory(first) / "nodes.conf"
    before = files.read_bytes()
    assert f"there is no {copy.directory}/{last.port}/nodes.conf" in copy("adopt-copy", "--yes", status=1)
    assert files.read_bytes() == before


@pytest.mark.slow
def test_directories_of_unmanaged_nodes_are_adopted(
    original: Any, copy: Any, free_run: Callable[[int], int], fork_node: Callable[..., Fork]
) -> None:
    """They know each other, and not where they are, until `fix` introduces them."""
    warned = said(original)
    folders = [copy.cluster.node_directory(node) for node in copy.cluster.nodes]
    for some in (folders[:1], folders[1:]):  # as if on two machines
        copy("adopt-copy", *map(str, some), "--name", "staging", "--yes")
    first = free_run(len(folders))
    started = []
    try:
        for port, folder in enumerate(folders, first):
            options = f"--port {port} --bind 127.0.0.1 --cluster-enabled yes".split()
            with (folder / "node.log").open("wb") as log:
                started.append(
                    fork_node([*options, "--dir", str(folder)], output=log.fileno(), directory=folder)
                )
        addr = ",".join(f"127.0.0.1:{port}" for port in range(first, first + len(folders)))
        wait_until(lambda: health(copy, addr).isdisjoint(("unreachable", "none")), "all answer")
        wait_until(
            lambda: copy("call", "--addr", addr, "PING", status=None).count("PONG") == 4, "all have loaded"
        )
        copy("fix", "--addr", addr, "--yes")
        wait_until(lambda: health(copy, addr) == {"ok"}, "they are a cluster")
        with RedisCluster(host="127.0.0.1", port=first) as client:
            assert client.get("key:7") == b"7"
    finally:
        for node in started:
            node.kill()
            node.wait()
    assert said(original) == warned


def test_a_copy_shares_no_files_through_added_directives(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path
) -> None:
    port, source = free_run(2), type(ctl)(tmp_path / "source")
    source("create", "--nodes=1", "--replicas=0", f"--base-port={port}")
    source("stop")
    (users := tmp_path / "users.acl").write_text("user bob on >secret\n")
    (common := tmp_path / "common.conf").write_text(f"aclfile {users}\n")
    conf = Path(str(port), "node.conf")
    text = f"{(source.directory / conf).read_text()}\ninclude {common}\n"
    (source.directory / conf).write_text(f"{text}dir {tmp_path}\n")
    shutil.copytree(source.directory, ctl.directory)
    adopt = ("adopt-copy", f"--base-port={port + 1}", "--yes")
    assert "is shared with the original" in ctl(*adopt, status=1)
    (ctl.directory / conf).write_text(text)
    ctl(*adopt)
    ctl("start")
    assert "bob" in ctl("call", "ACL", "USERS")
    ctl("call", "ACL", "DELUSER", "bob")
    ctl("call", "ACL", "SAVE")
    assert "user bob " in users.read_text()


@pytest.mark.parametrize("path_is", [pytest.param("relative", marks=pytest.mark.slow), "absolute"])
def test_a_copy_overrides_an_included_proxy_port_and_nodes_file(
    ctl: Any, free_run: Callable[[int], int], tmp_path: Path, path_is: str
) -> None:
    port, source = free_run(4), type(ctl)(tmp_path / "source")
    source("create", "--nodes=1", "--replicas=0", f"--base-port={port}")
    source("stop")
    home = source.directory / str(port)
    members = (home / "nodes.conf").rename(home / "members.conf")
    before, name = members.read_text(), members if path_is == "absolute" else members.name
    (common := tmp_path / "common.conf").write_text(f"{PORT} {port + 2}\ncluster-config-file {name}\n")
    with (home / "node.conf").open("a") as conf:
        conf.write(f"include {common}\n")
    shutil.copytree(source.directory, ctl.directory)
    ctl("adopt-copy", f"--base-port={port + 1}", "--yes")
    ctl("start")
    assert send(port + 1, "CLUSTER MYID") not in before
    assert str(port + 3) in ctl("call", "CONFIG", "GET", PORT)
    assert members.read_text() == before
