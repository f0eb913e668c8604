"""Who counts as down, for us and for a quorum, and when we do not trust ourselves."""

import pytest

from gossip.sentinel.effects import AskOther, KillScript, Log
from gossip.sentinel.info import InfoReport
from gossip.sentinel.messages import IsDownReply
from gossip.sentinel.model import Address, Role

PRIMARY = Address("10.0.0.1", 6379)


def test_silence_counts_from_the_first_ping_without_an_answer(watch):
    watch.events()
    watch.silent.add(PRIMARY)
    watch.advance(1_000)
    assert "+sdown" not in watch.events()
    watch.advance(110)  # the time between two pings, and a little
    assert watch.events() == ["+sdown"]
    watch.silent.clear()
    link = watch.master.link
    watch.core.answered(link.id, "PONG", watch.now_ms)
    watch.carry_out()
    assert watch.events() == ["-sdown"]


def test_two_refused_connections_mean_a_dead_process(watch):
    watch.events()
    watch.kill(PRIMARY)
    watch.advance(99)
    assert watch.events() == []
    watch.advance(1)
    assert watch.events() == ["+sdown"]


def test_a_server_that_never_answered_may_still_be_starting(new_watch):
    """At the start of a whole site, refusals say nothing."""
    watch = new_watch("down-after-milliseconds main 5000")
    port = watch.core.state.links[watch.master.link.id]
    port.ok_ms = 0
    watch.events()
    watch.kill(PRIMARY)
    watch.advance(4_000)
    assert watch.events() == []
    watch.advance(1_100)
    assert watch.events() == ["+sdown"]


@pytest.mark.parametrize("reply", ["PONG", "LOADING Redis is loading the dataset in memory", "MASTERDOWN x"])
def test_a_temporarily_unavailable_server_is_up(watch, reply):
    watch.events()
    watch.replies[PRIMARY] = reply
    watch.advance(5_000)
    assert watch.events() == []


@pytest.mark.parametrize("reply", ["NOAUTH Authentication required.", "BUSY Redis is busy running a script."])
def test_a_server_that_replies_with_errors_is_down_and_the_log_says_why(watch, reply):
    watch.events()
    watch.replies[PRIMARY] = reply
    watch.advance(5_000)
    assert [effect.text for effect in watch.effects_of(Log)] == [
        f"10.0.0.1:6379 replies to PING with an error: {reply}"
    ]
    assert len(watch.effects_of(KillScript)) == reply.startswith("BUSY")
    assert watch.events() == ["+sdown"]


def test_a_primary_that_loads_for_too_long_after_a_restart_is_down(new_watch):
    """master-reboot-down-after-period."""
    watch = new_watch("down-after-milliseconds main 1000\nmaster-reboot-down-after-period main 3000")
    watch.events()
    watch.replies[PRIMARY] = "LOADING x"
    watch.reports[PRIMARY] = InfoReport("c" * 40, Role.MASTER)
    watch.advance(7_000)
    assert watch.events() == ["+reboot"]
    watch.advance(3_100)
    assert watch.events() == ["+sdown"]


def test_a_primary_that_says_for_long_that_it_is_a_replica_is_down(watch):
    watch.events()
    watch.reports[PRIMARY] = InfoReport("a" * 40, Role.REPLICA, (), Address("10.0.0.9", 1))
    watch.advance(10_100)
    assert watch.events() == ["-role-change"]
    watch.advance(21_100)
    assert watch.events() == ["+sdown"]


def test_down_by_quorum_when_others_agree(watch):
    watch.kill(PRIMARY)
    watch.advance(500)
    assert "+odown" not in watch.events()
    asked = watch.now_ms
    watch.answer = lambda peer, _question: IsDownReply(peer == watch.others[0])
    watch.advance(1_000)
    assert watch.effects_of(AskOther), "they are asked again and again"
    assert "+odown" in watch.events()
    assert watch.master.odown_ms > asked


def test_tilt_mode_after_a_clock_gap_monitors_without_acting(watch):
    """TILT: the process was stopped, and so was all that it knows."""
    watch.silent.add(PRIMARY)
    watch.advance(500)
    watch.events()
    watch.now_ms += 10_000
    watch.core.tick(watch.now_ms)
    watch.carry_out()
    assert watch.events() == ["+tilt"]
    watch.advance(1_900)
    assert watch.events() == []
    watch.advance(200)
    assert watch.events() == ["-tilt", "+sdown"]
