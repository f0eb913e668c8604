"""A primary that comes back as another process does not overwrite its replicas."""

import os
from functools import partial
from random import Random

import pytest

from gossip.settings import Settings, StreamState
from gossip.testing.checkers import unsettled
from gossip.testing.cluster import Cluster, Life
from gossip.testing.instant import SETTINGS, InstantCluster
from seeded import slow_after

TIMEOUT_MS = 2_000
SEEDS = range(*map(int, os.environ.get("SHOAL_SEEDS", "0:24").split(":")))
PRIMARY, REPLICA = 1, 4


def formed(seed: int, replicas: int = 1, **settings: int) -> Cluster:
    chosen = Settings(node_timeout_ms=TIMEOUT_MS).replace(**settings)
    cluster = Cluster(seed, 3 * (1 + replicas), chosen)
    cluster.form(replicas)
    cluster.advance(5_000)
    return cluster


def life(cluster: Cluster, number: int) -> Life:
    running = cluster[number].life
    assert running is not None
    return running


def replicated(cluster: Cluster) -> tuple[int, int]:
    """The last write that the replica has."""
    host = life(cluster, REPLICA).host
    return host.history(), host.offset()


def serving(cluster: Cluster) -> list[Life]:
    """The processes that serve the first shard's slots, copies included."""
    lives = [node.life for node in cluster.nodes if node.life is not None]
    return [each for each in lives if each.core.ok and 0 in each.core.state.me.slots]


def move_primary(cluster: Cluster) -> None:
    cluster.crash(PRIMARY)
    cluster.move({PRIMARY: "10.9.9.9"})
    cluster.start(PRIMARY)


def assert_survives(cluster: Cluster, write: tuple[int, int]) -> None:
    cluster.advance(10 * TIMEOUT_MS)
    (owner,) = serving(cluster)
    assert owner.host.has(*write), "\n".join(cluster.trace)


@pytest.mark.parametrize("seed", slow_after(1, SEEDS))
@pytest.mark.parametrize("replicas", [1, 2])
def test_no_write_is_lost_to_a_copy(seed: int, replicas: int) -> None:
    """The copy starts before or after the death, some nodes hear of it late, and the replica is slow."""
    cluster, rng = formed(seed, replicas), Random(seed)
    count = len(cluster.nodes)
    is_early = rng.random() < 0.7
    if is_early:
        cluster.copy(PRIMARY)
        cluster.silence(count + 1, rng.sample(range(2, count + 1), rng.randrange(count)))
        cluster.advance(rng.randrange(2 * TIMEOUT_MS))
    write = replicated(cluster)
    cluster.pause(REPLICA, rng.randrange(TIMEOUT_MS))
    rng.choice([cluster.crash, cluster.power_off])(PRIMARY)
    cluster.advance(rng.choice([0, rng.randrange(300), rng.randrange(TIMEOUT_MS)]))
    cluster.heal()
    if not is_early:
        cluster.copy(PRIMARY)
    assert_survives(cluster, write)


def crash_with_old_snapshot(cluster: Cluster, number: int, age_ms: int) -> None:
    cluster.crash(number)
    cluster[number].offset_on_disk -= age_ms


@pytest.mark.guarantee
@pytest.mark.parametrize("seed", slow_after(1, SEEDS))
@pytest.mark.parametrize(("replicas", "do_replicas_restart"), [(1, False), (1, True), (2, False), (2, True)])
def test_the_newest_data_wins_after_a_restart(seed: int, replicas: int, do_replicas_restart: bool) -> None:
    """The nodes start in any order, within a second."""
    cluster, rng = formed(seed, replicas), Random(seed)
    numbers = range(1, len(cluster.nodes) + 1)
    restarted = numbers if do_replicas_restart else numbers[:3]
    histories = [life(cluster, number).host.history() for number in numbers[:3]]
    for number, age_ms in zip(restarted, rng.sample(range(1, 3_000), len(restarted)), strict=True):
        crash_with_old_snapshot(cluster, number, age_ms)
        cluster.agenda.after(rng.randrange(1_000), partial(cluster.start, number))
    offsets = [node.life.host.offset() if node.life else node.offset_on_disk for node in cluster.nodes]
    servers: set[int] = set()

    def all_serve() -> bool:
        lives = [node.life for node in cluster.nodes if node.life is not None]
        servers.update(each.node.number for each in lives if each.core.ok and each.core.state.me.owns_slots)
        return len(servers) >= 3

    assert cluster.advance_until(all_serve, 5 * TIMEOUT_MS), "\n".join(cluster.trace)
    cluster.advance(3 * TIMEOUT_MS)
    assert unsettled(cluster.cores()) is None
    for number in servers:
        shard = (number - 1) % 3
        assert life(cluster, number).core.state.me.owns_slots, "it has served, and was then replaced"
        assert life(cluster, number).host.has(histories[shard], max(offsets[shard::3]))


def test_a_replica_that_returns_after_its_primary_has_served_follows_it() -> None:
    cluster = formed(1, node_timeout_ms=15_000)
    cluster.crash(REPLICA)
    crash_with_old_snapshot(cluster, PRIMARY, 1_000)
    cluster.start(PRIMARY)
    assert cluster.advance_until(lambda: bool(serving(cluster)), 2_100)
    cluster.start(REPLICA)
    cluster.advance(TIMEOUT_MS)
    assert serving(cluster) == [life(cluster, PRIMARY)]
    assert life(cluster, REPLICA).host.stream() is StreamState.UP


def test_a_copy_made_before_its_original_was_elected_overwrites_nothing() -> None:
    """It starts as a replica, and its peers remind it of the claim."""
    cluster = formed(1)
    old_conf = cluster[REPLICA].disk.written
    assert cluster.try_failover(REPLICA)
    cluster.advance(TIMEOUT_MS)
    write = replicated(cluster)
    cluster.crash(REPLICA)
    cluster[REPLICA].disk.written = old_conf
    cluster.copy(REPLICA)
    assert_survives(cluster, write)


def test_a_moved_primary_does_not_serve_while_its_replica_may_yet_take_over() -> None:
    cluster = formed(1, node_timeout_ms=5 * TIMEOUT_MS)
    cluster.pause(REPLICA)
    move_primary(cluster)
    assert not cluster.advance_until(lambda: bool(serving(cluster)), 4 * TIMEOUT_MS)
    cluster.resume(REPLICA)
    assert cluster.advance_until(lambda: bool(serving(cluster)), TIMEOUT_MS)
    assert serving(cluster) == [life(cluster, REPLICA)]


def test_a_moved_primary_that_has_served_keeps_its_writes() -> None:
    cluster = formed(1)
    cluster.pause(REPLICA)
    move_primary(cluster)
    assert cluster.advance_until(lambda: bool(serving(cluster)), 3 * TIMEOUT_MS)
    host = life(cluster, PRIMARY).host
    write = host.history(), host.offset()
    cluster.resume(REPLICA)
    assert_survives(cluster, write)
    assert life(cluster, REPLICA).host.stream() is StreamState.UP


def test_a_replica_that_reaches_only_the_copy_does_not_replace_the_original() -> None:
    cluster = formed(1)
    cluster.silence(PRIMARY, [REPLICA])
    cluster.advance(2 * TIMEOUT_MS)
    cluster.copy(PRIMARY)
    cluster.advance(5 * TIMEOUT_MS)
    assert serving(cluster) == [life(cluster, PRIMARY)]


def test_a_replica_that_may_not_fail_over_follows_the_moved_primary() -> None:
    cluster = formed(1, replica_no_failover=True)
    move_primary(cluster)
    cluster.advance(3 * TIMEOUT_MS)
    assert serving(cluster) == [life(cluster, PRIMARY)]
    assert life(cluster, REPLICA).host.stream() is StreamState.UP


@pytest.mark.parametrize("seed", slow_after(1, SEEDS))
def test_the_original_comes_back_after_its_copy_was_accepted(seed: int) -> None:
    """Some nodes learn the copy's address from gossip, before they accept its link."""
    cluster, rng = formed(seed), Random(seed)
    cluster.copy(PRIMARY)
    cluster.advance(rng.randrange(50, TIMEOUT_MS))
    write = replicated(cluster)
    cluster.crash(PRIMARY)
    cluster.silence(len(cluster.nodes), rng.sample(range(2, 7), 3))
    cluster.advance(rng.randrange(2 * TIMEOUT_MS))
    cluster.heal()
    cluster.advance(rng.randrange(TIMEOUT_MS))
    cluster.start(PRIMARY)
    assert_survives(cluster, write)
    assert unsettled(cluster.cores()) is None


def test_replicas_that_cannot_compare_their_data_follow_the_restarted_primary(
    cluster: InstantCluster,
) -> None:
    primary, *replicas = cluster.cluster(1, 2, SETTINGS.replace(must_acknowledge=1))
    replicas[0].host.history_name = 2
    cluster.run(5 * TIMEOUT_MS)
    primary = cluster.restart(primary)
    primary.host.history_name = 3
    cluster.run(20 * TIMEOUT_MS)
    assert primary.core.ok
    assert all(each.core.may_follow for each in replicas)
