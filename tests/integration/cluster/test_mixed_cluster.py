"""Nodes of ours, of the newest Redis and of the newest Valkey in one cluster.

Nodes of Valkey take the secret of a Redis 8 node for its address. So they are told to name all nodes by their
host names here, and the secrets are taken out of their nodes.conf before they start again: see "Mixed
clusters" in docs/compatibility.md.
"""

import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from connections import cluster_client, owned_slots, redis_client
from gossip.slots import key_slot
from programs import program, server_program
from shoal.testing import Cluster, Server
from waiting import PACE_S, wait_until

pytestmark = pytest.mark.costly

REDIS, VALKEY, SHOAL = "redis-8/redis-server", "valkey-9/valkey-server", "shoal"
NODE_TIMEOUT_MS = 3000
NODE = {"cluster-node-timeout": NODE_TIMEOUT_MS}
VOTES_KEPT_S = 4 * NODE_TIMEOUT_MS / 1000 + 0.5
"""Redis 8 counts the votes of its last election for so long. Asked to take over again meanwhile, it does so
without a new epoch, and the others undo it."""
OF_VALKEY = {"cluster-preferred-endpoint-type": "hostname", "rdb-version-check": "relaxed"}

eventually = partial(wait_until, not_yet=redis.RedisError)


def ask(node: Server, *args: str | int) -> Any:
    """The reply as it is: redis-py takes apart those of commands of two words in one."""
    with redis_client(node, encoding_errors="replace") as client:
        return client.execute_command(*str(args[0]).split(), *args[1:])


@pytest.mark.cache_mode
def test_nodes_of_redis_8_join_and_agree_on_their_secret(new_cluster: Callable[..., Cluster]) -> None:
    """It stands where Valkey has an address for clients. We announce one, and no node of Redis may take that
    for a smaller secret.
    """
    servers, announced = [None, program(REDIS), program(REDIS)], {"cluster-announce-client-ipv4": "127.0.0.1"}
    ours, *peers = new_cluster(3, NODE, server=servers, node_config=[announced, {}, {}]).nodes
    eventually(
        lambda: len({ask(peer, "DEBUG INTERNAL_SECRET") for peer in peers}) == 1, "one secret for both"
    )
    assert all("unknown extension" not in peer.log for peer in peers)
    assert "Closing cluster bus link" not in ours.log


@pytest.mark.cache_mode
def test_clients_get_the_ports_that_nodes_of_valkey_9_announce(new_cluster: Callable[..., Cluster]) -> None:
    """And those of Valkey report what we announce."""
    announced = [{"cluster-announce-client-port": port} for port in (30002, 30001)]
    ours, peer = new_cluster(
        2, NODE, server=[None, program(VALKEY)], zones=["eu-1a"], node_config=announced
    ).nodes
    reported = [["127.0.0.1", 30002], ["127.0.0.1", 30001]]
    for server in (ours, peer):
        eventually(
            lambda server=server: [node[:2] for _, _, node in ask(server, "CLUSTER SLOTS")] == reported,
            f"{server} tells the ports for clients",
        )
        assert all(node[3] == {"availability-zone": "eu-1a"} for _, _, node in ask(server, "CLUSTER SLOTS"))
        assert {line.split()[1].partition("@")[0] for line in ask(server, "CLUSTER NODES").splitlines()} == {
            "127.0.0.1:30001",
            "127.0.0.1:30002",
        }
    with pytest.raises(redis.ResponseError, match=r"^12182 127\.0\.0\.1:30001"):
        ask(ours, "GET", "foo")
    with pytest.raises(redis.ResponseError, match=r"^3300 127\.0\.0\.1:30002"):
        ask(peer, "GET", "b")


class Mixed:
    """Shards of two nodes of different kinds each. Who leads a shard changes."""

    def __init__(self, new_cluster: Callable[..., Cluster]) -> None:
        self.cluster = new_cluster(0, NODE | {"cluster-announce-hostname": "localhost"}, joined=False)
        self.kinds: dict[Server, str] = {}
        self._elected_s: dict[Server, float] = {}

    def start(self, kind: str) -> Server:
        node = self.cluster.start_node(
            config=OF_VALKEY if kind == VALKEY else {}, server=server_program(kind)
        )
        self.kinds[node] = kind
        return node

    def start_again(self, node: Server) -> None:
        if self.kinds[node] == VALKEY:
            drop_secrets(node.directory / "nodes.conf")
        node.restart()

    def take_over(self, successor: Server) -> None:
        """For the dead primary."""
        eventually(lambda: ask(successor, "ROLE")[0] == "master", "the replica takes over")
        self._elected_s[successor] = time.monotonic()

    def hand_over(self, successor: Server) -> None:
        """While both nodes of the shard live."""
        elected_s = self._elected_s.get(successor, 0.0)
        if self.kinds[successor] == REDIS:
            eventually(lambda: time.monotonic() - elected_s > VOTES_KEPT_S, "its last election is forgotten")
        assert ask(successor, "CLUSTER FAILOVER") == "OK"
        eventually(partial(self.leads, successor), "it has taken over, and the other follows")
        self._elected_s[successor] = time.monotonic()

    def leads(self, server: Server) -> bool:
        """Whether a node is a primary, and its replica gets its stream."""
        with redis_client(server) as node:
            reported = node.info("replication")
        return reported["role"] == "master" and reported.get("slave0", {}).get("state") == "online"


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
        with cluster_client(mixed.cluster, encoding_errors="replace") as client:
            number = 0
            while not ended.wait(PACE_S):
                number += 1
                for key in keys:
                    try:
                        client.set(key, number)
                        found = client.get(key)
                    except redis.RedisError, OSError:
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


def write_confirmed(server: Server, name: str) -> dict[str, str]:
    """Keys that a primary and its replica have."""
    keys = [f"{name}:{number}" for number in range(300)]
    owned = set(owned_slots(server))
    written = {key: f"value of {key}" for key in keys if key_slot(key.encode()) in owned}
    with redis_client(server) as node:
        for key, value in written.items():
            node.set(key, value)
        assert node.wait(1, 30_000) == 1
    assert len(written) > 20
    return written


@pytest.mark.slow
@pytest.mark.cache_mode
def test_nodes_of_three_kinds_replace_each_other(new_cluster: Callable[..., Cluster]) -> None:
    """Each kind leads a shard and follows in one. Primaries are killed, replicas of another kind take over,
    who was killed comes back as a replica; then each shard is handed over, back and forth.
    """
    mixed = Mixed(new_cluster)
    pairs = [(SHOAL, VALKEY), (REDIS, SHOAL), (VALKEY, REDIS)]
    shards = [(mixed.start(primary), mixed.start(replica)) for primary, replica in pairs]
    mixed.cluster.form(*(shard[rank] for rank in (0, 1) for shard in shards), replicas=1)
    expected: dict[str, str] = {}
    with traffic(mixed) as all_served:
        eventually(all_served, "each key exists before a kill can lose its first write")
        for primary, replica in shards:
            expected |= write_confirmed(primary, f"killed {primary.port}")
            primary.kill()
            mixed.take_over(replica)
            mixed.cluster.settle()
            mixed.start_again(primary)
            eventually(partial(mixed.leads, replica), "the killed node is its replica")
            mixed.cluster.settle()
            all_served()
            eventually(all_served, "clients are served")
        for back_and_forth in (0, 1):
            for shard in shards:
                expected |= write_confirmed(shard[1 - back_and_forth], f"handed over {back_and_forth}")
                mixed.hand_over(shard[back_and_forth])
                mixed.cluster.settle()
        all_served()
        eventually(all_served, "clients are served")
    with cluster_client(mixed.cluster, encoding_errors="replace") as client:
        assert {key: client.get(key) for key in expected} == expected


@pytest.mark.slow
@pytest.mark.cache_mode
def test_ctl_repeats_a_takeover_that_the_others_have_undone(
    new_cluster: Callable[..., Cluster], ctl: Callable[..., str]
) -> None:
    """By a node of Redis that still counts the votes of its last election."""
    mixed = Mixed(new_cluster)
    first, *others = primaries = [mixed.start(SHOAL) for _ in range(3)]
    successor = mixed.start(REDIS)
    mixed.cluster.form(*primaries)
    mixed.cluster.join(successor, replica_of=first)
    for leader in (successor, first):
        mixed.cluster.settle()
        mixed.hand_over(leader)
    mixed.cluster.settle()
    ctl("failover", str(successor.port), "--addr", others[0].address)
    assert ask(successor, "ROLE")[0] == "master"
    assert successor.log.count("Failover election won") == 3, "one of them was undone"


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("leader", "follower"),
    [
        (SHOAL, SHOAL),
        pytest.param(SHOAL, VALKEY, marks=pytest.mark.cache_mode),
        pytest.param(VALKEY, SHOAL, marks=pytest.mark.cache_mode),
    ],
)
def test_a_primary_that_ends_names_its_successor(
    new_cluster: Callable[..., Cluster], leader: str, follower: str
) -> None:
    """SHUTDOWN FAILOVER, of Valkey 9 and ours: nobody has to miss the primary first."""
    mixed = Mixed(new_cluster)
    first, *others = (mixed.start(kind) for kind in (leader, SHOAL, SHOAL))
    successor = mixed.start(follower)
    mixed.cluster.form(first, *others)
    mixed.cluster.join(successor, replica_of=first)
    with pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"):
        ask(first, "SHUTDOWN", "SAFE")
    key = "{bar}"  # of the first third of the slots
    assert ask(first, "SET", key, "kept") is True
    with pytest.raises(redis.ConnectionError):
        ask(first, "SHUTDOWN", "FAILOVER")
    mixed.take_over(successor)
    eventually(lambda: ask(successor, "GET", key) == "kept", "it serves the data")
    assert re.search("Forced failover (user|primary) request accepted", successor.log)
