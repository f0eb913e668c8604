"""Runs a seed's steps on a node and on Redis, from several clients, and finds the first difference."""

import random
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import chain, groupby, islice
from typing import NamedTuple

import hiredis

from random_commands.comparing import disagreement
from random_commands.generator import Generator, Request, Step
from random_commands.settings import directives
from random_commands.shrinking import shown
from wire import Wire, packed

CLIENTS = 3
_BETWEEN, _BETWEEN_REPLY = packed([[b"PING", b"between steps"]]), b"$13\r\nbetween steps\r\n"
_LAST, _LAST_REPLY = packed([[b"PING", b"after the steps"]]), b"$15\r\nafter the steps\r\n"
_EVENTS = (b"EA", b"KEAnoc", b"ASTIV")
"""Not keymiss: Redis sends it for each of a command's lookups, in the order of its own tables."""
_READS = {
    b"string": [[b"GET"]],
    b"list": [[b"LRANGE", b"0", b"-1"]],
    b"set": [[b"SMEMBERS"]],
    b"hash": [[b"HGETALL"]],
    b"zset": [[b"ZRANGE", b"0", b"-1", b"WITHSCORES"]],
    b"stream": [[b"XINFO STREAM", b"FULL", b"COUNT", b"0"]],
    b"array": [[b"ARSCAN", b"0", b"%d" % (2**64 - 2)], [b"ARNEXT"]],
    b"vectorset": [[b"VRANGE", b"-", b"+"]],
}
"""How to read a key of each type; the key goes behind the name."""


class Turn(NamedTuple):
    client: int
    step: Step


class Difference(NamedTuple):
    request: Request
    ours: bytes
    theirs: bytes
    turns_run: int

    def __str__(self) -> str:
        pairs = enumerate(zip(self.ours, self.theirs, strict=False))
        start = max(next((at for at, (our, their) in pairs if our != their), 0) - 150, 0)
        ours, theirs = (reply[start : start + 300] for reply in (self.ours, self.theirs))
        return f"{shown(self.request)}, from byte {start}\n  ours:   {ours!r}\n  theirs: {theirs!r}"


def turns_of(seed: int, count: int) -> list[Turn]:
    """The seed's directives, then `count` steps. Half of the clients start in RESP3."""
    rng = random.Random(f"clients {seed}")
    turns = [Turn(0, [[b"CONFIG", b"SET", name, value]]) for name, value in directives(seed)]
    turns += [Turn(client, [[b"HELLO", rng.choice((b"2", b"3"))]]) for client in range(CLIENTS)]
    if rng.random() < 0.3:
        turns.append(Turn(0, [[b"CONFIG", b"SET", b"notify-keyspace-events", rng.choice(_EVENTS)]]))
    client = 0
    for step in islice(Generator(seed, for_redis=True).steps(), count):
        if rng.random() < 0.02:
            client = rng.randrange(CLIENTS)
        turns.append(Turn(client, step))
    return turns


def first_difference(ours: Wire, theirs: Wire, turns: list[Turn]) -> Difference | None:
    """Starts with empty servers, default thresholds and new clients; compares events and data at the end."""
    for wire in (ours, theirs):
        _reset(wire)
    with ExitStack() as stack:
        listeners, *clients = [(ours.again(), theirs.again()) for _ in range(1 + CLIENTS)]
        for wire in chain(listeners, *clients):
            stack.enter_context(wire.socket)
        for wire in listeners:
            wire.call(b"PSUBSCRIBE", b"*")
        done = 0
        for client, run in groupby(turns, lambda turn: turn.client):
            steps = [turn.step for turn in run]
            if found := compare(*clients[client], steps):
                return found._replace(turns_run=done + found.turns_run)
            done += len(steps)
        our_events, their_events = map(_events, listeners)
        if our_events != their_events:
            return Difference([b"PSUBSCRIBE", b"*"], our_events, their_events, done)
    found = compare(ours, theirs, [[request] for request in _reads_of_all_data(theirs)])
    return found and found._replace(turns_run=done)


def _reset(wire: Wire) -> None:
    defaults = [argument for setting in directives(None) for argument in setting]
    defaults += [b"notify-keyspace-events", b""]
    requests = [[b"FLUSHALL"], [b"FUNCTION", b"FLUSH"], [b"SCRIPT", b"FLUSH"], [b"CONFIG", b"SET", *defaults]]
    # Leaving an LRU policy ends the recording of accesses that OBJECT IDLETIME has started.
    requests += [
        [b"CONFIG", b"SET", b"maxmemory-policy", policy] for policy in (b"allkeys-lru", b"noeviction")
    ]
    wire.socket.sendall(packed(requests) + _LAST)
    replies = wire.receive_until(_LAST_REPLY)
    assert replies == b"+OK\r\n" * len(requests), replies


def compare(ours: Wire, theirs: Wire, steps: list[Step]) -> Difference | None:
    """A PING between the steps lets `split` find their replies, which is much quicker than parsing them."""
    data = _BETWEEN.join(map(packed, steps)) + _LAST
    ours.socket.sendall(data)
    theirs.socket.sendall(data)
    all_ours, all_theirs = (wire.receive_until(_LAST_REPLY).split(_BETWEEN_REPLY) for wire in (ours, theirs))
    for done, (step, our, their) in enumerate(zip(steps, all_ours, all_theirs, strict=True), 1):
        if our != their and (found := disagreement(step, our, their)):
            return Difference(*found, done)
    return None


def _events(listener: Wire) -> bytes:
    listener.send([[b"PING", b"after the steps"]])
    return listener.receive_until(_LAST_REPLY)


def _ask(wire: Wire, *request: bytes) -> list[bytes]:
    reader = hiredis.Reader()
    reader.feed(wire.call(*request))
    return reader.gets()


def _reads_of_all_data(judge: Wire) -> Iterator[Request]:
    for database in (b"0", b"1"):
        judge.call(b"SELECT", database)
        yield [b"SELECT", database]
        yield [b"KEYS", b"*"]
        for key in sorted(_ask(judge, b"KEYS", b"*")):
            kind = _ask(judge, b"TYPE", key)
            yield [b"PEXPIRETIME", key]
            for name, *arguments in _READS[kind]:
                yield [*name.split(), key, *arguments]
            if kind == b"hash":
                fields = sorted(_ask(judge, b"HKEYS", key))
                yield [b"HPEXPIRETIME", key, b"FIELDS", b"%d" % len(fields), *fields]
