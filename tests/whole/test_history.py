"""Does the checker know what no single copy would have answered?"""

from __future__ import annotations

import math
from typing import Any

import pytest

from whole_cluster import history

NEVER = math.inf


def made(*operations: tuple[Any, ...]) -> list[Any]:
    """`(word, argument, begin, end, result)` each."""
    return [history.Operation(*each) for each in operations]


FINE = {
    "a read beside a write": [
        ("SET", b"1", 0, 5, None),
        ("GETEX", None, 1, 2, b"1"),
        ("GETEX", None, 1, 3, None),
    ],
    "a lost reply, and the write took effect late": [
        ("SET", b"1", 0, NEVER, None),
        ("GETEX", None, 1, 2, None),
        ("SET", b"2", 3, 4, b"1"),
    ],
    "a lost reply, and nothing came of it": [
        ("SET", b"1", 0, 1, None),
        ("GETDEL", None, 2, NEVER, None),
        ("GETEX", None, 3, 4, b"1"),
    ],
    "two that overlap, in either order": [
        ("SET", b"1", 0, 9, b"2"),
        ("SET", b"2", 0, 9, None),
        ("GETEX", None, 10, 11, b"1"),
    ],
}
WRONG = {
    "lost": [("SET", b"1", 0, 1, None), ("GETEX", None, 2, 3, None)],
    "resurrected": [
        ("SET", b"1", 0, 1, None),
        ("GETDEL", None, 2, 3, b"1"),
        ("GETEX", None, 4, 5, b"1"),
    ],
    "a stale read": [
        ("SET", b"1", 0, 1, None),
        ("SET", b"2", 2, 3, b"1"),
        ("GETEX", None, 4, 5, b"1"),
    ],
    "seen and gone": [
        ("SET", b"1", 0, NEVER, None),
        ("GETEX", None, 1, 2, b"1"),
        ("GETEX", None, 3, 4, None),
    ],
    "lost behind a later one": [
        ("SET", b"1", 0, 1, None),
        ("SET", b"2", 2, 3, b"1"),
        ("SET", b"3", 4, 5, b"1"),
    ],
}


@pytest.mark.parametrize("name", FINE)
def test_a_register_that_one_copy_explains(name: str) -> None:
    assert not list(history.register_faults(made(*FINE[name])))


@pytest.mark.parametrize("name", WRONG)
def test_a_register_that_none_explains(name: str) -> None:
    assert list(history.register_faults(made(*WRONG[name])))


@pytest.mark.parametrize(
    ("results", "final", "fault"),
    [
        ((1, 2, 3), 3, ""),
        ((1, 2, 3), 2, "increments are lost"),
        ((1, 2, 3), 4, "after 3 increments at most"),
        ((1, 2, 2), 3, "the same reply"),
        ((1, 3, 2), 3, "time runs backwards"),
    ],
)
def test_a_counter(results: tuple[int, ...], final: int, fault: str) -> None:
    operations = made(*(("INCR", None, 2 * at, 2 * at + 1, n) for at, n in enumerate(results)))
    assert fault in "".join(history.counter_faults(operations, final))
    assert bool(fault) == bool(list(history.counter_faults(operations, final)))


@pytest.mark.parametrize(
    ("final", "fault"),
    [
        ([b"a", b"b"], ""),
        ([b"a", b"b", b"c"], ""),  # whose reply was lost
        ([b"b"], "it is not there"),
        ([b"a", b"c", b"b"], "it is not there"),
        ([b"a", b"b", b"a"], "twice"),
        ([b"a", b"b", b"x"], "nobody has pushed"),
    ],
)
def test_a_list(final: list[bytes], fault: str) -> None:
    operations = made(("RPUSH", b"a", 0, 1, 1), ("RPUSH", b"b", 2, 3, 2), ("RPUSH", b"c", 4, NEVER, None))
    found = list(history.list_faults(operations, final))
    assert fault in "".join(found)
    assert bool(fault) == bool(found)
