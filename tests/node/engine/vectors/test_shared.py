"""Searches in threads, while the set is changed all the time."""

import math
import random
import struct
from concurrent.futures import ThreadPoolExecutor
from select import select
from typing import Any

import hiredis
import pytest

from node.app.node import Node
from node.engine.vectors.similar import LongSearch, begun_search
from node.engine.vectors.threads import Threads
from node.registry.spec import DECLARED

COUNT = 12_000
DIMENSIONS = 16
VSIM: Any = next(spec.handler for spec in DECLARED if spec.name == b"VSIM")


def vector(rng: random.Random) -> bytes:
    return struct.pack(f"{DIMENSIONS}f", *(rng.gauss(0, 1) for _ in range(DIMENSIONS)))


@pytest.fixture
def filled(client: Any) -> Any:
    rng = random.Random(1)
    for number in range(COUNT):
        client.call(
            "VADD", "v", "FP32", vector(rng), number, "M", 4, "EF", 4, "SETATTR", f'{{"n": {number}}}'
        )
    return client


def begin(client: Any, *options: bytes) -> LongSearch:
    """A search as it is before somebody runs it."""
    args = [b"VSIM", b"v", b"FP32", vector(random.Random(2)), *options]
    assert type(VSIM(client.server_side, args)) is not bytes
    return begun_search(args)


def end(search: LongSearch) -> list[bytes]:
    reader = hiredis.Reader()
    reader.feed(search.reply(2))
    search.close()
    return list(reader.gets())


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    "options",
    [
        (b"TRUTH",),
        (b"TRUTH", b"FILTER", b".n >= 0"),
        (b"EF", b"1000", b"FILTER-EF", b"100000", b"FILTER", b".n >= 0"),
    ],
)
def test_a_search_finds_what_was_there_all_the_time(
    filled: Any, node: Node, seed: int, options: tuple[bytes, ...]
) -> None:
    """Members come, go, move and get other attributes meanwhile."""
    rng = random.Random(seed)
    there, untouched = set(range(COUNT)), set(range(COUNT))
    everything = b"TRUTH" in options
    with ThreadPoolExecutor(1) as threads:
        search = begin(filled, b"COUNT", b"%d" % (2 * COUNT if everything else 500), *options)
        running = threads.submit(search.run)
        changes = 0
        changes_max = math.inf if everything else COUNT // 10  # what is removed later leaves the results
        while changes < (50 if running.done() else changes_max):
            number = rng.randrange(COUNT + 500)
            what = rng.random()
            if what < 0.5:
                assert filled.call("VREM", "v", number) == (number in there)
                there.discard(number)
            elif what < 0.8:
                attributes = f'{{"n": {number}}}'
                args = ("VADD", "v", "FP32", vector(rng), number, "M", 4, "EF", 4, "SETATTR", attributes)
                assert filled.call(*args) == (number not in there)
                there.add(number)
            elif number in there:
                filled.call(
                    "VSETATTR", "v", number, f'{{"n": {number}, "more": "{"x" * rng.randrange(99)}"}}'
                )
                continue
            untouched.discard(number)
            changes += 1
        running.result()
        found = [int(name) for name in end(search)]
    assert len(found) == len(set(found))
    assert set(found) <= there
    if everything:
        assert untouched <= set(found)
    else:
        assert len(found) > 400


def test_a_set_outlives_its_key_until_the_search_has_ended(filled: Any) -> None:
    search = begin(filled, b"TRUTH", b"COUNT", b"3")
    expected = filled.call("VSIM", "v", "FP32", vector(random.Random(2)), "TRUTH", "COUNT", 3)
    filled.call("DEL", "v")
    search.run()
    assert end(search) == expected


def test_a_search_is_not_that_of_a_copy_made_meanwhile(filled: Any) -> None:
    expected = filled.call("VSIM", "v", "FP32", vector(random.Random(2)), "TRUTH", "COUNT", 3)
    search = begin(filled, b"TRUTH", b"COUNT", b"3")
    search.run()
    filled.call("COPY", "v", "w")
    for name in expected:
        filled.call("VREM", "w", name)
    assert end(search) == expected
    assert filled.call("VREM", "w", 1) == 1


def test_all_members_may_go_meanwhile(filled: Any) -> None:
    search = begin(filled, b"TRUTH", b"COUNT", b"3")
    for number in range(COUNT):
        filled.call("VREM", "v", number)
    search.run()
    assert end(search) == []


def test_threads_signal_completion(filled: Any) -> None:
    searches = [begin(filled, b"TRUTH", b"COUNT", b"3") for _ in range(5)]
    expected = filled.call("VSIM", "v", "FP32", vector(random.Random(2)), "TRUTH", "COUNT", 3)
    threads = Threads()
    with ThreadPoolExecutor(2) as pool:
        for search in searches:
            search.run_in(threads)
        serving = [pool.submit(threads.serve) for _ in range(2)]
        threads.close()
        for each in serving:
            each.result()
    assert select([threads.alarm], [], [], 0)[0]
    assert {*threads.done()} == {*searches}
    assert not select([threads.alarm], [], [], 0)[0]
    assert threads.done() == []
    assert [end(search) for search in searches] == [expected] * 5
