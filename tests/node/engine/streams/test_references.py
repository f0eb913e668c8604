"""Entries and the groups that refer to them against plain dicts, over long histories: what is given back,
claimed by age, deleted and trimmed with respect to groups. A second node applies what is propagated, and has
the same.
"""

import random
from typing import Any

import pytest

from gossip.slots import key_slot
from node.engine.streams.object import Stream, format_id

GROUPS = ["g", "h"]
CONSUMERS = [b"a", b"b", b"c"]
MOST = (1 << 63) - 1


class Group:
    """Pending entries as [consumer, time, count], and their IDs by age; those given back come first."""

    def __init__(self) -> None:
        self.last = 0
        self.pending: dict[int, list[Any]] = {}
        self.given_back: list[int] = []
        self.others: list[int] = []

    def forget(self, id: int) -> bool:
        known = self.pending.pop(id, None) is not None
        for ids in (self.given_back, self.others):
            if id in ids:
                ids.remove(id)
        return known

    def put(self, id: int, consumer: bytes | None, time_ms: int, count: int) -> None:
        self.forget(id)
        self.pending[id] = [consumer, time_ms, count]
        (self.given_back if consumer is None else self.others).append(id)


class Model:
    """A node's stream `s`, and what it should hold."""

    def __init__(self, client: Any, replica: Any, seed: int) -> None:
        self.rng = random.Random(seed)
        self.entries: list[int] = []
        self.last = self.max_deleted = 0
        self.groups = {name: Group() for name in GROUPS}
        self._client = client
        self._replica = replica
        client.call("CONFIG", "SET", "stream-node-max-entries", self.rng.choice([1, 3, 10, 100]))
        self.add()
        for name, group in self.groups.items():
            client.call("XGROUP", "CREATE", "s", name, 0)
            client.call("XREADGROUP", "GROUP", name, "a", "STREAMS", "s", ">")
            client.call(
                "XNACK", "s", name, "FAIL", "IDS", 1, format_id(self.last)
            )  # it keeps ages from now on
            group.last = self.last
            for id in self.entries:
                group.put(id, b"a", self._now_ms, 1)
            group.put(self.last, None, 0, 1)

    @property
    def _now_ms(self) -> int:
        now_ms: int = self._client.node.clock.now_ms
        return now_ms

    def _call(self, *args: Any) -> Any:
        return self._client.call(*args)

    def _ids(self) -> list[int]:
        """Some that may be there."""
        known = [
            *self.entries,
            *(id for group in self.groups.values() for id in group.pending),
            self.last + 7,
        ]
        return self.rng.sample(known, min(len(known), self.rng.randrange(1, 6)))

    def _group(self) -> tuple[str, Group]:
        name = self.rng.choice(GROUPS)
        return name, self.groups[name]

    def _is_referred_to(self, id: int) -> bool:
        return any(id > group.last or id in group.pending for group in self.groups.values())

    def _drop(self, id: int) -> bool:
        known = id in self.entries
        if known:
            self.entries.remove(id)
        return known

    def add(self) -> None:
        for _ in range(self.rng.randrange(1, 12)):
            self.last += self.rng.choice([1, 1 << 64])
            self._call("XADD", "s", format_id(self.last), "f", "v")
            self.entries.append(self.last)

    def acknowledge(self) -> None:
        name, group = self._group()
        ids = self._ids()
        assert self._call("XACK", "s", name, *map(format_id, ids)) == sum([group.forget(id) for id in ids])

    def give_back(self) -> None:
        name, group = self._group()
        ids, mode = self._ids(), self.rng.choice(["SILENT", "FAIL", "FATAL"])
        options: list[str | int] = ["RETRYCOUNT", 5] if self.rng.random() < 0.2 else []
        forces = self.rng.random() < 0.2
        given = 0
        for id in ids:
            if id in group.pending or (forces and id in self.entries):
                count = group.pending[id][2] if id in group.pending else 0
                count = 5 if options else {"SILENT": max(count - 1, 0), "FAIL": count, "FATAL": MOST}[mode]
                group.put(id, None, 0, count)
                given += 1
        options += ["FORCE"] if forces else []
        args = "XNACK", "s", name, mode, "IDS", len(ids), *map(format_id, ids), *options
        assert self._call(*args) == given

    def read(self) -> None:
        """What is old enough, by age, then what is new."""
        name, group = self._group()
        consumer, most, idle_ms = (
            self.rng.choice(CONSUMERS),
            self.rng.choice([1, 3, 50]),
            self.rng.randrange(6),
        )
        expected = []
        for id in [*group.given_back, *group.others]:
            owner, time_ms, count = group.pending[id]
            if id in self.entries and (owner is None or self._now_ms - time_ms >= idle_ms):
                expected.append([format_id(id), [b"f", b"v"], self._now_ms - time_ms, count])
        expected = expected[:most]
        claimed = [id for id in group.pending if any(format_id(id) == reported[0] for reported in expected)]
        for id in sorted(claimed, key=lambda id: [reported[0] for reported in expected].index(format_id(id))):
            group.put(id, consumer, self._now_ms, min(group.pending[id][2] + 1, MOST))
        for id in [id for id in self.entries if id > group.last][: most - len(expected)]:
            expected.append([format_id(id), [b"f", b"v"], 0, 0])
            group.put(id, consumer, self._now_ms, 1)
            group.last = id
        args = "GROUP", name, consumer, "COUNT", most, "CLAIM", idle_ms, "STREAMS", "s", ">"
        assert self._call("XREADGROUP", *args) == ([[b"s", expected]] if expected else None)

    def _delete(self, id: int, mode: str) -> int:
        if mode == "ACKED" and self._is_referred_to(id):
            return 2
        if mode == "DELREF":
            for group in self.groups.values():
                group.forget(id)
        if not self._drop(id):
            return -1
        self.max_deleted = max(self.max_deleted, id)
        return 1

    def delete(self) -> None:
        ids, mode = self._ids(), self.rng.choice(["KEEPREF", "DELREF", "ACKED"])
        expected = [self._delete(id, mode) for id in ids]
        assert self._call("XDELEX", "s", mode, "IDS", len(ids), *map(format_id, ids)) == expected

    def acknowledge_and_delete(self) -> None:
        name, group = self._group()
        ids, mode = self._ids(), self.rng.choice(["KEEPREF", "DELREF", "ACKED"])
        expected = [max(self._delete(id, mode), 1) if group.forget(id) else -1 for id in ids]
        assert self._call("XACKDEL", "s", name, mode, "IDS", len(ids), *map(format_id, ids)) == expected

    def trim(self) -> None:
        mode = self.rng.choice(["DELREF", "ACKED"])
        length = self.rng.randrange(len(self.entries) + 1)
        bound = self.rng.choice([None, *self.entries])
        gone = []
        for id in self.entries:
            if len(self.entries) - len(gone) <= length if bound is None else id >= bound:
                break
            if mode == "DELREF" or not self._is_referred_to(id):
                gone.append(id)
        for id in gone:
            self._drop(id)
            for group in self.groups.values():
                group.forget(id)
        strategy = ["MAXLEN", length] if bound is None else ["MINID", "~", format_id(bound), "LIMIT", 0]
        if self.rng.random() < 0.5:
            assert self._call("XTRIM", "s", *strategy, mode) == len(gone)
            return
        if bound is None:  # the new entry counts
            strategy[1] = length + 1
        self.last += 1
        self._call("XADD", "s", mode, *strategy, format_id(self.last), "f", "v")
        self.entries.append(self.last)

    def check(self) -> None:
        for client in (self._client, self._replica):
            stream = client.node.databases[0].peek(b"s", key_slot(b"s"), 0)
            assert isinstance(stream, Stream)
            for each in (stream, stream.copy()):
                each.check()
                assert [entry.id for entry in each.entries()] == self.entries
                assert each.last_id == self.last
                assert each.max_deleted_id in (
                    {self.max_deleted, 1} if client is self._replica else {self.max_deleted}
                )
                for name, group in self.groups.items():
                    found = each.groups[name.encode()]
                    assert {id: list(delivery) for id, delivery in found.pending.items()} == group.pending
                    assert (found.last_id, found.given_back) == (group.last, group.given_back)


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(25))
def test_groups_decide_what_goes(client: Any, replica: Any, advance: Any, seed: int) -> None:
    model = Model(client, replica, seed)
    steps = [model.add] * 3 + [model.read] * 4 + [model.acknowledge, model.give_back, model.delete]
    steps += [model.acknowledge_and_delete, model.trim]
    for number in range(400):
        model.rng.choice(steps)()
        advance(model.rng.randrange(4))
        if number % 20 == 0:
            model.check()
    model.check()
