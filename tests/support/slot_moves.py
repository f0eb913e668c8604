"""The migration of one slot between servers of a `shoal.testing.Cluster`, in either protocol."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import redis

from gossip.slots import key_slot
from shoal.testing import Cluster, Server
from waiting import wait_until

SHOAL, REDIS, VALKEY = "shoal", "redis-8/redis-server", "valkey-9/valkey-server"
SLOT = key_slot(b"{b}")
ENDED = ("success", "failed", "cancelled")


class Node(NamedTuple):
    cluster: Cluster
    server: Server
    client: redis.Redis

    @property
    def address(self) -> str:
        return self.server.address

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


def form(*primaries: Node) -> None:
    """Of two primaries, the first gets SLOT with the tag {b}, and the second the tag {a}."""
    primaries[0].cluster.form(*(node.server for node in primaries))


def attach(replica: Node, primary: Node) -> None:
    primary.cluster.join(replica.server, replica_of=primary.server)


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
