"""Records what concurrent clients see, and checks that it is linearizable.

A history is linearizable if its operations have an order with two properties (Herlihy and Wing, 1990):

1. An operation that has returned before another was invoked comes first.
2. A node with one thread that runs them in this order gives the same replies.

Searching for that order is expensive, but checking one is cheap. So the node proposes it: with a threshold
of 0, its slow log lists every command while that still holds its slots. The log need not be trusted. Any
order with both properties proves the history linearizable, and a wrong one can only make the check fail.

A DBSIZE outside a transaction holds no slot, so the log may list it after writes that are still in progress.
Its count may lack the last whole operations of other clients, but none that had returned.
A SCAN holds only the slots that had a table, so the log may list it after writes to other slots that it
has not seen. It may move before those, by the two rules above.
"""

import random
import re
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import accumulate, chain, groupby, islice, takewhile
from typing import Any, NamedTuple

from random_commands import scripts
from random_commands.comparing import disagreement
from random_commands.crowd import at_once, in_pipelines
from random_commands.generator import Generator, Step
from random_commands.nodes import Node
from random_commands.settings import directives
from random_commands.shrinking import shown
from random_commands.table import commands
from wire import SETTLED, SETTLED_REPLY, Wire, packed

CLIENTS = 12
_MARK, _MARK_REPLY = [b"PING", b"end of an operation"], b"$19\r\nend of an operation\r\n"
_NULLS = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")
_DBSIZE = [[b"DBSIZE"]]
_ALL_KEYS = [b"COUNT", b"1000000"]  # an incomplete iteration would agree with any reply
_SHARE_OF_CONTENDED = 0.4
_SHOWN_OPERATIONS = 15

_DAWDLE = b"for _ = 1, 3000 do end"  # gives other workers the time to come between two commands
_SWAP = b"""local one, other = redis.call('GET', %b), redis.call('GET', %b) %b
redis.call('SET', %b, other or 0) %b redis.call('SET', %b, one or 1) return {one, other, seen}"""
_DECLARED, _UNDECLARED = (b"KEYS[1]", b"KEYS[2]"), (b"ARGV[1]", b"ARGV[2]")
_SWAPS = [
    (_SWAP % (one, other, _DAWDLE, one, b"local seen = " + middle, other), b"2" if one in _DECLARED else b"0")
    for (one, other), middle in (
        *[(_DECLARED, b"0"), (_UNDECLARED, b"0")] * 4,
        (_UNDECLARED, b"redis.call('DBSIZE')"),
        (_DECLARED, b"redis.call('INFO', 'keyspace'):match('keys=%d+')"),
    )
]
"""Scripts that exchange two values, each with its number of keys."""


class Operation(NamedTuple):
    """One request or one transaction. The times are those of its pipeline."""

    client: int
    step: Step
    replies: bytes
    invoked_ns: int
    returned_ns: int

    def __str__(self) -> str:
        return f"client {self.client}: {'; '.join(map(shown, self.step)):.400} -> {self.replies!r:.200}"


# What the clients send


def steps_of(seed: int, count: int) -> list[list[Step]]:
    """For each client: random commands, mixed with commands that contend for a few counters and queues."""
    rng = random.Random(f"histories {seed}")
    generated = filter(_has_defined_replies, islice(Generator(seed, for_redis=True).steps(), 1, None))
    clients: list[list[Step]] = [[] for _ in range(CLIENTS)]
    for number in range(count):
        steps = _contended(rng, b"%d" % number) if rng.random() < _SHARE_OF_CONTENDED else [next(generated)]
        rng.choice(clients).extend(_as_operation(rng, step) for step in steps)
    return clients


def _has_defined_replies(step: Step) -> bool:
    """A request that has waited for several keys, or for `$`, would get another reply if it came later."""
    command = commands(True).get(step[-1][0].lower().decode())
    return command is None or not command.is_blocking


def _as_operation(rng: random.Random, step: Step) -> Step:
    """A request must not be parted from its preparation. With PING, even an empty transaction is logged."""
    if len(step) == 1:
        return (
            [scripts.with_declared_key(step[0])] if rng.random() < 0.05 and step[0][0] != b"BLMOVE" else step
        )
    if step[0] == [b"MULTI"]:
        return [step[0], [b"PING"], *step[1:]]
    return [[b"MULTI"], *step, [b"EXEC"]]


def _contended(rng: random.Random, unique: bytes) -> list[Step]:
    one, other, third = rng.sample([b"counter %d" % number for number in range(5)], 3)
    source, target = rng.sample([b"queue %d" % number for number in range(3)], 2)
    transfer = [[b"MULTI"], [b"DECRBY", one, unique], [b"INCRBY", other, unique], [b"EXEC"]]
    choices: list[list[Step]] = [
        [[[b"INCR", one]], [[b"GET", other]]],
        [[[b"MSET", one, unique, other, unique]]],
        [[[b"MGET", one, other, third]]],
        [[[b"RENAME", one, other]]],
        [transfer],
        [_DBSIZE] * (rng.random() < 0.2),
        [[[b"WATCH", third]], [[b"GET", third]], transfer],
        *[[[[b"EVAL", *rng.choice(_SWAPS), one, other]]]] * 2,
        [[[b"LPUSH", source, unique]], [[b"RPOP", target]]],
        [[[b"EVAL", b"redis.call('LPUSH', ARGV[1], ARGV[2])", b"0", source, unique]], [[b"LPOP", target]]],
        [[[b"BLMOVE", source, target, b"RIGHT", b"LEFT", b"0.002"]]],
    ]
    return rng.choice(choices)


# Recording


def record(node: Node, seed: int, steps: list[list[Step]]) -> list[Operation]:
    """Empties the node and runs each client's steps. Returns the operations in the node's proposed order."""
    _reset(node)
    node.configure([(b"slowlog-log-slower-than", b"0"), (b"slowlog-max-len", b"1000000000")])
    node.call(b"SLOWLOG", b"RESET")
    rng = random.Random(f"pipelines {seed}")
    clients = [
        partial(_converse, node, client, list(in_pipelines(rng, own))) for client, own in enumerate(steps)
    ]
    histories = at_once(clients)
    positions = _positions(node.call(b"SLOWLOG", b"GET", b"-1")[::-1])
    placed = [
        pair
        for client, own in enumerate(histories)
        for pair in zip(positions[b"%d" % client], own, strict=True)
    ]
    return [operation for _, operation in sorted(placed)]


def _reset(node: Node) -> None:
    node.configure(directives(None))
    node.ask([[b"FLUSHALL"], *scripts.LOADING])


def _converse(node: Node, client: int, pipelines: list[Sequence[Step]]) -> list[Operation]:
    encoded = [_encoded(steps) for steps in pipelines]
    operations = []
    wire = Wire(node.port, node.log)
    with wire.socket:
        wire.call(b"CLIENT", b"SETNAME", b"%d" % client)
        for steps, data in zip(pipelines, encoded, strict=True):
            invoked_ns = time.monotonic_ns()
            replies = _exchange(wire, data)
            times = invoked_ns, time.monotonic_ns()
            operations += [Operation(client, *pair, *times) for pair in zip(steps, replies, strict=True)]
    return operations


def _encoded(steps: Sequence[Step]) -> bytes:
    return packed([*(request for step in steps for request in (*step, _MARK)), [b"PING", SETTLED]])


def _exchange(wire: Wire, data: bytes) -> list[bytes]:
    wire.socket.sendall(data)
    return wire.receive_until(SETTLED_REPLY).split(_MARK_REPLY)[:-1]


def _positions(log: list[list[Any]]) -> dict[bytes, list[int]]:
    """By client name: where each operation has run its last command, or else where it has ended.

    A script's own entry does not count, because it follows those of the clients that it has unblocked.
    Nor does MULTI, which comes before the transaction runs.
    """
    positions: dict[bytes, list[int]] = defaultdict(list)
    last: dict[bytes, int] = {}
    for position, (_, _, _, request, _, name) in enumerate(log):
        if request == _MARK:
            positions[name].append(last.pop(name, position))
        elif (
            request[0] not in (b"MULTI", *scripts.CALLERS)
            and request[:2] != [b"CLIENT", b"SETNAME"]
            and request != [b"PING", SETTLED]
        ):
            last[name] = position
    return positions


# Checking


def violation(order: Sequence[Operation], model: Node) -> str | None:
    """Why this order does not prove the history linearizable. `model` has one thread, and is emptied."""
    for at, why in chain(_too_late(order), _other_replies(order, model)):
        return "\n".join([*map(str, order[max(at - _SHOWN_OPERATIONS, 0) : at + 1]), why])
    return None


def _too_late(order: Sequence[Operation]) -> Iterator[tuple[int, str]]:
    invoked_ns = 0
    for at, operation in enumerate(order):
        if operation.returned_ns < invoked_ns:
            yield at, "it had returned before an earlier one was invoked"
        invoked_ns = max(invoked_ns, operation.invoked_ns)


def _other_replies(order: Sequence[Operation], model: Node) -> Iterator[tuple[int, str]]:
    for at, replies in _replay(order, model).items():
        if replies == order[at].replies or not disagreement(order[at].step, order[at].replies, replies):
            continue
        if order[at].step[0][0] == b"SCAN" and _fits_earlier(order, at, model):
            continue
        if order[at].step != _DBSIZE or int(order[at].replies[1:]) not in _possible_sizes(order, at, model):
            yield at, f"one thread replies {replies!r:.400}"


def _fits_earlier(order: Sequence[Operation], at: int, model: Node) -> bool:
    """Whether the SCAN `at` gets its reply at an earlier place, which only concurrent operations follow."""
    request, *others = order[at].step
    read = order[at]._replace(step=[[*request, *_ALL_KEYS], *others])

    def is_concurrent(other: Operation) -> bool:
        return other.client != read.client and other.returned_ns >= read.invoked_ns

    first = at - len(list(takewhile(is_concurrent, reversed(order[:at]))))
    tries = [each for other in order[first:at] for each in (read, other)]
    replies = _replay([*order[:first], *tries, *order[at:]], model)
    places = range(first, first + len(tries), 2)
    return any(not disagreement(read.step, read.replies, replies[place]) for place in places)


def _possible_sizes(order: Sequence[Operation], at: int, model: Node) -> set[int]:
    """The replies of the DBSIZE `at`, if it comes before the last operations of some other clients."""
    probe = [[b"CLIENT", b"INFO"], [b"INFO", b"keyspace"]]
    replies = _replay([each._replace(step=[*each.step, *probe]) for each in order], model)
    database = re.findall(rb" db=(\d+)", replies[at])[-1]
    size, changes = 0, defaultdict(list)
    for earlier in filter(replies.__contains__, range(at)):
        found = re.search(rb"\ndb%b:keys=(\d+)" % database, replies[earlier].rpartition(b"# Keyspace")[2])
        before, size = size, int(found[1]) if found else 0
        if order[earlier].client != order[at].client and order[earlier].returned_ns >= order[at].invoked_ns:
            changes[order[earlier].client].append(size - before)
    sizes = {size}
    for own in changes.values():
        sizes |= {each - unseen for each in sizes for unseen in accumulate(reversed(own))}
    return sizes


def _replay(order: Sequence[Operation], model: Node) -> dict[int, bytes]:
    """A BLMOVE that has timed out is left out: it has found its source empty at some earlier time."""
    _reset(model)
    replies: dict[int, bytes] = {}
    with ExitStack() as stack:
        wires = [Wire(model.port, model.log) for _ in range(CLIENTS)]
        for wire in wires:
            stack.enter_context(wire.socket)
        replayed = [
            at for at, each in enumerate(order) if each.step[0][0] != b"BLMOVE" or each.replies not in _NULLS
        ]
        for client, group in groupby(replayed, lambda at: order[at].client):
            run = list(group)
            expected = _exchange(wires[client], _encoded([order[at].step for at in run]))
            replies.update(zip(run, expected, strict=True))
    return replies
