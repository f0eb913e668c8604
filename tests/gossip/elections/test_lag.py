"""A replica that is known to be behind waits for the node timeout (`gossip.elections.lag`)."""

from random import Random

import pytest

from gossip.core import Core
from gossip.elections.election import Voter
from gossip.elections.lag import ReplicaLag
from gossip.member import Member
from gossip.messages import Header, MessageFlag
from gossip.settings import Settings
from gossip.testing.cluster import Cluster, Life

TIMEOUT_MS = Settings().node_timeout_ms


def formed(seed: int = 0, shards: int = 3, replicas: int = 1) -> Cluster:
    """With default timeouts. Node 1 is a primary, and node `shards` + 1 its first replica."""
    cluster = Cluster(seed, shards * (replicas + 1))
    cluster.form(replicas, voters=(1, 2, 3) if shards == 1 else ())
    cluster.advance(5_000)
    return cluster


def is_primary(cluster: Cluster, number: int) -> bool:
    return cluster.core(number).state.me.is_primary


def break_stream(cluster: Cluster, number: int) -> Life:
    """Leaves the replica's bus links alone."""
    cluster.catch_up()
    life = cluster[number].life
    assert life is not None
    life.host.reach = lambda: None
    return life


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 4))])
@pytest.mark.parametrize("end", ["restart", "move", "dark machine"])
@pytest.mark.parametrize("lag", ["no stream", "stalled", "cut off"])
def test_a_primary_that_returns_in_time_keeps_its_writes(lag: str, end: str, seed: int) -> None:
    rng, cluster = Random(seed), formed(seed)
    life = break_stream(cluster, 4)
    if lag == "stalled":
        cluster.pause(4)
    elif lag == "cut off":
        cluster.partition([[4]])
    cluster.advance(rng.randrange(3_500, 10_000))
    if end == "dark machine":
        cluster.power_off(1)
    else:
        cluster.crash(1)
    history, offset = cluster[1].past_on_disk[-1][0], cluster[1].offset_on_disk
    if end == "move":
        cluster.move({1: "10.9.0.1"})
    cluster.heal()
    cluster.resume(4)
    cluster.advance(rng.randrange(TIMEOUT_MS // 2))
    life.host.reach = life.replication_source
    assert cluster.settle(TIMEOUT_MS * 4) is None
    assert life.host.has(history, offset)


@pytest.mark.guarantee
@pytest.mark.parametrize("is_killed_first", [False, True])
@pytest.mark.parametrize(
    ("node", "away", "for_ms"),
    [(1, "cut off", 5_000), (1, "cut off", 30_000), (1, "stalled", 30_000), (7, "cut off", 5_000)],
)
def test_a_node_that_has_missed_a_failover_is_behind(
    node: int, away: str, for_ms: int, is_killed_first: bool
) -> None:
    """Node 1 is the old primary, and node 7 its second replica. The successor dies before they sync."""
    cluster = formed(replicas=1 if node == 1 else 2)
    life, successor = break_stream(cluster, node), cluster.core(4).state.me
    if away == "stalled":
        cluster.pause(node)
    else:
        cluster.partition([[node]])
    if node != 1:
        cluster.crash(1)
    cluster.advance(for_ms)
    assert successor.is_primary

    def comes_back() -> None:
        cluster.heal()
        cluster.resume(node)

    def follows() -> bool:
        primary = life.core.state.me.primary
        return primary is not None and primary.node_id == successor.node_id

    if not is_killed_first:
        comes_back()
        assert cluster.advance_until(follows, 5_000, step_ms=5)
        cluster.advance(500)
    cluster.crash(4)
    history, offset = cluster[4].past_on_disk[-1][0], cluster[4].offset_on_disk
    comes_back()
    cluster.advance(TIMEOUT_MS // 2)
    life.host.reach = life.replication_source
    assert cluster.settle(TIMEOUT_MS * 4) is None
    assert life.host.has(history, offset)


@pytest.mark.parametrize(("is_planned", "within_ms"), [(True, 300), (False, TIMEOUT_MS + 500)])
def test_an_old_primary_replaces_a_successor_that_stays_down(is_planned: bool, within_ms: int) -> None:
    cluster = formed()
    break_stream(cluster, 1)
    if is_planned:
        assert cluster.try_failover(4)
    else:
        cluster.partition([[1]])
        cluster.advance(5_000)
        cluster.heal()
    assert cluster.advance_until(lambda: not is_primary(cluster, 1), 5_000, step_ms=5)
    cluster.crash(4)
    assert cluster.advance_until(lambda: is_primary(cluster, 1), within_ms)


def test_a_replica_needs_no_word_from_a_primary_that_is_another_server(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(ReplicaLag, "require", lambda *_: None)
    cluster = formed()
    break_stream(cluster, 4)
    cluster.advance(4_000)
    cluster.crash(1)
    assert not cluster.advance_until(lambda: is_primary(cluster, 4), TIMEOUT_MS - 500)
    assert cluster.advance_until(lambda: is_primary(cluster, 4), 1_000)


def test_the_voters_hold_back_a_replica_that_is_another_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """Valkey's request has no run ID, and may look like that of a manual failover."""
    asked = Voter.asked

    def as_valkey(voter: Voter, candidate: Member, header: Header) -> None:
        asked(voter, candidate, header._replace(run=0, message_flags=MessageFlag.FORCE_ACK))

    monkeypatch.setattr(Voter, "asked", as_valkey)
    monkeypatch.setattr(ReplicaLag, "is_behind", False)
    cluster = formed()
    break_stream(cluster, 4)
    cluster.advance(3_000)
    cluster.crash(1)
    assert not cluster.advance_until(lambda: is_primary(cluster, 4), TIMEOUT_MS - 500)
    assert cluster.advance_until(lambda: is_primary(cluster, 4), 1_000)


@pytest.mark.parametrize("is_shutdown", [False, True])
def test_the_last_moment_counts_only_after_a_shutdown(is_shutdown: bool) -> None:
    cluster = formed()
    break_stream(cluster, 4)
    cluster.advance(900)
    if is_shutdown:
        cluster.act(1, Core.stopping)
        cluster.advance(10)
    cluster.crash(1)
    assert cluster.advance_until(lambda: is_primary(cluster, 4), 300) is not is_shutdown


def test_a_replica_that_has_caught_up_takes_over_at_once() -> None:
    cluster = formed()
    life = break_stream(cluster, 4)
    cluster.advance(5_000)
    life.host.reach = life.replication_source
    cluster.crash(1)
    assert cluster.advance_until(lambda: is_primary(cluster, 4), 300)


@pytest.mark.parametrize("stale", [2, 3])
def test_the_current_one_of_two_replicas_takes_over_at_once(stale: int) -> None:
    cluster = formed(shards=1, replicas=2)
    break_stream(cluster, stale)
    cluster.advance(5_000)
    cluster.crash(1)
    assert cluster.advance_until(lambda: is_primary(cluster, 5 - stale), 300)


def test_the_required_offset_ends_with_the_process_that_named_it() -> None:
    """Offsets start again after a restart from an append-only file."""
    cluster = formed()
    cluster.crash(4)
    cluster.advance(30_000)
    cluster.crash(1)
    cluster[1].offset_on_disk, cluster[1].past_on_disk = 0, []
    assert cluster.settle(TIMEOUT_MS * 2) is None
    cluster.advance(1_000)
    cluster.crash(1)
    assert cluster.advance_until(lambda: is_primary(cluster, 4), 300)
