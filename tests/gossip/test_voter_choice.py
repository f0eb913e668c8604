"""The voters of a durable cluster that redis-cli forms and changes."""

import pytest

from gossip.errors import ClusterError
from gossip.settings import Settings
from gossip.testing.durable.cluster import DurableCluster
from gossip.voters import NEVER_NAMED

TIMEOUT_MS = 1_000
LONG_MS = 6_000


def formed(shards: int, replicas: int, *, empty: int = 0, is_durable: bool = True) -> DurableCluster:
    settings = Settings(node_timeout_ms=TIMEOUT_MS, is_durable=is_durable)
    cluster = DurableCluster(1, shards * (1 + replicas) + empty, settings)
    cluster.form(replicas, witnesses=empty)
    return cluster


def has_records(cluster: DurableCluster) -> bool:
    return all(core.is_in_sync for core in cluster.cores())


def never_names_voters(cluster: DurableCluster) -> bool:
    cluster.advance(LONG_MS)
    return all(core.state.voter_set == NEVER_NAMED for core in cluster.cores())


@pytest.mark.parametrize(("shards", "replicas", "voters"), [(3, 1, 5), (1, 2, 3), (2, 1, 3)])
def test_the_nodes_name_voters_once_and_get_records(shards: int, replicas: int, voters: int) -> None:
    cluster = formed(shards, replicas)
    assert cluster.core(1).elects_any_replica
    assert cluster.advance_until(lambda: has_records(cluster), 3_000)
    cluster.advance(LONG_MS)
    [voter_set] = {core.state.voter_set for core in cluster.cores()}
    assert (voter_set.version, len(voter_set.current)) == (1, voters)
    assert not cluster.core(1).elects_any_replica


def test_the_nodes_choose_the_primaries_of_the_first_slots_as_ctl_does() -> None:
    cluster = formed(6, 1, is_durable=False)
    cluster.advance(TIMEOUT_MS)
    assert cluster.try_failover(7)  # so the nodes learn of the first slots' owner last
    assert cluster.advance_until(lambda: cluster.core(7).state.me.is_primary, LONG_MS)
    cluster.configure(range(1, 13), is_durable=True)
    assert cluster.advance_until(lambda: bool(cluster.core(1).state.voter_set.current), LONG_MS)
    first = {cluster.core(number).state.me.node_id for number in (7, 2, 3, 4, 5)}
    assert cluster.core(1).state.voter_set.current == first


@pytest.mark.parametrize(("shards", "replicas", "empty"), [(3, 0, 0), (1, 1, 0), (1, 1, 1)])
def test_a_cluster_that_cannot_fail_over_names_none(shards: int, replicas: int, empty: int) -> None:
    assert never_names_voters(formed(shards, replicas, empty=empty))


def test_a_durable_node_names_none_among_caches() -> None:
    cluster = formed(3, 1, is_durable=False)
    cluster.configure(range(1, 6), is_durable=True)
    assert never_names_voters(cluster)
    cluster.configure([6], is_durable=True)
    assert cluster.advance_until(lambda: has_records(cluster), 3_000)


def test_the_nodes_wait_for_a_member_that_is_down() -> None:
    cluster = formed(3, 1)
    cluster.crash(6)
    assert never_names_voters(cluster)
    cluster.start(6)
    assert cluster.advance_until(lambda: has_records(cluster), LONG_MS)


def release(cluster: DurableCluster, number: int) -> bool:
    name, is_pending = cluster.name_of(number), []
    cluster.act(1, lambda core, now_ms: is_pending.append(core.release_voter(name, now_ms)))
    return not is_pending[0]


@pytest.mark.parametrize("is_dead", [False, True])
@pytest.mark.parametrize(("shards", "replicas", "left"), [(3, 1, 5), (2, 1, 3), (1, 2, 0)])
def test_a_voter_is_replaced_before_it_is_forgotten(
    shards: int, replicas: int, left: int, is_dead: bool
) -> None:
    cluster = formed(shards, replicas)
    assert cluster.advance_until(lambda: has_records(cluster), 3_000)
    state = cluster.core(1).state
    leaver = max(int(cluster.number_of(each)) for each in state.voter_set.current)
    if is_dead:
        cluster.crash(leaver)
        cluster.advance(TIMEOUT_MS)
    if not left:
        cluster.ledger.give_up_records()
    assert cluster.advance_until(lambda: release(cluster, leaver), LONG_MS)
    assert len(state.voter_set.named) == left
    assert cluster.name_of(leaver) not in state.voter_set.named


def test_no_voter_is_replaced_without_a_majority() -> None:
    cluster = formed(1, 2)
    assert cluster.advance_until(lambda: has_records(cluster), 3_000)
    cluster.crash(2)
    cluster.crash(3)
    cluster.advance(TIMEOUT_MS)
    with pytest.raises(ClusterError, match="majority of the current voters"):
        release(cluster, 3)


def test_a_return_to_the_rule_of_redis_stands() -> None:
    cluster = formed(3, 1)
    assert cluster.advance_until(lambda: has_records(cluster), 3_000)
    cluster.ledger.give_up_records()
    assert cluster.try_set_voters(1, [])
    cluster.advance(LONG_MS)
    assert all(core.elects_any_replica for core in cluster.cores())
