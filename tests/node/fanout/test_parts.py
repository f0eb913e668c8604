"""A part takes its time only while no key can come or go."""

import math
from types import SimpleNamespace

import pytest

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.base.steps import at_once
from node.fanout.parts import LocalShard, PartRequest
from node.fanout.query import COUNTED, REPORTED

TARGET = SimpleNamespace(node_id="target")


class Marks:
    """A query whose part is the marks of slots 0 and 1."""

    def part(self, _client, scope):
        yield from (None, None)
        return list(scope.slots[:2])


def shard_of(*slots: int) -> LocalShard:
    me = SimpleNamespace(slots=SlotSet(slots), is_primary=True)
    state = SimpleNamespace(me=me, migrating={}, importing={})
    core = SimpleNamespace(
        state=state, ok=True, closed_slots=SlotSet(), copies=SimpleNamespace(original=None)
    )
    return LocalShard(core, {}, None, lambda _argv: (step for step in ()))


@pytest.mark.parametrize(
    ("change", "marks"),
    [
        (lambda state: state.migrating.update({1: TARGET}), [COUNTED, REPORTED]),
        (lambda state: setattr(state.me, "slots", SlotSet([0])), [COUNTED, 0]),
    ],
)
def test_a_part_runs_again_at_once_if_slots_move_meanwhile(change, marks):
    shard = shard_of(0, 1)
    steps = shard.part(Marks(), None, [], PartRequest(), math.inf)
    next(steps)
    change(shard.core.state)
    with pytest.raises(StopIteration) as done:
        next(steps)
    assert done.value.value.content == marks


@pytest.mark.parametrize(
    "wanted", [b"\xc1", b"\x01", b"\x92\xc4\x00\x90", b"\x92\x01\x01", b"\x92\x01\x91\x01"]
)
def test_a_malformed_request_for_a_part_is_refused(wanted):
    with pytest.raises(CommandError):
        at_once(shard_of(0).encoded_part(Marks(), None, [], wanted))
