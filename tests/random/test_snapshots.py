"""Under random commands, each snapshot equals the data at its start: see random_commands/snapshots.py.

The slow tests share SHOAL_RANDOM_COMMANDS among them.
"""

import random
from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial

import pytest

from programs import program
from random_commands import large_collections
from random_commands.clients import CHECKPOINT, WRITER, Turn
from random_commands.copies import compare
from random_commands.crowd import TEAMS, Crowd
from random_commands.data_set import DataSet, read_data_set
from random_commands.generator import Step
from random_commands.mixture import Mixture
from random_commands.moving_slot import TAG, flushes
from random_commands.nodes import Servers
from random_commands.search import Search
from random_commands.seeds import seeds
from random_commands.snapshot_kinds import KINDS, SYNC
from random_commands.snapshots import (
    HELD_US,
    PLANS,
    PRIMARY,
    SNAPSHOT,
    Contents,
    Migrating,
    Snapshotting,
    load,
    read_functions,
    starts_no_snapshot,
    turns_with_snapshots,
)
from random_commands.valkey import steps_for, without_redis_fields
from shoal import testing
from shoal.testing.options import Config

WORKERS = {"worker-threads": 3}
LONG_ROUNDS = (1000, 100, 300, 3000, 600) * 3
Count = Callable[[int], None]

slow = partial(pytest.param, marks=pytest.mark.slow)


def long_run(share: float, commands_per_seed: int = sum(LONG_ROUNDS)) -> range:
    return seeds(int(500_000 * share), commands_per_seed, share)


def run(search: Search, numbers: Iterable[int], turns_of: Callable[[int], list[Turn]], count: Count) -> None:
    with closing(search):
        for seed in numbers:
            sent = turns_of(seed)
            if failure := search.failure(seed, sent):
                pytest.fail(search.report(seed, sent, failure), pytrace=False)
            count(sum(len(turn.requests) for turn in sent if turn.actor != SNAPSHOT))


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("config", "numbers", "rounds"),
    [
        pytest.param({}, [1], [300] * len(PLANS), id="short"),
        pytest.param(WORKERS, [4], [300] * len(PLANS), id="short with workers"),
        slow({}, long_run(0.5)[::2], LONG_ROUNDS, id="long"),
        slow({}, long_run(0.5)[1::2], LONG_ROUNDS, id="long with the other seeds"),
        slow(WORKERS, long_run(0.25), LONG_ROUNDS, id="long with workers"),
    ],
)
def test_saves_rewrites_and_syncs(
    report_count: Count, config: Config, numbers: Iterable[int], rounds: list[int]
) -> None:
    def turns_of(seed: int) -> list[Turn]:
        return turns_with_snapshots(seed, Mixture(seed), rounds)

    run(Search(Snapshotting, config), numbers, turns_of, report_count)


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("config", "numbers", "rounds"),
    [
        pytest.param({}, [1], [1000, 200, 200], id="short"),
        slow({}, long_run(0.03), LONG_ROUNDS, id="long"),
        slow(WORKERS, long_run(0.02), LONG_ROUNDS, id="long with workers"),
    ],
)
def test_slot_migrations(
    report_count: Count, config: Config, numbers: Iterable[int], rounds: list[int]
) -> None:
    def turns_of(seed: int) -> list[Turn]:
        turns = turns_with_snapshots(seed, Mixture(seed, tag=TAG), rounds)
        return [turn for turn in turns if not flushes(turn.requests)]

    run(Search(Migrating, config), numbers, turns_of, report_count)


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("config", "numbers"),
    [pytest.param({}, [1], id="short"), slow(WORKERS, long_run(0.05), id="long with workers")],
)
def test_large_collections(report_count: Count, config: Config, numbers: Iterable[int]) -> None:
    def turns_of(seed: int) -> list[Turn]:
        rng, turns, keys = random.Random(seed), [], list(large_collections.CHANGES)
        for kind in KINDS:
            turns += [Turn(WRITER, large_collections.created(key)) for key in keys]
            turns += [Turn(WRITER, large_collections.changed(rng, key)) for key in keys]
            turns.append(Turn(SNAPSHOT, [[PRIMARY, kind, HELD_US]]))
            turns += [Turn(WRITER, large_collections.changed(rng, key)) for key in keys * 6]
        return turns

    run(Search(Snapshotting, config), numbers, turns_of, report_count)


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "numbers", [pytest.param([4, 5], id="short"), slow(long_run(0.1, 12_000), id="long")]
)
def test_workers_that_write_at_the_same_time(
    servers: Servers, report_count: Count, numbers: Iterable[int]
) -> None:
    """`make sanitize` also runs it under ThreadSanitizer."""
    nodes = Snapshotting(servers, {"worker-threads": 8, "min-replicas-acknowledge-timeout": 3_600_000})
    for seed in numbers:
        print(f"SHOAL_SEED={seed}")
        crowd = Crowd(seed, 2400, lambda step: starts_no_snapshot(step) and not flushes(step), TEAMS)
        nodes.reset(seed)
        crowd.run(nodes.primary)
        for number, kind in enumerate(KINDS, seed):
            nodes.take_turn(SNAPSHOT, [[PRIMARY, kind, HELD_US if number % 2 else b"100"]])
            crowd.run(nodes.primary)
        nodes.take_turn(CHECKPOINT, [])
        report_count(crowd.count * (1 + len(KINDS)))


def as_peers_hold(data_set: DataSet) -> DataSet:
    """XGROUP CREATE does not let a group of theirs have read more entries than were added."""
    for stream in (key.content for key in data_set.values() if key.kind == b"stream"):
        for group in stream[b"groups"]:
            if group[b"entries-read"] is not None:
                group[b"entries-read"] = min(group[b"entries-read"], stream[b"entries-added"])
    return without_redis_fields(data_set)


@pytest.mark.slow
@pytest.mark.parametrize("server", ["redis-8/redis-server", "valkey-9/valkey-server"])
def test_a_peer_loads_the_files(servers: Servers, report_count: Count, server: str) -> None:
    dialect = server.partition("-")[0]
    is_valkey = dialect == "valkey"
    config = {"appendonly": "yes", "auto-aof-rewrite-percentage": 0}
    config |= {} if is_valkey else {"stream-idmp-duration": 86_400}
    peer = servers.control(
        dialect, servers.enter_context(testing.Node(server=program(server), config=config))
    )
    is_known = steps_for(peer)

    def is_wanted(step: Step) -> bool:
        """Redis cannot be frozen, so nothing may expire. Files for Valkey have no idempotent producers."""
        if any(request[0] == b"EVAL" and b"'PX'" in request[1] for request in step):
            return False
        has_producer = any(argument.upper() in (b"IDMP", b"IDMPAUTO") for each in step for argument in each)
        return not is_valkey or (is_known(step) and not has_producer)

    def compare_loaded(snapshot: bytes, contents: Contents) -> None:
        load(peer, snapshot)
        compare(as_peers_hold(contents.keys), as_peers_hold(read_data_set(peer)))
        assert read_functions(peer) == contents.functions

    def turns_of(seed: int) -> list[Turn]:
        plans = [(PRIMARY, kind) for kind in KINDS if not (is_valkey and kind == SYNC)]
        turns = turns_with_snapshots(seed, Mixture(seed, for_redis=True), LONG_ROUNDS, plans)
        return [turn for turn in turns if is_wanted(turn.requests)]

    create = partial(Snapshotting, on_compared=compare_loaded)
    run(Search(create, {"rdb-field-expiry": dialect}), long_run(0.05), turns_of, report_count)
