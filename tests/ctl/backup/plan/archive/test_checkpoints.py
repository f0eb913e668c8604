"""The rule for valid checkpoints, against a model of moving keys; their times and gaps."""

import random
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ctl.backup.plan.archive.checkpoints import (
    IDLE_MS,
    PENDING_MAX,
    InvalidRoundError,
    Timeline,
    imports_in,
    shard_states,
)
from ctl.backup.plan.archive.index import GAP_MS
from ctl.backup.plan.archive.records import Checkpoint, Position, ShardState
from ctl.snapshot import Address, NodeView, parse_cluster_nodes, slots_of
from gossip.slots import SLOT_COUNT

Key = tuple[int, int]
KEYS = {(slot, number) for slot in range(3) for number in range(3)}


@dataclass
class Node:
    """`slots` are fields of CLUSTER NODES, and an offset is an index into `history`."""

    name: str
    slots: set[str]
    keys: set[Key] = field(default_factory=set)
    history: list[set[Key]] = field(default_factory=list)

    def report(self) -> NodeView:
        self.history.append(set(self.keys))
        line = f"{self.name} :0@0 myself,master - 0 0 1 connected {' '.join(self.slots)}"
        info = {"master_replid": self.name, "master_repl_offset": str(len(self.history) - 1)}
        return NodeView(Address(self.name, 1), parse_cluster_nodes(line), {}, info)


def move(slot: int, source: Node, target: Node, *, is_atomic: bool) -> Iterator[None]:
    """Yields wherever a node may be read."""
    keys = {key for key in KEYS if key[0] == slot}
    importing, migrating = f"[{slot}-<-{source.name}]", f"[{slot}->-{target.name}]"
    if not is_atomic:
        yield target.slots.add(importing)
        yield source.slots.add(migrating)
    for key in sorted(keys):
        yield target.keys.add(key)
        if not is_atomic:
            yield source.keys.remove(key)
    target.slots.discard(importing)
    yield target.slots.add(str(slot))
    yield source.slots.difference_update({str(slot), migrating})
    yield source.keys.difference_update(keys)


def random_round(seed: int) -> tuple[dict[str, Node], tuple[ShardState, ...]]:
    """Each slot moves twice, perhaps back again, while the nodes are read."""
    rng = random.Random(seed)
    nodes = {
        name: Node(name, {str(slot)}, {key for key in KEYS if key[0] == slot})
        for slot, name in enumerate("abc")
    }
    nodes["a"].slots.add("3-16383")

    def moves(slot: int, source: str) -> Iterator[None]:
        for _ in range(2):
            target = rng.choice([name for name in nodes if name != source])
            yield from move(slot, nodes[source], nodes[target], is_atomic=rng.random() < 0.3)
            source = target

    movers = [moves(slot, name) for slot, name in enumerate("abc")]

    def read(names: list[str]) -> dict[str, NodeView]:
        views = {}
        for name in rng.sample(names, len(names)):
            for mover in movers:
                for _ in range(rng.choice([0, 0, 1, 1, 2, 4, 12])):
                    next(mover, None)
            views[name] = nodes[name].report()
        return views

    first = read(list(nodes))
    return nodes, shard_states(first, read(list(imports_in(first))))


def test_a_valid_round_has_every_key_however_moves_and_reads_interleave() -> None:
    rejected = swaps = 0
    for seed in range(3000):
        try:
            nodes, states = random_round(seed)
        except InvalidRoundError:
            rejected += 1
            continue
        found = {
            key
            for state in states
            for key in nodes[state.node_id].history[state.position.offset]
            if key[0] in slots_of(state.slots) | slots_of(state.importing)
        }
        assert found == KEYS, seed
        assert sum(len(slots_of(state.slots)) for state in states) == SLOT_COUNT, seed
        swaps += len(states) > len({state.node_id for state in states})
    assert rejected > 100
    assert swaps > 100


@pytest.mark.parametrize(
    ("slots", "reason"),
    [
        ("0-1", "slot 1 has two owners"),
        ("", "slot 0 has no working primary"),
        ("0 [0->-b]", "slot 0 is only partly moved"),
    ],
)
def test_an_invalid_round_says_why(slots: str, reason: str) -> None:
    views = {"a": Node("a", {slots}).report(), "b": Node("b", {"1-16383"}).report()}
    with pytest.raises(InvalidRoundError, match=reason):
        shard_states(views, views)


def step(timeline: Timeline, now_ms: int, offset: int, received: int = 10**9) -> list[Checkpoint]:
    timeline.propose((ShardState("a", Position("a", offset), "0-16383"),), now_ms, 1)
    return list(timeline.release(lambda each: each.shards[0].position.offset <= received, skip_idle=True))


@given(st.lists(st.integers(0, 20_000)))
def test_times_increase_whatever_the_clock_does(clock: list[int]) -> None:
    timeline = Timeline(None)
    logged = [each for offset, now_ms in enumerate(clock) for each in step(timeline, now_ms, offset)]
    assert all(each.time_ms >= now_ms for each, now_ms in zip(logged, clock, strict=True))
    for earlier, later in pairwise(logged):
        assert earlier.time_ms < later.time_ms
        assert later.gap or later.time_ms - earlier.time_ms <= GAP_MS


def test_a_clock_that_goes_back_is_reported_once() -> None:
    timeline = Timeline(None)
    gaps = [step(timeline, now_ms, now_ms)[0].gap for now_ms in (90_000, 60_000, 60_100, 90_100)]
    assert gaps == ["", "the clock went back by 30 s", "", ""]


@pytest.mark.parametrize(("offset", "gap"), [(1, ""), (2, "the archiver was not running")])
def test_downtime_is_a_gap_only_if_something_was_written(offset: int, gap: str) -> None:
    [last] = step(Timeline(None), 0, 1)
    assert step(Timeline(last), 60_000, offset)[0].gap == gap


def test_an_idle_cluster_gets_few_checkpoints() -> None:
    timeline = Timeline(None)
    assert sum(len(step(timeline, now_ms, 1)) for now_ms in range(0, 10 * IDLE_MS, 100)) == 10


def test_a_log_that_is_a_minute_behind_has_no_gap() -> None:
    timeline = Timeline(None)
    logged = [each for offset in range(900) for each in step(timeline, 100 * offset, offset, offset - 600)]
    assert {each.gap for each in logged} == {""}


def test_checkpoints_wait_for_their_bytes_in_bounded_memory() -> None:
    timeline = Timeline(None)
    assert not any(step(timeline, 1000 * offset, offset, received=0) for offset in range(1, 1000))
    assert [each.time_ms for each in step(timeline, 1_000_000, 1000, received=1)] == [1000]
    logged = step(timeline, 1_001_000, 1001)
    assert len(logged) <= PENDING_MAX
    assert [each.gap for each in logged if each.gap] == ["a stream or a snapshot was minutes behind"]
