"""gossip.durable.proposer: rivals let each other finish, and a large cluster spares its voters."""

import pytest

from gossip import context
from gossip.settings import Settings
from gossip.testing.durable.cluster import DurableCluster


def test_slow_nodes_elect_a_primary_while_a_learner_reads_the_record() -> None:
    cluster = DurableCluster(3, 4, Settings(node_timeout_ms=60_000, must_acknowledge=1))
    cluster.form(3, voters=(1, 2, 3))
    cluster.recover()
    cluster.machine(4).lag_ms = 300_000
    cluster.advance(1_000)
    cluster.network.weather.delay_ms = (100, 300)
    cluster.crash(1)
    assert cluster.advance_until(
        lambda: any(cluster.core(each).state.me.is_primary for each in (2, 3)), 10_000
    )


def test_a_large_cluster_repeats_less_while_it_waits_for_slow_voters(monkeypatch: pytest.MonkeyPatch) -> None:
    def frames_until_recorded() -> int:
        cluster = DurableCluster(1, 4, Settings(is_durable=True))
        cluster.form(1)
        cluster.network.weather.delay_ms = (150, 150)
        assert cluster.advance_until(
            lambda: all(core.state.voter_set.current for core in cluster.cores()), 30_000
        )
        before = cluster.frames_received
        assert cluster.advance_until(lambda: all(core.is_in_sync for core in cluster.cores()), 30_000)
        return cluster.frames_received - before

    monkeypatch.setattr(context, "SMALL_MEMBERS_MAX", 3)
    with monkeypatch.context() as patch:
        patch.setattr(context, "RESEND_MS_PER_MEMBER", 90)  # as with 120 nodes
        patient = frames_until_recorded()
    assert patient < frames_until_recorded() * 0.7
