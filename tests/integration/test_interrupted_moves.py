"""Power is lost in the midst of a slot's move: no key is gone afterwards, whatever epochs the old owner has.

Its shard is cut off on the bus and replaces its primary by force, twice, so that it has an epoch that nobody
else has heard of. Then the new owner gets the slot, and nodes are killed and started again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

import pytest
import redis

from cluster_nodes import ClusterNodes
from gossip.slots import SLOT_COUNT, key_slot
from waiting import wait_until

SLOT = 77
KEYS = [key for number in range(200_000) if key_slot((key := f"k{number}").encode()) == SLOT]
NODE_TIMEOUT_MS = 3000
OPTIONS = (
    *("--appendonly", "yes", "--appendfsync", "always", "--save", ""),
    *("--cluster-node-timeout", str(NODE_TIMEOUT_MS), "--enable-debug-command", "yes"),
)
eventually = partial(wait_until, not_yet=redis.RedisError)


class Shards(ClusterNodes):
    """Three primaries, called a, b and c, and a replica of each. SLOT is a's, and has KEYS."""

    def form(self) -> None:
        self.a, self.b, self.c, self.of_a, self.of_b, self.of_c = self.start(6)
        self.ids = {port: self.id_of(port) for port in self.processes}
        for number, port in enumerate((self.a, self.b, self.c)):
            share = (number * SLOT_COUNT // 3, (number + 1) * SLOT_COUNT // 3 - 1)
            self.ask(port, "CLUSTER ADDSLOTSRANGE", *share)
            self.ask(port, "CLUSTER SET-CONFIG-EPOCH", number + 1)
            self.ask(self.a, "CLUSTER MEET", "127.0.0.1", port)
        for port, primary in ((self.of_a, self.a), (self.of_b, self.b), (self.of_c, self.c)):
            self.ask(self.a, "CLUSTER MEET", "127.0.0.1", port)
            eventually(
                partial(self.ask, port, "CLUSTER REPLICATE", self.ids[primary]), "it knows its primary"
            )
            self.wait_for_link(port)
        eventually(self.agree, "all nodes see the cluster")
        with self.client() as client:
            for key in KEYS:
                client.set(key, "old")

    def ask(self, port: int, *args: str | int) -> Any:
        with self.node(port) as node:
            return node.execute_command(*args)

    def wait_for_link(self, replica: int) -> None:
        def is_up() -> bool:
            with self.node(replica) as node:
                return bool(node.info("replication").get("master_link_status") == "up")

        eventually(is_up, "the replica is in step")

    def cut_off_a(self) -> None:
        """On the bus alone: migrations still reach it."""
        for port in (self.b, self.c, self.of_b, self.of_c):
            self.ask(port, "DEBUG", "FAULT", "CUT-OFF", 600_000, self.ids[self.a], self.ids[self.of_a])

    def raise_epoch_of_a(self) -> None:
        for one, other in ((self.of_a, self.a), (self.a, self.of_a)):
            self.ask(one, "CLUSTER FAILOVER", "TAKEOVER")
            self.wait_for_link(other)

    def move_by_keys(self) -> None:
        """SLOT, as redis-cli does it; a is not told at the end."""
        self.ask(self.b, "CLUSTER SETSLOT", SLOT, "IMPORTING", self.ids[self.a])
        self.ask(self.a, "CLUSTER SETSLOT", SLOT, "MIGRATING", self.ids[self.b])
        self.ask(self.a, "MIGRATE", "127.0.0.1", self.b, "", 0, 60_000, "KEYS", *KEYS)
        self.cut_off_a()
        self.raise_epoch_of_a()
        self.ask(self.b, "CLUSTER SETSLOT", SLOT, "NODE", self.ids[self.b])

    def move_at_one_go(self) -> None:
        self.cut_off_a()
        self.ask(self.a, "CLUSTER MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", self.ids[self.b])
        eventually(lambda: SLOT in self.owned(self.b), "the slot has moved")
        with self.node(self.b) as node:
            eventually(lambda: node.set(KEYS[0], "new"), "the new owner serves")
        self.raise_epoch_of_a()

    def replace_b_as_it_gets(self, slot: int) -> None:
        """Its replica takes over, and does not hear that the move of this slot of a's has ended."""
        self.ask(self.b, "CLUSTER SETSLOT", slot, "IMPORTING", self.ids[self.a])
        self.ask(self.a, "CLUSTER SETSLOT", slot, "MIGRATING", self.ids[self.b])
        if slot == SLOT:
            self.ask(self.a, "MIGRATE", "127.0.0.1", self.b, "", 0, 60_000, "KEYS", *KEYS)
        eventually(lambda: self.ask(self.of_b, "DBSIZE") == self.ask(self.b, "DBSIZE"), "the replica has all")
        others = [node_id for port, node_id in self.ids.items() if port != self.b]
        self.ask(self.b, "DEBUG", "FAULT", "CUT-OFF", 600_000, *others)
        self.ask(self.of_b, "CLUSTER FAILOVER", "TAKEOVER")
        self.ask(self.b, "CLUSTER SETSLOT", slot, "NODE", self.ids[self.b])
        self.heal([self.b])

    def restart(self, ports: list[int]) -> None:
        """All of them are down at the same time, and the network is well when they come back."""
        for port in ports:
            self.kill(port)
        self.heal(port for port in self.processes if port not in ports)
        for port in ports:
            self.start_again(port)

    def heal(self, ports: Iterable[int]) -> None:
        for port in ports:
            self.ask(port, "DEBUG", "FAULT", "HEAL")

    def found(self) -> dict[str, str]:
        with self.client() as client:
            return {key: value for key in KEYS if (value := client.get(key))}


@pytest.fixture
def shards(start_node: Callable[..., Any]) -> Shards:
    shards = Shards(start_node, OPTIONS)
    shards.form()
    return shards


@pytest.mark.parametrize("who", ["all nodes", "the old owner's shard and the new owner"])
def test_the_new_owner_insists_after_a_restart(shards: Shards, who: str, ctl: Callable[..., str]) -> None:
    shards.move_by_keys()
    killed = list(shards.processes) if who == "all nodes" else [shards.a, shards.of_a, shards.b]
    shards.restart(killed)
    eventually(lambda: shards.agree() and SLOT in shards.owned(shards.b), "the new owner has the slot again")
    assert shards.found() == dict.fromkeys(KEYS, "old")
    assert "no problems found" in ctl("check", f"127.0.0.1:{shards.a}")


def test_the_successor_of_the_new_owner_keeps_its_claim(shards: Shards) -> None:
    """It has restarted, too, and its primary is gone for good."""
    shards.move_by_keys()
    shards.kill(shards.of_b)
    shards.start_again(shards.of_b)
    shards.wait_for_link(shards.of_b)
    shards.kill(shards.b)
    shards.heal([shards.c, shards.of_c, shards.of_b])
    eventually(lambda: SLOT in shards.owned(shards.of_b), "its replica has the slot")
    del shards.processes[shards.b]
    eventually(lambda: shards.found() == dict.fromkeys(KEYS, "old"), "all keys are there")


def test_a_slot_that_moved_at_one_go_stays_with_what_was_written_since(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    """The old owner, which never heard that it was to let go, keeps its copies until `fix` compares them."""
    shards.move_at_one_go()
    shards.restart(list(shards.processes))
    eventually(lambda: shards.agree() and SLOT in shards.owned(shards.b), "the new owner has the slot again")
    expected = {**dict.fromkeys(KEYS, "old"), KEYS[0]: "new"}
    assert shards.found() == expected
    address = f"127.0.0.1:{shards.a}"
    assert f"{address} holds {len(KEYS)} keys in 1 slot" in ctl("check", address, status=1)
    ctl("fix", "--addr", address, "--yes", "--keep", "target")
    assert "no problems found" in ctl("check", address)
    assert shards.found() == expected


def test_keys_that_a_claim_left_behind_are_found_and_brought_back(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    """A slot is given to a node without its keys. They survive restarts, and `fix` moves them."""
    shards.ask(shards.b, "CLUSTER SETSLOT", SLOT, "IMPORTING", shards.ids[shards.a])
    shards.ask(shards.b, "CLUSTER SETSLOT", SLOT, "NODE", shards.ids[shards.b])
    eventually(lambda: shards.agree() and SLOT in shards.owned(shards.b), "all nodes see the new owner")
    assert shards.found() == {}
    address = f"127.0.0.1:{shards.a}"
    assert f"{address} holds {len(KEYS)} keys in 1 slot" in ctl("check", address, status=1)
    shards.restart([shards.a, shards.of_a])
    eventually(shards.agree, "they are back")
    assert f"holds {len(KEYS)} keys" in ctl("check", address, status=1)
    ctl("fix", "--addr", address, "--yes")
    assert "no problems found" in ctl("check", address)
    assert shards.found() == dict.fromkeys(KEYS, "old")


def test_a_successor_takes_an_imported_slot_whose_keys_it_has(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    shards.replace_b_as_it_gets(SLOT)
    shards.wait_for_link(shards.b)
    eventually(lambda: shards.agree() and SLOT in shards.owned(shards.of_b), "the successor has the slot")
    assert shards.found() == dict.fromkeys(KEYS, "old")
    assert "no problems found" in ctl("check", f"127.0.0.1:{shards.a}")


def test_a_replaced_primary_that_keeps_a_slot_becomes_a_shard_of_its_own(
    shards: Shards, ctl: Callable[..., str]
) -> None:
    b, of_b, empty_slot = shards.b, shards.of_b, SLOT + 1
    key = next(key for key in map(str, range(100)) if key_slot(key.encode()) in shards.owned(b))
    shards.ask(b, "SET", key, "written before")
    shards.replace_b_as_it_gets(empty_slot)
    eventually(lambda: shards.ask(b, "DBSIZE") == 0, "the old primary has deleted its copy")
    assert shards.ask(b, "CLUSTER MYSHARDID") != shards.ask(of_b, "CLUSTER MYSHARDID")
    assert shards.owned(b) == [empty_slot]
    ctl("fix", "--addr", f"127.0.0.1:{b}", "--yes")  # the successor still imports the slot
    eventually(shards.agree, "all nodes see the same owners")
    with shards.client() as client:
        assert client.get(key) == "written before"
