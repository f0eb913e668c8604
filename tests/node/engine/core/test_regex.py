"""Regular expressions as ARGREP takes them."""

import random
import re
import time
from collections.abc import Callable
from typing import Any

import pytest
import redis
from node.engine.core.regex import regex_matches

TEXTS = [
    b"", b"a", b"b", b"ab", b"abc", b"A", b"aB", b"foo bar", b"foo_bar 12", b"x\ny",
    b"a b", b"aaaa", b"12", b"a-b", b"]", b"^a", b"\\", b"{2}", b"(a)", b"\xe9t\xe9", b"a|b", b"\n", b"abab",
    b"Z9_", b"*", b")", b"\t",
]  # fmt: skip
PARTS = (
    rb"a b A . ^ $ [ab] [^a] [a-c] []a] [[:alpha:]] [[:digit:]_] [[:upper:]] \w \W \s \d \b \B \< \> \. \x20 "
    rb"\x{2d} \t \\ (?: (?i) ( ( ) ) | * + ? {2} {1,2} {,2} {1,} {0} (?-i: (?n: (?#x) \Qa \E ] } [ { \ "
    rb"[a- {~1} [b-a] [[:x:]] [a-b-c] (?z"
).split()
"""The later ones make ever more patterns that are wrong."""


@pytest.mark.parametrize(
    ("pattern", "text", "is_found"),
    [
        ("ab", "xabx", True),
        ("^ab", "xab", False),
        ("(ab|c)+d$", "abcabd", True),
        ("a{3}", "aa", False),
        ("a{2,3}b", "xaab", True),
        ("[^0-9]", "123", False),
        ("^[[:alpha:]_]+$", "foo_bar", True),
        (r"\bfoo\b", "a foo b", True),
        (r"\bfoo\b", "food", False),
        ("(?i)ERROR", "an error", True),
        (r"\d+\.\d", "v1.5", True),
        ("", "anything", True),
        ("a||b", "c", True),
    ],
)
def test_matches(pattern: str, text: str, is_found: bool) -> None:
    assert regex_matches(pattern.encode(), text.encode()) is is_found


@pytest.mark.parametrize(
    ("pattern", "wrong"),
    [
        ("(a", r"Missing ')'"),
        ("[a", "Missing ']'"),
        ("a{2", "Missing '}'"),
        ("a{3,2}", "Invalid contents of {}"),
        ("a{256}", "Maximum repetition in {} larger than 255"),
        ("a**", "Invalid use of repetition operators"),
        ("a\\", "Trailing backslash"),
        (r"(a)\2", "Invalid back reference"),
        ("((a{255}){255}){255}", "Out of memory"),
        ("((((){255}){255}){255}){255}", "Out of memory"),
    ],
)
def test_errors_are_reported(pattern: str, wrong: str) -> None:
    with pytest.raises(ValueError, match=re.escape(wrong)):
        regex_matches(pattern.encode(), b"")


def test_random_patterns_match_what_those_of_python_do() -> None:
    rng = random.Random(1)
    parts = ["a", "b", "c", ".", "[ab]", "[^a]", "(a|b)", "(ab|c)", "(a*b)"]
    for _ in range(5000):
        pattern = "".join(
            rng.choice(parts) + rng.choice(["", "", "*", "+", "?", "{2}", "{1,3}"])
            for _ in range(rng.randint(1, 5))
        )
        pattern = rng.choice(["", "^"]) + pattern + rng.choice(["", r"\Z"])
        text = "".join(rng.choices("abc", k=rng.randrange(12)))
        ours = pattern.replace(r"\Z", "$").encode()
        assert regex_matches(ours, text.encode()) is bool(re.search(pattern, text)), (pattern, text)


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        (b"(a?){200}a{200}b", b"a" * 20_000),
        (b"(a|b)*a(a|b){12}c", b"ab" * 50_000),
        (b"(x+x+)+y", b"x" * 100_000),
        (b"(.*)(.*)(.*)(.*)(.*)[0-9]", b"a" * 100_000),
    ],
)
def test_no_pattern_takes_more_than_linear_time(pattern: bytes, text: bytes) -> None:
    start_s = time.process_time()
    assert not regex_matches(pattern, text)
    assert time.process_time() - start_s < 2


def test_random_patterns_are_those_of_redis(start_peer: Callable[..., Any]) -> None:
    """Mistakes included, but without NOCASE: there TRE folds escaped letters in plain patterns alone."""
    server = start_peer("redis-8/redis-server")
    rng = random.Random(2)
    with redis.Redis(server.host, server.port) as peer:
        peer.execute_command("ARSET", "t", 0, *TEXTS)
        for _ in range(5000):
            pattern = b"".join(rng.choices(PARTS[: rng.choice([25, 43, len(PARTS)])], k=rng.randint(1, 7)))
            expected: Any
            try:
                expected = peer.execute_command("ARGREP", "t", "-", "+", "RE", pattern)
            except redis.ResponseError as refused:
                expected = str(refused).removeprefix("invalid regular expression: ")
            found: Any
            try:
                found = [index for index, text in enumerate(TEXTS) if regex_matches(pattern, text)]
            except ValueError as wrong:
                found = str(wrong)
            assert found == expected, pattern
