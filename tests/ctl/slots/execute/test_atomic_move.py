"""ctl.slots.execute.atomic_move and atomic_import: hand-overs that ctl or the source learns of late."""

from collections.abc import Callable

import pytest
import trio

from ctl.changes.execute.journal.lock import LockLostError
from ctl.core.execute.connect.fleet import Credentials, Fleet
from ctl.errors import CtlError
from ctl.slots.execute.atomic_import import mover_class
from ctl.slots.execute.slot_move import MovedKeys, MoveRoute
from ctl.snapshot import Address
from gossip.slots import key_slot
from programs import server_program
from shoal.testing import Cluster, Error

pytestmark = pytest.mark.costly

REDIS = "redis-8/redis-server"
CONFIG = {"cluster-node-timeout": 30_000, "enable-debug-command": "yes"}
KEYS = ("b", "c")
"""Of the first shard."""
SLOTS = [key_slot(key.encode()) for key in KEYS]
PONG = 1


def two_shards(server: str) -> Cluster:
    return Cluster(shards=2, replicas=0, config=CONFIG, server=server_program(server))


def check_move(cluster: Cluster, before_each_job: Callable[[], None] = lambda: None) -> None:
    source, target = cluster.nodes
    ends = [Address(node.host, node.port) for node in cluster.nodes]
    route = MoveRoute(source.node_id, ends[0], target.node_id, ends[1], ends[1])
    reports: list[MovedKeys] = []

    async def move() -> None:
        async with Fleet(Credentials(), timeout_s=60) as fleet:
            mover = await mover_class(fleet, ends)
            await mover(fleet, reports.append, check_lock=before_each_job).move(route, SLOTS)

    for key in KEYS:
        source.call("SET", key, "value")
    trio.run(move)
    assert sum(each.slots for each in reports) == len(SLOTS)
    for key in KEYS:
        assert target.call("GET", key) == b"value"
        with pytest.raises(Error, match="MOVED"):
            source.call("GET", key)


def test_a_source_that_misses_the_announcement_is_waited_for() -> None:
    with two_shards(REDIS) as cluster:
        cluster.nodes[0].call("DEBUG", "DROP-CLUSTER-PACKET-FILTER", PONG)  # the next PING tells it
        check_move(cluster)


@pytest.mark.parametrize(
    "server",
    [
        "shoal",
        pytest.param(REDIS, marks=pytest.mark.slow),
        pytest.param("valkey-9/valkey-server", marks=pytest.mark.slow),
    ],
)
def test_an_earlier_job_may_end_just_before_the_new_one_starts(server: str) -> None:
    with two_shards(server) as cluster:
        earlier = [SLOTS[:1]]

        def end_the_earlier_job() -> None:
            if earlier:
                cluster.reshard(earlier.pop(), to=cluster.nodes[1])

        check_move(cluster, end_the_earlier_job)


def test_a_lost_lock_is_reported_although_the_slots_have_arrived() -> None:
    with two_shards("shoal") as cluster:

        def lose_the_lock() -> None:
            cluster.reshard(SLOTS, to=cluster.nodes[1])
            raise LockLostError("ctl lost its lock")

        with pytest.raises(LockLostError):
            check_move(cluster, lose_the_lock)


def test_other_refusals_are_reported() -> None:
    with two_shards("shoal") as cluster:
        cluster.nodes[0].call("ACL", "SETUSER", "default", "-cluster|migrateslots")
        with pytest.raises(CtlError, match="refused CLUSTER MIGRATESLOTS: NOPERM"):
            check_move(cluster)
