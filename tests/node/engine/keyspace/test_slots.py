"""The tables of a database by slot, which take room by what there is."""

import gc
import random
import sys

import pytest

from node.engine.core.memory import counted_bytes
from node.engine.keyspace.partition import Table
from node.engine.keyspace.slots import Slots


def _table() -> Table:
    return Table({b"k": b"v"})


def test_it_holds_what_a_dict_holds() -> None:
    rng = random.Random(1)
    slots, model = Slots(), dict[int, Table]()
    for _ in range(20_000):
        slot = rng.randrange(16384) if rng.random() < 0.5 else rng.randrange(300)
        if rng.random() < 0.5:
            slots[slot] = model[slot] = _table()
        else:
            slots[slot] = None
            model.pop(slot, None)
        assert slots[slot] == model.get(slot)
    assert slots.filled() == sorted(model.items())
    assert [slots[slot] for slot in range(len(slots))] == [model.get(slot) for slot in range(16384)]


def test_a_table_without_keys_counts_as_none() -> None:
    slots = Slots()
    slots[3], slots[5] = Table(), _table()
    assert slots.filled() == [(5, slots[5])]


def test_it_grows_and_shrinks_with_its_tables() -> None:
    slots = Slots()
    empty = sys.getsizeof(slots)
    slots[9000] = _table()
    assert empty < sys.getsizeof(slots) < 4096
    slots[9000] = None
    assert sys.getsizeof(slots) == empty
    for slot in range(16384):
        slots[slot] = _table()
    assert sys.getsizeof(slots) > 8 * 16384
    slots.clear()
    assert sys.getsizeof(slots) == empty
    assert slots.filled() == []


def test_a_table_is_freed_with_its_last_slot_or_handle() -> None:
    value = bytes(10_000)
    gc.collect()
    before = counted_bytes()
    slots, table = Slots(), Table({b"k": value})
    for slot in (1, 1, 200):
        slots[slot] = table
    del table
    slots[1] = None
    handle = slots[200]
    del slots
    assert handle is not None
    assert handle[b"k"] == value
    assert counted_bytes() - before > len(value)
    del handle
    assert counted_bytes() - before < len(value) / 10


@pytest.mark.parametrize("slot", [-1, 16384, 1 << 40])
def test_there_is_no_such_slot(slot: int) -> None:
    slots = Slots()
    with pytest.raises(IndexError):
        slots[slot]
    with pytest.raises(IndexError):
        slots[slot] = _table()
