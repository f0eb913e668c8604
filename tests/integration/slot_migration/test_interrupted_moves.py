"""Power is lost in the midst of a slot's move: no key is gone afterwards, whatever epochs the old owner has.

Its shard is cut off on the bus and replaces its primary by force, twice, so that it has an epoch that nobody
else has heard of. Then the new owner gets the slot, and nodes are killed and started again.
Only a cache allows that. tests/integration/replication/recorded_moves has the moves of the default mode.
"""

import json
from collections.abc import Callable, Iterable, Sequence
from functools import partial

import pytest
import redis

from connections import cluster_client, kill_together, owned_slots, redis_client
from gossip.slots import key_slot
from seeded import slow_after
from shoal.testing import Cluster, Error, Server
from waiting import wait_until

SLOT = 77
KEYS = [key for number in range(200_000) if key_slot((key := f"k{number}").encode()) == SLOT]
CONFIG = {
    "appendonly": "yes",  # also in caches
    "appendfsync": "always",
    "cluster-node-timeout": 3000,
    "cluster-replica-no-failover": "yes",  # a restart may take longer than the node timeout
}
eventually = partial(wait_until, not_yet=(redis.RedisError, Error))


class Shards:
    """Three primaries, called a, b and c, and a replica of each. SLOT is a's, and has KEYS."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.a, self.b, self.c, self.of_a, self.of_b, self.of_c = cluster.nodes
        with cluster_client(self.cluster) as client:
            for key in KEYS:
                client.set(key, "old")
        assert self.a.call("WAIT", 1, 0) == 1

    def wait_for_link(self, replica: Server) -> None:
        def is_up() -> bool:
            with redis_client(replica) as node:
                return bool(node.info("replication").get("master_link_status") == "up")

        eventually(is_up, "the replica is in step")

    def wait_for_owner(self, owner: Server) -> None:
        def has_slot() -> bool:
            self.cluster.settle()
            return SLOT in owned_slots(owner)

        wait_until(has_slot, f"all agree that {owner} has the slot")

    def cut_off_a(self) -> None:
        """On the bus alone: migrations still reach it."""
        for node in (self.b, self.c, self.of_b, self.of_c):
            node.call("DEBUG", "FAULT", "CUT-OFF", 600_000, self.a.node_id, self.of_a.node_id)

    def raise_epoch_of_a(self) -> None:
        for one, other in ((self.of_a, self.a), (self.a, self.of_a)):
            one.call("CLUSTER", "FAILOVER", "TAKEOVER")
            self.wait_for_link(other)

    def move_by_keys(self) -> None:
        """SLOT, as redis-cli does it; a is not told at the end."""
        self.b.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", self.a.node_id)
        self.a.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", self.b.node_id)
        self.a.call("MIGRATE", self.b.host, self.b.port, "", 0, 60_000, "KEYS", *KEYS)
        for primary in (self.a, self.b):
            assert primary.call("WAIT", 1, 0) == 1
        self.cut_off_a()
        self.raise_epoch_of_a()
        self.b.call("CLUSTER", "SETSLOT", SLOT, "NODE", self.b.node_id)

    def move_at_one_go(self) -> None:
        for node in self.cluster.nodes:  # until its restart: b serves only while a has not failed
            node.call("CONFIG", "SET", "cluster-node-timeout", 60_000)
        self.cut_off_a()
        self.a.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", self.b.node_id)
        eventually(lambda: SLOT in owned_slots(self.b), "the slot has moved")
        with redis_client(self.b) as node:
            eventually(lambda: node.set(KEYS[0], "new"), "the new owner serves")
        self.raise_epoch_of_a()

    def replace_b_as_it_gets(self, slot: int) -> None:
        """Its replica takes over, and does not hear that the move of this slot of a's has ended."""
        self.b.call("CLUSTER", "SETSLOT", slot, "IMPORTING", self.a.node_id)
        self.a.call("CLUSTER", "SETSLOT", slot, "MIGRATING", self.b.node_id)
        if slot == SLOT:
            self.a.call("MIGRATE", self.b.host, self.b.port, "", 0, 60_000, "KEYS", *KEYS)
        eventually(lambda: self.of_b.call("DBSIZE") == self.b.call("DBSIZE"), "the replica has all")
        others = [node.node_id for node in self.cluster.nodes if node is not self.b]
        self.b.call("DEBUG", "FAULT", "CUT-OFF", 600_000, *others)
        self.of_b.call("CLUSTER", "FAILOVER", "TAKEOVER")
        self.b.call("CLUSTER", "SETSLOT", slot, "NODE", self.b.node_id)
        self.heal([self.b])

    def restart(self, nodes: Sequence[Server]) -> None:
        """All of them are down at the same time, and the network is well when they come back."""
        kill_together(*nodes)
        self.heal(node for node in self.cluster.nodes if node not in nodes)
        for node in nodes:
            node.restart()

    def heal(self, nodes: Iterable[Server]) -> None:
        for node in nodes:
            node.call("DEBUG", "FAULT", "HEAL")

    def found(self) -> dict[str, str]:
        with cluster_client(self.cluster) as client:
            return {key: value for key in KEYS if (value := client.get(key))}


def assert_no_problems(ctl: Callable[..., str], address: str) -> None:
    """Apart from the failovers that these tests forbid, and files kept after their overlapping faults."""
    findings = json.loads(ctl("check", "--json", address, status=1))["findings"]
    codes = [each["code"] for each in findings if each["severity"] != "info"]
    assert [code for code in codes if code != "kept-files"] == ["no-failover"]


@pytest.fixture
def shards(new_cluster: Callable[..., Cluster]) -> Shards:
    return Shards(new_cluster(3, CONFIG, replicas=1))


@pytest.mark.cache_mode
@pytest.mark.parametrize("who", slow_after(1, ["all nodes", "the old owner's shard and the new owner"]))
def test_the_new_owner_insists_after_a_restart(shards: Shards, who: str, ctl: Callable[..., str]) -> None:
    shards.move_by_keys()
    killed = shards.cluster.nodes if who == "all nodes" else [shards.a, shards.of_a, shards.b]
    shards.restart(killed)
    shards.wait_for_owner(shards.b)
    assert shards.found() == dict.fromkeys(KEYS, "old")
    assert_no_problems(ctl, shards.a.address)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_the_successor_of_the_new_owner_keeps_its_claim(shards: Shards) -> None:
    """It has restarted, too, and its primary is gone for good."""
    shards.move_by_keys()
    shards.of_b.kill()
    shards.of_b.restart()
    shards.wait_for_link(shards.of_b)
    shards.of_b.call("CONFIG", "SET", "cluster-replica-no-failover", "no")
    shards.b.kill()
    shards.heal([shards.c, shards.of_c, shards.of_b])
    eventually(lambda: SLOT in owned_slots(shards.of_b), "its replica has the slot")
    eventually(lambda: shards.found() == dict.fromkeys(KEYS, "old"), "all keys are there")


@pytest.mark.cache_mode
def test_a_slot_that_moved_at_one_go_stays_with_what_was_written_since(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    """The old owner, which never heard that it was to let go, keeps its copies until `fix` compares them."""
    shards.move_at_one_go()
    shards.restart(shards.cluster.nodes)
    shards.wait_for_owner(shards.b)
    expected = {**dict.fromkeys(KEYS, "old"), KEYS[0]: "new"}
    assert shards.found() == expected
    address = shards.a.address
    assert f"{address} holds {len(KEYS)} keys in 1 slot" in ctl("check", address, status=1)
    ctl("fix", "--addr", address, "--yes", "--keep", "target")
    assert_no_problems(ctl, address)
    assert shards.found() == expected


def test_keys_that_a_claim_left_behind_are_found_and_brought_back(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    """A slot is given to a node without its keys. They survive restarts, and `fix` moves them."""
    shards.b.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", shards.a.node_id)
    shards.b.call("CLUSTER", "SETSLOT", SLOT, "NODE", shards.b.node_id)
    shards.wait_for_owner(shards.b)
    assert shards.found() == {}
    address = shards.a.address
    assert f"{address} holds {len(KEYS)} keys in 1 slot" in ctl("check", address, status=1)
    shards.restart([shards.a, shards.of_a])
    shards.cluster.settle()
    assert f"holds {len(KEYS)} keys" in ctl("check", address, status=1)
    ctl("fix", "--addr", address, "--yes")
    assert_no_problems(ctl, address)
    assert shards.found() == dict.fromkeys(KEYS, "old")


@pytest.mark.cache_mode
def test_a_successor_takes_an_imported_slot_whose_keys_it_has(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    shards.replace_b_as_it_gets(SLOT)
    shards.wait_for_link(shards.b)
    shards.wait_for_owner(shards.of_b)
    assert shards.found() == dict.fromkeys(KEYS, "old")
    assert_no_problems(ctl, shards.a.address)


@pytest.mark.slow
@pytest.mark.cache_mode
def test_a_replaced_primary_that_keeps_a_slot_becomes_a_shard_of_its_own(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    b, of_b, empty_slot = shards.b, shards.of_b, SLOT + 1
    key = next(key for key in map(str, range(100)) if key_slot(key.encode()) in owned_slots(b))
    b.call("SET", key, "written before")
    shards.replace_b_as_it_gets(empty_slot)
    eventually(lambda: b.call("DBSIZE") == 0, "the old primary has deleted its copy")
    assert b.call("CLUSTER", "MYSHARDID") != of_b.call("CLUSTER", "MYSHARDID")
    assert owned_slots(b) == [empty_slot]
    ctl("fix", "--addr", b.address, "--yes")  # the successor still imports the slot
    shards.cluster.settle()
    with cluster_client(shards.cluster) as client:
        assert client.get(key) == "written before"
