"""After random commands, every copy of a node's data equals the original: see random_commands/copies.py."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from functools import partial

import pytest

from random_commands.clients import PATIENT, Turn, turns
from random_commands.copies import REPLICA, CheckError, Nodes, Standalone
from random_commands.moving_slot import Cluster, Unsharded, turns_with_migration
from random_commands.nodes import Servers
from random_commands.search import Search
from random_commands.seeds import seeds
from random_commands.table import FAMILIES
from shoal.testing.options import Config

COMMANDS_PER_SEED = 4000
WORKERS = {"worker-threads": 3}
MAX = 2**63 - 1
MAKE_TURNS = {
    Standalone: turns,
    Cluster: turns_with_migration,
    Unsharded: partial(turns_with_migration, prefix=b""),
}


@pytest.fixture(scope="module")
def standalone() -> Iterator[Search]:
    with closing(Search(Standalone, {})) as search:
        yield search


@pytest.fixture(scope="module")
def nodes() -> Iterator[Nodes]:
    with Servers() as servers:
        yield Standalone(servers, {})


def written(*lines: str) -> list[Turn]:
    return [Turn(PATIENT, [line.encode().split() for line in lines])]


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("kind", "config", "commands_by_default", "share"),
    [
        pytest.param(Standalone, {}, 8000, 0.05, id="standalone"),
        pytest.param(Standalone, {}, 28_000, 0.4, id="standalone, long", marks=pytest.mark.slow),
        pytest.param(Standalone, WORKERS, 8000, 0.2, id="standalone with workers"),
        pytest.param(Cluster, {}, 4000, 0.2, id="moving slot", marks=pytest.mark.quick),
        pytest.param(Cluster, WORKERS, 4000, 0.05, id="moving slot with workers", marks=pytest.mark.slow),
        pytest.param(Unsharded, {}, 4000, 0.05, id="unsharded database"),
        pytest.param(
            Unsharded, WORKERS, 4000, 0.05, id="unsharded database with workers", marks=pytest.mark.slow
        ),
    ],
)
def test_copies_are_equal_after_random_commands(
    report_count: Callable[[int], None],
    kind: type[Nodes],
    config: Config,
    commands_by_default: int,
    share: float,
) -> None:
    make_turns = MAKE_TURNS[kind]
    with closing(Search(kind, config)) as search:
        for seed in seeds(commands_by_default, COMMANDS_PER_SEED, share):
            sent = make_turns(seed, COMMANDS_PER_SEED)
            if failure := search.failure(seed, sent):
                pytest.fail(search.report(seed, sent, failure), pytrace=False)
            report_count(sum(len(turn.requests) for turn in sent))


@pytest.mark.guarantee
def test_copies_of_search_indexes_are_equal(standalone: Search) -> None:
    """The first seeds have other families."""
    seed = list(FAMILIES).index("search")
    sent = turns(seed, COMMANDS_PER_SEED)
    if failure := standalone.failure(seed, sent):
        pytest.fail(standalone.report(seed, sent, failure), pytrace=False)


PENDING = ("XADD s 1 a 1", "XADD s 2 a 2", "XGROUP CREATE s g 0", "XREADGROUP GROUP g alice STREAMS s >")
LATER = "DEBUG SLEEP 0.002"
LRU = "CONFIG SET maxmemory-policy allkeys-lru"
MIXED_SCORES = ("CONFIG SET zset-max-listpack-entries 0", "ZADD z 1 c 2 a 3 a2 4 d")
EXPIRED_ELSEWHERE = (
    "DEBUG SET-ACTIVE-EXPIRE 0", "SET k here", "SELECT 1", "SET k there PX 1", "SELECT 0", LATER,
)  # fmt: skip
CALL = "return(redis.call(unpack(ARGV)))"
LOWERED = (*PENDING[:2], "XDEL s 2", "XSETID s 2 MAXDELETEDID 0-1", "XSETID s 1")
FOUND = {
    "a history read counts a delivery": (*PENDING, "XREADGROUP GROUP g alice STREAMS s 0"),
    "XCLAIM moves the group and drops a deleted entry": (*PENDING, "XDEL s 1", "XCLAIM s g bob 0 1 LASTID 9"),
    "a group has read more entries than were added": (
        *PENDING[:2], "XGROUP CREATE s g 1 ENTRIESREAD 9", "XREADGROUP GROUP g alice STREAMS s >",
    ),
    "a client claims more entries than were added": (*PENDING, "XGROUP SETID s g 1 ENTRIESREAD 9"),
    "entries-added is at its maximum": (PENDING[0], f"XSETID s 1 ENTRIESADDED {MAX}", PENDING[1]),
    "the last ID is lowered below a deleted entry": LOWERED,
    "an entry is added below a deleted one": (*LOWERED, "XADD s 1-5 a 3"),
    "an entry gets the ID of a deleted one": (*LOWERED, "XADD s 2 a 3"),
    "vectors are zero, infinite or huge": tuple(
        f"VADD {form} VALUES 2 {size} {size} {size} {form}"
        for form in ("Q8", "NOQUANT", "BIN") for size in ("0", "inf", "1e300", "3e38", "1e-45", "1")
    ),
    "an entry has the highest ID": (f"XADD s {2**64 - 1}-{2**64 - 1} a 1",),
    "LRU records the use of a key that is set with a past time": (LRU, "MSETEX 1 k a PXAT 1", "INCR k"),
    "LRU records the use of an expired key that is not read": (
        LRU, "DEBUG SET-ACTIVE-EXPIRE 0", "SET k a PX 1", "SET first a", LATER,
        "MSETNX first b k b", "SET k b", "DEBUG SLEEP 0",
    ),
    "a range of members is removed whose scores differ": (*MIXED_SCORES, "ZREMRANGEBYLEX z [b +"),
    "a range of members is stored whose scores differ": (*MIXED_SCORES, "ZRANGESTORE to z [b + BYLEX"),
    "an empty range of members is stored": (*MIXED_SCORES, "SET to a", "ZRANGESTORE to z - (a BYLEX"),
    "EXEC moves a key to where one has expired": (*EXPIRED_ELSEWHERE, "MULTI", "MOVE k 1", "EXEC"),
    "a script copies a key to where one has expired": (
        *EXPIRED_ELSEWHERE, f"EVAL {CALL} 0 PING", f"EVAL {CALL} 0 COPY k k DB 1",
    ),
    "a key expires at the end of time": ("SET k v", f"PEXPIREAT k {MAX}"),
}  # fmt: skip
"""Faults that this comparison has found, each in a few commands."""


@pytest.mark.parametrize("case", FOUND)
def test_copies_are_equal_when(standalone: Search, case: str) -> None:
    if failure := standalone.failure(None, written(*FOUND[case])):
        pytest.fail(str(failure), pytrace=False)


@pytest.mark.parametrize(
    ("setup", "change"),
    [
        (["SET k v EX 1000"], "EXPIRE k 2000"),
        (["HSETEX k EX 1000 FIELDS 1 a 1"], "HEXPIRE k 2000 FIELDS 1 a"),
        (["SADD k a", "MOVE k 9", "SELECT 9"], "SADD k b"),
        (["ZADD k 1 a"], "ZINCRBY k 1e-15 a"),
        (PENDING, "XGROUP SETID s g 1"),
        (PENDING, "XGROUP CREATECONSUMER s g bob"),
        (PENDING, "XCLAIM s g alice 0 1 TIME 5 JUSTID"),
        (PENDING, "XSETID s 2 ENTRIESADDED 7"),
        (["XADD s 9000000000000 a 1"], "XIDMPRECORD s producer id 9000000000000"),
        (["ARSET k 5000 a"], "ARSET k 5000 b"),
        (["ARSET k 0 a"], "ARSEEK k 7"),
        (["VADD k VALUES 2 1 2 a"], "VADD k VALUES 2 2 1 a"),
        (["VADD k VALUES 2 1 2 a"], "VSETATTR k a {}"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_the_comparison_sees_a_write_that_the_replica_misses(
    nodes: Nodes, setup: Sequence[str], change: str
) -> None:
    unpropagated = [b"EVAL", b"redis.set_repl(redis.REPL_AOF) redis.call(unpack(ARGV))", b"0"]
    sent = [*written(*setup), Turn(PATIENT, [unpropagated + change.encode().split()])]
    with pytest.raises(CheckError, match=f"{REPLICA}: it differs"):
        nodes.run(None, sent)
