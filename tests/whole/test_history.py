"""Does the checker know what no single copy would have answered?"""

import math
from typing import Any

import pytest

from whole_cluster import history
from whole_cluster.transactions import Transaction, transaction_faults

pytestmark = pytest.mark.quick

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


BOTH = Transaction(b"1", "xy", 0, 9, {"x": (1, b"1"), "y": (1, b"1")})
UNANSWERED = Transaction(b"1", "xy", 0)


def reader(begin_s: float, **lengths: int) -> Transaction:
    seen = {key: (length, b"1" if length else None) for key, length in lengths.items()}
    return Transaction(b"reader", "", begin_s, begin_s + 1, seen)


TRANSACTIONS = {
    "reads before and after": ([BOTH, reader(1, x=0, y=0), reader(3, x=1, y=1)], "1", "1", ""),
    "no reply, and it ran late": ([UNANSWERED, reader(20, x=0, y=0)], "1", "1", ""),
    "no reply, and it never ran": ([UNANSWERED], "", "", ""),
    "no reply, and half of it ran": ([UNANSWERED], "1", "", "half a transaction"),
    "a reply, and half of it ran": ([BOTH], "", "1", "half a transaction"),
    "a reader sees half": ([BOTH, reader(1, x=1, y=0)], "1", "1", "must precede"),
    "one reader after another sees half": ([BOTH, reader(1, x=1), reader(3, y=0)], "1", "1", "must precede"),
    "a stale read": ([BOTH, reader(10, x=0, y=0)], "1", "1", "must precede"),
    "the shards disagree on the order": (
        [UNANSWERED, Transaction(b"2", "xy", 0)],
        "12",
        "21",
        "must precede",
    ),
    "lost": ([BOTH], "", "", "is lost"),
    "seen and gone": ([UNANSWERED, reader(1, x=1, y=1)], "", "", "does not hold"),
    "run twice": ([UNANSWERED], "11", "1", "twice"),
    "refused, and run": ([], "1", "1", "was refused"),
}


@pytest.mark.parametrize("name", TRANSACTIONS)
def test_transactions_on_two_lists(name: str) -> None:
    transactions, x, y, fault = TRANSACTIONS[name]
    final = {"x": list(map(str.encode, x)), "y": list(map(str.encode, y))}
    found = "".join(transaction_faults(transactions, final))
    assert fault in found
    assert bool(fault) == bool(found)
