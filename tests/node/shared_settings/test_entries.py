"""Histories of changes, crashes and partitions among nodes whose clocks disagree."""

import json
from itertools import count, permutations
from random import Random

import pytest

from node.shared_settings.entries import DELETED, Entries, changed, digest, from_json, news
from seeded import slow_after

NAMES = ("user a", "user b", "user c", "directive maxmemory")
HISTORIES, AT_ONCE = 10_000, 100


class Node:
    """A crash loses what has not been saved, and the clock may then be anywhere."""

    def __init__(self, node_id: str, rng: Random) -> None:
        self.node_id, self.rng = node_id, rng
        self.entries: Entries = {}
        self.saved = "{}"
        self.side = 0
        self.restart()

    def restart(self) -> None:
        self.entries, self.is_up = from_json(json.loads(self.saved)), True
        self.skew = self.rng.choice((0, 0, self.rng.randint(-1000, 1000)))

    def merge(self, offered: Entries) -> bool:
        """False if it has crashed before the save."""
        if won := news(self.entries, offered):
            self.entries = self.entries | won
            self.is_up = self.rng.random() > 0.03
            if self.is_up:
                self.saved = json.dumps(self.entries)
        return self.is_up

    def passwords(self, name: str) -> list[str]:
        return (self.entries[name].value or "").split() if name in self.entries else []


class History:
    """Each ACL SETUSER adds a password of its own, so a user's passwords tell which changes it stems from."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.nodes = [Node(str(number), self.rng) for number in range(self.rng.randint(2, 6))]
        self.times = count(10_000)
        self.in_flight: list[tuple[Node, Entries]] = []
        self.deleted: set[str] = set()  # the first password of each user that was deleted

    def reachable(self, node: Node) -> list[Node]:
        return [each for each in self.nodes if each.is_up and each.side == node.side and each is not node]

    def equalize(self, one: Node, other: Node) -> None:
        if one.is_up and other.is_up and digest(one.entries) != digest(other.entries):
            _ = one.merge(other.entries) and other.merge(one.entries)

    def change(self, node: Node) -> None:
        for peer in self.reachable(node):
            self.equalize(node, peer)
        name, now = self.rng.choice(NAMES), next(self.times)
        before = node.passwords(name)
        deletes = name.startswith("user") and self.rng.random() < 0.35
        value = DELETED if deletes else " ".join([*before, f"p{now}"])
        made = changed(node.entries, {name: value}, now_ns=now + node.skew, node_id=node.node_id, author="")
        if not (node.is_up and node.merge(made)):
            return
        assert node.entries[name].value == value, "a change beats all that its author knew"
        self.deleted.update(before[:1] if deletes else ())
        for peer in self.reachable(node):
            if self.rng.random() < 0.2:
                self.in_flight.append((peer, made))
            elif peer.merge(made):
                assert peer.entries[name].version >= made[name].version

    def step(self) -> None:
        node, dice = self.rng.choice(self.nodes), self.rng.random()
        if not node.is_up:
            if dice < 0.4:
                node.restart()
        elif dice < 0.5:
            self.change(node)
        elif dice < 0.6:
            node.is_up = False
        elif dice < 0.75:
            node.side = self.rng.randrange(3)
        elif dice < 0.85 and self.in_flight:
            receiver, entries = self.in_flight.pop(self.rng.randrange(len(self.in_flight)))
            _ = receiver.is_up and receiver.merge(entries)
        elif peers := self.reachable(node):
            self.equalize(node, self.rng.choice(peers))

    def heal(self) -> None:
        while len({digest(each.entries) for each in self.nodes}) > 1 or not all(n.is_up for n in self.nodes):
            for node in self.nodes:
                if not node.is_up:
                    node.restart()
            self.equalize(*self.rng.sample(self.nodes, 2))


@pytest.mark.parametrize("first", slow_after(1, range(0, HISTORIES, AT_ONCE)))
def test_all_nodes_end_the_same_and_no_deleted_user_returns(first):
    for seed in range(first, first + AT_ONCE):
        history = History(seed)
        for _ in range(50):
            history.step()
        history.heal()
        for node in history.nodes:
            node.restart()
            assert node.entries == history.nodes[0].entries, seed
            assert not history.deleted & {each for name in NAMES for each in node.passwords(name)}, seed


def test_a_deletion_beats_a_later_change_that_did_not_know_it():
    def after(known, value, now_ns):
        return changed(known, {"user a": value}, now_ns=now_ns, node_id="n", author="")

    created = after({}, "on", 1)
    deleted, unaware = after(created, DELETED, 2), after(created, "on +get", 9)
    for versions, winner in (
        ((created, deleted, unaware), DELETED),
        ((deleted, unaware, after(deleted, "on +set", 0)), "on +set"),
    ):
        for order in permutations(versions):
            merged = {}
            for each in order:
                merged |= news(merged, each)
            assert merged["user a"].value == winner


@pytest.mark.parametrize("document", [[], {"user a": [0, 1, "n", ""]}, {"user a": [0, 1, "n", "", "€"]}])
def test_malformed_entries_are_refused(document):
    with pytest.raises(ValueError, match=r"malformed|object|latin-1"):
        from_json(document)
