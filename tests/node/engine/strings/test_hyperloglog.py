"""HyperLogLogs against a model that is a list of registers; tests/compat compares the bytes with Redis's."""

import random
from typing import Any

import pytest

REGISTERS = 1 << 14
CORRUPTED = "INVALIDOBJ Corrupted HLL object detected"


def dense(ranks: list[int]) -> bytes:
    """The string of these registers, its estimate being of old."""
    packed = int("".join(f"{rank:02o}" for rank in reversed(ranks)), 8)  # six bits each
    return b"HYLL" + bytes(11) + b"\x80" + packed.to_bytes(REGISTERS * 6 // 8, "little")


def sparse(runs: bytes) -> bytes:
    return b"HYLL\1" + bytes(10) + b"\x80" + runs


def _ranks(rng: random.Random) -> list[int]:
    """Few that are set or many, alone or side by side."""
    ranks = rng.choices([0, rng.randrange(64), rng.randrange(64)], [1, rng.random(), 0.01], k=REGISTERS)
    ranks[:9] = [3] * 9
    return ranks


@pytest.mark.parametrize("seed", range(4))
def test_a_union_has_the_greatest_of_each_register(client: Any, seed: int) -> None:
    rng = random.Random(seed)
    several = [_ranks(rng) for _ in range(rng.randint(1, 4))]
    for number, ranks in enumerate(several):
        client.call("SET", number, dense(ranks))
        assert client.call("PFDEBUG", "GETREG", number) == ranks
    client.call("PFMERGE", "union", *range(len(several)))
    assert client.call("PFDEBUG", "GETREG", "union") == list(
        map(max, *several, [0] * REGISTERS, strict=False)
    )


def test_a_union_may_be_of_many_of_either_form(client: Any) -> None:
    rng = random.Random(7)
    several = [_ranks(rng) for _ in range(70)]
    for number, ranks in enumerate(several):
        client.call("SET", number, dense(ranks))
        client.call("PFADD", "all", *(added := [b"%d:%d" % (number, nth) for nth in range(20)]))
        client.call("PFADD", f"few:{number}", *added)
    keys = [*range(70), *(f"few:{number}" for number in range(70))]
    client.call("PFMERGE", "union", *keys)
    expected = list(map(max, *several, client.call("PFDEBUG", "GETREG", "all"), strict=False))
    assert client.call("PFDEBUG", "GETREG", "union") == expected
    assert client.call("PFCOUNT", *keys) == client.call("PFCOUNT", "union")


def test_estimates_are_the_same_however_high_the_highest_rank_is(client: Any) -> None:
    counts = []
    for rank in (38, 39, 40, 41):
        client.call("SET", "k", dense([1] * (REGISTERS - 1) + [rank]))
        counts.append(client.call("PFCOUNT", "k"))
    assert len(set(counts)) == 1


@pytest.mark.parametrize("count", [0, 1, 10, 1000, 30_000])
def test_both_forms_hold_the_same_and_estimates_are_within_a_few_standard_errors(
    client: Any, count: int
) -> None:
    elements = [b"member:%d" % number for number in range(count)]
    client.call("PFADD", "small", *elements)
    client.call("CONFIG", "SET", "hll-sparse-max-bytes", 0)
    client.call("PFADD", "dense", *elements, "one more")
    client.call("PFADD", "small", "one more")
    assert client.call("PFCOUNT", "small") == client.call("PFCOUNT", "dense")
    assert client.call("PFDEBUG", "GETREG", "small") == client.call("PFDEBUG", "GETREG", "dense")
    assert abs(client.call("PFCOUNT", "dense") - count - 1) <= max(0.0081 * 4 * count, count > 9)


def test_a_rank_above_32_needs_the_dense_form(client: Any) -> None:
    client.call("SET", "high", dense([33] + [0] * (REGISTERS - 1)))
    client.call("PFADD", "k", "a")
    assert client.call("PFDEBUG", "ENCODING", "k") == b"sparse"
    client.call("PFMERGE", "k", "high")
    assert client.call("PFDEBUG", "ENCODING", "k") == b"dense"


def test_registers_that_no_elements_make_have_an_estimate_too(client: Any) -> None:
    for rank, count in ((0, 0), (51, -(1 << 63)), (63, -(1 << 63))):
        client.call("SET", "k", dense([rank] * REGISTERS))
        assert client.call("PFCOUNT", "k") == count


@pytest.mark.parametrize(
    "runs",
    [b"", b"\x7f", b"\x7f\xfe", b"\x7f\xff\x00", b"\x7f\xff\x80", b"\x7f\xff" * 100_000, b"\xff" * 4097],
)
def test_runs_of_another_number_of_registers_are_refused(client: Any, runs: bytes) -> None:
    client.call("SET", "k", sparse(runs))
    for request in (("PFCOUNT", "k"), ("PFMERGE", "new", "k"), ("PFDEBUG", "DECODE", "k")):
        assert client.error(*request) == CORRUPTED
    assert client.call("GET", "k") == sparse(runs)
