"""What clients did to one key, and whether a single copy of it could have answered so.

An operation begins when it is first sent and ends with its reply. One without a sure reply (a timeout, a
lost connection, UNCONFIRMED) never ends: it may take effect at any time after its begin, or not at all.

Three kinds of keys, each of whose replies say what was there before:

    register  SET unique value GET · GETDEL · GETEX, which reads and waits for replicas as a write does
    counter   INCR
    list      RPUSH unique value

A register's history is searched for an order (Wing and Gong: https://doi.org/10.1006/jpdc.1993.1015). For the
other two the replies themselves are the order, and it only has to agree with the clock.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

Value = bytes | None


class _Anything:
    def __eq__(self, other: object) -> bool:
        return True

    def __hash__(self) -> int:
        return 0


ANYTHING = _Anything()
"""The result of a write whose reply does not say what was there before, such as a part of MSET."""


@dataclass(frozen=True, eq=False)
class Operation:
    """`result` means nothing while `end_s` is infinite: nobody knows what came of it."""

    word: str
    argument: Value
    begin_s: float
    end_s: float
    result: Any

    @property
    def is_known(self) -> bool:
        return self.end_s < math.inf

    def __str__(self) -> str:
        came = repr(self.result) if self.is_known else "nobody knows what"
        return f"{self.begin_s:.4f}-{self.end_s:.4f} {self.word} {self.argument!r} → {came}"


# --- registers ---------------------------------------------------------------------------------------------


def register_faults(operations: Sequence[Operation]) -> Iterator[str]:
    """The first reply that no order of the operations explains."""
    seen = {operation.result for operation in operations if operation.is_known}
    relevant = [
        o for o in operations if o.is_known or o.word == "GETDEL" or (o.word == "SET" and o.argument in seen)
    ]
    events = sorted(
        [(o.begin_s, 0, at) for at, o in enumerate(relevant)]
        + [(o.end_s, 1, at) for at, o in enumerate(relevant) if o.is_known]
    )
    pending: list[Operation] = []
    # What the key may hold now, each with those of `pending` that have taken effect to make it so.
    states: set[tuple[Value, frozenset[Operation]]] = {(None, frozenset())}
    for _, ends, at in events:
        if not ends:
            pending.append(relevant[at])
            continue
        after = _states_after(relevant[at], pending, states)
        if not after:
            held = sorted({repr(value) for value, _ in states})
            yield f"{relevant[at]}, but the key can have held only {', '.join(held)}"
            return
        pending.remove(relevant[at])
        states = after


def _states_after(
    ended: Operation, pending: list[Operation], states: set[tuple[Value, frozenset[Operation]]]
) -> set[tuple[Value, frozenset[Operation]]]:
    after = set()
    reached, open_states = set(states), list(states)
    while open_states:
        value, done = open_states.pop()
        if ended in done:
            after.add((value, done - {ended}))
            continue
        # GETDELs without a reply are interchangeable, so one is tried, and only where it has an effect.
        spare = [o for o in pending if o.word == "GETDEL" and not o.is_known and o not in done]
        skipped = done.union(spare[value is not None :])
        possible = [o for o in pending if o not in skipped and (o.result == value or not o.is_known)]
        reads = [o for o in possible if _value_after(o, value) == value and o.is_known]
        for operation in reads[:1] or possible:  # nothing is gained by putting off a read that fits
            left = _value_after(operation, value)
            state = left, done | {operation}
            if state not in reached:
                reached.add(state)
                open_states.append(state)
    return after


def _value_after(operation: Operation, value: Value) -> Value:
    return {"SET": operation.argument, "GETDEL": None}.get(operation.word, value)


# --- counters and lists ------------------------------------------------------------------------------------


def counter_faults(operations: Sequence[Operation], final: int) -> Iterator[str]:
    yield from _order_faults(operations)
    if final > len(operations):
        yield f"it is {final} after {len(operations)} increments at most"
    greatest = max((o.result for o in operations if o.is_known), default=0)
    if final < greatest:
        yield f"it is {final}, and was {greatest} before: increments are lost"


def list_faults(operations: Sequence[Operation], final: Sequence[bytes]) -> Iterator[str]:
    yield from _order_faults(operations)
    pushed = {o.argument for o in operations}
    for value in set(final) - pushed:
        yield f"{value!r} is in it, which nobody has pushed"
    if len(set(final)) < len(final):
        yield "it has a value twice that was pushed once"
    for operation in operations:
        if operation.is_known and final[operation.result - 1 : operation.result] != [operation.argument]:
            yield f"{operation}, and it is not there"


def _order_faults(operations: Sequence[Operation]) -> Iterator[str]:
    """Replies that count what was done must differ, and grow with time."""
    known = sorted((o for o in operations if o.is_known), key=lambda o: int(o.result))
    earliest_end = None
    for operation in reversed(known):  # whoever has a smaller result must have begun before all greater ended
        if earliest_end is not None and operation.begin_s > earliest_end.end_s:
            yield f"time runs backwards: {earliest_end}, then {operation}"
        if earliest_end is None or operation.end_s < earliest_end.end_s:
            earliest_end = operation
    for one, next_one in pairwise(known):
        if one.result == next_one.result:
            yield f"two had the same reply: {one} and {next_one}"
