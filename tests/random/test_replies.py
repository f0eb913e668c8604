"""Random commands have the same replies, events and data as in Redis 8.8, and no command ends a node."""

import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from random_commands import Generator, Step, duel, shown, shrink, surviving
from random_commands.nodes import Servers
from random_commands.seeds import seeds
from random_commands.settings import compression, defragmentation
from random_commands.table import FAMILIES, SERVER, commands
from wire import Wire

STEPS_PER_SEED = 2500
COMMANDS_PER_SEED = 3000  # a little less than the average
REDIS = (
    "redis-8/redis-server",
    *("--stream-idmp-duration", "86400"),  # as on the node
    *("--locale-collate", "C"),
    *("--hz", "500"),  # it notices a timeout only this often in a second
    *("--vset-force-single-threaded-execution", "yes"),  # with threads, VADD does not count its attributes
)

Start = Callable[..., Any]


def new_node(servers: Servers, kind: str = "alone") -> Wire:
    if kind == "cluster":
        return servers.wire(servers.cluster({}).nodes[0])
    return servers.wire(servers.node("node", {"worker-threads": 3} if kind == "workers" else {}).server)


def fail(seed: int, turns: list[Any], failure: object, failure_of: Callable[[list[Any]], object]) -> None:
    """Shrinks the turns, and shows what is left with the failure."""
    can_shrink = not isinstance(failure, TimeoutError) and failure_of(turns)  # each try would take a minute
    kept = shrink(turns, failure_of) if can_shrink else []
    lines = [f"client {turn.client}: {shown(request)}" for turn in kept for request in turn.step]
    last = (kept and failure_of(kept)) or f"{failure}\n(not shrunk: it is a timeout, or did not come again)"
    logs = getattr(failure, "__notes__", ())
    pytest.fail("\n".join([f"SHOAL_SEED={seed} fails:", *lines[-60:], str(last), *logs]), pytrace=False)


class Rivals(Servers):
    """A node and Redis. Both are started again after a connection has failed."""

    def __init__(self, start_peer: Start) -> None:
        super().__init__()
        self._start_peer = start_peer
        self.seed: int | None = None
        self._start()

    def _start(self) -> None:
        redis = self._start_peer(*REDIS)  # first, since it may skip the test
        self._ours = new_node(self)
        self.callback(redis.process.kill)
        self._theirs = Wire(redis.port, redis.directory / "server.log")
        self.enter_context(self._theirs.socket)

    def difference(self, turns: list[duel.Turn]) -> object:
        try:
            for request in (defragmentation(self.seed), compression(self.seed)):
                assert self._ours.call(*request).startswith(b"+OK")
            return duel.first_difference(self._ours, self._theirs, turns)
        except (ConnectionError, TimeoutError) as error:
            error.add_note(f"ours: {self._ours.log_end()}\ntheirs: {self._theirs.log_end()}")
            self.close()
            self._start()
            return error


def count(steps: Iterator[Step]) -> int:
    return sum(map(len, steps))


@pytest.mark.quick
def test_replies_events_and_data_equal_those_of_redis(
    start_peer: Start, report_count: Callable[[int], None]
) -> None:
    with Rivals(start_peer) as rivals:
        for seed in seeds(66_000, COMMANDS_PER_SEED, share=0.9):
            rivals.seed = seed
            turns = duel.turns_of(seed, STEPS_PER_SEED)
            if difference := rivals.difference(turns):
                fail(seed, turns, difference, rivals.difference)
            report_count(count(turn.step for turn in turns))


def death(kind: str, turns: list[surviving.Turn]) -> object:
    """Why a new node is not well after the turns; None if it is."""
    with Servers() as servers:
        wire = new_node(servers, kind)
        try:
            surviving.send(wire, turns)
            last = wire.again()  # CLIENT KILL may have closed the first connection
            with last.socket:
                stats = last.call(b"INFO", b"stats")
        except TimeoutError as error:
            return error
        except ConnectionError as error:
            return f"{error}\n{wire.log_end()}"
        return wire.log_end() if re.search(rb"internal_errors:[1-9]", stats) else None


@pytest.mark.parametrize("kind", ["alone", "workers", "cluster"])
@pytest.mark.quick
def test_no_command_ends_a_node(kind: str, report_count: Callable[[int], None]) -> None:
    for seed in seeds(COMMANDS_PER_SEED, COMMANDS_PER_SEED, share=0.1 / 3):
        turns = surviving.turns_of(seed * 3 + (0 if kind == "alone" else 2), STEPS_PER_SEED, b"{tag}")
        if why := death(kind, turns):
            fail(seed, turns, why, partial(death, kind))
        report_count(count(turn.step for turn in turns))


def test_every_data_command_succeeds_now_and_then() -> None:
    """One that does not needs values of its own in sources.py."""
    failing = {title for title, each in commands(False).items() if each.group != SERVER}
    with Servers() as servers:
        wire = new_node(servers)
        for seed in range(100):
            wire.call(b"CONFIG", b"SET", b"maxmemory-policy", b"allkeys-lfu" if seed % 2 else b"noeviction")
            if seed % 10 == 9:  # some commands need a key that is missing
                wire.call(b"FLUSHALL")
            generator = Generator(seed)
            filling = [*FAMILIES.values(), "xgroup|create", "ft.aliasupdate", "ts.createrule"]
            titles = [*filling * 3, *sorted(failing)]
            wire.send(map(generator.request, titles))
            for title in titles:
                if not wire.receive().startswith(b"-"):
                    failing.discard(title)
            if not failing:
                return
    pytest.fail(f"always refused: {sorted(failing)}")
