"""Rounds and greetings repeat a note for as long as its receiver may still answer."""

from types import SimpleNamespace

import pytest

from node.base.timetable import Timetable
from node.cluster.notes import GREETINGS_MAX, RESEND_MS, ROUND_TIMEOUT_MS, Greetings, Notes


class Node:
    """A node with the peers a and b, whose time passes on request."""

    def __init__(self) -> None:
        self.peers = {
            name: SimpleNamespace(node_id=name, run=1, unreachable=False, link=SimpleNamespace(id=1))
            for name in "ab"
        }
        self.asked: list[str] = []
        self.ends: list[str] = []
        self._now_ms, self._timers = 0, Timetable()
        state = SimpleNamespace(members=self.peers, others=self.peers.values)
        self.notes = Notes(self, SimpleNamespace(core=SimpleNamespace(state=state)), 0)

    def after(self, delay_ms: int, callback):
        return self._timers.at(self._now_ms + delay_ms, callback)

    def wait(self, duration_ms: int) -> None:
        for _ in range(duration_ms):
            self._now_ms += 1
            while callback := self._timers.take_due(self._now_ms):
                callback()

    def round(self):
        return self.notes.round(
            self.notes.peers,
            lambda members: self.asked.append(names(members)),
            lambda silent: self.ends.append(names(silent)),
        )


def names(members) -> str:
    return "".join(each.node_id for each in members)


@pytest.fixture
def node() -> Node:
    return Node()


def test_a_round_asks_again_only_those_that_have_not_answered(node: Node) -> None:
    started = node.round()
    started.answered("a")
    node.wait(RESEND_MS)
    started.answered("b")
    started.answered("b")
    node.wait(ROUND_TIMEOUT_MS)
    assert (node.asked, node.ends) == (["ab", "b"], [""])


def test_a_round_names_the_silent_nodes_but_not_the_unreachable_ones(node: Node) -> None:
    started = node.round()
    node.peers["a"].unreachable = True
    node.wait(ROUND_TIMEOUT_MS - RESEND_MS)
    started.extend()
    node.wait(ROUND_TIMEOUT_MS - 1)
    assert not node.ends
    node.wait(1)
    assert node.ends == ["b"]


def test_a_cancelled_round_does_nothing_more(node: Node) -> None:
    node.round().cancel()
    node.wait(ROUND_TIMEOUT_MS)
    assert (node.asked, node.ends) == (["ab"], [])


def test_a_peer_is_greeted_on_each_link_until_it_answers(node: Node) -> None:
    greetings = Greetings(node.notes)
    assert names(greetings.take_due()) == "ab"
    greetings.by_id["a"].answered.set()
    assert [names(greetings.take_due()) for _ in range(GREETINGS_MAX)] == ["b"] * (GREETINGS_MAX - 1) + [""]
    node.peers["a"].link.id += 1
    assert names(greetings.take_due()) == "a"


def test_the_notes_of_members_are_handled_later_and_in_order(node: Node) -> None:
    handled = []
    node.notes.on_note.append(lambda sender, payload: handled.append((sender.node_id, payload)))
    for sender, payload in (("b", b"1"), ("stranger", b"2"), ("a", b"3")):
        node.notes.received(sender, payload)
    assert not handled
    node.wait(1)
    assert handled == [("b", b"1"), ("a", b"3")]
