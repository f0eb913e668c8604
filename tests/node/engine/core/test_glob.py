"""Glob patterns: the edges of the rules, and the same answers as redis-server's KEYS and CONFIG GET."""

import random
import time
from collections.abc import Callable
from typing import Any

import pytest
import redis

from node.engine.core.glob import glob_matches, shortened

CASES = [
    (b"", b"", True),
    (b"", b"a", False),
    (b"*", b"", False),  # redis-server's matcher needs a byte to begin with
    (b"*", b"a", True),
    (b"a*", b"a", True),
    (b"a**", b"a", True),
    (b"h?llo", b"hello", True),
    (b"h?llo", b"hllo", False),
    (b"h[ae]llo", b"hallo", True),
    (b"h[^e]llo", b"hello", False),
    (b"h[a-c]llo", b"hbllo", True),
    (b"h[c-a]llo", b"hbllo", True),  # swapped ends
    (b"[]", b"a", False),
    (b"[]a]", b"]a]", False),
    (b"[^", b"a", True),
    (b"[", b"a", False),
    (b"[a", b"a", True),
    (b"[a-]", b"_", True),  # a range from a to the bracket, and no end
    (b"[\\]]", b"]", True),
    (b"\\*", b"*", True),
    (b"\\*", b"a", False),
    (b"a\\", b"a\\", True),
    (b"*.txt", b"a.txt", True),
    (b"*.txt", b"a.txt.", False),
    (b"*a*b*c*", b"xxaxxbxxcxx", True),
    (b"*a*b*c*", b"xxaxxcxxbxx", False),
    (b"a\nb*", b"a\nb\n", True),
    (b"\xff*\x00", b"\xff..\x00", True),
]


@pytest.mark.parametrize(("pattern", "string", "expected"), CASES)
def test_rules(pattern: bytes, string: bytes, expected: bool) -> None:
    assert glob_matches(pattern, string) is expected


def test_case_is_folded_for_ascii_letters_only() -> None:
    assert glob_matches(b"ab[c-e]*", b"ABDx", nocase=True)
    assert not glob_matches(b"\xe9", b"\xc9", nocase=True)


def test_an_escaped_member_of_a_class_keeps_its_case() -> None:
    assert not glob_matches(b"[\\a]", b"A", nocase=True)
    assert glob_matches(b"[a]", b"A", nocase=True)


@pytest.mark.parametrize("length", [30, 400])
def test_many_stars_do_not_take_exponential_time(length: int) -> None:
    """Plain backtracking would need more than 2**30 steps."""
    began = time.process_time()
    assert not glob_matches(b"*a" * length + b"*b", b"a" * 2000)
    assert time.process_time() - began < 1.0


def _random_text(chance: random.Random, alphabet: bytes, longest: int) -> bytes:
    return bytes(chance.choices(alphabet, k=chance.randint(1, longest)))


def _replies(client: redis.Redis, command: list[bytes], patterns: list[bytes]) -> list[Any]:
    pipeline: Any = client.pipeline(transaction=False)
    for pattern in patterns:
        pipeline.execute_command(*command, pattern)
    return list(pipeline.execute())


def test_keys_of_redis_server_agree(start_redis: Callable[..., Any]) -> None:
    chance = random.Random(7)
    keys = {b"", *(_random_text(chance, b"abcAB*[]^-\\?\x80\xfe\n", 6) for _ in range(150))}
    patterns = [_random_text(chance, b"aabbcAB***??[[]]^^--\\\x80\xfe", 9) for _ in range(2000)]
    patterns = [pattern for pattern in patterns if pattern != b"*"]  # KEYS * does not match at all
    with redis.Redis(port=start_redis().port) as client:
        client.mset(dict.fromkeys(keys, b""))
        replies = _replies(client, [b"KEYS"], patterns)
    for pattern, reply in zip(patterns, replies, strict=True):
        assert {key for key in keys if glob_matches(pattern, key)} == set(reply), pattern


def test_patterns_without_case_of_redis_server_agree(start_redis: Callable[..., Any]) -> None:
    """CONFIG GET matches names without regard to case."""
    chance = random.Random(8)
    patterns = [b"*" + _random_text(chance, b"aAeERr-*?[[]]^-Z_\\", 7) for _ in range(500)]
    with redis.Redis(port=start_redis().port, protocol=3) as client:
        client.set_response_callback("CONFIG GET", lambda reply, **_options: reply)
        names = set(client.execute_command("CONFIG GET", "*"))
        replies = _replies(client, [b"CONFIG GET"], patterns)
    assert len(names) > 100
    for pattern, reply in zip(patterns, replies, strict=True):
        assert {name for name in names if glob_matches(pattern, name, nocase=True)} == set(reply), pattern


def test_many_stars_take_no_longer_than_both_lengths_together() -> None:
    start_s = time.process_time()
    assert not glob_matches(b"*a" * 500 + b"*b", b"a" * 20_000)
    assert time.process_time() - start_s < 1


@pytest.mark.parametrize("nocase", [False, True])
@pytest.mark.parametrize(
    "pattern",
    [b"*" * 100_000, b"[" + b"abc" * 33_000, b"*a?" * 33_000, b"?" * 100_000, b"[a-c][^b]" * 11_000],
    ids=lambda pattern: pattern[:9],
)
def test_a_long_pattern_is_read_once(pattern: bytes, nocase: bool) -> None:
    short = shortened(pattern, nocase)
    began = time.process_time()
    found = [glob_matches(short, b"key:%d" % number, nocase) for number in range(10_000)]
    assert time.process_time() - began < 1.0
    assert all(found) if pattern[:2] == b"**" else not any(found)


def test_a_shortened_pattern_matches_the_same_texts() -> None:
    rng = random.Random(1)
    pieces = [*(bytes([byte]) for byte in b"aB**?[]^-\\"), b"[" + b"Ab" * 300, b"[^" + b"a-c" * 200]
    for _ in range(600):
        pattern, nocase = b"".join(rng.choices(pieces, k=rng.randrange(5))), rng.random() < 0.5
        short = shortened(pattern, nocase)
        for text in (bytes(rng.choices(b"abAB*]\x00\xff", k=rng.randrange(4))) for _ in range(30)):
            assert glob_matches(short, text, nocase) is glob_matches(pattern, text, nocase), (pattern, text)
