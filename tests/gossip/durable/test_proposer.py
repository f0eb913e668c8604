"""gossip.durable.proposer: rivals let each other finish."""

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
