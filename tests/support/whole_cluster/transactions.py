"""Transactions on several lists, and whether one server could have run them one by one.

A transaction appends its unique value to some lists, and reads others. Of each it learns the length and the
last element. The final lists give the order of the appends, so they order the transactions: a writer follows
the previous writer of its list, and a reader stands between two. A transaction also follows all that had
ended when it began. The history is strictly serializable if these orders form no cycle.
"""

import math
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

Lists = Mapping[str, Sequence[bytes]]


@dataclass(frozen=True, eq=False)
class Transaction:
    """Without a sure reply it never ends, and has `seen` nothing. One that was refused is left out."""

    value: bytes
    appends: Sequence[str]
    begin_s: float
    end_s: float = math.inf
    seen: Mapping[str, tuple[int, bytes | None]] = field(default_factory=dict)  # after its own appends


def transaction_faults(transactions: Sequence[Transaction], final: Lists) -> Iterator[str]:
    if faults := [*_content_faults(transactions, final), *_reply_faults(transactions, final)]:
        yield from faults
        return
    order: TopologicalSorter[object] = TopologicalSorter()
    for earlier, later in (*_order_of_lists(transactions, final), *_order_of_time(transactions)):
        order.add(later, earlier)
    try:
        order.prepare()
    except CycleError as error:
        cycle = [each for each in error.args[1] if isinstance(each, Transaction)]
        yield f"each must precede the next: {cycle}"


def _content_faults(transactions: Sequence[Transaction], final: Lists) -> Iterator[str]:
    found = {(key, value) for key, values in final.items() for value in values}
    if len(found) < sum(map(len, final.values())):
        yield "a list has a value twice"
    for key, value in found - {(key, each.value) for each in transactions for key in each.appends}:
        yield f"{key} has {value!r}, which was refused or never sent"
    for each in transactions:
        missing = [key for key in each.appends if (key, each.value) not in found]
        if 0 < len(missing) < len(each.appends):
            yield f"half a transaction: {each} is missing from {missing}"
        elif missing and each.end_s < math.inf:
            yield f"{each} is lost"


def _reply_faults(transactions: Sequence[Transaction], final: Lists) -> Iterator[str]:
    for each in transactions:
        for key, (length, last) in each.seen.items():
            if length and list(final[key][length - 1 : length]) != [last]:
                yield f"{each} has seen what {key} does not hold"


def _order_of_lists(transactions: Sequence[Transaction], final: Lists) -> Iterator[tuple[object, object]]:
    by_value = {each.value: each for each in transactions}
    writers = {key: [by_value[value] for value in values] for key, values in final.items()}
    for of_list in writers.values():
        yield from pairwise(of_list)
    for each in transactions:
        for key, (length, _) in each.seen.items():
            if key not in each.appends:
                yield from ((writer, each) for writer in writers[key][max(length - 1, 0) : length])
                yield from ((each, writer) for writer in writers[key][length : length + 1])


def _order_of_time(transactions: Sequence[Transaction]) -> Iterator[tuple[object, object]]:
    """By way of the moments at which they end, which takes far fewer pairs."""
    ends_s = sorted({each.end_s for each in transactions})
    yield from pairwise(ends_s)
    for each in transactions:
        yield each, each.end_s
        if ended := bisect_left(ends_s, each.begin_s):
            yield ends_s[ended - 1], each
