"""What the lease and the leader's watch cost, in the README's cluster of six nodes."""

import pytest

from gossip.durable.leader import Leader
from gossip.messages import MessageType
from gossip.settings import Settings
from gossip.testing.checkers import InvariantError
from gossip.testing.durable.cluster import DurableCluster
from gossip.testing.durable.storage import DataHost

SECONDS = 10


@pytest.fixture
def cluster() -> DurableCluster:
    formed = DurableCluster(1, 6, Settings(is_durable=True))
    formed.network.weather.delay_ms, formed.client_pause_ms = (1, 1), 10
    formed.form(1, voters=(1, 2, 3, 4, 5))
    formed.recover()
    formed.advance(2_000)
    return formed


def messages_while_busy(cluster: DurableCluster) -> int:
    sent = cluster.core(1).sent
    before = sent[MessageType.MODULE]
    cluster.advance(SECONDS * 1_000)
    return sent[MessageType.MODULE] - before


@pytest.mark.guarantee
def test_a_busy_primary_asks_no_voter(cluster: DurableCluster) -> None:
    assert messages_while_busy(cluster) <= 2


@pytest.mark.guarantee
def test_without_its_replica_it_asks_only_a_majority(cluster: DurableCluster) -> None:
    cluster.pause(4)
    cluster.advance(20_000)
    assert SECONDS * 5 <= messages_while_busy(cluster) <= SECONDS * (5 * 2 + 10), "and it polls the replica"


@pytest.mark.guarantee
@pytest.mark.parametrize("voter", [2, 3, 4, 5])
def test_a_hung_voter_or_replica_interrupts_no_lease(cluster: DurableCluster, voter: int) -> None:
    life = cluster.lives[1]
    cluster.pause(voter)
    assert not cluster.advance_until(lambda: life.core.commit_rule.lease_until_ms <= life.now_ms, 1_000, 1)


def test_an_idle_leader_rests_until_the_next_write(
    cluster: DurableCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks, look = [], Leader._look
    with monkeypatch.context() as patch:
        patch.setattr(cluster, "_serve_clients", lambda: None)
        cluster.advance(2_000)
        patch.setattr(Leader, "_look", lambda self, record: looks.append(look(self, record)))
        cluster.advance(SECONDS * 1_000)
        cluster.pause(4)
    assert len(looks) <= 3 * SECONDS * 4, "an input may bring a look too"
    assert cluster.advance_until(lambda: len(cluster.core(1).record.in_sync) == 1, 800)


def test_reads_alone_leave_the_stream_still(cluster: DurableCluster) -> None:
    life = cluster.lives[1]
    life.accepts_write = lambda _slot: False
    cluster.advance(500)
    before = life.core.decisions["lease from replicas"]
    assert not cluster.advance_until(lambda: life.core.commit_rule.lease_until_ms <= life.now_ms, 2_000, 1)
    assert life.core.decisions["lease from replicas"] == before


def test_a_lease_ends_when_a_further_replica_is_awaited() -> None:
    """That replica has not granted it, and so would not wait for it after an election."""
    cluster = DurableCluster(1, 3, Settings(is_durable=True))
    cluster.form(2, voters=(1, 2, 3))
    cluster.recover()
    lease = cluster.core(1)._parts.durable.lease
    record, awaited = cluster.core(1).record, cluster.core(1).commit_rule.awaited
    assert cluster.advance_until(lambda: lease.until_ms > cluster.lives[1].now_ms, 1_000, 1)
    lease.proceed(record, awaited - {min(awaited)})
    assert lease.until_ms
    lease.proceed(record, awaited)
    assert not lease.until_ms
    assert cluster.writes_within(1_000)


def replace_a_primary_that_reads_on(cluster: DurableCluster) -> None:
    """The others take its refused connections for its death, and it does not notice."""
    cluster.lives[1].accepts_write = lambda _slot: False  # an unconfirmed write would hold its reads
    cluster[1].settings = cluster.core(1).settings = cluster[1].settings.replace(refusals_are_evidence=False)
    cluster.cut(1, [2, 3, 4, 5, 6], rejects=True)
    cluster.advance(1_000)
    assert cluster.core(4).leads


def test_a_successor_waits_out_the_lease_that_it_has_granted(cluster: DurableCluster) -> None:
    replace_a_primary_that_reads_on(cluster)
    assert cluster.core(4).decisions["earlier lease awaited"]


def test_a_successor_that_does_not_wait_is_caught(cluster: DurableCluster, monkeypatch) -> None:
    monkeypatch.setattr(DataHost, "stream_silence_ms", lambda *_: 10_000)
    with pytest.raises(InvariantError):
        replace_a_primary_that_reads_on(cluster)
