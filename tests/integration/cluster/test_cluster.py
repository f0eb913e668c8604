"""A cluster of real processes, used by the tools people have."""

import contextlib
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator

import pytest
import redis
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

from connections import cluster_client, kill_together, redis_client
from gossip.slots import key_slot
from programs import program
from shoal.testing import Cluster
from shoal.testing.forks import Fork
from waiting import PACE_S, TIMEOUT_S, wait_until

CONFIG = {"cluster-node-timeout": 5000}


def answers(condition: Callable[[], bool]) -> Callable[[], bool]:
    """A condition that is merely not met while the node asked gives errors."""

    def ask() -> bool:
        try:
            return condition()
        except redis.RedisError:
            return False

    return ask


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    """For tests after which the same nodes make a healthy cluster, whoever is whose replica."""
    with Cluster(config=CONFIG) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared: Cluster) -> Cluster:
    """The shared cluster, well and without a key."""
    shared.heal()
    with cluster_client(shared) as client:
        client.flushall(target_nodes=RedisCluster.PRIMARIES)
    return shared


@pytest.fixture
def own_cluster(new_cluster: Callable[..., Cluster]) -> Cluster:
    return new_cluster(3, CONFIG, replicas=1)


def is_healthy(node: redis.Redis) -> bool:
    is_linked = node.info("replication").get("master_link_status", "up") == "up"
    return is_linked and node.cluster("INFO")["cluster_state"] == "ok"


def fill(cluster: Cluster, count: int) -> dict[str, str]:
    expected = {f"key:{number}": f"value:{number}" for number in range(count)}
    with cluster_client(cluster) as client:
        pipeline = client.pipeline()
        for key, value in expected.items():
            pipeline.set(key, value)
        assert all(pipeline.execute())
    return expected


def read_all(cluster: Cluster, expected: dict[str, str]) -> dict[str, str]:
    with cluster_client(cluster) as client:
        pipeline = client.pipeline()
        for key in expected:
            pipeline.get(key)
        return {
            key: value for key, value in zip(expected, pipeline.execute(), strict=True) if value is not None
        }


def test_what_a_cluster_client_wrote_it_reads_and_redis_cli_finds_nothing_wrong(
    cluster: Cluster, ctl: Callable[..., str]
) -> None:
    expected = fill(cluster, 3000)
    assert read_all(cluster, expected) == expected
    done = subprocess.run(
        [program("redis-cli"), "--cluster", "check", cluster.nodes[0].address],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    assert "[OK] 3000 keys in 3 masters." in done.stdout
    assert "[OK] All 16384 slots covered." in done.stdout
    assert ctl("check", "--dir", str(cluster.directory))


def test_a_killed_primary_is_replaced_with_every_key_and_comes_back_as_a_replica(
    cluster: Cluster, ctl: Callable[..., str]
) -> None:
    expected = fill(cluster, 3000)
    victim = cluster.primary_of(b"key:1")
    [successor] = cluster.replicas_of("key:1")
    with redis_client(victim) as node:
        assert node.execute_command("WAIT", 1, 5000) == 1
    victim.kill()
    with redis_client(successor) as node:
        wait_until(answers(lambda: node.set("key:1", "value:1") is True), "the successor takes writes")
    cluster.settle()
    assert read_all(cluster, expected) == expected
    changed = fill(cluster, 2_000)
    ctl("start", "--dir", str(cluster.directory))
    cluster.settle()
    with redis_client(victim) as node:
        assert node.execute_command("ROLE")[:3] == ["slave", "127.0.0.1", successor.port]
        wait_until(lambda: node.dbsize() == redis_client(successor).dbsize(), "it holds its primary's keys")
    assert read_all(cluster, expected | changed) == expected | changed


@pytest.mark.cache_mode
def test_a_redis_server_joins_as_a_replica_is_promoted_and_hands_back(own_cluster: Cluster) -> None:
    cluster = own_cluster
    expected = fill(cluster, 3_000)
    primary = cluster.primary_of(b"key:1")
    guest = cluster.join(cluster.start_node(server=program("redis-server")), replica_of=primary)
    with redis_client(primary) as ours, redis_client(guest) as theirs:
        wait_until(lambda: theirs.dbsize() == ours.dbsize(), "it has all the data")
        theirs.execute_command("CLUSTER FAILOVER")
        wait_until(lambda: theirs.info("replication")["role"] == "master", "redis-server is the primary")
        wait_until(lambda: ours.info("replication")["role"] == "slave", "the Shoal node follows it")
        wait_until(answers(lambda: theirs.set("key:1", "value:1") is True), "it takes writes")
        wait_until(lambda: ours.info("replication")["master_link_status"] == "up", "ours is in step")
        cluster.settle()
        assert read_all(cluster, expected) == expected
        ours.execute_command("CLUSTER FAILOVER")
        wait_until(lambda: ours.info("replication")["role"] == "master", "Shoal is the primary again")
        wait_until(answers(lambda: ours.set("key:1", "value:1") is True), "it takes writes")
        cluster.settle()
        assert read_all(cluster, expected) == expected


def test_a_graceful_failover_loses_no_write(cluster: Cluster, ctl: Callable[..., str]) -> None:
    key = "counter"
    acknowledged = 0
    stop = threading.Event()
    failures: list[BaseException] = []

    def write() -> None:
        nonlocal acknowledged
        try:
            with cluster_client(cluster) as client:
                while not stop.wait(PACE_S):
                    client.incr(key)
                    acknowledged += 1
        except BaseException as failed:  # noqa: BLE001 - handed to the test, which raises it
            failures.append(failed)

    writer = threading.Thread(target=write)
    writer.start()
    wait_until(lambda: acknowledged > 200 or bool(failures), "the writer is at work")
    [successor] = cluster.replicas_of(key)
    ctl("failover", successor.address, "--dir", str(cluster.directory))
    so_far = acknowledged
    wait_until(lambda: acknowledged > so_far + 200 or bool(failures), "the writer goes on")
    stop.set()
    writer.join()
    assert not failures
    with cluster_client(cluster) as client:
        assert int(client.get(key)) == acknowledged
    assert cluster.primary_of(key.encode()) == successor


def test_a_primary_that_was_stopped_acknowledges_nothing_that_waited_in_its_sockets(
    cluster: Cluster,
) -> None:
    key = b"parked"
    primary = cluster.primary_of(key)
    [successor] = cluster.replicas_of(key)
    with socket.create_connection((primary.host, primary.port)) as parked:
        parked.sendall(b"PING\r\n")
        assert parked.recv(100) == b"+PONG\r\n"
        primary.pause()
        try:
            with redis_client(successor) as node:
                wait_until(answers(lambda: node.set("parked", "kept") is True), "the successor was elected")
            parked.sendall(b"SET parked lost\r\n")
        finally:
            primary.resume()
        reply = parked.recv(1000)
    assert reply.startswith((b"-CLUSTERDOWN", b"-MOVED")), reply
    cluster.settle()
    with cluster_client(cluster) as client:
        assert client.get("parked") == "kept"


def test_replicas_serve_reads_to_clients_that_ask_for_it(cluster: Cluster) -> None:
    fill(cluster, 100)
    primary = cluster.primary_of(b"key:1")
    with redis_client(primary) as node:
        node.execute_command("WAIT", 1, 5000)
    with redis_client(cluster.replicas_of("key:1")[0]) as node:
        with pytest.raises(redis.ResponseError, match=rf"^MOVED \d+ 127.0.0.1:{primary.port}$|^\d+ 127"):
            node.execute_command("GET", "key:1")
        node.execute_command("READONLY")
        assert node.execute_command("GET", "key:1") == "value:1"
        with pytest.raises(redis.ResponseError):
            node.execute_command("SET", "key:1", "x")
        node.execute_command("READWRITE")
        with pytest.raises(redis.ResponseError):
            node.execute_command("GET", "key:1")


def test_a_repeated_redirect_follows_the_directives_and_an_import(cluster: Cluster) -> None:
    owner, slot = cluster.primary_of(b"key:1"), key_slot(b"key:1")
    other = next(node for node in cluster.primaries if node is not owner)
    with redis_client(other) as node, redis_client(owner) as source, node.client() as client:

        def check_redirects(address: str) -> None:
            for _ in range(2):
                with pytest.raises(redis.ResponseError, match=rf"{slot} {address}$"):
                    client.get("key:1")

        check_redirects(owner.address)
        node.config_set("cluster-preferred-endpoint-type", "unknown-endpoint")
        check_redirects(f":{owner.port}")
        node.config_set("cluster-preferred-endpoint-type", "ip")
        check_redirects(owner.address)
        node.execute_command(
            "CLUSTER", "SETSLOT", slot, "IMPORTING", source.execute_command("CLUSTER", "MYID")
        )
        check_redirects(owner.address)
        client.execute_command("ASKING")
        assert client.get("key:1") is None
        node.execute_command("CLUSTER", "SETSLOT", slot, "STABLE")


def test_a_repeated_redirect_follows_a_failover(cluster: Cluster) -> None:
    owner = cluster.primary_of(b"key:1")
    [successor] = cluster.replicas_of("key:1")
    other = next(node for node in cluster.primaries if node is not owner)
    with redis_client(other) as node, redis_client(successor) as replica:

        def is_sent_to(port: int) -> bool:
            with pytest.raises(redis.ResponseError) as redirect:
                node.get("key:1")
            return str(redirect.value).endswith(f":{port}")

        assert is_sent_to(owner.port)
        replica.execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: is_sent_to(successor.port), "clients are sent to the new primary")


def test_the_links_of_a_peer_stand_together(cluster: Cluster) -> None:
    """As in Redis: the one to it, and behind that the one from it. Clients read them in pairs."""
    with redis_client(cluster.nodes[0]) as node:

        def links() -> list[tuple[str, str]]:
            reported = (
                dict(zip(link[::2], link[1::2], strict=True))
                for link in node.execute_command("CLUSTER LINKS")
            )
            return [(link["node"], link["direction"]) for link in reported]

        wait_until(lambda: len(links()) == 2 * (len(cluster.nodes) - 1), "all have links to each other")
        found = links()
    peers = [peer for peer, _ in found[::2]]
    assert found == [(peer, direction) for peer in peers for direction in ("to", "from")]


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        pytest.param(
            b"RCmb" + (2256).to_bytes(4, "big") + (9).to_bytes(2, "big") + bytes(2246), marks=pytest.mark.slow
        ),
        pytest.param(
            b"RCmb" + (2256).to_bytes(4, "big") + (1).to_bytes(2, "big") + bytes(1000), marks=pytest.mark.slow
        ),
        pytest.param(b"RCmb" + (0xFFFFFFF0).to_bytes(4, "big") + bytes(100), marks=pytest.mark.slow),
        bytes(range(256)) * 100,
    ],
    ids=["http", "unknown version", "half a frame", "huge length", "noise"],
)
def test_garbage_on_the_bus_port_disturbs_nobody(cluster: Cluster, garbage: bytes) -> None:
    port = cluster.nodes[0].port
    with socket.create_connection(("127.0.0.1", port + 10_000), timeout=TIMEOUT_S) as peer:
        peer.sendall(garbage)
        with contextlib.suppress(OSError):  # the node has reset the connection already
            peer.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionResetError):  # closed with some of the garbage unread
            assert peer.recv(100) == b""
    assert all(is_healthy(redis_client(node)) for node in cluster.nodes)


@pytest.mark.slow
def test_redis_benchmark_runs_against_the_cluster(cluster: Cluster) -> None:
    options = ("-t", "set,get", "-n", "3000", "-q", "-c", "12")
    done = subprocess.run(
        [program("redis-benchmark"), "--cluster", "-p", str(cluster.nodes[0].port), *options],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert done.returncode == 0, done.stderr
    assert "SET:" in done.stdout
    assert "GET:" in done.stdout


@pytest.fixture
def start_at(own_cluster: Cluster, fork_node: Callable[..., Fork]) -> Iterator[Callable[..., None]]:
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


@pytest.mark.parametrize(
    "mode", ["default", pytest.param("cache", marks=[pytest.mark.cache_mode, pytest.mark.slow])]
)
def test_nodes_that_all_come_back_at_other_ports_are_well_once_they_have_met(
    own_cluster: Cluster, free_port: Callable[[], int], start_at: Callable[..., None], mode: str
) -> None:
    """They know nobody's address any more, and only an operator can tell them."""
    cluster = own_cluster
    expected = fill(cluster, 100)
    moved = {node: free_port() for node in cluster.nodes}
    roles = [redis_client(node).info("replication")["role"] for node in moved]
    if mode == "cache":
        for node in moved:
            node.call("SAVE")
    kill_together(*moved)
    for node, port in moved.items():
        start_at(node.port, port)
    nodes = [
        redis.Redis(port=port, decode_responses=True, retry=Retry(NoBackoff(), 0)) for port in moved.values()
    ]
    for node in nodes:
        wait_until(answers(node.ping), "it answers")
    first, *others = moved.values()
    for port in others:
        nodes[0].execute_command("CLUSTER MEET", "127.0.0.1", port)

    def agree() -> bool:
        views = [node.execute_command("CLUSTER NODES").values() for node in nodes]
        maps = {
            frozenset((each["node_id"], each["master_id"], str(each["slots"])) for each in view)
            for view in views
        }
        return len(maps) == 1 and all(
            each["connected"] and "fail" not in each["flags"] for view in views for each in view
        )

    wait_until(answers(lambda: all(map(is_healthy, nodes))), "every node is ok and every replica linked")
    wait_until(agree, "every node has the same map")
    with RedisCluster("127.0.0.1", first, decode_responses=True) as client:
        found = wait_until(lambda: client.mget_nonatomic(list(expected)), not_yet=redis.RedisError)
    assert found == list(expected.values())
    if mode == "cache":  # otherwise any in-sync node may be elected
        assert [node.info("replication")["role"] for node in nodes] == roles


@pytest.mark.cache_mode  # the replica restarts without its data
def test_a_replica_that_starts_before_its_primary_does_not_depose_it(
    new_cluster: Callable[..., Cluster],
) -> None:
    """Both nodes of a shard were killed; what the replica has heard meanwhile is that its primary failed."""
    config = CONFIG | {"cluster-node-timeout": 1500, "cluster-replica-no-failover": "yes"}
    cluster = new_cluster(3, config, replicas=1)
    expected = fill(cluster, 100)
    primary = cluster.primary_of(b"key:1")
    [replica] = cluster.replicas_of("key:1")
    other = next(node for node in cluster.nodes if node not in (primary, replica))
    redis_client(primary).save()
    epoch = redis_client(other).cluster("INFO")["cluster_current_epoch"]
    kill_together(primary, replica)
    with (replica.directory / "node.conf").open("a") as file:  # no other election may change the epoch
        file.write("cluster-replica-no-failover no\n")
    replica.restart()
    assert replica.call("CONFIG", "GET", "cluster-replica-no-failover")[1] == b"no"
    with redis_client(replica) as node:
        known = answers(lambda: "fail" in node.execute_command("CLUSTER NODES")[address]["flags"])
        address = primary.address
        wait_until(known, "the replica finds its primary failed")
    primary.restart()
    cluster.settle()
    assert redis_client(primary).info("replication")["role"] == "master"
    assert redis_client(other).cluster("INFO")["cluster_current_epoch"] == epoch
    assert read_all(cluster, expected) == expected
