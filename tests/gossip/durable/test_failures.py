"""Sequences of faults in a durable shard. The simulator's ledger checks every reply throughout.

Node 1 starts as the primary. Its replicas follow, and then the nodes without data.
"""

from collections.abc import Callable

import pytest

from gossip import context
from gossip.admin import FailoverMode, SlotAction
from gossip.core import Core
from gossip.health import DownReason
from gossip.settings import Settings
from gossip.testing.checkers import InvariantError
from gossip.testing.cluster import BUS_PORT, PORT
from gossip.testing.durable.cluster import SLOTS, DurableCluster
from gossip.testing.durable.handover import Handover
from gossip.testing.durable.storage import FileVersion

TIMEOUT_MS = 1_000
LONG_MS = 3_000


def formed(
    replicas: int = 2,
    witnesses: int = 0,
    voters: tuple[int, ...] = (1, 2, 3),
    *,
    shards: int = 1,
    may_shrink: bool = False,
) -> DurableCluster:
    settings = Settings(node_timeout_ms=TIMEOUT_MS, must_acknowledge=1, may_shrink=may_shrink)
    cluster = DurableCluster(1, shards * (1 + replicas) + witnesses, settings)
    cluster.form(replicas, witnesses=witnesses, voters=voters)
    cluster.recover()
    return cluster


def in_sync(cluster: DurableCluster) -> set[int]:
    return {int(cluster.number_of(node)) for node in cluster.core(cluster.owner()).record.in_sync}


def fall_behind(cluster: DurableCluster, number: int) -> None:
    cluster.machine(number).lag_ms = LONG_MS
    assert cluster.writes_within(1_000)
    cluster.advance(200)


def test_a_shard_writes_through_the_death_of_each_node() -> None:
    cluster = formed()
    for number in (3, 1, 2):
        assert in_sync(cluster) == {1, 2, 3}
        cluster.crash(number)
        assert cluster.writes_within(1_000)
        assert in_sync(cluster) == {1, 2, 3} - {number}
        cluster.recover()


# losses


def test_a_failover_does_not_lower_the_minimum_of_three_nodes() -> None:
    """The dead primary is no replica of its successor, but still belongs to the shard."""
    cluster = DurableCluster(1, 5, Settings(node_timeout_ms=TIMEOUT_MS, is_durable=True))
    cluster.form(2, witnesses=2, voters=(1, 4, 5))
    cluster.recover()
    cluster.crash(1)
    assert cluster.writes_within(1_000)
    cluster.advance(1_000)
    assert cluster.core(cluster.owner()).record.minimum == 2
    cluster.crash(5 - cluster.owner())
    cluster.advance(100)
    assert not cluster.writes_within(LONG_MS)


def test_a_cache_gets_no_record_while_the_winner_of_its_election_is_silent() -> None:
    cluster = DurableCluster(1, 4, Settings(node_timeout_ms=TIMEOUT_MS))
    cluster.form(1, witnesses=2, voters=(1, 3, 4))
    cluster.recover()
    cluster.on_win = lambda number: cluster.agenda.after(0, lambda: cluster.partition([[number]]))
    cluster.crash(1)
    assert cluster.advance_until(lambda: cluster.core(2).state.me.is_primary, LONG_MS)
    cluster.on_win = None
    cluster.start(1)
    cluster.configure([1, 2, 3, 4], is_durable=True)
    assert cluster.advance_until(lambda: cluster.core(1).ok, 2 * LONG_MS)
    assert not cluster.advance_until(lambda: cluster.core(1).record is not None, LONG_MS)
    cluster.recover()
    assert in_sync(cluster) == {1, 2}


def test_a_cache_gets_no_record_while_its_replaced_primary_may_still_serve() -> None:
    cluster = DurableCluster(1, 4, Settings(node_timeout_ms=TIMEOUT_MS))
    cluster.form(1, witnesses=2, voters=(2, 3, 4))
    cluster.recover()
    cluster.cut(1, [2, 3, 4], rejects=True)
    cluster.pause(1, TIMEOUT_MS // 2)
    assert cluster.advance_until(lambda: cluster.core(2).state.me.is_primary, TIMEOUT_MS // 3)
    cluster.configure([2, 3, 4], is_durable=True)
    assert cluster.advance_until(lambda: cluster.core(2).record is not None, LONG_MS)
    cluster.advance(1)
    assert not cluster.core(1).ok
    cluster.recover()


def test_nothing_is_lost_when_a_forgotten_replica_returns() -> None:
    cluster = formed(2, 2, (2, 4, 5))
    cluster.crash(3)
    cluster.forget(3)
    cluster.start(3)
    assert cluster.advance_until(lambda: cluster.lives[3].host.is_linked, LONG_MS)
    cluster.partition([[1, 3]])
    assert cluster.advance_until(lambda: cluster.owner() == 2, LONG_MS)
    cluster.heal()
    assert cluster.writes_within(LONG_MS)
    cluster.advance(1_000)


def test_nothing_is_lost_when_the_current_replica_leaves() -> None:
    cluster = formed()
    fall_behind(cluster, 3)
    assert cluster.order(2, "leave", Core.replicate_no_one)
    cluster.advance(600)
    cluster.crash(1)
    cluster.advance(1_000)
    cluster.recover()


def test_nothing_is_lost_when_the_minimum_rises_while_a_replica_lags() -> None:
    cluster = formed(2, 2, (3, 4, 5))
    fall_behind(cluster, 3)
    cluster.configure([1, 2, 3], must_acknowledge=2)
    cluster.crash(1)
    cluster.crash(2)
    cluster.advance(1_000)
    cluster.recover()


def test_nothing_is_lost_when_a_spare_without_the_directive_is_cut_off() -> None:
    cluster = formed(1, 1)
    cluster.configure([3], must_acknowledge=0)
    assert cluster.replicate(3, 1)
    assert cluster.try_failover(3)
    assert cluster.advance_until(lambda: cluster.owner() == 3, LONG_MS)
    cluster.recover()
    cluster.partition([[3]])
    cluster.advance(LONG_MS)
    cluster.recover()


def test_nothing_is_lost_when_the_primary_restarts_with_a_short_aof() -> None:
    cluster = formed()
    cluster.advance(1_000)
    for number in (1, 2, 3):
        cluster.crash(number)
    cluster.truncate(1)
    cluster.recover()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_lagging_replica_does_not_follow_two_dead_primaries(restarts: bool) -> None:
    cluster = formed(2, 2, (3, 4, 5))
    fall_behind(cluster, 3)
    cluster.crash(1)
    assert cluster.advance_until(lambda: cluster.owner() == 2, 1_000)
    cluster.advance(200)
    cluster.crash(2)
    if restarts:
        cluster.crash(3)
        cluster.start(3)
    assert not cluster.advance_until(lambda: cluster.owner() == 3, 2 * TIMEOUT_MS)
    cluster.recover()


def test_a_primary_behind_a_rejecting_firewall_answers_no_stale_read() -> None:
    cluster = formed()
    cluster.client_pause_ms = 10
    cluster[1].settings = cluster.core(1).settings = cluster[1].settings.replace(refusals_are_evidence=False)
    cluster.advance(300)
    cluster.cut(1, [2, 3], rejects=True)
    assert cluster.writes_within(700)
    assert cluster.core(1).leads, "it does not know yet that it was replaced"
    cluster.advance(300)
    assert cluster.decisions()["earlier lease awaited"]


def test_a_short_aof_does_not_win_against_a_replica_that_may_not_stand() -> None:
    cluster = formed(1, 1)
    cluster.configure([2], replica_no_failover=True)
    cluster.advance(1_000)
    cluster.crash(1)
    cluster.truncate(1)
    cluster.start(1)
    assert cluster.advance_until(lambda: cluster.core(1).leads or cluster.core(2).leads, LONG_MS)
    assert cluster.owner() == 2, "it stands in, and the primary gets its data"
    assert cluster.advance_until(lambda: cluster.owner() == 1, LONG_MS)
    cluster.recover()


@pytest.mark.parametrize("restarted", [(1,), (1, 2), (1, 2, 3)])
def test_replicas_that_may_not_stand_wait_for_their_primary_and_hand_back(restarted: tuple[int, ...]) -> None:
    cluster = formed(2, 2, (3, 4, 5))
    cluster.configure([1, 2, 3], replica_no_failover=True)
    cluster.advance(500)
    for number in restarted:
        cluster.crash(number)
    for number in restarted[1:]:
        cluster.start(number)
    assert not cluster.writes_within(2 * TIMEOUT_MS)
    cluster.truncate(1)
    cluster.start(1)
    assert cluster.advance_until(lambda: cluster.core(1).leads, LONG_MS)
    cluster.recover()
    assert cluster.owner() == 1


def test_no_replica_stands_in_while_another_one_may_stand() -> None:
    cluster = formed()
    cluster.configure([2], replica_no_failover=True)
    cluster.advance(500)
    cluster.crash(1)
    cluster.truncate(1)
    cluster.start(1)
    assert not cluster.advance_until(lambda: cluster.core(2).leads, TIMEOUT_MS)
    assert cluster.owner() == 3


@pytest.mark.parametrize("fault", ["killed", "hangs", "isolated"])
def test_a_replica_stands_in_for_a_lagging_one_and_hands_over(fault: str) -> None:
    cluster = formed()
    cluster.configure([2], replica_no_failover=True)
    fall_behind(cluster, 3)
    inject, within_ms = FAULTS[fault]
    inject(cluster, 1)
    cluster.machine(3).lag_ms = 0
    assert cluster.writes_within(within_ms)
    assert cluster.advance_until(lambda: cluster.core(3).leads, 1_000)
    cluster.recover()


def test_a_forced_failover_is_not_handed_back() -> None:
    cluster = formed(1, 1)
    cluster.configure([2], replica_no_failover=True)
    cluster.crash(1)
    assert cluster.try_failover(2, FailoverMode.FORCE)
    cluster.advance(500)
    cluster.recover()
    assert not cluster.advance_until(lambda: cluster.owner() != 2, TIMEOUT_MS)


def test_a_replica_that_lost_unsynced_bytes_does_not_vouch_for_itself() -> None:
    cluster = formed(1, 1)
    machine = cluster.machine(2)
    machine.syncs_always, machine.resumes_stream = False, True
    cluster.advance(1_500)
    cluster.power_off(2)
    machine.lag_ms = LONG_MS
    cluster.start(2)
    assert cluster.advance_until(lambda: cluster.lives[2].host.is_linked, 1_000)
    cluster.crash(1)
    cluster.advance(2 * TIMEOUT_MS)
    assert cluster.core(2).election_wait[0] == "unproven-files"
    cluster.recover()


def test_a_replaced_primary_gains_nothing_by_a_greater_config_epoch() -> None:
    cluster = formed()
    cluster.partition([[1]])
    assert cluster.order(1, "renew its claim", Core.keep_slots)
    cluster.advance(TIMEOUT_MS + 1_000)
    assert max(cluster.ledger.written_ms.values()) > cluster.agenda.now_ms - 500
    cluster.recover()
    assert cluster.owner() != 1


@pytest.mark.parametrize("mode", [FailoverMode.FORCE, FailoverMode.TAKEOVER])
def test_only_an_operator_elects_an_outdated_replica(mode: FailoverMode) -> None:
    cluster = formed(1, 1, may_shrink=True)
    fall_behind(cluster, 2)
    cluster.crash(1)
    assert not cluster.writes_within(1_500)
    assert cluster.core(2).election_wait[0] == "not-in-sync"
    assert cluster.try_failover(2, mode)
    with pytest.raises(InvariantError, match=r"2 .* without \d+ confirmed writes"):
        cluster.advance(1_000)


def test_a_late_claim_of_a_migration_loses_no_write_of_the_sources_successor() -> None:
    cluster = formed(shards=2, voters=(3, 5, 6))

    def after_grant() -> None:
        cluster.crash(1)
        cluster.partition([[2]])
        cluster.order(2, "take a greater epoch", Core.keep_slots)

    cluster.client_pause_ms = 30
    Handover(cluster, SLOTS[0], 1, 2, after_grant)
    cluster.advance(800)
    cluster.recover()


# stops


@pytest.mark.parametrize(("replicas", "may_shrink"), [(2, False), (1, True)])
def test_writes_resume_if_the_primary_dies_during_a_join(replicas: int, may_shrink: bool) -> None:
    cluster = formed(replicas, 1, may_shrink=may_shrink)
    cluster.machine(replicas + 2).full_sync_ms = LONG_MS
    assert cluster.replicate(replicas + 2, 1)
    cluster.advance(300)
    cluster.crash(1)
    assert cluster.writes_within(1_000)


@pytest.mark.parametrize("victim", [1, 2, 3])
def test_writes_resume_if_a_node_dies_during_a_reshard(victim: int) -> None:
    cluster = formed(shards=2)
    Handover(cluster, SLOTS[0], 1, 2, lambda: None)
    cluster.advance(7)
    cluster.crash(victim)
    assert cluster.writes_within(1_000)
    cluster.recover()


@pytest.mark.parametrize("absent", [1, 2])
def test_writes_resume_if_one_machine_stays_off_after_a_power_cut(absent: int) -> None:
    cluster = formed()
    for number in (1, 2, 3):
        cluster.power_off(number)
    for number in {1, 2, 3} - {absent}:
        cluster.start(number)
    assert cluster.writes_within(2 * TIMEOUT_MS + 1_000)


def test_writes_resume_if_a_zone_is_lost_after_an_earlier_failover() -> None:
    cluster = formed(shards=2, voters=(1, 3, 5))
    cluster.crash(1)
    assert cluster.writes_within(1_000)
    cluster.recover()
    cluster.partition([[cluster.owner(), 2]])
    assert cluster.writes_within(TIMEOUT_MS + 1_000)


@pytest.mark.parametrize("only_streams", [False, True])
def test_writes_resume_if_the_primary_reaches_the_voters_but_no_replica(only_streams: bool) -> None:
    cluster = formed(2, 2, (1, 4, 5))
    cluster.cut(1, [2, 3], *[(PORT,)] * only_streams)
    assert cluster.writes_within(TIMEOUT_MS + 1_000)


@pytest.mark.parametrize("has_successor", [True, False])
def test_writes_go_on_without_a_full_sync_if_a_disk_stalls_at_times(
    has_successor: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = formed()
    cluster.client_pause_ms = 2
    for machine in cluster.machines:
        machine.full_sync_ms = 10 * LONG_MS
    for number in (1,) if has_successor else (1, 2, 3):
        monkeypatch.setattr(cluster.lives[number].host, "has_bad_disk", lambda: True)
    assert cluster.advance_until(lambda: cluster.owner() != 1, LONG_MS) == has_successor
    assert cluster.writes_within(500)
    assert in_sync(cluster) == {1, 2, 3}


@pytest.mark.parametrize("lagging", [2, 3])
def test_no_full_sync_follows_an_election_while_the_stream_still_arrives(lagging: int) -> None:
    cluster = formed()
    cluster.client_pause_ms = 2
    for machine in cluster.machines:
        machine.full_sync_ms = LONG_MS
    cluster[1].settings = cluster.core(1).settings = cluster[1].settings.replace(refusals_are_evidence=False)
    cluster.machine(lagging).lag_ms = 2
    cluster.advance(300)
    cluster.cut(1, [2, 3], (BUS_PORT,), rejects=True)
    assert cluster.advance_until(lambda: cluster.owner() != 1, 1_000)
    assert cluster.writes_within(1_000)


def test_a_primary_with_synced_files_restarts_without_its_partner() -> None:
    cluster = formed(1, 1, may_shrink=True)
    cluster.power_off(1)
    cluster.power_off(2)
    cluster.start(1)
    assert cluster.writes_within(2 * TIMEOUT_MS + 1_000)


def empty_and_reset(cluster: DurableCluster, number: int, *, hard: bool = False) -> None:
    """Nobody has the time to miss the node."""
    cluster.crash(number)
    cluster.machine(number).versions = [FileVersion()]
    cluster.start(number)
    assert cluster.order(number, "reset", lambda core, now_ms: core.reset(now_ms, hard=hard))


@pytest.mark.parametrize("way", ["soft", "hard", "met again"])
@pytest.mark.parametrize("copies", [3, 2])
def test_writes_resume_if_the_primary_is_reset(copies: int, way: str) -> None:
    cluster = formed(copies - 1, 4 - copies, (2, 3, 4), may_shrink=copies == 2)
    empty_and_reset(cluster, 1, hard=way == "hard")
    if way == "met again":
        cluster.act(1, lambda core, now_ms: core.meet(cluster[4].ip, PORT, BUS_PORT, now_ms))
    assert cluster.writes_within(TIMEOUT_MS + 1_000)
    assert in_sync(cluster) == set(range(2, copies + 1))


def test_an_outdated_replica_does_not_replace_a_reset_primary() -> None:
    cluster = formed(1, 2, (2, 3, 4), may_shrink=True)
    fall_behind(cluster, 2)
    empty_and_reset(cluster, 1)
    assert not cluster.writes_within(2 * TIMEOUT_MS)
    assert cluster.core(2).election_wait[0] == "not-in-sync"


def test_a_reset_primary_is_replaced_while_it_imports_its_first_slot() -> None:
    cluster, source = formed(1, 3, (1, 2, 5)), 1
    assert cluster.replicate(4, 3)
    assert cluster.advance_until(lambda: cluster.core(4).is_in_sync, LONG_MS)
    slot = SLOTS[0], SlotAction.IMPORTING, cluster.name_of(source)
    cluster.act(4, lambda core, now_ms: core.set_slot(*slot, now_ms, told=True))
    empty_and_reset(cluster, 3)
    assert cluster.advance_until(lambda: cluster.core(4).state.me.is_primary, TIMEOUT_MS)


FAULTS: dict[str, tuple[Callable[[DurableCluster, int], None], int]] = {
    "killed": (DurableCluster.crash, 1_000),
    "hangs": (DurableCluster.pause, TIMEOUT_MS + 1_000),
    "isolated": (lambda cluster, number: cluster.partition([[number]]), TIMEOUT_MS + 1_000),
    "link": (lambda cluster, number: cluster.cut(number, [number % 3 + 1]), TIMEOUT_MS + 1_000),
}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("copies", [3, 2])
def test_one_fault_stops_writes_only_briefly(copies: int, number: int, fault: str) -> None:
    cluster = formed(copies - 1, 3 - copies, may_shrink=copies == 2)
    inject, within_ms = FAULTS[fault]
    inject(cluster, number)
    end_ms = cluster.agenda.now_ms + TIMEOUT_MS + 1_000
    assert cluster.writes_within(within_ms)
    while cluster.agenda.now_ms < end_ms:
        assert cluster.writes_within(300)


@pytest.mark.parametrize("copies", [3, 2])
def test_a_primary_with_a_slow_disk_hands_over(copies: int) -> None:
    cluster = formed(copies - 1, 3 - copies, may_shrink=copies == 2)
    cluster.machine(1).fsync_ms = 2_500
    assert cluster.writes_within(2_000)
    assert cluster.owner() != 1


def keeps_copies(cluster: DurableCluster, for_ms: int) -> bool:
    copies = cluster.core(1).record.copies
    return not cluster.advance_until(lambda: cluster.core(1).record.copies != copies, for_ms, step_ms=10)


@pytest.mark.guarantee
@pytest.mark.parametrize("client_pause_ms", [50, 2_000])
def test_a_slow_replica_stays_out_of_the_record_until_it_keeps_pace(client_pause_ms: int) -> None:
    cluster = formed()
    cluster.client_pause_ms, cluster.machine(3).fsync_ms = client_pause_ms, 300
    assert cluster.advance_until(lambda: in_sync(cluster) == {1, 2}, 3_000 + 10 * client_pause_ms)
    assert keeps_copies(cluster, 35_000)
    cluster.machine(3).fsync_ms = 0
    assert cluster.advance_until(lambda: in_sync(cluster) == {1, 2, 3}, 31_000)


@pytest.mark.parametrize("may_shrink", [False, True])
def test_a_slow_replica_returns_when_it_is_needed(may_shrink: bool) -> None:
    cluster = formed(may_shrink=may_shrink)
    cluster.machine(3).fsync_ms = 300
    assert cluster.advance_until(lambda: in_sync(cluster) == {1, 2}, 2 * LONG_MS)
    cluster.crash(2)
    assert cluster.advance_until(lambda: in_sync(cluster) == {1, 3}, 2_000)
    assert keeps_copies(cluster, 2 * LONG_MS)


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "ranges_ms", [((0, 0), (100, 190)), ((300, 600), (300, 600)), ((0, 250), (0, 250))], ids=str
)
def test_distant_or_equally_slow_replicas_stay_in_the_record(ranges_ms: tuple[tuple[int, int], ...]) -> None:
    cluster = formed()
    for _ in range(100):
        for number, (least_ms, most_ms) in enumerate(ranges_ms, 2):
            cluster.machine(number).lag_ms = cluster.rng.randint(least_ms, most_ms)
        assert keeps_copies(cluster, 200)


# manual failovers


def test_force_on_a_restarted_primary_expires() -> None:
    cluster = formed()
    for number in (1, 2, 3):
        cluster.crash(number)
    cluster.start(1)
    assert cluster.try_failover(1, FailoverMode.FORCE)
    cluster.advance(Settings().manual_failover_timeout_ms + 1_000)
    assert cluster.core(1).election_wait is not None
    cluster.recover()


def learns_record_before_claim(cluster: DurableCluster, primary: int, replica: int) -> bool:
    """Runs a planned failover until the primary learns its result. It does not hear the winner."""
    old, new = cluster.core(primary), cluster.core(replica)
    assert cluster.try_failover(replica, FailoverMode.NORMAL)
    registers, before = new.state.registers, new.record
    assert cluster.advance_until(lambda: registers[before.shard].promised > before.version, 1_000, 1)
    cluster.silence(replica, [primary])
    assert cluster.advance_until(lambda: not old.leads, 1_000, 1)
    cluster.silence(3, [primary])
    cluster.advance(100)
    return old.state.me.is_primary


@pytest.mark.parametrize("is_claim_lost", [False, True])
def test_a_paused_primary_refuses_no_client_while_it_awaits_the_winners_claim(is_claim_lost: bool) -> None:
    cluster = formed()
    cluster.configure((1, 2, 3), node_timeout_ms=60_000)
    for primary, replica in [(1, 2), (2, 1)] * 10:
        if learns_record_before_claim(cluster, primary, replica):
            break
        cluster.heal()
        cluster.recover()
    old = cluster.core(primary)
    assert (old.state.me.is_primary, old.ok) == (True, True)
    if is_claim_lost:
        assert cluster.advance_until(lambda: not old.ok, Settings().manual_failover_timeout_ms)
        assert old.down is DownReason.UNELECTED
    else:
        cluster.heal()
        assert cluster.advance_until(lambda: old.state.me.is_replica or not old.ok, 1_000, 1)
        assert old.ok
    cluster.recover()


@pytest.mark.guarantee
def test_a_forgotten_node_brings_back_no_record_from_before_redis_rule() -> None:
    cluster = formed(2, 1, voters=(1, 2, 4))
    for _ in range(4):  # its record gets a high version
        cluster.crash(3)
        assert cluster.advance_until(lambda: in_sync(cluster) == {1, 2}, LONG_MS)
        cluster.start(3)
        cluster.recover()
    ip = cluster[3].ip
    cluster.crash(3)
    cluster.ledger.give_up_records()
    assert cluster.try_set_voters(1, [])
    cluster.advance(LONG_MS)
    cluster.forget(3)
    assert cluster.try_set_voters(1, [1, 2, 4])
    cluster.advance(cluster[1].settings.forget_ttl_ms + LONG_MS)
    record = cluster.core(1).record
    cluster.start(3)
    cluster.act(1, lambda core, now_ms: core.meet(ip, PORT, BUS_PORT, now_ms))
    cluster.advance(LONG_MS)
    assert cluster.core(1).record == record
    assert cluster.writes_within(500)


def test_a_forgotten_voter_brings_back_no_record_after_two_returns_to_redis_rule() -> None:
    cluster = formed(2, 2, voters=(1, 3, 4))
    cluster.configure(range(1, 6), forget_ttl_ms=TIMEOUT_MS)

    def set_voters(*voters: int) -> None:
        assert cluster.try_set_voters(1, list(voters))
        assert cluster.advance_until(lambda: all(c.next_voters is None for c in cluster.cores()), 2 * LONG_MS)
        cluster.advance(500)

    cluster.crash(3)
    cluster.ledger.give_up_records()
    set_voters()
    cluster.crash(5)  # it still knows 3
    cluster.forget(3)
    cluster.forget(5)
    set_voters(1, 2, 4)
    set_voters()
    voter_set = cluster.core(1).state.voter_set
    cluster.start(5)
    cluster.act(1, lambda core, now_ms: core.meet(cluster[5].ip, PORT, BUS_PORT, now_ms))
    cluster.advance(TIMEOUT_MS)
    cluster.start(3)
    cluster.advance(LONG_MS)
    assert [cluster.core(number).state.voter_set for number in (1, 2, 4, 5)] == [voter_set] * 4
    assert cluster.writes_within(500)


def test_bystanders_in_a_large_cluster_wait_for_the_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(context, "SMALL_MEMBERS_MAX", 7)
    cluster = DurableCluster(1, 8, Settings(is_durable=True))
    cluster.form(1, voters=(1, 2, 3))
    cluster.recover()
    dead = cluster.core(5).state.members[cluster.core(4).state.me.node_id]
    cluster.crash(4)
    assert cluster.advance_until(lambda: dead.refused_ms > 0, 1_000, 1)
    first_ms = dead.refused_ms
    assert cluster.advance_until(lambda: dead.failed, 1_000, 1)
    assert dead.refused_ms == first_ms
    assert cluster.advance_until(lambda: cluster.core(8).state.me.is_primary, 1_000)
