"""A cluster of real processes, made by ctl, used by the tools people have."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

from gossip.slots import key_slot
from programs import program
from shoal.testing.forks import Fork
from waiting import PACE_S, freeze, wait_until

NODE_TIMEOUT_MS = 1500


class LocalCluster:
    """A cluster in a directory of its own, driven by ctl."""

    def __init__(self, directory: Path, ctl: Callable[..., str]) -> None:
        self.directory = directory
        self.ports: list[int] = []
        self._ctl = ctl

    def ctl(self, *args: str) -> str:
        return self._ctl(*args, "--dir", str(self.directory))

    def create(self, base_port: int, *args: str) -> None:
        option = f"cluster-node-timeout={NODE_TIMEOUT_MS}"
        made = self.ctl(
            "create", "--yes", "--json", "--base-port", str(base_port), "--node-option", option, *args
        )
        self.ports = [int(node["address"].rsplit(":", 1)[1]) for node in json.loads(made)["nodes"]]

    def node(self, port: int) -> redis.Redis:
        return redis.Redis(port=port, decode_responses=True, socket_timeout=60, retry=Retry(NoBackoff(), 0))

    def client(self) -> RedisCluster:
        return RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", port) for port in self.ports])

    def process_of(self, port: int) -> int:
        with self.node(port) as node:
            return int(node.info("server")["process_id"])

    def owner_of(self, key: bytes) -> int:
        """The port of the primary that owns a key, as the first node sees it."""
        with self.node(self.ports[0]) as node:
            for first, last, primary, *_ in node.execute_command("CLUSTER SLOTS", NEVER_DECODE=True):
                if first <= key_slot(key) <= last:
                    return int(primary[1])
        raise AssertionError(f"nobody owns {key!r}")

    def replica_of(self, port: int) -> int:
        """The port of a replica of the node at `port`."""
        with self.node(port) as node:
            role = node.execute_command("ROLE")
        return int(role[2][0][1])

    def knows_replica(self, port: int, node_id: str) -> bool:
        """Whether the node at `port` sees `node_id` as a replica."""
        with self.node(port) as node:
            nodes = node.execute_command("CLUSTER NODES").values()
        return any(known["node_id"] == node_id and "slave" in known["flags"] for known in nodes)

    def is_linked(self, port: int) -> bool:
        """Whether the node at `port` knows all others by their names and is connected to them."""
        with self.node(port) as node:
            nodes = node.execute_command("CLUSTER NODES").values()
        named = [known for known in nodes if known["connected"] and "handshake" not in known["flags"]]
        return len(named) > len(self.ports)

    def is_agreed(self) -> bool:
        """Whether every node names the same owners and replicas, and has links to all."""
        maps = set()
        for port in self.ports:
            with self.node(port) as node:
                reported = node.execute_command("CLUSTER NODES").values()
            if not all(each["connected"] and "fail" not in each["flags"] for each in reported):
                return False
            maps.add(
                tuple(sorted((each["node_id"], each["master_id"], str(each["slots"])) for each in reported))
            )
        return len(maps) == 1

    def is_healthy(self) -> bool:
        for port in self.ports:
            try:
                with self.node(port) as node:
                    if node.cluster("INFO")["cluster_state"] != "ok":
                        return False
                    replication = node.info("replication")
                    if replication["role"] == "slave" and replication["master_link_status"] != "up":
                        return False
            except redis.RedisError:
                return False
        return True


def answers(condition: Callable[[], bool]) -> Callable[[], bool]:
    """A condition that is merely not met while the node asked gives errors."""

    def ask() -> bool:
        try:
            return condition()
        except redis.RedisError:
            return False

    return ask


def made(directory: Path, port: int, ctl: Callable[..., str]) -> Iterator[LocalCluster]:
    cluster = LocalCluster(directory / "cluster", ctl)
    cluster.create(port)
    yield cluster
    cluster.ctl("destroy", "--yes", "--timeout", "0.5")


@pytest.fixture(scope="module")
def shared(
    tmp_path_factory: pytest.TempPathFactory, free_port: Callable[[], int], ctl: Callable[..., str]
) -> Iterator[LocalCluster]:
    """For tests after which the same nodes make a healthy cluster, whoever is whose replica."""
    yield from made(tmp_path_factory.mktemp("shared"), free_port(), ctl)


@pytest.fixture
def cluster(shared: LocalCluster) -> LocalCluster:
    """The shared cluster, well and without a key."""
    wait_until(shared.is_healthy, "every node is ok and every replica linked")
    wait_until(shared.is_agreed, "every node has the same map")
    with shared.client() as client:
        client.flushall(target_nodes=RedisCluster.PRIMARIES)
    return shared


@pytest.fixture
def own_cluster(
    tmp_path: Path, free_port: Callable[[], int], ctl: Callable[..., str]
) -> Iterator[LocalCluster]:
    for cluster in made(tmp_path, free_port(), ctl):
        wait_until(cluster.is_healthy, "every node is ok and every replica linked")
        yield cluster


def fill(cluster: LocalCluster, count: int) -> dict[str, str]:
    expected = {f"key:{number}": f"value:{number}" for number in range(count)}
    with cluster.client() as client:
        pipeline = client.pipeline()
        for key, value in expected.items():
            pipeline.set(key, value)
        assert all(pipeline.execute())
    return expected


def read_all(cluster: LocalCluster, expected: dict[str, str]) -> dict[str, str]:
    with cluster.client() as client:
        pipeline = client.pipeline()
        for key in expected:
            pipeline.get(key)
        return {
            key: value.decode()
            for key, value in zip(expected, pipeline.execute(), strict=True)
            if value is not None
        }


def test_what_a_cluster_client_wrote_it_reads_and_redis_cli_finds_nothing_wrong(
    cluster: LocalCluster,
) -> None:
    expected = fill(cluster, 10_000)
    assert read_all(cluster, expected) == expected
    done = subprocess.run(
        [program("redis-cli"), "--cluster", "check", f"127.0.0.1:{cluster.ports[0]}"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    assert "[OK] 10000 keys in 3 masters." in done.stdout
    assert "[OK] All 16384 slots covered." in done.stdout
    assert cluster.ctl("check")


def test_a_killed_primary_is_replaced_with_every_key_and_comes_back_as_a_replica(
    cluster: LocalCluster,
) -> None:
    expected = fill(cluster, 10_000)
    victim = cluster.owner_of(b"key:1")
    successor = cluster.replica_of(victim)
    with cluster.node(victim) as node:
        assert node.execute_command("WAIT", 1, 5000) == 1
    os.kill(cluster.process_of(victim), signal.SIGKILL)
    with cluster.node(successor) as node:
        wait_until(answers(lambda: node.set("key:1", "value:1") is True), "the successor takes writes")
    cluster.ports.remove(victim)
    wait_until(cluster.is_healthy, "the survivors are ok")
    assert read_all(cluster, expected) == expected
    changed = fill(cluster, 2_000)
    cluster.ctl("start")
    cluster.ports.append(victim)
    wait_until(cluster.is_healthy, "the killed node is back")
    with cluster.node(victim) as node:
        assert node.execute_command("ROLE")[:3] == ["slave", "127.0.0.1", successor]
        wait_until(lambda: node.dbsize() == cluster.node(successor).dbsize(), "it holds its primary's keys")
    assert read_all(cluster, expected | changed) == expected | changed


def test_a_redis_server_joins_as_a_replica_is_promoted_and_hands_back(
    own_cluster: LocalCluster, start_redis: Callable[..., object]
) -> None:
    cluster = own_cluster
    expected = fill(cluster, 3_000)
    primary = cluster.owner_of(b"key:1")
    guest = start_redis("--cluster-enabled", "yes", "--cluster-node-timeout", str(NODE_TIMEOUT_MS))
    with cluster.node(primary) as ours, cluster.node(guest.port) as theirs:
        ours.execute_command("CLUSTER MEET", "127.0.0.1", guest.port)
        ours_id = ours.execute_command("CLUSTER MYID")
        wait_until(lambda: ours_id in str(theirs.execute_command("CLUSTER NODES")), "they met")
        wait_until(answers(lambda: bool(theirs.execute_command("CLUSTER REPLICATE", ours_id))), "it follows")
        wait_until(lambda: theirs.info("replication")["master_link_status"] == "up", "it has the data")
        wait_until(lambda: theirs.dbsize() == ours.dbsize(), "it has all the data")
        guest_id = theirs.execute_command("CLUSTER MYID")
        everyone = [*cluster.ports, guest.port]
        wait_until(lambda: all(cluster.knows_replica(port, guest_id) for port in everyone), "all know it")
        wait_until(lambda: cluster.is_linked(guest.port), "it has links to all")
        theirs.execute_command("CLUSTER FAILOVER")
        wait_until(lambda: theirs.info("replication")["role"] == "master", "redis-server is the primary")
        wait_until(lambda: ours.info("replication")["role"] == "slave", "the Shoal node follows it")
        wait_until(answers(lambda: theirs.set("key:1", "value:1") is True), "it takes writes")
        wait_until(lambda: ours.info("replication")["master_link_status"] == "up", "ours is in step")
        wait_until(cluster.is_healthy, "all agree")
        assert read_all(cluster, expected) == expected
        wait_until(lambda: all(cluster.knows_replica(port, ours_id) for port in everyone), "all know it")
        ours.execute_command("CLUSTER FAILOVER")
        wait_until(lambda: ours.info("replication")["role"] == "master", "Shoal is the primary again")
        wait_until(answers(lambda: ours.set("key:1", "value:1") is True), "it takes writes")
        wait_until(cluster.is_healthy, "all agree")
        assert read_all(cluster, expected) == expected


def test_a_graceful_failover_loses_no_write(cluster: LocalCluster) -> None:
    key = "counter"
    primary = cluster.owner_of(key.encode())
    acknowledged = 0
    stop = threading.Event()
    failures: list[BaseException] = []

    def write() -> None:
        nonlocal acknowledged
        try:
            with cluster.client() as client:
                while not stop.wait(PACE_S):
                    client.incr(key)
                    acknowledged += 1
        except BaseException as failed:  # noqa: BLE001 - handed to the test, which raises it
            failures.append(failed)

    writer = threading.Thread(target=write)
    writer.start()
    wait_until(lambda: acknowledged > 200 or bool(failures), "the writer is at work")
    successor = cluster.replica_of(primary)
    cluster.ctl("failover", f"127.0.0.1:{successor}")
    so_far = acknowledged
    wait_until(lambda: acknowledged > so_far + 200 or bool(failures), "the writer goes on")
    stop.set()
    writer.join()
    assert not failures
    with cluster.client() as client:
        assert int(client.get(key)) == acknowledged
    assert cluster.owner_of(key.encode()) == successor


def test_a_primary_that_was_stopped_acknowledges_nothing_that_waited_in_its_sockets(
    cluster: LocalCluster,
) -> None:
    key = b"parked"
    primary = cluster.owner_of(key)
    successor = cluster.replica_of(primary)
    process = cluster.process_of(primary)
    with socket.create_connection(("127.0.0.1", primary)) as parked:
        parked.sendall(b"PING\r\n")
        assert parked.recv(100) == b"+PONG\r\n"
        freeze(process)
        try:
            with cluster.node(successor) as node:
                wait_until(answers(lambda: node.set("parked", "kept") is True), "the successor was elected")
            parked.sendall(b"SET parked lost\r\n")
        finally:
            os.kill(process, signal.SIGCONT)
        reply = parked.recv(1000)
    assert reply.startswith((b"-CLUSTERDOWN", b"-MOVED")), reply
    wait_until(cluster.is_healthy, "the stopped node follows its successor")
    with cluster.client() as client:
        assert client.get("parked") == b"kept"


def test_replicas_serve_reads_to_clients_that_ask_for_it(cluster: LocalCluster) -> None:
    fill(cluster, 100)
    primary = cluster.owner_of(b"key:1")
    with cluster.node(primary) as node:
        node.execute_command("WAIT", 1, 5000)
    with cluster.node(cluster.replica_of(primary)) as node:
        with pytest.raises(redis.ResponseError, match=rf"^MOVED \d+ 127.0.0.1:{primary}$|^\d+ 127"):
            node.execute_command("GET", "key:1")
        node.execute_command("READONLY")
        assert node.execute_command("GET", "key:1") == "value:1"
        with pytest.raises(redis.ResponseError):
            node.execute_command("SET", "key:1", "x")
        node.execute_command("READWRITE")
        with pytest.raises(redis.ResponseError):
            node.execute_command("GET", "key:1")


def test_a_repeated_redirect_follows_the_directives_and_an_import(cluster: LocalCluster) -> None:
    owner, slot = cluster.owner_of(b"key:1"), key_slot(b"key:1")
    other = next(port for key in (b"a", b"b", b"c") if (port := cluster.owner_of(key)) != owner)
    with cluster.node(other) as node, cluster.node(owner) as source, node.client() as client:

        def check_redirects(address: str) -> None:
            for _ in range(2):
                with pytest.raises(redis.ResponseError, match=rf"{slot} {address}$"):
                    client.get("key:1")

        check_redirects(f"127.0.0.1:{owner}")
        node.config_set("cluster-preferred-endpoint-type", "unknown-endpoint")
        check_redirects(f":{owner}")
        node.config_set("cluster-preferred-endpoint-type", "ip")
        check_redirects(f"127.0.0.1:{owner}")
        node.execute_command(
            "CLUSTER", "SETSLOT", slot, "IMPORTING", source.execute_command("CLUSTER", "MYID")
        )
        check_redirects(f"127.0.0.1:{owner}")
        client.execute_command("ASKING")
        assert client.get("key:1") is None
        node.execute_command("CLUSTER", "SETSLOT", slot, "STABLE")


def test_a_repeated_redirect_follows_a_failover(cluster: LocalCluster) -> None:
    owner = cluster.owner_of(b"key:1")
    successor = cluster.replica_of(owner)
    other = next(port for key in (b"a", b"b", b"c") if (port := cluster.owner_of(key)) != owner)
    with cluster.node(other) as node, cluster.node(successor) as replica:

        def is_sent_to(port: int) -> bool:
            with pytest.raises(redis.ResponseError) as redirect:
                node.get("key:1")
            return str(redirect.value).endswith(f":{port}")

        assert is_sent_to(owner)
        replica.execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: is_sent_to(successor), "clients are sent to the new primary")


def test_the_links_of_a_peer_stand_together(cluster: LocalCluster) -> None:
    """As in Redis: the one to it, and behind that the one from it. Clients read them in pairs."""
    with cluster.node(cluster.ports[0]) as node:

        def links() -> list[tuple[str, str]]:
            reported = (
                dict(zip(link[::2], link[1::2], strict=True))
                for link in node.execute_command("CLUSTER LINKS")
            )
            return [(link["node"], link["direction"]) for link in reported]

        wait_until(lambda: len(links()) == 2 * (len(cluster.ports) - 1), "all have links to each other")
        found = links()
    peers = [peer for peer, _ in found[::2]]
    assert found == [(peer, direction) for peer in peers for direction in ("to", "from")]


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"RCmb" + (2256).to_bytes(4, "big") + (9).to_bytes(2, "big") + bytes(2246),
        b"RCmb" + (2256).to_bytes(4, "big") + (1).to_bytes(2, "big") + bytes(1000),
        b"RCmb" + (0xFFFFFFF0).to_bytes(4, "big") + bytes(100),
        bytes(range(256)) * 100,
    ],
    ids=["http", "unknown version", "half a frame", "huge length", "noise"],
)
def test_garbage_on_the_bus_port_disturbs_nobody(cluster: LocalCluster, garbage: bytes) -> None:
    port = cluster.ports[0]
    with socket.create_connection(("127.0.0.1", port + 10_000), timeout=5) as peer:
        peer.sendall(garbage)
        peer.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionResetError):  # closed with some of the garbage unread
            assert peer.recv(100) == b""
    assert cluster.is_healthy()


def test_redis_benchmark_runs_against_the_cluster(cluster: LocalCluster) -> None:
    options = ("-t", "set,get", "-n", "3000", "-q", "-c", "12")
    done = subprocess.run(
        [program("redis-benchmark"), "--cluster", "-p", str(cluster.ports[0]), *options],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert done.returncode == 0, done.stderr
    assert "SET:" in done.stdout
    assert "GET:" in done.stdout


def kill(cluster: LocalCluster, *ports: int) -> None:
    """Returns when nobody listens at their ports any more, so that other nodes may."""
    for process in [cluster.process_of(port) for port in ports]:
        os.kill(process, signal.SIGKILL)
    freed = [at for port in ports for at in (port, port + 10_000)]
    wait_until(lambda: not any(map(_is_heard, freed)), "the ports are free")


def _is_heard(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def start_at(own_cluster: LocalCluster, fork_node: Callable[..., Fork]) -> Iterator[Callable[..., None]]:
    """Starts the node of `old_port` again, at `port`, with its files."""
    started = []

    def start(old_port: int, port: int) -> None:
        home = own_cluster.directory / str(old_port)
        args = [str(home / "node.conf"), "--port", str(port), "--daemonize", "no"]
        with (home / "node.log").open("ab") as log:
            started.append(fork_node(args, output=log.fileno(), directory=home))

    yield start
    for node in started:
        node.kill()
        node.wait()


def test_nodes_that_all_come_back_at_other_ports_are_well_once_they_have_met(
    own_cluster: LocalCluster, free_port: Callable[[], int], start_at: Callable[..., None]
) -> None:
    """They know nobody's address any more, and only an operator can tell them."""
    cluster = own_cluster
    expected = fill(cluster, 100)
    old = list(cluster.ports)
    roles = {port: cluster.node(port).info("replication")["role"] for port in old}
    for port in old:
        cluster.node(port).save()
    kill(cluster, *old)
    cluster.ports = [free_port() for _ in old]
    moved = dict(zip(cluster.ports, old, strict=True))
    for port, old_port in moved.items():
        start_at(old_port, port)
    first, *others = cluster.ports
    for port in cluster.ports:
        wait_until(answers(cluster.node(port).ping), "it answers")
    for port in others:
        cluster.node(first).execute_command("CLUSTER MEET", "127.0.0.1", port)
    wait_until(answers(cluster.is_healthy), "every node is ok and every replica linked")
    wait_until(cluster.is_agreed, "every node has the same map")
    assert read_all(cluster, expected) == expected
    assert {moved[port]: cluster.node(port).info("replication")["role"] for port in moved} == roles


def test_a_replica_that_starts_before_its_primary_does_not_depose_it(
    own_cluster: LocalCluster, start_at: Callable[..., None]
) -> None:
    """Both nodes of a shard were killed; what the replica has heard meanwhile is that its primary failed."""
    cluster = own_cluster
    expected = fill(cluster, 100)
    primary = cluster.owner_of(b"key:1")
    replica = cluster.replica_of(primary)
    other = next(port for port in cluster.ports if port not in (primary, replica))
    cluster.node(primary).save()
    epoch = cluster.node(other).cluster("INFO")["cluster_current_epoch"]
    kill(cluster, primary, replica)
    start_at(replica, replica)
    with cluster.node(replica) as node:
        known = answers(lambda: "fail" in node.execute_command("CLUSTER NODES")[address]["flags"])
        address = f"127.0.0.1:{primary}"
        wait_until(known, "the replica finds its primary failed")
    start_at(primary, primary)
    wait_until(answers(cluster.is_healthy), "every node is ok and every replica linked")
    assert cluster.node(primary).info("replication")["role"] == "master"
    assert cluster.node(other).cluster("INFO")["cluster_current_epoch"] == epoch
    assert read_all(cluster, expected) == expected
