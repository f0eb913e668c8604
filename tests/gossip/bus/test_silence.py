"""A dark machine is found in seconds, with default settings, and a slow one is not taken for it."""

from collections.abc import Callable
from random import Random

import pytest

from gossip.settings import Settings
from gossip.testing.chaos import Chaos
from gossip.testing.cluster import Cluster
from gossip.testing.network import Weather
from seeded import slow_after

BOUND_MS = 2_800
STEP_MS = 10


def formed(seed: int, node_count: int = 6, replicas: int = 1, voters: tuple[int, ...] = ()) -> Cluster:
    cluster = Cluster(seed, node_count, Settings())
    cluster.form(replicas, voters=voters)
    cluster.advance(3_000 + Random(seed).randrange(3_000))
    assert all(core.ok for core in cluster.cores())
    return cluster


def serving(cluster: Cluster, slot: int) -> list[int]:
    running = [(node.number, node.life.core) for node in cluster.nodes if node.life]
    return [number for number, core in running if core.ok and slot in core.state.me.slots]


def time_until(cluster: Cluster, is_done: Callable[[], bool], within_ms: int) -> int:
    """Meanwhile, no slot has two primaries that serve."""
    began_ms = cluster.agenda.now_ms

    def look() -> bool:
        assert len(serving(cluster, 0)) < 2
        return is_done()

    assert cluster.advance_until(look, within_ms, STEP_MS), "\n".join(list(cluster.trace)[-30:])
    return cluster.agenda.now_ms - began_ms


def logged(cluster: Cluster, text: str) -> list[str]:
    return [line for line in cluster.trace if text in line]


@pytest.mark.parametrize("seed", slow_after(1, range(40)))
@pytest.mark.parametrize("shape", [(6, 1), (3, 2, (1, 2, 3)), (9, 2)], ids=["six", "one-shard", "nine"])
def test_a_cut_off_primary_stops_and_is_then_replaced(seed: int, shape: tuple) -> None:
    cluster = formed(seed, *shape)
    for node in () if seed % 2 else cluster.nodes:  # as with proxy ports
        for member in node.life.core.state.others():
            cluster.act(node.number, lambda core, now_ms, member=member: core.watch_machine(member, now_ms))
    cluster.advance(1_500)
    cluster.partition([[1]])
    stopped_ms = time_until(cluster, lambda: not serving(cluster, 0), 1_500 + STEP_MS)
    time_until(cluster, lambda: bool(serving(cluster, 0)), BOUND_MS - stopped_ms)
    assert {line.split()[1] for line in logged(cluster, "state changed: fail")} == {"1"}
    cluster.advance(Random(seed).randrange(10_000))
    cluster.heal()
    time_until(cluster, lambda: cluster.core(1).state.me.is_replica, 1_000)


@pytest.mark.parametrize("seed", slow_after(1, range(20)))
def test_a_machine_with_a_primary_and_another_shards_replica_loses_power(seed: int) -> None:
    cluster = formed(seed)
    cluster.power_off(1)
    cluster.power_off(5)
    time_until(cluster, lambda: serving(cluster, 0) == [4], BOUND_MS)
    assert cluster.advance_until(lambda: cluster.core(2).state.me.replicas[0].failed, 5_000)
    assert not logged(cluster, "state changed: fail")


@pytest.mark.parametrize(
    ("shape", "sides"),
    [((3, 0), [[1]]), ((6, 1), [[1, 4]]), ((6, 1), [[4]]), ((4, 1), [[1]])],
    ids=["no-replica", "whole-shard", "replica", "two-voters"],
)
def test_a_partition_that_allows_no_failover_stops_no_primary(shape: tuple, sides: list) -> None:
    cluster = formed(0, *shape)
    cluster.partition(sides)
    cluster.advance(6_000)
    cluster.heal()
    cluster.advance(2_000)
    stopped = {int(line.split()[1]) for line in logged(cluster, "state changed: fail")}
    assert not [number for number in stopped if cluster.core(number).state.me.is_primary]
    assert not logged(cluster, "becomes a primary")


def test_a_cut_between_a_primary_and_its_replica_causes_no_failover_until_the_voters_are_lost() -> None:
    cluster = formed(0)
    cluster.network.cut(0, 3, cluster[1].settings.bus_port)
    cluster.advance(8_000)
    assert not logged(cluster, "state changed: fail")
    cluster.partition([[1]])
    time_until(cluster, lambda: serving(cluster, 0) == [4], BOUND_MS)


@pytest.mark.parametrize("seed", slow_after(1, range(20)))
def test_all_serve_again_soon_after_the_whole_network_was_down(seed: int) -> None:
    cluster = formed(seed)
    cluster.partition([[number] for number in range(1, 7)])
    cluster.advance(6_000)
    cluster.heal()
    time_until(cluster, lambda: all(core.ok for core in cluster.cores()), 1_000)


@pytest.mark.parametrize("blocked", [1, 4], ids=["primary", "replica"])
def test_a_bus_port_that_takes_no_connections_causes_no_failover(blocked: int) -> None:
    cluster = Cluster(0, 6, Settings())
    machine, port = blocked - 1, 17_999  # a port of its own, since a cut applies to both directions
    cluster[blocked].settings = cluster[blocked].settings.replace(bus_port=port)
    cluster.network.place(cluster[blocked].bus_address, machine)
    cluster.form(1)
    cluster.advance(3_000)
    for other in {*range(6)} - {machine}:
        cluster.network.cut(machine, other, port)
    for _ in range(100):
        cluster.advance(100)
        assert serving(cluster, 0) == [1]


def test_a_primary_stops_before_a_replica_that_it_knows_as_failed_is_elected() -> None:
    cluster = formed(0)
    cluster.partition([[4]])
    cluster.advance(8_000)
    assert cluster.core(1).state.me.replicas[0].failed
    cluster.partition([[1]])
    time_until(cluster, lambda: serving(cluster, 0) == [4], 20_000)


@pytest.mark.parametrize("seed", slow_after(1, range(20)))
def test_a_primary_that_hears_but_is_not_heard_stops_before_it_is_replaced(seed: int) -> None:
    cluster = formed(seed)
    cluster.silence(1, [2, 3, 4, 5, 6])
    time_until(cluster, lambda: serving(cluster, 0) == [4], BOUND_MS)


def test_a_cut_off_successor_stops_too() -> None:
    """The old primary may have become its replica, and be elected again."""
    cluster = formed(0)
    cluster.partition([[1]])
    time_until(cluster, lambda: serving(cluster, 0) == [4], BOUND_MS)
    cluster.advance(100)
    cluster.partition([[4]])
    cluster.advance(1_600)
    assert 4 not in serving(cluster, 0)


def test_a_stopped_process_has_the_node_timeout() -> None:
    cluster = formed(0)
    cluster.pause(1)
    cluster.advance(7_000)
    cluster.resume(1)
    cluster.advance(1_000)
    assert not logged(cluster, "state changed: fail") + logged(cluster, "possibly failing")


def test_a_primary_whose_machine_was_frozen_refuses_before_it_reads_anything() -> None:
    cluster = formed(0)
    cluster.pause(1)
    cluster.partition([[1]])
    cluster.advance(4_000)
    assert cluster.core(4).state.me.is_primary
    life = cluster[1].life
    assert life.core.woke_up(life.now_ms)
    assert not life.core.ok


@pytest.mark.parametrize("seed", slow_after(1, range(10)))
def test_messages_from_before_a_partition_do_not_keep_a_stopped_primary_serving(seed: int) -> None:
    cluster = formed(seed)
    cluster.pause(1)
    cluster.advance(8_000)
    cluster.partition([[1]])
    cluster.advance(BOUND_MS)
    assert cluster.core(4).state.me.is_primary
    cluster.resume(1)
    for _ in range(30):
        assert not cluster.core(1).ok
        cluster.advance(100)


@pytest.mark.parametrize("numbers", [[1], [2, 3], [4]], ids=["primary", "voters", "replica"])
def test_a_node_that_takes_no_part_leaves_the_node_timeout_in_force(numbers: list[int]) -> None:
    """As Valkey, or an earlier release."""
    cluster = formed(0)
    for number in numbers:
        cluster.act(
            number, lambda core, _: setattr(core, "settings", core.settings.replace(machine_timeout_ms=0))
        )
    cluster.advance(100)
    cluster.partition([[1]])
    cluster.advance(7_000)
    assert serving(cluster, 0) == [1]
    time_until(cluster, lambda: serving(cluster, 0) == [4], 20_000)


@pytest.mark.parametrize("minutes", [1, pytest.param(60, marks=pytest.mark.slow)])
def test_loss_jitter_and_slow_commands_cause_no_failover(minutes: int) -> None:
    cluster = formed(minutes)
    cluster.network.weather = Weather((1, 200), loss=0.05)
    for _ in range(minutes * 6):
        cluster.pause(cluster.rng.randint(1, 6), 4_000)
        cluster.advance(10_000)
        assert all(core.ok for core in cluster.cores())
    assert not logged(cluster, "becomes a primary")


@pytest.mark.parametrize("seed", slow_after(1, range(30)))
def test_overlapping_faults_lose_no_replicated_key(seed: int) -> None:
    """They last for seconds, so that evidence decides, not the node timeout."""
    cluster = Cluster(seed, 6, Settings())
    cluster.form(1)
    cluster.advance(3_000)
    cluster.hold_keys()
    Chaos(cluster, Random(seed), 2_000, moves=False).run(25_000)
    assert cluster.settle(240_000) is None
    assert cluster.keys is not None
    cluster.keys.check()


@pytest.mark.parametrize("seed", slow_after(2, range(20)))
def test_a_rebooted_primary_without_replicas_serves_once_it_is_recognized(seed: int) -> None:
    """The others have not missed it, so at first they take it for a copy of the old process."""
    cluster = formed(seed, 3, 0)
    cluster.power_off(1)
    cluster.start(1)
    time_until(cluster, lambda: cluster.core(1).ok, 1_000)


@pytest.mark.slow
def test_a_refusal_ends_with_the_machine_that_gave_it() -> None:
    cluster = Cluster(3_000_140, 3, Settings())
    cluster.form(0)
    cluster.advance(3_000)
    chaos = Chaos(cluster, Random(3_000_140), 2_000, moves=False)
    del chaos._faults[-2:]  # manual failovers
    chaos.run(20_000)
    cluster.advance(8_000)
    assert cluster.settle(240_000) is None
    assert logged(cluster, "at another address")


@pytest.mark.parametrize("seed", slow_after(1, range(20)))
def test_a_rebooted_machine_is_recognized_before_tcp_resends(seed: int) -> None:
    cluster = formed(seed, 3, 0)
    cluster.power_off(1)
    cluster.advance(9_000)
    cluster.start(1)
    time_until(cluster, lambda: cluster.core(1).ok, 300)
    assert not logged(cluster, "at another address")


@pytest.mark.parametrize("shape", [(6, 1), (3, 2, (1, 2, 3))], ids=["six", "one-shard"])
def test_a_primary_serves_on_after_stalls_during_and_after_its_replicas_death(shape: tuple) -> None:
    cluster = formed(0, *shape)
    cluster.pause(1, 3_000)
    cluster.crash(4 if shape[0] == 6 else 2)
    cluster.advance(4_000)
    for stall_ms in (700, 2_000, 9_000):
        cluster.pause(1, stall_ms)
        cluster.pause(3, stall_ms + 300)
        cluster.advance(stall_ms + 1_000)
    assert not logged(cluster, "state changed: fail")


def test_a_watched_machine_is_silent_only_while_it_is_dark_and_only_for_its_watcher() -> None:
    cluster = formed(0, 3, 0)
    member = cluster.core(2).state.members[cluster.core(1).state.me.node_id]
    cluster.act(2, lambda core, now_ms: core.watch_machine(member, now_ms))
    for number in (1, 2):
        cluster.pause(number, 5_000)
        assert not cluster.advance_until(lambda: member.is_silent, 6_000, 100)
    cluster.partition([[1]])
    time_until(cluster, lambda: member.is_silent, 3_000)
    cluster.advance(4_000)
    cluster.heal()
    time_until(cluster, lambda: not member.is_silent, 500)
    assert not logged(cluster, "possibly failing") + logged(cluster, "state changed: fail")


@pytest.mark.parametrize("seed", slow_after(2, range(20)))
def test_requests_are_held_through_a_short_pause_of_the_network_while_a_member_is_stopped(seed: int) -> None:
    cluster = formed(seed)
    primary = cluster.core(1)
    cluster.pause(5)
    cluster.partition([[1]])
    assert cluster.advance_until(lambda: not primary.ok, 1_500 + STEP_MS, STEP_MS)
    cluster.advance(100)
    cluster.heal()
    time_until(cluster, lambda: not primary.holds_requests, 1_000)
    assert primary.ok


def test_a_cut_off_primary_refuses_requests_once_clients_have_waited_for_a_successor() -> None:
    cluster = formed(0)
    primary, host = cluster.core(1), cluster[1].life.host
    host.has_waiting_clients = lambda: False
    cluster.partition([[1]])
    cluster.advance(6_000)
    assert primary.holds_requests
    del host.has_waiting_clients
    assert time_until(cluster, lambda: not primary.holds_requests, 1_300) > 1_000
    assert not primary.ok


def test_a_stall_that_outlasts_the_lease_makes_requests_wait_only_for_the_voters_answers() -> None:
    cluster = formed(0)
    primary = cluster.core(1)
    cluster.pause(1)
    cluster.advance(13_900)
    life = cluster[1].life
    assert primary.woke_up(life.now_ms)
    assert (primary.ok, primary.holds_requests) == (False, True)
    cluster.resume(1)
    time_until(cluster, lambda: not primary.holds_requests, 50)
    assert primary.ok


def test_a_nodes_own_stall_does_not_count_against_a_member_that_has_yet_to_answer() -> None:
    cluster = formed(0)
    member = cluster.core(2).state.members[cluster.core(1).state.me.node_id]
    cluster.pause(1, 11_000)
    assert cluster.advance_until(lambda: bool(member.ping_sent_ms), 8_000)
    cluster.advance(2_000)
    cluster.pause(2)
    cluster.advance(13_500)
    cluster.core(2).tick(cluster[2].life.now_ms)  # before it reads the answer
    assert not member.unreachable


@pytest.mark.slow
def test_in_a_large_cluster_stalls_and_a_replicas_death_hold_requests_only_until_the_voters_answer() -> None:
    cluster = Cluster(1, 36, Settings())
    cluster.form(1)
    cluster.advance(9_000)
    primary = cluster.core(1)
    for stall_ms in (9_000, 6_000, 9_000, 3_000):
        cluster.pause(1)
        if stall_ms == 3_000:
            cluster.crash(19)
        cluster.advance(stall_ms)
        cluster.resume(1)
        stopped_ms = 0
        for _ in range(300):
            assert primary.ok or primary.holds_requests
            stopped_ms += STEP_MS * (not primary.ok)
            cluster.advance(STEP_MS)
        assert stopped_ms <= 50
