"""The index of patterns finds what testing each would find."""

from __future__ import annotations

import random
import timeit

from node.dispatch.patterns import Patterns
from node.values.glob import compile_glob

PIECES = [b"a", b"b", b"ab", b"*", b"?", b"[ab]", b"[^a]", b"\\*", b"\\", b"[", b"]", b"a-", b""]


def test_random_patterns_and_channels() -> None:
    for seed in range(30):
        rng = random.Random(seed)
        patterns, there = Patterns(), {}
        for _ in range(200):
            pattern = b"".join(rng.choices(PIECES, k=rng.randint(0, 5)))
            if pattern in there:
                patterns.remove(pattern)
                del there[pattern]
            else:
                patterns.add(pattern)
                there[pattern] = compile_glob(pattern)
            channel = b"".join(rng.choices([b"a", b"b", b"*", b"-", b"]"], k=rng.randint(0, 4)))
            expected = sorted(each for each, matches in there.items() if matches(channel))
            assert sorted(patterns.match(channel)) == expected, (seed, channel)


def test_a_channel_looks_only_at_what_shares_its_text() -> None:
    """A match among fifty thousand patterns with different texts costs about as much as among two hundred."""

    def seconds(count: int) -> float:
        patterns = Patterns()
        for number in range(count):
            patterns.add(b"user:%d:*" % number)
            patterns.add(b"*:%d:logout" % number)
        assert sorted(patterns.match(b"user:77:x:9:logout")) == [b"*:9:logout", b"user:77:*"]
        return min(timeit.repeat(lambda: patterns.match(b"user:77:x:9:logout"), number=20, repeat=20))

    assert seconds(25_000) < 20 * seconds(100)


def test_every_change_applies_to_the_next_match() -> None:
    patterns = Patterns()
    patterns.add(b"*a*")
    assert patterns.match(b"ab") == [b"*a*"]
    patterns.add(b"ab")
    assert sorted(patterns.match(b"ab")) == [b"*a*", b"ab"]
    patterns.remove(b"*a*")
    patterns.remove(b"ab")
    assert patterns.match(b"ab") == []
