"""Small clusters of real servers, and the migration of one slot between them in either protocol."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import redis

from gossip.slots import key_slot
from waiting import freeze, wait_until

SHOAL, REDIS, VALKEY = "shoal", "redis-8/redis-server", "valkey-9/valkey-server"
SLOT = key_slot(b"{b}")
ENDED = ("success", "failed", "cancelled")
OPTIONS = ("--cluster-enabled", "yes", "--cluster-node-timeout", "5000")


class Node(NamedTuple):
    server: Any
    client: redis.Redis

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.server.port}"

    def order(self, *args: object) -> Any:
        return self.client.execute_command(*args)

    def task(self) -> dict[str, Any]:
        """The latest migration, as CLUSTER MIGRATION STATUS reports it; empty if there is none."""
        return _first(self.order("CLUSTER MIGRATION", "STATUS", "ALL"))

    def job(self) -> dict[str, Any]:
        """The same as CLUSTER GETSLOTMIGRATIONS reports it."""
        return _first(self.order("CLUSTER GETSLOTMIGRATIONS"))

    def keys(self) -> int:
        """The number of keys in SLOT."""
        return int(self.order("CLUSTER COUNTKEYSINSLOT", SLOT))


def _first(entries: list[list[Any]]) -> dict[str, Any]:
    return dict(zip(entries[0][::2], entries[0][1::2], strict=True)) if entries else {}


def node_of(server: Any) -> Node:
    return Node(server, redis.Redis(port=server.port, protocol=2, decode_responses=True, socket_timeout=60))


def form(source: Node, target: Node) -> None:
    """Makes a cluster in which `source` has SLOT and the tag {b}, and `target` has the tag {a}."""
    source.order("CLUSTER ADDSLOTSRANGE", 0, 8191)
    target.order("CLUSTER ADDSLOTSRANGE", 8192, 16383)
    target.order("CLUSTER SET-CONFIG-EPOCH", 2)
    target.order("CLUSTER MEET", "127.0.0.1", source.server.port)
    for node in (source, target):
        wait_until(lambda node=node: node.client.cluster("INFO")["cluster_state"] == "ok", "a cluster")


def attach(replica: Node, primary: Node) -> None:
    """Adds `replica` to the cluster, and waits until it replicates `primary`."""
    replica.order("CLUSTER MEET", "127.0.0.1", primary.server.port)
    name = primary.order("CLUSTER MYID")
    wait_until(lambda: replica.order("CLUSTER REPLICATE", name), "known", not_yet=(redis.ResponseError,))
    wait_until(lambda: replica.client.info("replication")["master_link_status"] == "up", "it follows")

    def known(node: Node) -> list[str]:
        info = node.client.cluster("INFO")
        return [info["cluster_slots_assigned"], info["cluster_known_nodes"]]

    wait_until(lambda: known(replica) == known(primary), "it has heard from the other nodes")


def fill(node: Node, count: int, size: int = 100, tag: str = "{b}") -> None:
    """Writes `count` keys, by default into SLOT."""
    for first in range(0, count, 10_000):
        with node.client.pipeline(transaction=False) as pipe:
            for number in range(first, min(first + 10_000, count)):
                pipe.set(f"{tag}{number}", "v" * size)
            pipe.execute()


def start_move(source: Node, target: Node, *, pulled: bool) -> None:
    """Starts to move SLOT: in Redis's protocol if `pulled`, else in Valkey's."""
    if pulled:
        target.order("CLUSTER MIGRATION", "IMPORT", SLOT, SLOT)
    else:
        source.order("CLUSTER MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.order("CLUSTER MYID"))


@contextmanager
def moving(source: Node, target: Node, *, pulled: bool) -> Iterator[None]:
    """Moves SLOT away from a Shoal node. The block runs between the snapshot and the hand-over."""
    source.order("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1)
    start_move(source, target, pulled=pulled)
    wait_until(lambda: source.job().get("state") in ("waiting-to-pause", "failed"), "the snapshot is loaded")
    yield
    source.order("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0)


def outcome(node: Node) -> dict[str, Any]:
    """The node's latest migration, once it has ended."""
    return wait_until(lambda: (job := node.job()).get("state") in ENDED and job, "the migration ends")


@contextmanager
def standing_still(pid: int) -> Iterator[None]:
    freeze(pid)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
