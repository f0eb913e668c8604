"""`ctl sentinel …` on real servers and sentinels: ours, and those of redis-server."""

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisError

from ctl.core.execute.connect.fleet import Credentials
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from programs import program
from shoal.testing import Node
from waiting import wait_until
from watching import DOWN_AFTER_MS, NAME, kill_primary, primary_client, problems

pytestmark = pytest.mark.costly


def ports_of(free_run: Callable[[int], int]) -> list[str]:
    """For three servers and three sentinels."""
    return [
        "--base-port",
        str(free_run(3)),
        "--sentinel-port",
        str(free_run(3)),
        "--down-after",
        str(DOWN_AFTER_MS),
    ]


def addresses(document: Any, kind: str) -> list[tuple[str, int]]:
    return [(host, int(port)) for host, port in (each["address"].split(":") for each in document[kind])]


def has_candidate(sentinel: Redis) -> bool:
    """Once the primary is down, a sentinel promotes only a replica that has reported in the last seconds."""
    return sentinel.sentinel_master(NAME)["is_sdown"] and all(
        each["info-refresh"] < 1000 for each in sentinel.sentinel_slaves(NAME)
    )


@pytest.fixture(params=["shoal", pytest.param("redis", marks=pytest.mark.slow)])
def server(request: pytest.FixtureRequest) -> list[str]:
    return ["--server", request.getfixturevalue("redis_server_path")] if request.param == "redis" else []


@pytest.mark.guarantee
def test_create_and_destroy(watched: Any, free_run: Callable[[int], int], server: list[str]) -> None:
    """With a password that clients, replicas and sentinels need; a primary that dies is replaced."""
    # redis-server 7.0 rewrites sentinel.conf without quotes, and cannot read such a password again.
    password = "secret" if server else 'two "words"'
    made = watched.json("create", *ports_of(free_run), *server, "--password", password, "--", "--hz", "20")
    assert (made["state"], made["quorum"], made["directory"]) == ("ok", 2, str(watched.directory))
    assert [each["role"] for each in made["servers"]] == ["primary", "replica", "replica"]
    assert {each["link"] for each in made["servers"][1:]} == {"up"}
    assert {each["known_sentinels"] for each in made["sentinels"]} == {3}
    with Redis(port=addresses(made, "servers")[0][1], password=password, decode_responses=True) as node:
        assert node.config_get("hz") == {"hz": "20"}

    # A client finds the primary, and after its end the next one.
    sentinels = [port for _, port in addresses(made, "sentinels")]
    with primary_client(sentinels, password) as client:
        client.set("greeting", "hello")
        wait_until(lambda: client.wait(2, 100) == 2, "the replicas have the key")
    primary = watched.cluster.servers[0]
    kill_primary(watched, sentinels, password)
    with primary_client(sentinels, password) as client:
        assert client.get("greeting") == b"hello"

    assert not watched.json("check", status=1)["ok"]
    started = watched.json("start")
    assert started["started"] == [f"127.0.0.1:{primary.port}"]
    assert started["primary"] != f"127.0.0.1:{primary.port}"
    assert {each["link"] for each in started["servers"][1:]} == {"up"}

    # All stop and start again, and nobody has taken over meanwhile.
    assert len(watched.json("stop")["stopped"]) == 6
    assert "connection refused" in watched("status", status=3)
    assert watched.json("start")["primary"] == started["primary"]
    assert "Add --yes" in watched("destroy", status=2)
    assert "6 nodes removed" in watched("destroy", "--yes")
    assert not watched.directory.exists()


def test_a_manual_failover_reports_how_long_writes_waited(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    made = watched.json("create", *ports_of(free_run))
    assert "so this is a cache" in made["notes"][-1]
    document = watched.json("failover")
    assert (document["in_place_of"], document["risks"]) == (made["primary"], [])
    assert document["promoted"] in [each["address"] for each in made["servers"][1:]]
    assert 0 < document["writes_refused_ms"] < DOWN_AFTER_MS
    assert watched.json("status")["primary"] == document["promoted"]

    # One sentinel and no primary are left: nobody can agree, and the operator's command is enough.
    dead, *gone = (each["address"] for each in (watched.json("status")["servers"][0], *made["sentinels"][1:]))
    watched("stop", *gone)
    watched("stop", dead)
    assert problems(watched)["no-primary"] == "ctl sentinel failover"
    with Redis(*addresses(made, "sentinels")[0]) as sentinel:
        wait_until(lambda: has_candidate(sentinel), "the replicas have reported")
    document = watched.json("failover")
    assert document["in_place_of"] == dead
    assert "cannot hand over" in document["risks"][0]
    assert watched.json("start", gone[0])["state"] == "ok"
    watched("start")
    assert "already holds a primary with sentinels (6 of its 6 nodes running)" in watched("create", status=1)


def test_invalid_options_are_rejected_before_anything_starts(
    watched: Any, start_redis: Callable[..., Any], tmp_path: Path
) -> None:
    for args, said in (
        (["--sentinels", "2", "--quorum", "3"], "a quorum of 3 cannot be reached by 2 sentinels"),
        (["--name", "my master"], "is invalid"),
        (["--base-port", "11000", "--sentinel-port", "11001"], "other ports with --base-port"),
        (["--user", "bob"], "--user is for servers that are already running"),
        (["--host", "0.0.0.0"], "is not an address that others can use"),
        (["--node-option", "replicaof=1.2.3.4 5"], "is set by create itself"),
        (["--server", "no-such-program"], "no such program"),
    ):
        assert said in watched("create", *args, status=2)
    assert not watched.directory.exists()
    assert "no sentinels in" in watched("status", status=2)
    address = start_redis().address
    assert f"{address} is not a sentinel" in watched("status", address, status=2)
    assert "connection refused" in watched("status", "--addr", "127.0.0.1:1", status=3)


@pytest.fixture
def record(watched: Any, free_port: Callable[[], int]) -> Path:
    """The directory of a record of sentinels, without any process."""
    nodes = (LocalNode(free_port()), LocalNode(free_port(), is_sentinel=True))
    cluster = LocalCluster(
        watched.directory, "127.0.0.1", ("true",), nodes, "ready", True, Credentials(), "mymaster"
    )
    local.lay_out(cluster, lambda node: f"port {node.port}\n")
    return watched.directory


def test_verbs_of_clusters_and_of_sentinels_do_not_mix(ctl: Any, record: Path) -> None:
    assert "holds a primary with sentinels, not a cluster" in ctl("status", "--dir", str(record), status=2)
    said = ctl("create", "--dir", str(record), status=1)
    assert f"`ctl sentinel start --dir {record}` starts it, `ctl sentinel destroy --dir {record}`" in said


@pytest.fixture
def lonely_sentinel(redis_server_path: str, free_port: Callable[[], int], tmp_path: Path) -> Iterator[str]:
    """A sentinel of redis-server that watches nobody."""
    port = free_port()
    path = tmp_path / "lonely.conf"
    path.write_text(f'port {port}\nbind 127.0.0.1\ndir "{tmp_path}"\n')
    process = subprocess.Popen([redis_server_path, str(path), "--sentinel"], stdout=subprocess.DEVNULL)
    yield f"127.0.0.1:{port}"
    process.kill()
    process.wait()


@pytest.mark.slow
def test_replicas_and_sentinels_are_added_and_removed(
    watched: Any, free_run: Callable[[int], int], start_redis: Callable[..., Any], lonely_sentinel: str
) -> None:
    """Of this machine and others, of Shoal and Redis: a mixed set is one deployment."""
    made = watched.json("create", *ports_of(free_run), "--replicas", "1")
    primary, replica = (each["address"] for each in made["servers"])
    stranger = start_redis()
    with Redis(port=stranger.port) as server:
        server.set("precious", 1)
        assert "holds 1 key, which it would lose" in watched("add", stranger.address, "--yes", status=1)
        server.flushall()
    assert "Add --yes" in watched("add", stranger.address, status=2)
    already = watched("add", primary, "--yes")
    assert already == f"nothing to do: {primary} is already one of the servers\n"
    assert watched.json("add", primary, "--yes")["added"] is None
    sentinel = made["sentinels"][0]["address"]
    already = watched("add", sentinel, "--sentinel", "--yes")
    assert already == f"nothing to do: {sentinel} already watches mymaster\n"
    with_it = watched.json("add", stranger.address, "--yes")
    assert {each["address"] for each in with_it["servers"]} == {primary, replica, stranger.address}

    grown = watched.json("add", lonely_sentinel, "--sentinel", "--yes")
    assert {each["known_sentinels"] for each in grown["sentinels"]} == {4}
    assert {each["known_replicas"] for each in grown["sentinels"]} == {2}

    assert "is the primary" in watched("remove", primary, "--yes", status=1)
    assert "is still running" in watched("remove", stranger.address, "--yes", status=1)
    assert "no server or sentinel 1" in watched("remove", "1", "--yes", status=2)
    left = watched.json("remove", replica, "--yes")
    assert [each["address"] for each in left["servers"]] == [primary, stranger.address]
    assert {each["known_replicas"] for each in left["sentinels"]} == {1}
    assert not (watched.directory / replica.rpartition(":")[2]).exists()


def test_a_new_replica_and_a_new_sentinel_are_started(watched: Any, free_run: Callable[[int], int]) -> None:
    options = ["--replicas", "0", "--sentinels", "1", "--password", "secret"]
    watched("create", *ports_of(free_run), *options)
    assert set(problems(watched)) == {"no-replica", "few-sentinels"}
    replica = watched.json("add")["added"]
    assert len(watched.json("add", "--sentinel")["sentinels"]) == 2
    document = watched.json("failover")
    assert document["promoted"] == replica
    assert len(watched.cluster.nodes) == 4

    watched("stop")
    assert "no sentinel watches them" in watched("start", replica, status=1)


def test_doctor_skips_cluster_checks(watched: Any, ctl: Any, free_run: Callable[[int], int]) -> None:
    """And an import into one sees that sentinels watch the source."""
    made = watched.json("create", *ports_of(free_run))
    ctl("create", "--nodes", "1", "--replicas", "0", "--base-port", str(free_run(1)))
    plan = ctl.json("import", made["primary"], "--cutover", "--dry-run")
    assert "Sentinels watch the source" in " ".join(plan["risks"])
    found = watched.json("doctor", status=1)
    codes = {each["code"] for each in found["findings"]}
    assert codes >= {"no-password", "no-maxmemory", "one-host"}
    assert "full-coverage" not in codes
    assert "ctl cluster" not in str(found["findings"])


@pytest.mark.slow
def test_a_failover_fails_if_the_new_primary_accepts_no_write(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    made = watched.json("create", *ports_of(free_run), "--replicas=1", "--sentinels=1")
    with Redis(port=addresses(made, "servers")[1][1]) as replica:
        replica.config_set("min-replicas-to-write", "9")
    watched("failover", "--timeout=5", status=1)


@pytest.mark.slow
def test_a_replica_that_has_not_synced_is_promoted_only_after_a_confirmation(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    made = watched.json("create", *ports_of(free_run), "--replicas=1", "--sentinels=1")
    primary, replica = (each["address"] for each in made["servers"])
    watched("stop")
    cluster = watched.cluster
    local.launch(cluster, [node for node in cluster.nodes if str(cluster.address(node)) != primary])

    def is_seen(sentinel: Redis) -> bool:
        [seen] = sentinel.sentinel_slaves(NAME)
        return seen["runid"] and seen["flags"] == "slave" and has_candidate(sentinel)

    with Redis(*addresses(made, "sentinels")[0]) as sentinel:
        wait_until(lambda: is_seen(sentinel), "the replica has reported", not_yet=RedisError)
        assert f"{replica} has not synced" in watched("failover", status=2)
        assert problems(watched)["no-primary"].startswith(f"Start {primary} again")
        wait_until(lambda: is_seen(sentinel), "the replica has reported")
    document = watched.json("failover", "--yes")
    assert document["promoted"] == replica
    assert f"{replica} has not synced" in " ".join(document["risks"])


def test_a_failover_warns_if_the_primary_refuses_to_hand_over(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    made = watched.json("create", *ports_of(free_run), "--replicas=1", "--sentinels=1")
    with Redis(*addresses(made, "servers")[0]) as primary:
        primary.execute_command("ACL SETUSER", "default", "-failover")
    assert "writes may be lost" in watched("failover", status=1)


def test_a_removal_needs_every_sentinel(watched: Any, free_run: Callable[[int], int]) -> None:
    made = watched.json("create", *ports_of(free_run), "--replicas=1", "--sentinels=2", "--quorum=1")
    stopped, replica = made["sentinels"][1]["address"], made["servers"][1]["address"]
    watched("stop", stopped)
    assert f"{stopped} does not answer" in watched("remove", replica, "--yes", status=3)
    watched("remove", stopped, "--yes")
    assert len(watched.json("remove", replica, "--yes")["servers"]) == 1


@pytest.mark.slow
def test_no_node_joins_that_other_sentinels_know(watched: Any, free_run: Callable[[int], int]) -> None:
    other = type(watched)(watched.directory.with_name("other"), "sentinel")
    shape = ("--replicas=0", "--quorum=1", "--down-after=120000")
    watched("create", *ports_of(free_run), *shape, "--sentinels=1")
    theirs = other.json("create", *ports_of(free_run), *shape, "--sentinels=2")
    try:
        server, sentinel = (theirs[kind][0]["address"] for kind in ("servers", "sentinels"))
        assert "another deployment" in watched("add", server, "--yes", status=1)
        with Redis(*addresses(theirs, "sentinels")[0]) as client:
            client.sentinel_remove(NAME)
        assert "another deployment" in watched("add", sentinel, "--sentinel", "--yes", status=1)
    finally:
        other("destroy", "--yes")


@pytest.mark.slow
@pytest.mark.parametrize("server", ["shoal", pytest.param("redis-server", marks=pytest.mark.slow)])
def test_no_local_node_takes_a_port_that_other_sentinels_know(
    watched: Any, free_run: Callable[[int], int], monkeypatch: pytest.MonkeyPatch, server: str
) -> None:
    monkeypatch.setattr("ctl.sentinel.execute.strangers.LISTEN_S", 3)
    other, port = type(watched)(watched.directory.with_name("other"), "sentinel"), free_run(4)
    shape = ("--quorum=1", "--sentinels=1", "--down-after=120000")
    theirs = (
        "--server",
        server if server == "shoal" else program(server),
        "--password=secret",
        "--replicas=0",
    )
    other("create", f"--base-port={port + 1}", f"--sentinel-port={port + 2}", *shape, *theirs)
    try:
        other("stop", str(port + 1))
        create = ("create", f"--base-port={port}", f"--sentinel-port={port + 3}", *shape)
        assert "another deployment" in watched(*create, "--replicas=1", status=1)
        watched(*create, "--replicas=0")
        assert "another deployment" in watched("add", "--yes", status=1)
    finally:
        other("destroy", "--yes")


def test_no_server_joins_that_is_watched_under_another_name(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    made = watched.json("create", *ports_of(free_run), "--replicas=0", "--quorum=1", "--sentinels=1")
    with Node() as node, Redis(*addresses(made, "sentinels")[0]) as client:
        client.sentinel_monitor("other", "127.0.0.1", node.port, 1)
        wait_until(lambda: b"-cmd " in node.call("CLIENT", "LIST"), "the sentinel has connected")
        assert "another name" in watched("add", node.address, "--yes", status=1)
