"""Nodes of ours, of the newest Redis and of the newest Valkey in one cluster.

Nodes of Valkey take the secret of a Redis 8 node for its address. So they are told to name all nodes by their
host names here, and the secrets are taken out of their nodes.conf before they start again: see "Mixed
clusters" in docs/compatibility.md.
"""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

from gossip.slots import key_slot
from waiting import PACE_S, wait_until

REDIS, VALKEY, SHOAL = "redis-8/redis-server", "valkey-9/valkey-server", "shoal"
NODE_TIMEOUT_MS = 1500
NODE = ("--cluster-enabled", "yes", "--cluster-node-timeout", str(NODE_TIMEOUT_MS))
VOTES_KEPT_S = 4 * NODE_TIMEOUT_MS / 1000 + 0.5
"""Redis 8 counts the votes of its last election for so long. Asked to take over again meanwhile, it does so
without a new epoch, and the others undo it."""
OPTIONS = {
    REDIS: ("--enable-debug-command", "local"),
    VALKEY: ("--cluster-preferred-endpoint-type", "hostname", "--rdb-version-check", "relaxed"),
    SHOAL: (),
}
TOGETHER = (*NODE, "--cluster-announce-hostname", "localhost", "--repl-diskless-sync-delay", "0")

eventually = partial(wait_until, not_yet=redis.RedisError)


def connect(port: int) -> redis.Redis:
    no_retry = Retry(NoBackoff(), 0)
    return redis.Redis(
        port=port, decode_responses=True, encoding_errors="replace", socket_timeout=60, retry=no_retry
    )


def ask(port: int, *args: str | int) -> Any:
    """The reply as it is: redis-py takes apart those of commands of two words in one."""
    with connect(port) as client:
        return client.execute_command(*str(args[0]).split(), *args[1:])


def join(*ports: int) -> None:
    """Makes one cluster of new nodes, and shares the slots out among them."""
    share = 16384 // len(ports) + 1
    for number, port in enumerate(ports):
        ask(port, "CLUSTER SET-CONFIG-EPOCH", number + 1)
        ask(port, "CLUSTER ADDSLOTSRANGE", number * share, min((number + 1) * share, 16384) - 1)
    meet(*ports)


def meet(first: int, *others: int) -> None:
    for port in others:
        ask(first, "CLUSTER MEET", "127.0.0.1", port)
    ports = (first, *others)
    eventually(lambda: len({view(port) for port in ports}) == 1, "all nodes see the same")
    eventually(lambda: all(view(port).node_count == len(ports) for port in ports), "all know all")


class View(NamedTuple):
    """What a node says of its cluster: who owns which slots, and who replicates whom."""

    state: str
    node_count: int
    owners: frozenset[tuple[str, str]]
    replicas: frozenset[tuple[str, str]]


def view(port: int) -> View:
    """Raises RedisError while a node is not linked with all that have not failed."""
    # Valkey takes a secret of Redis for an address: its bytes may be what splitlines takes for ends of lines.
    nodes = [line.split(" ") for line in ask(port, "CLUSTER NODES").rstrip("\n").split("\n")]
    for _id, _address, flags, _primary, _ping, _pong, _epoch, link, *_slots in nodes:
        if "handshake" in flags or (link != "connected" and "fail" not in flags.split(",")):
            raise redis.RedisError(f"{port} has still to reach a node: {nodes}")
    return View(
        re.findall(r"cluster_state:(\w+)", ask(port, "CLUSTER INFO"))[0],
        len(nodes),
        frozenset((node[0], " ".join(node[8:])) for node in nodes if "master" in node[2] and node[8:]),
        frozenset((node[0], node[3]) for node in nodes if node[3] != "-"),
    )


def test_nodes_of_redis_8_join_and_agree_on_their_secret(
    ready_node: Callable[..., Any], start_peer: Callable[..., Any]
) -> None:
    """It stands where Valkey has an address for clients. We announce one, and no node of Redis may take that
    for a smaller secret.
    """
    peers = [start_peer(REDIS, *NODE, *OPTIONS[REDIS]) for _ in range(2)]
    ours = ready_node(*NODE, "--cluster-announce-client-ipv4", "127.0.0.1")
    join(ours.port, *(peer.port for peer in peers))
    eventually(
        lambda: len({ask(peer.port, "DEBUG INTERNAL_SECRET") for peer in peers}) == 1, "one secret for both"
    )
    assert all("unknown extension" not in peer.log for peer in peers)
    assert "Closing cluster bus link" not in ours.logged()


def test_clients_get_the_ports_that_nodes_of_valkey_9_announce(
    ready_node: Callable[..., Any], start_peer: Callable[..., Any]
) -> None:
    """And those of Valkey report what we announce."""
    announced = ("--availability-zone", "eu-1a", "--cluster-announce-client-port")
    peer = start_peer(VALKEY, *NODE, *announced, "30001")
    ours = ready_node(*NODE, *announced, "30002")
    join(ours.port, peer.port)
    reported = [["127.0.0.1", 30002], ["127.0.0.1", 30001]]
    for port in (ours.port, peer.port):
        eventually(
            lambda port=port: [node[:2] for _, _, node in ask(port, "CLUSTER SLOTS")] == reported,
            f"{port} tells the ports for clients",
        )
        assert all(node[3] == {"availability-zone": "eu-1a"} for _, _, node in ask(port, "CLUSTER SLOTS"))
        assert {line.split()[1].partition("@")[0] for line in ask(port, "CLUSTER NODES").splitlines()} == {
            "127.0.0.1:30001",
            "127.0.0.1:30002",
        }
    with pytest.raises(redis.ResponseError, match=r"^12182 127\.0\.0\.1:30001"):
        ask(ours.port, "GET", "foo")
    with pytest.raises(redis.ResponseError, match=r"^3300 127\.0\.0\.1:30002"):
        ask(peer.port, "GET", "b")


class Mixed:
    """Shards of two nodes of different kinds each. Who leads a shard changes."""

    def __init__(self, start_ours: Callable[..., Any], start_peer: Callable[..., Any]) -> None:
        self._start_ours = start_ours
        self._start_peer = start_peer
        self._nodes: dict[int, Any] = {}
        self.kinds: dict[int, str] = {}
        self.alive: set[int] = set()
        self._elected_s: dict[int, float] = {}

    def start(self, kind: str) -> int:
        options = (*TOGETHER, *OPTIONS[kind])
        node = self._start_ours(*options) if kind == SHOAL else self._start_peer(kind, *options)
        self._nodes[node.port], self.kinds[node.port] = node, kind
        self.alive.add(node.port)
        return int(node.port)

    def kill(self, port: int) -> None:
        self._nodes[port].process.kill()
        self._nodes[port].process.wait()
        self.alive.remove(port)

    def start_again(self, port: int) -> None:
        before, kind = self._nodes[port], self.kinds[port]
        options = (*TOGETHER, *OPTIONS[kind])
        if kind == SHOAL:
            self._nodes[port] = self._start_ours(*options, "--dir", str(before.directory), port=port)
            self._nodes[port].directory = before.directory
        else:
            if kind == VALKEY:
                drop_secrets(before.directory / "nodes.conf")
            self._nodes[port] = self._start_peer(kind, *options, instead_of=before)
        self.alive.add(port)

    def take_over(self, successor: int) -> None:
        """For the dead primary."""
        eventually(lambda: ask(successor, "ROLE")[0] == "master", "the replica takes over")
        self._elected_s[successor] = time.monotonic()

    def hand_over(self, successor: int) -> None:
        """While both nodes of the shard live."""
        elected_s = self._elected_s.get(successor, 0.0)
        if self.kinds[successor] == REDIS:
            eventually(lambda: time.monotonic() - elected_s > VOTES_KEPT_S, "its last election is forgotten")
        assert ask(successor, "CLUSTER FAILOVER") == "OK"
        eventually(partial(self.leads, successor), "it has taken over, and the other follows")
        self._elected_s[successor] = time.monotonic()

    def log_of(self, port: int) -> str:
        node = self._nodes[port]
        return str(node.logged() if self.kinds[port] == SHOAL else node.log)

    def won(self, port: int) -> int:
        """How often a node of Redis has taken over by its own account."""
        return self.log_of(port).count("Failover election won")

    def agree(self) -> bool:
        """Whether all that live serve, and see one owner of each slot and the same replicas."""
        views = {view(port) for port in self.alive}
        return len(views) == 1 and views.pop().state == "ok"

    def leads(self, port: int) -> bool:
        """Whether a node is a primary, and its replica gets its stream."""
        with connect(port) as node:
            reported = node.info("replication")
        return reported["role"] == "master" and reported.get("slave0", {}).get("state") == "online"

    def client(self) -> RedisCluster:
        starts = [ClusterNode("127.0.0.1", port) for port in self.alive]
        return RedisCluster(startup_nodes=starts, decode_responses=True, encoding_errors="replace")


def drop_secrets(nodes_conf: Path) -> None:
    """Takes out the secrets of Redis nodes, which Valkey has taken for their addresses, and stops at."""
    text = nodes_conf.read_bytes()
    nodes_conf.write_bytes(re.sub(rb",client-ipv4=.*?(?=,tls-port=)", b"", text, flags=re.DOTALL))


@contextmanager
def traffic(mixed: Mixed) -> Iterator[Callable[[], bool]]:
    """A client that writes and reads keys of all shards. What it gives tells whether all of them were served
    since it was asked last.
    """
    ended = threading.Event()
    served: set[str] = set()
    wrong: list[str] = []
    keys = [f"traffic:{number}" for number in range(30)]

    def run() -> None:
        with mixed.client() as client:
            number = 0
            while not ended.wait(PACE_S):
                number += 1
                for key in keys:
                    try:
                        client.set(key, number)
                        found = client.get(key)
                    except (redis.RedisError, OSError):
                        continue  # its shard has no primary now
                    if found is None or int(found) > number:
                        wrong.append(f"{key}: {found} after {number}")
                    served.add(key)

    def all_served() -> bool:
        if len(served) < len(keys):
            return False
        served.clear()
        return True

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield all_served
    finally:
        ended.set()
        thread.join()
    assert wrong == []


def write_confirmed(port: int, name: str) -> dict[str, str]:
    """Keys that a primary and its replica have."""
    keys = [f"{name}:{number}" for number in range(300)]
    slots = view(port).owners
    my_id = ask(port, "CLUSTER MYID")
    owned = {slot for node, ranges in slots if node == my_id for slot in expand(ranges)}
    written = {key: f"value of {key}" for key in keys if key_slot(key.encode()) in owned}
    with connect(port) as node:
        for key, value in written.items():
            node.set(key, value)
        assert node.wait(1, 30_000) == 1
    assert len(written) > 20
    return written


def expand(ranges: str) -> Iterator[int]:
    for pair in ranges.split():
        first, _, last = pair.partition("-")
        yield from range(int(first), int(last or first) + 1)


def test_nodes_of_three_kinds_replace_each_other(
    ready_node: Callable[..., Any], start_peer: Callable[..., Any]
) -> None:
    """Each kind leads a shard and follows in one. Primaries are killed, replicas of another kind take over,
    who was killed comes back as a replica; then each shard is handed over, back and forth.
    """
    mixed = Mixed(ready_node, start_peer)
    pairs = [(SHOAL, VALKEY), (REDIS, SHOAL), (VALKEY, REDIS)]
    shards = [(mixed.start(primary), mixed.start(replica)) for primary, replica in pairs]
    join(*(primary for primary, _ in shards))
    meet(*(port for shard in shards for port in shard))
    for primary, replica in shards:
        eventually(partial(ask, replica, "CLUSTER REPLICATE", ask(primary, "CLUSTER MYID")), "it may follow")
        eventually(partial(mixed.leads, primary), "the replica follows")
    eventually(mixed.agree, "all see the shards")
    expected: dict[str, str] = {}
    with traffic(mixed) as all_served:
        for primary, replica in shards:
            expected |= write_confirmed(primary, f"killed {primary}")
            mixed.kill(primary)
            mixed.take_over(replica)
            eventually(mixed.agree, "the others see the new primary")
            mixed.start_again(primary)
            eventually(partial(mixed.leads, replica), "the killed node is its replica")
            eventually(mixed.agree, "all are back")
            all_served()
            eventually(all_served, "clients are served")
        for back_and_forth in (0, 1):
            for shard in shards:
                expected |= write_confirmed(shard[1 - back_and_forth], f"handed over {back_and_forth}")
                mixed.hand_over(shard[back_and_forth])
                eventually(mixed.agree, "all see it")
        all_served()
        eventually(all_served, "clients are served")
    with mixed.client() as client:
        assert {key: client.get(key) for key in expected} == expected


def test_ctl_repeats_a_takeover_that_the_others_have_undone(
    ready_node: Callable[..., Any], start_peer: Callable[..., Any], ctl: Callable[..., str]
) -> None:
    """By a node of Redis that still counts the votes of its last election."""
    mixed = Mixed(ready_node, start_peer)
    first, *others = primaries = [mixed.start(SHOAL) for _ in range(3)]
    successor = mixed.start(REDIS)
    join(*primaries)
    meet(*primaries, successor)
    eventually(partial(ask, successor, "CLUSTER REPLICATE", ask(first, "CLUSTER MYID")), "it may follow")
    eventually(partial(mixed.leads, first), "the replica follows")
    for leader in (successor, first):
        eventually(mixed.agree, "all see the shards")
        mixed.hand_over(leader)
    eventually(mixed.agree, "all see it")
    ctl("failover", str(successor), "--addr", f"127.0.0.1:{others[0]}")
    assert ask(successor, "ROLE")[0] == "master"
    assert mixed.won(successor) == 3, "one of them was undone"


@pytest.mark.parametrize(("leader", "follower"), [(SHOAL, SHOAL), (SHOAL, VALKEY), (VALKEY, SHOAL)])
def test_a_primary_that_ends_names_its_successor(
    ready_node: Callable[..., Any], start_peer: Callable[..., Any], leader: str, follower: str
) -> None:
    """SHUTDOWN FAILOVER, of Valkey 9 and ours: nobody has to miss the primary first."""
    mixed = Mixed(ready_node, start_peer)
    first, *others = (mixed.start(kind) for kind in (leader, SHOAL, SHOAL))
    successor = mixed.start(follower)
    join(first, *others)
    meet(first, *others, successor)
    assert ask(successor, "CLUSTER REPLICATE", ask(first, "CLUSTER MYID")) == "OK"
    eventually(partial(mixed.leads, first), "the replica gets the stream")
    eventually(mixed.agree, "all agree")
    with pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"):
        ask(first, "SHUTDOWN", "SAFE")
    key = "{bar}"  # of the first third of the slots
    assert ask(first, "SET", key, "kept") is True
    with pytest.raises(redis.ConnectionError):
        ask(first, "SHUTDOWN", "FAILOVER")
    mixed.alive.remove(first)
    mixed.take_over(successor)
    eventually(lambda: ask(successor, "GET", key) == "kept", "it serves the data")
    assert re.search("Forced failover (user|primary) request accepted", mixed.log_of(successor))
