"""Random commands through a proxy port have the replies of the node that owns their keys, and end no node."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import chain, islice
from pathlib import Path

import pytest

from random_commands import Generator, duel, surviving
from random_commands.nodes import Node
from random_commands.seeds import seeds
from shoal.testing.forks import Fork
from waiting import wait_until
from wire import Wire

STEPS_PER_SEED = 1500
COMMANDS_PER_SEED = 1800
IN_CLUSTER = ("--cluster-enabled", "yes", "--cluster-databases", "2", "--cluster-unsharded-databases", "yes")
# What leaves the database, or has another error on a proxy port
DIFFERENT = {b"SELECT", b"SWAPDB", b"MOVE", b"COPY", b"FLUSHALL", b"CONFIG", b"RESTORE-ASKING"}
OF_INDEXES = re.compile(rb"FT\.(?!SUG)")  # they exist only in database 0


@pytest.fixture
def start(fork_node: Callable[..., Fork], free_port: Callable[[], int], tmp_path: Path) -> Iterator:
    """Starts a node that owns all slots, or one without any beside it; gives a connection."""
    with ExitStack() as stack:

        def connect(port: int, log: Path) -> Wire:
            wire = wait_until(lambda: Wire(port, log), not_yet=ConnectionRefusedError)
            stack.enter_context(closing(wire.socket))
            return wire

        def start_node(*arguments: str) -> tuple[int, Wire]:
            port = free_port()
            (directory := tmp_path / str(port)).mkdir()
            node = Node("node", fork_node, port, directory, (*IN_CLUSTER, *arguments))
            stack.callback(node.stop)
            return port, connect(port, node.log)

        def start(*proxy_arguments: str) -> tuple[Wire, Wire]:
            port, owner = start_node()
            owner.call(b"CLUSTER", b"ADDSLOTSRANGE", b"0", b"16383")
            wait_until(lambda: b"cluster_state:ok" in owner.call(b"CLUSTER", b"INFO"))
            if not proxy_arguments:
                return owner, owner
            proxy_port = free_port()
            other, admin = start_node("--cluster-proxy-port", str(proxy_port), *proxy_arguments)
            admin.call(b"CLUSTER", b"MEET", b"127.0.0.1", b"%d" % port)
            return connect(proxy_port, tmp_path / str(other) / "output.log"), admin

        yield start


@pytest.mark.parametrize("workers", ["1", "3"])
def test_replies_equal_those_of_the_owner(start, workers: str, report_count: Callable[[int], None]) -> None:
    """In an unsharded database, where any keys may be used together."""
    (proxied, _), (direct, _) = start("--worker-threads", workers), start()
    for seed in seeds(2 * COMMANDS_PER_SEED, COMMANDS_PER_SEED, share=0.02):
        steps = islice(Generator(seed, for_redis=True, with_modules=True).steps(), STEPS_PER_SEED)
        steps = [step for step in steps if not any(request[0].upper() in DIFFERENT for request in step)]
        steps = [step for step in steps if not any(map(OF_INDEXES.match, chain(*step)))]
        for wire in (proxied, direct):
            for request in ([b"HELLO", b"%d" % (2 + seed % 2)], [b"SELECT", b"1"], [b"FLUSHALL"]):
                wire.call(*request)
        difference = duel.compare(proxied, direct, steps)
        assert difference is None, f"SHOAL_SEED={seed}: {difference}"
        report_count(sum(map(len, steps)))


@pytest.mark.parametrize("workers", ["1", "3"])
@pytest.mark.parametrize("prefix", [b"{tag}", b""], ids=["one slot", "many slots"])
def test_no_command_ends_a_node(
    start, workers: str, prefix: bytes, report_count: Callable[[int], None]
) -> None:
    for seed in seeds(COMMANDS_PER_SEED, COMMANDS_PER_SEED, share=0.01):
        proxied, admin = start("--worker-threads", workers)
        turns = surviving.turns_of(seed * 4 + len(prefix) + int(workers), STEPS_PER_SEED, prefix)
        surviving.send(proxied, turns)
        with closing((last := admin.again()).socket):
            assert not re.search(rb"internal_errors:[1-9]", last.call(b"INFO", b"stats")), admin.log_end()
        report_count(sum(len(turn.step) for turn in turns))
