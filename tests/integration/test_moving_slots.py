"""redis-cli and valkey-cli, unmodified, move the slots of our nodes while redis-py reads and writes them;
nodes are killed in the midst of it.
"""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from cluster_nodes import ClusterNodes
from gossip.slots import key_slot
from programs import program
from waiting import PACE_S, wait_until

eventually = partial(wait_until, not_yet=redis.RedisError)
"""A node that comes or goes may answer with errors for a while."""

NODE_TIMEOUT_MS = 1500

CLIENTS = ("redis-cli", "redis-8/redis-cli", "valkey-9/valkey-cli")
SERVERS = ("redis-server", "redis-8/redis-server", "valkey-9/valkey-server")
with_one_client = pytest.mark.parametrize("shared", CLIENTS[:1], indirect=True)
"""For what no command-line client takes part in."""


class Nodes(ClusterNodes):
    """With the command-line client that manages them."""

    def __init__(self, start: Callable[..., Any], options: tuple[str, ...], client: str, files: Path) -> None:
        super().__init__(start, options)
        self._files = files
        self.made_with = client
        self.command = [program(client), "--cluster"]

    def options_of(self, number: int) -> tuple[str, ...]:
        """A configuration file first, which the client may have rewritten."""
        file = self._files / f"{number}.conf"
        file.touch()
        return (str(file), *super().options_of(number))

    def cli(self, *args: str | int, status: int = 0) -> str:
        """Runs a verb of --cluster, and gives what it printed."""
        command = [*self.command, *map(str, args)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout


def address(port: int) -> str:
    return f"127.0.0.1:{port}"


@pytest.fixture(scope="module", params=CLIENTS)
def shared(module_starter: Any, request: Any, tmp_path_factory: pytest.TempPathFactory) -> Nodes:
    """Three primaries, put together by the client that the tests are about."""
    debug = ("--enable-debug-command", "local")  # redis-cli compares values by their digests
    # With everysec a killed node may lose what it wrote while a slow disk was syncing.
    files = ("--appendonly", "yes", "--appendfsync", "always", "--save", "")
    options = (*files, "--cluster-node-timeout", str(NODE_TIMEOUT_MS), *debug)
    nodes = Nodes(module_starter.start, options, request.param, tmp_path_factory.mktemp("files"))
    nodes.cli("create", *map(address, nodes.start(3)), "--cluster-yes")
    return nodes


@pytest.fixture
def nodes(shared: Nodes) -> Nodes:
    """The three, with no key and no open slot, and of one mind."""
    eventually(shared.agree, "all nodes see the cluster")
    for port in shared.processes:
        with shared.node(port) as node:
            node.flushall()
    return shared


def fill(nodes: Nodes, slots: list[int], per_slot: int = 4) -> dict[str, str]:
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
    with nodes.client() as client:
        for key, value in expected.items():
            client.set(key, value)
    return expected


class Traffic:
    """A client that writes ever greater numbers to keys, and reads each back."""

    def __init__(self, nodes: Nodes, keys: list[str]) -> None:
        self._nodes = nodes
        self._keys = keys
        self._end = threading.Event()
        self.written: dict[str, int] = {}
        self.failures: list[str] = []
        self.rounds = 0
        self._thread = threading.Thread(target=self._run)

    def _run(self) -> None:
        with self._nodes.client() as client:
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


def test_reshard_under_traffic(nodes: Nodes) -> None:
    """No error is visible to a client, and nothing is lost or there twice."""
    source, target, _ = nodes.processes
    slots = nodes.owned(source)[:30]
    expected = fill(nodes, slots)
    traffic = Traffic(nodes, [f"{key}:{{{key}}}" for key in list(expected)[:40]])
    move = ("--cluster-from", nodes.id_of(source), "--cluster-to", nodes.id_of(target))
    with traffic.running():
        nodes.cli("reshard", address(source), *move, "--cluster-slots", len(slots), "--cluster-yes")
        rounds = traffic.rounds
        eventually(lambda: traffic.rounds > rounds + 1 or bool(traffic.failures), "traffic goes on")
    assert traffic.failures == []
    eventually(nodes.agree, "all nodes see the new owner")
    assert set(slots) <= set(nodes.owned(target))
    with nodes.client() as client:
        assert {key: client.get(key) for key in expected} == expected
        assert {key: int(client.get(key)) for key in traffic.written} == traffic.written
    assert nodes.key_count() == len(expected) + len(traffic.written)
    assert "All 16384 slots covered" in nodes.cli("check", address(source))


def test_questions_and_settings(nodes: Nodes, tmp_path: Path) -> None:
    """info, call, set-timeout, which writes configuration files, and backup."""
    first = next(iter(nodes.processes))
    expected = fill(nodes, nodes.owned(first)[:3])
    assert f"{len(expected)} keys in 3 " in nodes.cli("info", address(first))
    assert nodes.cli("call", address(first), "PING").count("PONG") == 3
    assert "3 OK, 0 ERR" in nodes.cli("set-timeout", address(first), NODE_TIMEOUT_MS + 1)
    for port in nodes.processes:
        with nodes.node(port) as node:
            assert node.config_get("cluster-node-timeout") == {
                "cluster-node-timeout": str(NODE_TIMEOUT_MS + 1)
            }
    nodes.cli("backup", address(first), tmp_path)
    assert len(list(tmp_path.glob("*.rdb"))) == 3


def test_import_from_others(nodes: Nodes, start_peer: Callable[..., Any]) -> None:
    """The client tells the server that it comes with to MIGRATE its keys to us."""
    old = start_peer(dict(zip(CLIENTS, SERVERS, strict=True))[nodes.made_with])
    ours = next(iter(nodes.processes))
    with redis.Redis(port=old.port, decode_responses=True) as server:
        server.mset({f"old:{number}": number for number in range(200)})
        server.hset("hash", mapping={f"field:{number}": number for number in range(5000)})
        server.zadd("zset", {f"member:{number}": number for number in range(5000)})
        server.rpush("list", *range(5000))
        server.set("brief", "v", px=60_000)
        nodes.cli("import", address(ours), "--cluster-from", address(old.port))
        assert server.dbsize() == 0
    with nodes.client() as client:
        assert client.mget_nonatomic([f"old:{number}" for number in range(200)]) == list(map(str, range(200)))
        assert client.hlen("hash") == client.zcard("zset") == client.llen("list") == 5000
        assert 0 < client.pttl("brief") <= 60_000


def test_fix_closes_a_slot_that_was_left_open(nodes: Nodes) -> None:
    """Some of its keys here, some there, one of them on both sides. Most are at the source: redis-cli gives
    the slot to who has most, before it moves the others, and a source that hears of it too early would delete
    what it still has of a slot that it has lost.
    """
    source, target, _ = nodes.processes
    slot = nodes.owned(source)[7]
    expected = fill(nodes, [slot], per_slot=10)
    keys = list(expected)
    with nodes.node(source) as ours, nodes.node(target) as theirs:
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", nodes.id_of(source))
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", nodes.id_of(target))
        ours.execute_command("MIGRATE", "127.0.0.1", target, "", 0, 5000, "KEYS", *keys[:3])
        ours.execute_command("MIGRATE", "127.0.0.1", target, keys[3], 0, 5000, "COPY")
        assert ours.dbsize() == 7
        assert theirs.dbsize() == 4
    nodes.cli("check", address(source), status=1)
    nodes.cli("fix", address(source), "--cluster-yes")
    eventually(nodes.agree, "all nodes see one owner")
    nodes.cli("check", address(source))
    with nodes.client() as client:
        assert {key: client.get(key) for key in expected} == expected
    assert nodes.key_count() == len(expected)


@pytest.mark.parametrize("victim", ["source", "target"])
def test_killed_in_the_midst_of_a_move(nodes: Nodes, victim: str, tmp_path: Path) -> None:
    """It comes back with open slots and what it had; `fix` puts together what belongs together."""
    source, target, _ = nodes.processes
    slots = nodes.owned(source)[:60]
    expected = fill(nodes, slots)
    killed = source if victim == "source" else target
    ids = {port: nodes.id_of(port) for port in nodes.processes}
    move = ["--cluster-from", ids[source], "--cluster-to", ids[target], "--cluster-slots", "2000"]
    printed = tmp_path / "printed"
    with printed.open("wb") as output:
        reshard = subprocess.Popen(
            [*nodes.command, "reshard", address(source), *move, "--cluster-yes"], stdout=output, stderr=output
        )
    with nodes.node(target) as theirs:
        eventually(lambda: theirs.dbsize() > len(expected) // 4, "some slots have moved")
    nodes.kill(killed)
    # valkey-cli says so, and ends with status 0.
    assert reshard.wait(timeout=60) != 0 or "MoveSlot failed" in printed.read_text()
    nodes.start_again(killed)
    eventually(nodes.agree, "the killed node is back")
    nodes.cli("fix", address(source), "--cluster-yes")
    eventually(nodes.agree, "all nodes see one owner of each slot")
    nodes.cli("check", address(source))
    with nodes.client() as client:
        assert {key: client.get(key) for key in expected} == expected
    assert nodes.key_count() == len(expected)


@with_one_client
def test_killed_before_it_heard_that_a_slot_has_left(nodes: Nodes) -> None:
    """It has just made itself an epoch above all others, and comes back with its old claim under it."""
    source, target, _ = nodes.processes
    slot = nodes.owned(source)[9]
    expected = fill(nodes, [slot])
    ids = {port: nodes.id_of(port) for port in nodes.processes}
    with nodes.node(source) as ours, nodes.node(target) as theirs:
        theirs.execute_command("CLUSTER BUMPEPOCH")
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", ids[source])
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", ids[target])
        ours.execute_command("MIGRATE", "127.0.0.1", target, "", 0, 5000, "KEYS", *expected)
        raw = nodes.processes[source].connect()
        raw.send(b"CLUSTER BUMPEPOCH\r\n")
        theirs.execute_command("CLUSTER SETSLOT", slot, "NODE", ids[target])
        raw.reply()
    nodes.kill(source)
    nodes.start_again(source)
    eventually(nodes.agree, "all nodes see one owner")
    assert slot in nodes.owned(target)
    with nodes.client() as client:
        assert {key: client.get(key) for key in expected} == expected


@with_one_client
def test_open_slots_survive_a_kill(nodes: Nodes) -> None:
    """They stand in nodes.conf, and CLUSTER NODES shows them again."""
    source, target, _ = nodes.processes
    slot = nodes.owned(source)[3]
    with nodes.node(source) as ours, nodes.node(target) as theirs:
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", nodes.id_of(target))
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", nodes.id_of(source))
    ids = {port: nodes.id_of(port) for port in (source, target)}
    for port, mark in ((source, f"[{slot}->-{ids[target]}]"), (target, f"[{slot}-<-{ids[source]}]")):
        nodes.kill(port)
        nodes.start_again(port)
        client = nodes.processes[port].connect()
        assert mark.encode() in client.call("CLUSTER", "NODES")
        client.call("CLUSTER", "SETSLOT", slot, "STABLE")


@with_one_client
def test_a_client_that_waits_is_sent_after_the_slot(nodes: Nodes) -> None:
    source, target, _ = nodes.processes
    slot = nodes.owned(source)[5]
    [key] = fill(nodes, [slot], per_slot=1)
    waiting = nodes.processes[source].connect()
    with nodes.node(source) as ours, nodes.node(target) as theirs:
        ours.delete(key)
        waiting.send(b"BLPOP %b 0\r\n" % key.encode())
        eventually(lambda: ours.info("clients")["blocked_clients"] == 1, "it waits")
        theirs.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", nodes.id_of(source))
        ours.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", nodes.id_of(target))
        theirs.execute_command("CLUSTER SETSLOT", slot, "NODE", nodes.id_of(target))
        ours.execute_command("CLUSTER SETSLOT", slot, "NODE", nodes.id_of(target))
    assert str(waiting.reply()) == f"MOVED {slot} 127.0.0.1:{target}"


@pytest.mark.slow
def test_nodes_come_and_go(nodes: Nodes) -> None:
    """add-node; then under traffic rebalance, call, rebalance by weight, and del-node."""
    first = next(iter(nodes.processes))
    expected = fill(nodes, list(range(0, 16384, 40)), per_slot=1)
    traffic = Traffic(nodes, [f"{key}:{{{key}}}" for key in list(expected)[:50]])
    [new] = nodes.start(1)
    nodes.cli("add-node", address(new), address(first))
    eventually(nodes.agree, "the new node is known")
    # redis-py knows only nodes that have slots, and raises AttributeError when ASK names another.
    move = ("--cluster-from", nodes.id_of(first), "--cluster-to", nodes.id_of(new))
    nodes.cli("reshard", address(first), *move, "--cluster-slots", 1, "--cluster-yes")
    eventually(nodes.agree, "its first slot is known")
    with traffic.running():
        nodes.cli("rebalance", address(first), "--cluster-use-empty-masters")
        eventually(nodes.agree, "the new map is known")
        assert len(nodes.owned(new)) > 4000
        assert address(new) in nodes.cli("call", address(first), "PING")
        nodes.cli("rebalance", address(first), "--cluster-weight", f"{nodes.id_of(new)}=0")
        eventually(lambda: not nodes.owned(new), "the new node has no slots")
        with nodes.node(
            new
        ) as node:  # it has become a replica by that, and refuses CLUSTER RESET while it loads
            eventually(lambda: node.info("replication").get("master_link_status") == "up", "it follows")
        nodes.cli("del-node", address(first), nodes.id_of(new))
        del nodes.processes[new]
    assert traffic.failures == []
    with nodes.client() as client:
        assert {key: client.get(key) for key in expected} == expected
        assert {key: int(client.get(key)) for key in traffic.written} == traffic.written
