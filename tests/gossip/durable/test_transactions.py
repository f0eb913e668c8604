"""Transactions across shards in the simulator, and that its ledger notices when a rule is removed."""

from collections.abc import Callable

import pytest

from gossip.settings import Settings
from gossip.testing.checkers import InvariantError
from gossip.testing.durable.__main__ import main
from gossip.testing.durable.chaos import Theme, play
from gossip.testing.durable.cluster import SLOTS, DurableCluster
from gossip.testing.durable.handover import Handover
from gossip.testing.durable.ledger import Ledger
from gossip.testing.durable.process import DurableLife
from gossip.testing.durable.storage import Part
from gossip.testing.durable.transactions import PREPARED_MS, Participant, Transaction

HALF = "without its part of a transaction"


def formed() -> DurableCluster:
    """Nodes 1 and 2 are the primaries, and 3 and 4 their replicas. Each message takes 1 ms."""
    cluster = DurableCluster(1, 4, Settings(node_timeout_ms=1_000, is_durable=True))
    cluster.form(1, voters=(1, 3, 4))
    cluster.recover()
    cluster.network.weather.delay_ms = (1, 1)
    cluster.lost_link_share = 0
    return cluster


def transact(cluster: DurableCluster) -> None:
    """Begin a transaction at node 1, and wait until both shards have prepared it."""
    assert cluster.transact(cluster.lives[1])
    assert cluster.advance_until(lambda: all(cluster.lives[at].host.data.parts for at in (1, 2)), 10, 1)


def kill_a_primary_whose_replica_lacks_the_part() -> DurableCluster:
    cluster = formed()
    cluster.machine(4).lag_ms = 300
    transact(cluster)
    cluster.advance(20)
    cluster.crash(2)
    assert cluster.advance_until(lambda: cluster.core(4).state.me.is_primary, 3_000)
    cluster.start_transactions()
    cluster.recover()
    return cluster


def lose_one_exec() -> DurableCluster:
    cluster = formed()
    transact(cluster)
    assert cluster.advance_until(lambda: bool(cluster.lives[4].host.data.parts), 10, 1)
    cluster.advance(2)
    cluster.cut(1, [2])
    cluster.advance(PREPARED_MS + 100)
    assert cluster.lives[1].host.data.marks
    cluster.start_transactions()
    cluster.recover()
    return cluster


def test_a_part_is_dropped_if_another_shard_has_lost_its_own() -> None:
    counts = kill_a_primary_whose_replica_lacks_the_part().counts
    assert (counts["undecided parts run"], counts["undecided parts dropped"]) == (0, 1)


def test_a_part_runs_if_another_shard_has_run_its_own() -> None:
    counts = lose_one_exec().counts
    assert (counts["undecided parts run"], counts["undecided parts dropped"]) == (1, 0)


def test_a_vote_before_confirmation_loses_an_acknowledged_part(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DurableLife, "when_lasting", lambda _life, action, **_: action())
    with pytest.raises(InvariantError, match=HALF):
        kill_a_primary_whose_replica_lacks_the_part()


@pytest.mark.parametrize(
    ("rule", "instead", "text"),
    [
        pytest.param("_detach", Participant._end, HALF, id="a timeout drops a part"),
        pytest.param("resolve", lambda _self: None, "stuck after the last fault", id="nobody asks"),
    ],
)
def test_a_lost_exec_needs_the_resolver(
    monkeypatch: pytest.MonkeyPatch, rule: str, instead: Callable[..., None], text: str
) -> None:
    monkeypatch.setattr(Participant, rule, instead)
    with pytest.raises(InvariantError, match=text):
        lose_one_exec()


def test_a_part_runs_once_although_its_slot_leaves_and_returns() -> None:
    cluster = DurableCluster(1, 6, Settings(node_timeout_ms=1_000, is_durable=True))
    cluster.form(1, voters=(2, 5, 6))
    cluster.recover()
    cluster.network.weather.delay_ms, cluster.client_pause_ms = (1, 1), 20
    slot, owners = SLOTS[0], {cluster.participants[1]: SLOTS[0], cluster.participants[3]: SLOTS[-1]}
    shards = frozenset(owner.shard for owner in owners)
    bits = cluster.ledger.begin(owners.values(), is_recorded=True)
    parts = {owner: Part(1, shards, at, bits[at]) for owner, at in owners.items()}
    Transaction(cluster.lives[1], parts, PREPARED_MS, cluster.counts)
    assert cluster.advance_until(lambda: bool(cluster.lives[4].host.data.parts), 20, 1)
    Handover(cluster, slot, 1, 2, lambda: None)
    cluster.machine(4).lag_ms = 300
    assert cluster.advance_until(lambda: cluster.owner(slot) == 2, 1_000, 1)
    cluster.cut(4, [3])
    cluster.crash(1)
    cluster.advance(3_000)
    Handover(cluster, slot, 2, 4, lambda: None)
    assert cluster.advance_until(lambda: cluster.owner(slot) == 4, 1_000)
    cluster.start_transactions()
    cluster.recover()


def test_the_ledger_finds_a_half_that_no_reply_has_shown() -> None:
    ledger = Ledger()
    bits = ledger.begin([1, 2], is_recorded=True)
    ledger.check_whole({1: 0, 2: 0})
    with pytest.raises(InvariantError, match=HALF):
        ledger.check_whole({1: 0, 2: bits[2]})


def test_the_ledger_finds_a_write_of_an_aborted_transaction() -> None:
    ledger = Ledger()
    bits = ledger.begin([1, 2], is_recorded=True)
    ledger.abort(bits)
    with pytest.raises(InvariantError, match="aborted"):
        ledger.check_whole(bits)


@pytest.mark.guarantee
@pytest.mark.parametrize("theme", list(Theme))
def test_the_default_cluster_loses_nothing(theme: Theme) -> None:
    assert play(1, theme, is_default=True).ledger.written_ms


def test_a_soak_of_the_default_cluster_counts_transactions(capsys: pytest.CaptureFixture[str]) -> None:
    assert not main(["0", "1", "--default", "--theme", "handovers"])
    assert "transactions committed" in capsys.readouterr().out
