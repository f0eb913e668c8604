"""A failover step by step: who takes over, who follows, and what happens when somebody dies in its midst."""

from dataclasses import replace

import pytest

from gossip.sentinel.effects import Follow, HandOver, Log, ReconfigureClients
from gossip.sentinel.errors import SentinelError
from gossip.sentinel.info import InfoReport
from gossip.sentinel.messages import IsDownRequest
from gossip.sentinel.model import Address, Role

PRIMARY = Address("10.0.0.1", 6379)
SECOND = Address("10.0.0.2", 6379)
THIRD = Address("10.0.0.3", 6379)


def orders(watch) -> list[tuple[str, Address | None]]:
    """Who was told to follow whom, by IP."""
    links = watch.core.state.links
    return [(links[each.link].address.ip, each.address) for each in watch.effects_of(Follow)]


def test_events_follow_redis_order_and_clients_are_notified_on_promotion(watch):
    watch.agree()
    watch.events()
    watch.kill(PRIMARY)
    watch.advance(150)
    assert orders(watch) == [("10.0.0.2", None), ("10.0.0.3", SECOND)]
    assert watch.effects_of(ReconfigureClients) == [ReconfigureClients("main", True, PRIMARY, SECOND)]
    assert [each for each in watch.events() if each not in ("+role-change", "-role-change", "+sdown")] == [
        "+odown",
        "+new-epoch",
        "+try-failover",
        "+vote-for-leader",
        "+elected-leader",
        "+failover-state-select-slave",
        "+selected-slave",
        "+failover-state-send-slaveof-noone",
        "+failover-state-wait-promotion",
        "+promoted-slave",
        "+failover-state-reconf-slaves",
        "+switch-master",
        "+slave",
        "+slave",
        "+slave-reconf-sent",
        "+slave-reconf-inprog",
        "+slave-reconf-done",
        "+failover-end",
    ]
    assert watch.master.address == SECOND
    assert watch.master.config_epoch == 1


class TestChoice:
    """Source: the sentinel documentation, "Replica selection and priority"."""

    @pytest.mark.parametrize(
        ("second", "third", "chosen"),
        [
            ({}, {}, SECOND),  # by run id
            ({}, {"offset": 101}, THIRD),
            ({}, {"offset": 50, "priority": 10}, THIRD),
            ({"priority": 0}, {"offset": 1}, THIRD),
            ({"link_down_ms": 60_000}, {"offset": 1}, THIRD),
            ({"link_up": False, "link_down_ms": -1000}, {"offset": 1}, SECOND),  # after REPLICAOF
            ({"priority": 0}, {"priority": 0}, None),
        ],
    )
    def test_priority_then_offset_then_run_id(self, watch, second, third, chosen):
        watch.reports[SECOND] = replace(watch.reports[SECOND], **second)
        watch.reports[THIRD] = replace(watch.reports[THIRD], **third)
        watch.agree()
        watch.advance(10_000)
        watch.events()
        watch.kill(PRIMARY)
        watch.advance(300)
        promoted = [host for host, address in orders(watch) if address is None]
        assert promoted == ([chosen.ip] if chosen else [])
        assert ("-failover-abort-no-good-slave" in watch.events()) == (chosen is None)

    @pytest.mark.parametrize("role", [Role.REPLICA, Role.MASTER])
    def test_only_an_operator_promotes_one_that_has_not_synced_since_its_start(self, watch, role):
        restarted = {"run_id": "c" * 40, "role": role, "link_up": False, "link_down_ms": -1000}
        watch.reports[SECOND] = replace(watch.reports[SECOND], **restarted)
        watch.agree()
        watch.kill(THIRD)
        watch.kill(PRIMARY)
        watch.advance(20_000)
        assert watch.master.address == PRIMARY
        watch.core.failover("main", watch.now_ms)
        watch.carry_out()
        watch.advance(3_000)
        assert watch.master.address == SECOND

    def test_an_operator_gets_one_that_has_synced_if_there_is_any(self, watch):
        restarted = {"run_id": "c" * 40, "priority": 1, "link_up": False, "link_down_ms": -1000}
        watch.reports[SECOND] = replace(watch.reports[SECOND], **restarted)
        watch.kill(PRIMARY)
        watch.advance(20_000)
        watch.agree()
        watch.core.failover("main", watch.now_ms)
        watch.carry_out()
        watch.advance(3_000)
        assert watch.master.address == THIRD

    def test_among_equals_the_one_that_a_demoted_primary_follows_wins(self, watch):
        for address in (SECOND, THIRD):
            watch.reports[address] = replace(watch.reports[address], offset=0)
        watch.reports[PRIMARY] = InfoReport("a" * 40, Role.REPLICA, (), THIRD)
        watch.agree()
        watch.advance(35_000)
        assert orders(watch)[0] == ("10.0.0.3", None)

    def test_one_that_does_not_answer_is_passed_over(self, watch):
        watch.agree()
        watch.silent.add(SECOND)
        watch.advance(3_000)
        watch.events()
        watch.kill(PRIMARY)
        watch.advance(300)
        assert orders(watch)[0] == ("10.0.0.3", None)

    def test_failover_starts_as_soon_as_a_candidate_exists(self, watch):
        watch.agree()
        watch.silent |= {SECOND, THIRD}
        watch.advance(3_000)
        watch.kill(PRIMARY)
        watch.advance(20_000)
        assert watch.events().count("+try-failover") == 1, "no epochs are used up in vain"
        watch.silent.clear()
        for link in list(watch.core.state.links.values()):
            if link.address in (SECOND, THIRD):
                watch.core.closed(link.id, watch.now_ms)
        watch.carry_out()
        watch.advance(2_000)
        assert "+switch-master" in watch.events()


class TestOtherReplicas:
    def test_parallel_syncs_limits_resynchronization(self, new_watch):
        watch = new_watch("down-after-milliseconds main 1000\nparallel-syncs main 1")
        fourth = Address("10.0.0.4", 6379)
        watch.reports[fourth] = InfoReport("d" * 40, Role.REPLICA, (), PRIMARY, link_up=True, offset=10)
        watch.reports[PRIMARY] = InfoReport("a" * 40, Role.MASTER, (SECOND, THIRD, fourth))
        watch.advance(10_000)
        watch.agree()
        follow = watch._follow
        watch._follow = lambda link, address: follow(link, address) if address is None else None
        watch.events()
        watch.kill(PRIMARY)
        watch.advance(1_000)
        assert orders(watch) == [("10.0.0.2", None), ("10.0.0.3", SECOND)]
        watch.reports[THIRD] = replace(watch.reports[THIRD], master=SECOND)
        watch.advance(1_000)
        assert orders(watch)[2:] == [("10.0.0.4", SECOND)]

    def test_a_replica_missed_by_a_dead_leader_is_reconfigured(self, watch):
        """We only heard of the new configuration."""
        watch.advance(10_000)
        watch.reports[SECOND] = InfoReport("b" * 40, Role.MASTER, (PRIMARY,))
        watch.kill(PRIMARY)
        watch.events()
        watch.hear(watch.others[0], 0, epoch=7, master=SECOND)
        assert "+config-update-from" in watch.events()
        watch.kill(Address("10.0.1.0", 26379))
        watch.advance(9_000)
        assert ("10.0.0.3", SECOND) in orders(watch)
        assert "+fix-slave-config" in watch.events()


class TestOldPrimary:
    @pytest.fixture
    def replaced(self, watch):
        watch.agree()
        watch.kill(PRIMARY)
        watch.advance(500)
        assert watch.master.address == SECOND
        watch.events()
        return watch

    def test_a_returning_primary_is_reconfigured_at_once(self, replaced):
        for number, run_id in enumerate(replaced.others):
            replaced.hear(run_id, number, epoch=1, master=SECOND)
        replaced.dead.clear()
        replaced.advance(1_100)
        assert orders(replaced) == [("10.0.0.1", SECOND)]
        assert "+convert-to-slave" in replaced.events()

    @pytest.mark.parametrize("obeys", [True, False])
    def test_the_order_is_repeated_only_if_it_had_no_effect(self, replaced, obeys):
        """Each order disconnects the server's clients."""
        for number, run_id in enumerate(replaced.others):
            replaced.hear(run_id, number, epoch=1, master=SECOND)
        if not obeys:
            replaced._follow = lambda _link, _address: None
        replaced.dead.clear()
        while not orders(replaced):
            replaced.advance(10)
        replaced.advance(1_500)
        assert orders(replaced) == [("10.0.0.1", SECOND)] * (1 if obeys else 2)

    def test_a_possibly_partitioned_sentinel_delays_reconfiguration(self, replaced):
        """There may be a newer configuration, in which it is the primary again."""
        replaced.advance(10_000)
        replaced.dead.clear()
        replaced.advance(7_000)
        assert orders(replaced) == []
        replaced.advance(3_000)
        assert orders(replaced) == [("10.0.0.1", SECOND)]

    def test_one_that_is_only_paused_has_the_order_waiting_for_it(self, watch):
        watch.agree()
        watch.silent.add(PRIMARY)
        watch.advance(1_600)
        assert watch.master.address == SECOND
        assert ("10.0.0.1", SECOND) in orders(watch)


class TestByOrder:
    def test_the_primary_hands_over(self, watch):
        watch.agree()
        watch.events()
        watch.core.failover("main", watch.now_ms)
        watch.carry_out()
        watch.advance(50)
        (order,) = watch.effects_of(HandOver)
        assert order.replica == SECOND
        assert orders(watch) == []
        watch.reports[PRIMARY], watch.reports[SECOND] = (
            InfoReport("a" * 40, Role.REPLICA, (), SECOND, link_up=True),
            InfoReport("b" * 40, Role.MASTER, (PRIMARY,)),
        )
        watch.advance(50)
        assert watch.master.address == SECOND

    def test_one_that_cannot_is_replaced_all_the_same(self, watch):
        watch.agree()
        watch.core.failover("main", watch.now_ms)
        watch.carry_out()
        watch.advance(50)
        watch.core.handed_over(watch.master.link.id, "ERR unknown command 'FAILOVER'", watch.now_ms)
        watch.carry_out()
        watch.advance(50)
        assert watch.master.address == SECOND

    def test_it_does_not_need_the_other_sentinels(self, watch):
        """Their epoch is not used then: somebody may lead in it."""
        watch.silent |= {Address("10.0.1.0", 26379), Address("10.0.1.1", 26379)}
        watch.core.failover("main", watch.now_ms)
        watch.carry_out()
        watch.events()
        watch.advance(600)
        assert "+elected-leader" in watch.events()
        assert watch.master.led_epoch > 1

    def test_refusals(self, watch):
        with pytest.raises(SentinelError, match="No such master"):
            watch.core.failover("nobody", watch.now_ms)
        watch.core.failover("main", watch.now_ms)
        with pytest.raises(SentinelError, match="already in progress"):
            watch.core.failover("main", watch.now_ms)


class TestNews:
    """What hellos and INFO report about addresses."""

    @pytest.mark.parametrize(("after_ms", "step"), [(150, "select_slave"), (300, "wait_promotion")])
    def test_a_failover_ends_when_another_leader_has_replaced_the_primary(self, watch, after_ms, step):
        """The loser of an election may win the next one while the first leader is still at work."""
        watch.core.state.current_epoch = 1
        watch.agree()
        watch.silent.add(SECOND)
        watch.kill(PRIMARY)
        watch.advance(after_ms)
        assert watch.master.failover.step.value == step
        watch.events()
        watch.hear(watch.others[0], 0, epoch=1, master=SECOND)
        watch.advance(300)
        assert (watch.master.address, watch.master.failover, orders(watch)) == (SECOND, None, [])

    def test_a_replica_that_another_sentinel_promotes_is_left_alone(self, watch):
        """It says that it is a primary before the news of that has come."""
        watch.advance(10_000)
        watch.core.asked(IsDownRequest(PRIMARY, 5, watch.others[0]), watch.now_ms)
        watch.reports[SECOND] = InfoReport("b" * 40, Role.MASTER)
        watch.events()
        watch.advance(7_000)
        assert orders(watch) == []

    def test_two_primaries_of_one_name_are_reported_once(self, watch):
        watch.events()
        for _ in range(3):
            watch.hear(watch.others[0], 0, master=Address("10.9.9.9", 6379))
        (entry,) = watch.effects_of(Log)
        assert "has 'main' at 10.9.9.9:6379, but this one has it at 10.0.0.1:6379" in entry.text
        assert watch.master.address == PRIMARY

    def test_a_name_that_has_another_address_is_the_same_replica(self, watch):
        for ip in ("10.0.0.7", "10.0.0.8"):
            moved = Address(ip, 6379, "replica.example")
            watch.reports[moved] = InfoReport("7" * 40, Role.REPLICA, (), PRIMARY, link_up=True)
            watch.reports[PRIMARY] = InfoReport("a" * 40, Role.MASTER, (moved,))
            watch.advance(11_000)
        assert [each.ip for each in watch.master.replicas] == ["10.0.0.2", "10.0.0.3", "10.0.0.8"]
