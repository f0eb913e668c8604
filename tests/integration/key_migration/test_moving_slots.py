"""redis-cli and valkey-cli, unmodified, move the slots of our nodes while redis-py reads and writes them;
nodes are killed in the midst of it.
"""

import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from connections import cluster_client, owned_slots, raw_client, redis_client
from gossip.slots import key_slot
from programs import program
from seeded import slow_after
from shoal.testing import Cluster, Server
from waiting import PACE_S, wait_until

eventually = partial(wait_until, not_yet=redis.RedisError)
"""A node that comes or goes may answer with errors for a while."""

NODE_TIMEOUT_MS = 5000

CLIENTS = ("redis-cli", "redis-8/redis-cli", "valkey-9/valkey-cli")
SERVERS = ("redis-server", "redis-8/redis-server", "valkey-9/valkey-server")
with_one_client = pytest.mark.parametrize("shared", CLIENTS[:1], indirect=True)
"""For what no command-line client takes part in."""


class CliCluster(Cluster):
    """Three unjoined nodes, and the command-line client that manages them."""

    def __init__(self, client: str) -> None:
        config = {"cluster-node-timeout": NODE_TIMEOUT_MS}
        super().__init__(shards=3, replicas=0, config=config, joined=False)
        self.made_with = client
        self.command = [program(client), "--cluster"]

    def revive(self, killed: Server) -> None:
        """Restarts a node. It stays marked as failed for two node timeouts, so they are short meanwhile."""
        killed.restart()
        for timeout_ms in (1500, NODE_TIMEOUT_MS):
            for node in self.nodes[:3]:
                node.call("CONFIG", "SET", "cluster-node-timeout", timeout_ms)
            self.settle()

    def key_count(self) -> int:
        return sum(node.call("DBSIZE") for node in self.nodes[:3])

    def cli(self, *args: str | int, status: int = 0) -> str:
        """Runs a verb of --cluster, and gives what it printed."""
        command = [*self.command, *map(str, args)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module", params=CLIENTS)
def shared(request: pytest.FixtureRequest) -> Iterator[CliCluster]:
    """Three primaries, put together by the client that the tests are about."""
    with CliCluster(request.param) as cluster:
        cluster.cli("create", *(node.address for node in cluster.nodes), "--cluster-yes")
        yield cluster


@pytest.fixture
def cluster(shared: CliCluster) -> CliCluster:
    """The three, with no key and no open slot, and of one mind."""
    shared.settle()
    for node in shared.nodes[:3]:
        node.call("FLUSHALL")
    return shared


def fill(cluster: CliCluster, slots: list[int], per_slot: int = 4) -> dict[str, str]:
    """Keys of these slots and what they hold."""
    expected: dict[str, str] = {}
    wanted = dict.fromkeys(slots, per_slot)
    number = 0
    while wanted:
        key = f"key:{number}"
        number += 1
        slot = key_slot(key.encode())
        if slot in wanted:
            expected[key] = f"value of {key}"
            wanted[slot] -= 1
            if not wanted[slot]:
                del wanted[slot]
    with cluster_client(cluster) as client:
        for key, value in expected.items():
            client.set(key, value)
    return expected


class Traffic:
    """A client that writes ever greater numbers to keys, and reads each back."""

    def __init__(self, cluster: CliCluster, keys: list[str]) -> None:
        self._cluster = cluster
        self._keys = keys
        self._end = threading.Event()
        self.written: dict[str, int] = {}
        self.failures: list[str] = []
        self.rounds = 0
        self._thread = threading.Thread(target=self._run)

    def _run(self) -> None:
        with cluster_client(self._cluster) as client:
            while not self._end.wait(PACE_S):
                self.rounds += 1
                for key in self._keys:
                    try:
                        client.set(key, self.rounds)
                        self.written[key] = self.rounds
                        found = client.get(key)
                        if found != str(self.rounds):
                            self.failures.append(f"{key}: wrote {self.rounds}, read {found}")
                    except redis.RedisError as failed:
                        self.failures.append(f"{key}: {failed!r}")

    @contextmanager
    def running(self) -> Iterator[None]:
        self._thread.start()
        try:
            yield
        finally:
            self._end.set()
            self._thread.join()


def test_reshard_under_traffic(cluster: CliCluster) -> None:
    """No error is visible to a client, and nothing is lost or there twice."""
    source, target, _ = cluster.nodes[:3]
    slots = owned_slots(source)[:30]
    expected = fill(cluster, slots)
    traffic = Traffic(cluster, [f"{key}:{{{key}}}" for key in list(expected)[:40]])
    move = ("--cluster-from", source.node_id, "--cluster-to", target.node_id)
    with traffic.running():
        cluster.cli("reshard", source.address, *move, "--cluster-slots", len(slots), "--cluster-yes")
        rounds = traffic.rounds
        eventually(lambda: traffic.rounds > rounds + 1 or bool(traffic.failures), "traffic goes on")
    assert traffic.failures == []
    cluster.settle()
    assert set(slots) <= set(owned_slots(target))
    with cluster_client(cluster) as client:
        assert {key: client.get(key) for key in expected} == expected
        assert {key: int(client.get(key)) for key in traffic.written} == traffic.written
    assert cluster.key_count() == len(expected) + len(traffic.written)
    assert "All 16384 slots covered" in cluster.cli("check", source.address)


def test_questions_and_settings(cluster: CliCluster, tmp_path: Path) -> None:
    """info, call, set-timeout, which writes configuration files, and backup."""
    first = cluster.nodes[0]
    expected = fill(cluster, owned_slots(first)[:3])
    assert f"{len(expected)} keys in 3 " in cluster.cli("info", first.address)
    assert cluster.cli("call", first.address, "PING").count("PONG") == 3
    assert "3 OK, 0 ERR" in cluster.cli("set-timeout", first.address, NODE_TIMEOUT_MS + 1)
    for server in cluster.nodes[:3]:
        with redis_client(server) as node:
            assert node.config_get("cluster-node-timeout") == {
                "cluster-node-timeout": str(NODE_TIMEOUT_MS + 1)
            }
    cluster.cli("backup", first.address, tmp_path)
    assert len(list(tmp_path.glob("*.rdb"))) == 3


def test_import_from_others(cluster: CliCluster, start_peer: Callable[..., Any]) -> None:
    """The client tells the server that it comes with to MIGRATE its keys to us."""
    old = start_peer(dict(zip(CLIENTS, SERVERS, strict=True))[cluster.made_with])
    ours = cluster.nodes[0]
    with redis.Redis(port=old.port, decode_responses=True) as server:
        server.mset({f"old:{number}": number for number in range(200)})
        server.hset("hash", mapping={f"field:{number}": number for number in range(5000)})
        server.zadd("zset", {f"member:{number}": number for number in range(5000)})
        server.rpush("list", *range(5000))
        server.set("brief", "v", px=60_000)
        cluster.cli("import", ours.address, "--cluster-from", old.address)
        assert server.dbsize() == 0
    with cluster_client(cluster) as client:
        assert client.mget_nonatomic([f"old:{number}" for number in range(200)]) == list(map(str, range(200)))
        assert client.hlen("hash") == client.zcard("zset") == client.llen("list") == 5000
        assert 0 < client.pttl("brief") <= 60_000


def test_fix_closes_a_slot_that_was_left_open(cluster: CliCluster) -> None:
    """Some of its keys here, some there, one of them on both sides. Most are at the source: redis-cli gives
    the slot to who has most, before it moves the others, and a source that hears of it too early would delete
    what it still has of a slot that it has lost.
    """
    source, target, _ = cluster.nodes[:3]
    slot = owned_slots(source)[7]
    expected = fill(cluster, [slot], per_slot=10)
    keys = list(expected)
    with redis_client(source) as ours, redis_client(target) as theirs:
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", source.node_id)
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", target.node_id)
        ours.execute_command("MIGRATE", target.host, target.port, "", 0, 5000, "KEYS", *keys[:3])
        ours.execute_command("MIGRATE", target.host, target.port, keys[3], 0, 5000, "COPY")
        assert ours.dbsize() == 7
        assert theirs.dbsize() == 4
    cluster.cli("check", source.address, status=1)
    cluster.cli("fix", source.address, "--cluster-yes")
    cluster.settle()
    cluster.cli("check", source.address)
    with cluster_client(cluster) as client:
        assert {key: client.get(key) for key in expected} == expected
    assert cluster.key_count() == len(expected)


@pytest.mark.parametrize("shared", slow_after(1, CLIENTS), indirect=True)
@pytest.mark.parametrize("victim", ["source", "target"])
def test_killed_in_the_midst_of_a_move(cluster: CliCluster, victim: str, tmp_path: Path) -> None:
    """It comes back with open slots and what it had; `fix` puts together what belongs together."""
    source, target, _ = cluster.nodes[:3]
    slots = owned_slots(source)[:60]
    expected = fill(cluster, slots)
    killed = source if victim == "source" else target
    move = ["--cluster-from", source.node_id, "--cluster-to", target.node_id, "--cluster-slots", "2000"]
    printed = tmp_path / "printed"
    with printed.open("wb") as output:
        reshard = subprocess.Popen(
            [*cluster.command, "reshard", source.address, *move, "--cluster-yes"],
            stdout=output,
            stderr=output,
        )
    with redis_client(target) as theirs:
        eventually(lambda: theirs.dbsize() > len(expected) // 4, "some slots have moved")
    killed.kill()
    # valkey-cli says so, and ends with status 0.
    assert reshard.wait(timeout=60) != 0 or "MoveSlot failed" in printed.read_text()
    cluster.revive(killed)
    cluster.cli("fix", source.address, "--cluster-yes")
    cluster.settle()
    cluster.cli("check", source.address)
    with cluster_client(cluster) as client:
        assert {key: client.get(key) for key in expected} == expected
    assert cluster.key_count() == len(expected)


@with_one_client
def test_killed_before_it_heard_that_a_slot_has_left(cluster: CliCluster) -> None:
    """It has just made itself an epoch above all others, and comes back with its old claim under it."""
    source, target, _ = cluster.nodes[:3]
    slot = owned_slots(source)[9]
    expected = fill(cluster, [slot])
    with redis_client(source) as ours, redis_client(target) as theirs:
        theirs.execute_command("CLUSTER BUMPEPOCH")
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", source.node_id)
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", target.node_id)
        ours.execute_command("MIGRATE", target.host, target.port, "", 0, 5000, "KEYS", *expected)
        raw, target_id = raw_client(source), target.node_id
        raw.send(b"CLUSTER BUMPEPOCH\r\n")
        theirs.execute_command("CLUSTER SETSLOT", slot, "NODE", target_id)
        raw.reply()
    source.kill()
    cluster.revive(source)
    assert slot in owned_slots(target)
    with cluster_client(cluster) as client:
        assert {key: client.get(key) for key in expected} == expected


@with_one_client
def test_open_slots_survive_a_kill(cluster: CliCluster) -> None:
    """They stand in cluster.conf, and CLUSTER NODES shows them again."""
    source, target, _ = cluster.nodes[:3]
    slot = owned_slots(source)[3]
    with redis_client(source) as ours, redis_client(target) as theirs:
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", target.node_id)
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", source.node_id)
    for server, mark in ((source, f"[{slot}->-{target.node_id}]"), (target, f"[{slot}-<-{source.node_id}]")):
        server.kill()
        server.restart()
        client = raw_client(server)
        assert mark.encode() in client.call("CLUSTER", "NODES")
        client.call("CLUSTER", "SETSLOT", slot, "STABLE")


@with_one_client
def test_a_client_that_waits_is_sent_after_the_slot(cluster: CliCluster) -> None:
    source, target, _ = cluster.nodes[:3]
    slot = owned_slots(source)[5]
    [key] = fill(cluster, [slot], per_slot=1)
    waiting = raw_client(source)
    with redis_client(source) as ours, redis_client(target) as theirs:
        ours.delete(key)
        waiting.send(b"BLPOP %b 0\r\n" % key.encode())
        eventually(lambda: ours.info("clients")["blocked_clients"] == 1, "it waits")
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", source.node_id)
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", target.node_id)
        theirs.execute_command("CLUSTER SETSLOT", slot, "NODE", target.node_id)
        ours.execute_command("CLUSTER SETSLOT", slot, "NODE", target.node_id)
    assert str(waiting.reply()) == f"MOVED {slot} {target.address}"


@pytest.mark.slow
def test_nodes_come_and_go(cluster: CliCluster) -> None:
    """add-node; then under traffic rebalance, call, rebalance by weight, and del-node."""
    first = cluster.nodes[0]
    expected = fill(cluster, list(range(0, 16384, 40)), per_slot=1)
    traffic = Traffic(cluster, [f"{key}:{{{key}}}" for key in list(expected)[:50]])
    new = cluster.start_node()
    cluster.cli("add-node", new.address, first.address)
    cluster.settle()
    # redis-py knows only nodes that have slots, and raises AttributeError when ASK names another.
    move = ("--cluster-from", first.node_id, "--cluster-to", new.node_id)
    cluster.cli("reshard", first.address, *move, "--cluster-slots", 1, "--cluster-yes")
    cluster.settle()
    with traffic.running():
        cluster.cli("rebalance", first.address, "--cluster-use-empty-masters")
        cluster.settle()
        assert len(owned_slots(new)) > 4000
        assert new.address in cluster.cli("call", first.address, "PING")
        cluster.cli("rebalance", first.address, "--cluster-weight", f"{new.node_id}=0")
        eventually(lambda: not owned_slots(new), "the new node has no slots")
        with redis_client(
            new
        ) as node:  # it has become a replica by that, and refuses CLUSTER RESET while it loads
            eventually(lambda: node.info("replication").get("master_link_status") == "up", "it follows")
        cluster.cli("del-node", first.address, new.node_id)
    new.kill()
    assert traffic.failures == []
    with cluster_client(cluster) as client:
        assert {key: client.get(key) for key in expected} == expected
        assert {key: int(client.get(key)) for key in traffic.written} == traffic.written
