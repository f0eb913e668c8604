"""The longest common subsequence, and that it is the very one Redis finds."""

import itertools
import random
from collections.abc import Callable
from typing import Any

import pytest
import redis


def _plain_length(a: bytes, b: bytes) -> int:
    """The textbook recurrence."""
    row = [0] * (len(b) + 1)
    for byte in a:
        diagonal = 0
        for j, other in enumerate(b, 1):
            diagonal, row[j] = row[j], diagonal + 1 if byte == other else max(row[j], row[j - 1])
    return row[-1]


def _pairs(seed: int, count: int, longest: int) -> list[tuple[bytes, bytes]]:
    rng = random.Random(seed)
    alphabets = [b"ab", b"abcd", b"abcdefghijkl", b"\x00\xff"]
    return [
        tuple(bytes(rng.choices(alphabet, k=rng.randrange(longest))) for _ in range(2))
        for alphabet in rng.choices(alphabets, k=count)
    ]


@pytest.mark.parametrize("longest", [4, 40, 70, 300])
def test_matches_make_up_a_subsequence_of_both_of_the_greatest_length(client: Any, longest: int) -> None:
    for a, b in _pairs(longest, 60, longest):
        client.call("MSET", "a", a, "b", b)
        length = client.call("LCS", "a", "b", "LEN")
        _, matches, _, total = client.call("LCS", "a", "b", "IDX", "WITHMATCHLEN")
        assert length == total == client.call("LCS", "b", "a", "LEN") == _plain_length(a, b)
        assert sum(size for _, _, size in matches) == length
        for (a_start, a_end), (b_start, b_end), size in matches:
            assert a[a_start : a_end + 1] == b[b_start : b_end + 1]
            assert size == a_end - a_start + 1
        for later, earlier in itertools.pairwise(matches):
            assert earlier[0][1] < later[0][0]
            assert earlier[1][1] < later[1][0]
        parts = [a[start : end + 1] for (start, end), _, _ in reversed(matches)]
        assert client.call("LCS", "a", "b") == b"".join(parts)
        shorter = [match for match in matches if match[2] >= 3]
        assert client.call("LCS", "a", "b", "IDX", "MINMATCHLEN", 3, "WITHMATCHLEN")[1] == shorter


def test_redis_server_finds_the_same_one(client: Any, start_redis: Callable[..., Any]) -> None:
    """Of several with the same length, the choice and the order of matches are visible to clients."""
    with redis.Redis(port=start_redis().port) as theirs:
        for a, b in _pairs(22, 300, 80):
            client.call("MSET", "a", a, "b", b)
            theirs.mset({"a": a, "b": b})
            assert client.call("LCS", "a", "b") == theirs.execute_command("LCS", "a", "b")
            index = theirs.execute_command("LCS", "a", "b", "IDX")
            expected = [each for pair in index.items() for each in pair] if isinstance(index, dict) else index
            assert client.call("LCS", "a", "b", "IDX") == expected
