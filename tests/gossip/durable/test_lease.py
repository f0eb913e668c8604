"""What the lease and the leader's watch cost, in the README's cluster of six nodes."""

from __future__ import annotations

import pytest

from gossip.durable.leader import Leader
from gossip.messages import MessageType
from gossip.settings import Settings
from gossip.testing.durable.cluster import DurableCluster

SECONDS = 10


@pytest.fixture
def cluster() -> DurableCluster:
    formed = DurableCluster(1, 6, Settings(is_durable=True))
    formed.network.weather.delay_ms, formed.client_pause_ms = (1, 1), 10
    formed.form(1, voters=(1, 2, 3, 4, 5))
    formed.recover()
    formed.advance(2_000)
    return formed


def test_a_busy_primary_asks_only_a_majority(cluster: DurableCluster) -> None:
    sent = cluster.core(1).sent
    before = sent[MessageType.MODULE]
    cluster.advance(SECONDS * 1_000)
    assert sent[MessageType.MODULE] - before <= SECONDS * 5 * (2 + 2), "two requests and two answers a round"


@pytest.mark.parametrize("voter", [2, 3, 5])
def test_a_hung_voter_interrupts_no_lease(cluster: DurableCluster, voter: int) -> None:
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
