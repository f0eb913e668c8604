"""What only shows with many nodes: joining, the cost of a quiet cluster, and many failures at once."""

import pickle
from collections import Counter
from dataclasses import replace
from functools import cache

import pytest

from gossip import context, nodes_conf
from gossip.admin import FailoverMode
from gossip.bus import links
from gossip.bus.sender import SHARD_FIRST_MS
from gossip.core import Core
from gossip.effects import Effect, OpenLink, Persist
from gossip.elections.election import SPARE_MS, SPARE_VOTERS
from gossip.messages import MessageType
from gossip.settings import Settings
from gossip.testing.chaos import play
from gossip.testing.checkers import unsettled
from gossip.testing.cluster import BUS_PORT, PORT, Cluster, Life

pytestmark = pytest.mark.slow

NODES = 60
PRIMARIES = NODES // 2
THIRD = range(1, PRIMARIES // 3 + 1)
TIMEOUT_MS = Settings().node_timeout_ms


@cache
def pickled() -> bytes:
    cluster = Cluster(1, NODES)
    cluster.form(replicas=1)
    cluster.advance(TIMEOUT_MS)
    assert unsettled(cluster.cores()) is None
    return pickle.dumps(cluster)


@pytest.fixture
def large() -> Cluster:
    cluster: Cluster = pickle.loads(pickled())
    return cluster


def watch(cluster: Cluster) -> list[tuple[int, Effect]]:
    """The effects from now on, except heartbeats, each with the number of its node."""
    seen: list[tuple[int, Effect]] = []

    def observe(life: Life, effect: Effect) -> None:
        seen.append((life.node.number, effect))

    cluster.observe = observe  # type: ignore[method-assign]
    return seen


def received(cluster: Cluster) -> Counter[MessageType]:
    return sum((core.received for core in cluster.cores()), Counter())


def replaced(cluster: Cluster, numbers: range) -> bool:
    promoted = all(cluster.core(PRIMARIES + number).state.me.is_primary for number in numbers)
    return promoted and all(core.ok for core in cluster.cores())


# --- joining -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("by_first", [True, False], ids=["the first meets all", "all meet the first"])
def test_nodes_that_meet_one_node_know_all_within_a_second(by_first: bool) -> None:
    cluster = Cluster(1, NODES)
    for number in range(1, NODES + 1):
        cluster.start(number)
    for number in range(2, NODES + 1):
        one, other = (1, number) if by_first else (number, 1)
        cluster.act(one, lambda core, now_ms: core.meet(cluster[other].ip, PORT, BUS_PORT, now_ms))  # noqa: B023
    cluster.advance(1_000)
    assert {sum(each.reached for each in core.state.others()) for core in cluster.cores()} == {NODES - 1}


def test_shards_that_join_together_know_all_about_each_other_within_a_second() -> None:
    cluster = Cluster(1, NODES)

    def meet(one: int, other: int) -> None:
        cluster.act(one, lambda core, now_ms: core.meet(cluster[other].ip, PORT, BUS_PORT, now_ms))

    for number in range(1, NODES + 1):
        cluster.start(number)
    for number in range(1, PRIMARIES + 1):
        meet(PRIMARIES + number, number)
        cluster.advance(30)
        cluster.act(PRIMARIES + number, lambda core, now_ms: core.replicate(cluster.name_of(number), now_ms))  # noqa: B023
    cluster.advance(2_000)
    before = received(cluster)
    for number in range(2, NODES + 1):
        meet(number, 1)
    cluster.advance(1_000)
    views = [
        {name: (each.shard_id, (each.primary or each).node_id) for name, each in core.state.members.items()}
        for core in cluster.cores()
    ]
    assert all(view == views[0] for view in views)
    assert len(set(views[0].values())) == PRIMARIES
    assert (received(cluster) - before).total() < 2.2 * NODES * NODES  # a PING and a PONG on each link


def test_a_node_that_starts_waits_for_answers_before_it_connects_to_more(
    large: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(links, "GREETINGS_MAX", 32)  # fewer than there are members
    large.crash(1)
    for number in range(2, NODES + 1):
        large.pause(number)
    seen = watch(large)
    large.start(1)
    large.advance(TIMEOUT_MS // 5)
    assert sum(isinstance(effect, OpenLink) for _, effect in seen) == 32 + 1  # and its replica
    large.advance(TIMEOUT_MS // 5)
    assert sum(isinstance(effect, OpenLink) for _, effect in seen) == NODES - 1


def test_slots_that_are_added_are_announced_at_once(large: Cluster) -> None:
    large.act(1, lambda core, now_ms: core.del_slots([16_383], now_ms))
    large.act(PRIMARIES, lambda core, now_ms: core.del_slots([16_383], now_ms))
    large.act(1, lambda core, now_ms: core.bump_epoch(now_ms) and None)
    large.advance(100)
    large.act(1, lambda core, now_ms: core.add_slots([16_383], now_ms))
    large.advance(100)
    assert all(16_383 in core.state.members[large.name_of(1)].slots for core in large.cores())


def test_a_new_hostname_is_announced_at_once(large: Cluster) -> None:
    large.core(1).settings = large.core(1).settings.replace(announce_hostname="one.example")
    large.act(1, Core.tick)
    large.advance(10)
    assert {core.state.members[large.name_of(1)].hostname for core in large.cores()} == {"one.example"}


def test_all_know_that_the_replicas_have_data() -> None:
    """CLUSTER SLOTS names only those."""
    cluster = Cluster(1, NODES)
    cluster.form(replicas=1)
    cluster.advance(1_200)
    assert all(each.offset for core in cluster.cores() for each in core.state.others() if each.is_replica)


# --- at rest -----------------------------------------------------------------------------------------------


def test_gossip_saves_most_pings(large: Cluster) -> None:
    """Without it, a node would send eight a second."""
    before = received(large)
    large.advance(20_000)
    assert (received(large) - before)[MessageType.PING] / NODES / 20 < 1.4


def test_a_starved_node_does_not_ping_more(large: Cluster) -> None:
    """It has not read its links for half the timeout, so every member seems due."""
    core = large.core(NODES)
    before = core.sent[MessageType.PING]
    for after_ms in range(TIMEOUT_MS // 2, TIMEOUT_MS // 2 + 900, 10):
        core.tick(large.agenda.now_ms + after_ms)
    assert 0 < core.sent[MessageType.PING] - before <= 3


def test_a_node_does_not_ping_more_when_the_others_are_starved(large: Cluster) -> None:
    """They run for a moment every few seconds, so their gossip is old and every member seems due."""
    core, sent = large.core(NODES), []
    for _ in range(4):
        sent.append(core.sent[MessageType.PING])
        for number in range(1, NODES):
            large.pause(number)
        large.advance(4_000)
        for number in range(1, NODES):
            large.resume(number)
        large.advance(20)
    assert core.sent[MessageType.PING] - sent[1] <= 3 * 13


def test_primaries_stay_in_touch_with_a_majority() -> None:
    """With a short timeout, the PINGs that gossip leaves reach too few of the primaries."""
    cluster = Cluster(1, 100, Settings(node_timeout_ms=6_000))
    cluster.form(replicas=0)
    cluster.advance(3_000)
    assert not cluster.advance_until(lambda: not all(core.ok for core in cluster.cores()), 10_000)


# --- manual failovers -------------------------------------------------------------------------------------


def fail_over(cluster: Cluster, number: int, within_ms: int) -> None:
    cluster.act(PRIMARIES + number, lambda core, now_ms: core.failover(FailoverMode.NORMAL, now_ms))
    assert cluster.advance_until(lambda: cluster.core(number).state.me.is_replica, within_ms, 1)


def test_a_manual_failover_ends_its_pause_before_most_nodes_hear_of_it(large: Cluster) -> None:
    before, successor = received(large), large.name_of(PRIMARIES + 1)
    fail_over(large, 1, SPARE_MS)
    assert sum(core.state.members[successor].votes for core in large.cores()) < 5
    large.advance(SHARD_FIRST_MS + 10)
    assert unsettled(large.cores()) is None
    large.advance(1_000)
    assert (received(large) - before)[MessageType.FAILOVER_AUTH_ACK] == PRIMARIES // 2 + 1 + SPARE_VOTERS


def test_a_manual_failover_asks_the_other_voters_if_some_hang(large: Cluster) -> None:
    epoch, start_ms = large.core(NODES).state.current_epoch, large.agenda.now_ms
    for number in range(PRIMARIES // 2 + 2, PRIMARIES + 1):
        large.pause(number)
    fail_over(large, 1, 2 * SPARE_MS)
    assert large.agenda.now_ms - start_ms > SPARE_MS
    assert large.core(1).state.current_epoch == epoch + 1


def test_a_successor_that_dies_before_its_broadcast_is_replaced(large: Cluster) -> None:
    fail_over(large, 1, SPARE_MS)
    large.crash(PRIMARIES + 1)
    first = large.name_of(1)
    assert large.advance_until(
        lambda: all(core.ok and core.state.members[first].votes for core in large.cores()), 1_000
    )


def test_manual_failovers_in_a_row_make_nobody_rest(large: Cluster) -> None:
    for number in THIRD:
        fail_over(large, number, SPARE_MS)
        assert not large.advance_until(lambda: any(core.rest_ms() for core in large.cores()), 400, 10)


# --- failures ----------------------------------------------------------------------------------------------


def test_a_third_of_the_primaries_are_replaced_in_one_epoch_each(large: Cluster) -> None:
    epoch, before = large.core(NODES).state.current_epoch, received(large)
    for number in THIRD:
        large.crash(number)
    assert large.advance_until(lambda: replaced(large, THIRD), 400, 10)
    assert large.core(NODES).state.current_epoch == epoch + len(THIRD)
    large.advance(2_000)
    assert (received(large) - before)[MessageType.FAIL] <= 2 * len(THIRD) * NODES


def test_nodes_rest_only_while_many_fail(large: Cluster) -> None:
    large.crash(PRIMARIES)
    assert not large.advance_until(lambda: any(core.rest_ms() for core in large.cores()), 1_500, 10)
    for number in THIRD:
        large.crash(number)
    large.advance(10)
    resting = {
        number
        for number in range(len(THIRD) + 1, NODES + 1)
        if large[number].life and large.core(number).rest_ms()
    }
    assert len(resting) == len(large.cores()) - len(THIRD)
    assert not resting & {PRIMARIES + number for number in THIRD}
    large.advance(3_000)
    assert not any(core.rest_ms() for core in large.cores())


def test_a_silent_zone_is_replaced_soon_after_the_timeout(large: Cluster) -> None:
    """A third of the primaries, and the replicas of another third."""
    epoch = large.core(NODES).state.current_epoch
    for number in THIRD:
        large.power_off(number)
        large.power_off(PRIMARIES + len(THIRD) + number)
    assert large.advance_until(lambda: replaced(large, THIRD), TIMEOUT_MS * 3 // 2 + 1_000)
    assert large.core(NODES).state.current_epoch <= epoch + len(THIRD) + 2


def test_a_shard_that_does_not_ask_delays_the_others_once(large: Cluster) -> None:
    absent, *others = sorted(THIRD, key=large.name_of)
    large.pause(PRIMARIES + absent)
    for number in THIRD:
        large.crash(number)
    successors = [large.core(PRIMARIES + number).state.me for number in others]
    assert large.advance_until(lambda: all(me.is_primary for me in successors), 500, 10)


def test_a_failure_without_a_successor_is_broadcast_by_few(large: Cluster) -> None:
    before = received(large)
    large.crash(1)
    large.crash(PRIMARIES + 1)
    lost = large.name_of(1)
    assert large.advance_until(
        lambda: all(core.state.members[lost].failed for core in large.cores()), TIMEOUT_MS
    )
    large.advance(2_000)
    assert (received(large) - before)[MessageType.FAIL] <= 2 * 3 * NODES


def test_a_node_that_missed_a_verdict_gets_it_later(large: Cluster) -> None:
    large.crash(NODES)
    large.crash(PRIMARIES + 1)
    large.advance(2 * TIMEOUT_MS)
    large.start(NODES)
    missed = large.core(NODES).state.members[large.name_of(PRIMARIES + 1)]
    assert large.advance_until(lambda: missed.failed, TIMEOUT_MS + 3_000)


def test_dead_nodes_are_called_less_often_the_larger_the_cluster(large: Cluster) -> None:
    large.crash(1)
    large.advance(2_000)
    seen = watch(large)
    large.advance(6_000)
    assert 4 <= sum(isinstance(effect, OpenLink) for number, effect in seen if number == NODES) <= 6


def test_a_reset_by_a_dying_process_does_not_delay_the_suspicion(large: Cluster) -> None:
    core, now_ms = large.core(NODES), large.agenda.now_ms
    dying = core.state.members[large.name_of(1)]
    assert dying.link is not None
    core.link_closed(dying.link.id, now_ms)
    for after_ms, refused in ((0, False), (100, True), (200, True)):
        core.tick(now_ms + after_ms)
        core.link_failed(dying.link.id, now_ms + after_ms, refused=refused)
    assert dying.pfail


def test_news_of_other_shards_is_saved_together(large: Cluster) -> None:
    seen = watch(large)
    for number in THIRD:
        large.crash(number)
    large.advance(1_000)
    assert sum(isinstance(effect, Persist) for number, effect in seen if number == NODES) == 1
    saved = nodes_conf.parse(large[NODES].disk.written or b"")
    assert {record.node: record.slots for record in saved.records} == {
        name: member.slots for name, member in large.core(NODES).state.members.items()
    }


@pytest.mark.parametrize("seed", range(40_000, 40_020), ids="seed-{}".format)
def test_news_that_waits_loses_no_confirmed_write(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Six nodes put off their saves for as long as a thousand would, and follow the other rules for many."""
    monkeypatch.setattr(context, "SMALL_MEMBERS_MAX", -1_000)
    play(seed, 6, 1, chaos_ms=30_000, moves=True, keys=True)


@pytest.mark.parametrize("seed", range(500, 504), ids="seed-{}".format)
def test_nothing_changes_without_a_new_version(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replies are cached by the version, and the lines of nodes.conf by their facts."""
    drain = Core.drain
    last: dict[Core, tuple[int, object]] = {}

    def checked(core: Core) -> list[Effect]:
        records = [nodes_conf.record_of(core.state, each) for each in core.state.members.values()]
        if core in last and last[core][0] != core.version:
            dumped = nodes_conf.parse(nodes_conf.dump(core.state)).records
            fresh = nodes_conf.parse(nodes_conf.render(nodes_conf.NodesConf(tuple(records), 0, 0))).records
            assert list(map(lasting, dumped)) == list(map(lasting, fresh))
        view = list(map(lasting, records)), [bool(each.offset) for each in core.state.others()]
        assert core not in last or last[core][0] != core.version or last[core][1] == view
        last[core] = core.version, view
        return drain(core)

    monkeypatch.setattr(Core, "drain", checked)
    play(seed, 6, 1, chaos_ms=15_000, moves=True)


def lasting(record: nodes_conf.NodeRecord) -> nodes_conf.NodeRecord:
    flags = record.flags & sum(nodes_conf.FLAG_NAMES)
    return replace(record, flags=flags, ping_sent_ms=0, pong_received_ms=0, connected=False)
