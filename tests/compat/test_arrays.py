"""The group array beside Redis 8.8: each edge once, then random histories."""

import random
from collections.abc import Iterator
from typing import Any

import pytest

Request = tuple[str, list[bytes]]

LAST = 2**64 - 2
EDGES = """
ARSET s 0 x|ARSET a 0 x y z|ARSET a 0|ARSET a -1 x|ARSET a x x|ARSET a 1.0 x|ARSET a 01 x|ARSET a +1 x
ARSET a -0 x|ARSET a 18446744073709551615 x|ARSET a 18446744073709551614 x y
ARSET a 18446744073709551614 x|ARLEN a|ARCOUNT a|ARSET a 99999999999999999999999 x
ARSET a -18446744073709551615 x|ARMSET a 0 x 1|ARMSET a 0 x y y|ARMSET s 0 x 1 y|ARINFO a|ARINFO a FULL
ARINFO a foo|ARINFO a full x|ARINFO nokey|ARINFO nokey foo|ARINFO s|ARGET a 0|ARGET a 7|ARGET nokey 0
ARGET a x|ARGET s x|ARGET s 0|ARMGET a 0 7 1|ARMGET a 0 x|ARMGET s x|ARMGET nokey 0 1
ARSCAN a 0 18446744073709551614|ARSCAN a 9 0|ARSCAN a 0 9 LIMIT 1|ARSCAN a 0 9 LIMIT 0
ARSCAN a 0 9 LIMIT x|ARSCAN a 0 9 LIMIT|ARSCAN a 0 9 foo 1|ARSCAN a 0 9 LIMIT 1 x|ARSCAN s 0 x
ARSCAN s 0 9|ARSCAN nokey 0 9|ARGETRANGE a 0 1000000|ARGETRANGE a 4 0|ARGETRANGE nokey 1 2
ARGETRANGE s x 0|ARGETRANGE s 0 0|ARNEXT a|ARNEXT s|ARNEXT nokey|ARINSERT a q|ARNEXT a
ARSEEK a 18446744073709551615|ARNEXT a|ARINFO a|ARINSERT a q|ARSEEK a 18446744073709551614|ARNEXT a
ARINSERT a q r|ARINSERT a q|ARINSERT a q|ARSEEK a 0|ARLASTITEMS a 2|ARSEEK a x|ARSEEK nokey x
ARSEEK nokey 5|ARSEEK s 5|ARINSERT s q|ARLASTITEMS a 0|ARLASTITEMS a -1 foo|ARLASTITEMS a 1 foo
ARLASTITEMS a x|ARLASTITEMS a 9 REV|ARLASTITEMS a 1 REV REV|ARLASTITEMS s x|ARLASTITEMS s 0
ARLASTITEMS s 1|ARLASTITEMS nokey 1|ARRING a 0 x|ARRING a -1 x|ARRING a x x|ARRING s 1 x
ARRING r 3 a b c d|ARSCAN r 0 9|ARLASTITEMS r 3|ARLASTITEMS r 3 REV|ARRING r 5 e|ARSCAN r 0 9
ARRING r 2 f|ARSCAN r 0 9|ARDEL r x|ARDEL r 0 0 9|ARDELRANGE r 0|ARDELRANGE r 0 1 2|ARDELRANGE r 9 0
EXISTS r|ARDEL nokey 0|ARDEL nokey x|ARDEL s 0|ARDEL s x|ARDELRANGE s 0 1|ARDELRANGE nokey 0 1
ARSET n 0 0.07 0.1 1.5 -0.0 1e3 3 inf nan 0x10 9007199254740993
ARSET n 10 0.0045070038955830061 0.004507003895583006 text 1.0 -7
AROP n 0 0 SUM|AROP n 0 1 SUM|AROP n 0 5 SUM|AROP n 0 99 SUM|AROP n 0 5 MIN|AROP n 0 5 MAX
AROP n 0 99 AND|AROP n 0 99 OR|AROP n 0 99 XOR|AROP n 7 7 SUM|AROP n 6 6 OR|AROP n 8 8 SUM|AROP n 9 9 SUM
AROP n 10 10 SUM|AROP n 11 11 SUM|AROP n 13 14 SUM|AROP n 0 9 foo|AROP n 0 9 MATCH|AROP n 0 9 MATCH 3
AROP n 0 9 SUM x|AROP n 0 9 USED|AROP nokey 0 9 SUM|AROP nokey 0 9 USED|AROP nokey x 9 USED
ARSET zeros 0 -0 -0 -0 0|AROP zeros 0 2 SUM|AROP zeros 0 3 SUM
AROP s 0 9 SUM|ARSET t 0 alpha Beta gamma 12 betamax|ARGREP t - + EXACT Beta
ARGREP t - + EXACT beta NOCASE|ARGREP t - + MATCH eta WITHVALUES|ARGREP t + - MATCH eta LIMIT 1
ARGREP t - + GLOB *a* RE ^[0-9]+$|ARGREP t 1 9 MATCH a MATCH m AND|ARGREP t - + MATCH a AND OR MATCH m
ARGREP t - + MATCH|ARGREP t - + LIMIT 1 NOCASE|ARGREP t - + MATCH a LIMIT 0|ARGREP t x + MATCH a
ARGREP t - + MATCH a LIMIT x|ARGREP t - + MATCH a foo|ARGREP t - + RE (|ARGREP t - + RE (a)\\1
ARSET letters 0 x xg|ARGREP letters - + RE "\\\\x"
ARSET infinite 0 inf -inf|AROP infinite 0 1 SUM|ARGREP s - + MATCH a|ARGREP nokey - + MATCH a
"""


@pytest.fixture
def plain(pair: Any) -> Iterator[Any]:
    """Nothing is compressed, which each does in its own way."""
    for setting in (b"no", b"yes"):
        for wire in (pair.ours, pair.theirs):
            assert wire.call(b"CONFIG", b"SET", b"rdbcompression", setting) == b"+OK\r\n"
        if setting == b"no":
            yield pair


@pytest.mark.parametrize("protocol", [2, 3])
def test_every_edge(pair: Any, protocol: int) -> None:
    pair.run_script("SET s x\n" + EDGES.replace("|", "\n").replace("\\", "\\\\"), protocol)


def _index(rng: random.Random) -> int:
    return rng.choice(
        [
            rng.randrange(6),
            rng.randrange(300),
            rng.randrange(9000),
            10**6 + rng.randrange(100),
            LAST - rng.randrange(3),
        ]
    )


def _text(rng: random.Random) -> bytes:
    plain = [
        b"",
        b"a",
        b"Error: disk",
        b"\xff\xfe",
        b"1e5",
        b"inf",
        b"-0.0",
        b"3.0",
        b"+5",
        b" 5",
        b"0x1f",
        b"x" * rng.randrange(300),
    ]
    number = b"%d" % rng.choice([rng.randrange(-1000, 100_000), rng.randrange(2**63)])
    return rng.choice([*plain, number, number, b"%.2f" % rng.uniform(-10, 10), repr(rng.random()).encode()])


def _request(rng: random.Random) -> Request:
    """One of any kind but ARINFO, which reports what a history has left behind in Redis."""
    index, other, texts = _index(rng), _index(rng), [_text(rng) for _ in range(rng.choice([1, 1, 2, 20]))]
    near = max(0, min(index + rng.randrange(-50, 50), LAST))
    args = [b"a", b"1", b"*1*", b"E", b"disk", b"[0-9]+$"]
    conditions = [
        arg
        for _ in range(rng.randint(1, 3))
        for arg in (rng.choice(["EXACT", "MATCH", "GLOB", "RE"]), rng.choice(args))
    ]
    options = [arg for arg in ("NOCASE", "WITHVALUES", "AND") if rng.random() < 0.3]
    name, *rest = rng.choice(
        [
            ["ARSET", index, *texts], ["ARSET", index, *texts], ["ARMSET", index, texts[0], other, texts[-1]],
            ["ARDEL", index, near, other], ["ARDELRANGE", index, near], ["ARGET", index],
            ["ARGETRANGE", index, near],
            ["ARMGET", index, near, other], ["ARSCAN", index, other, "LIMIT", rng.randint(1, 20)],
            ["ARSCAN", other, near],
            ["ARLEN"], ["ARCOUNT"], ["ARNEXT"], ["ARSEEK", index], ["ARINSERT", *texts], ["ARINSERT", *texts],
            ["ARRING", rng.choice([1, 2, 5, 50, 300]), *texts], ["ARRING", rng.choice([3, 10]), *texts],
            ["ARLASTITEMS", rng.choice([1, 3, 100])], ["ARLASTITEMS", rng.choice([1, 3, 100]), "REV"],
            ["AROP", index, other, rng.choice(["SUM", "MIN", "MAX", "AND", "OR", "XOR", "USED"])],
            ["AROP", index, other, "MATCH", texts[0]],
            ["ARGREP", rng.choice(["-", "+", index]), rng.choice(["-", "+", other]), *conditions, *options],
        ]
    )  # fmt: skip
    args = [name, rng.choice(["a", "b"]), *rest]
    return "", [arg if isinstance(arg, bytes) else str(arg).encode() for arg in args]


def _history(seed: int) -> list[Request]:
    rng = random.Random(seed)
    return [*(_request(rng) for _ in range(60)), ("", [b"DUMP", b"a"]), ("", [b"DUMP", b"b"])]


def test_random_histories(plain: Any) -> None:
    plain.check_sequences(_history, range(150))


def _decimal(rng: random.Random) -> bytes:
    """A decimal near the limits of the binary encoding, or a text that resembles one."""
    whole = "".join(rng.choices("00123456789", k=rng.choice([0, 1, 1, 1, 2, 3, 8, 9, 10, 14, 15])))
    places = "".join(rng.choices("000123455789", k=rng.choice([0, 1, 1, 2, 2, 3, 6, 7, 16])))
    text = f"{rng.choice(['', '', '-'])}{whole}.{places}".encode()
    odd = [b"%c%b" % (rng.randrange(0xF5, 0x100), text), text + b".5", whole.encode(), b"%a" % rng.random()]
    return text if rng.random() < 0.8 else rng.choice(odd)


def _sums(seed: int) -> list[Request]:
    rng = random.Random(seed)
    step = rng.choice([1, 1000, 5000])
    indices = [b"%d" % (nth * step) for nth in range(rng.choice([5, 200]))]
    requests = [
        [b"ARMSET", b"a", *(arg for index in indices for arg in (index, _decimal(rng)))],
        [b"ARSCAN", b"a", b"0", indices[-1]],
        [b"DUMP", b"a"],
        *([b"AROP", b"a", index, index, b"SUM"] for index in indices),
        *([b"AROP", b"a", *rng.sample(indices, 2), name] for name in [b"SUM"] * 9 + [b"MIN", b"MAX", b"XOR"]),
    ]
    return [("", request) for request in requests]


def test_decimals_keep_their_text_and_add_up_alike(plain: Any) -> None:
    plain.check_sequences(_sums, range(20))


def test_decimals_that_redis_prints_differently_add_up_alike_and_keep_their_text(plain: Any) -> None:
    texts = b"90.325488 90.32548800000001 0.2477875763373001 -93097082030040.37 78897412842180.38".split()
    plain.start(2)
    plain.run([("", [b"ARSET", b"a", b"0", *texts])])
    plain.run([("", [b"AROP", b"a", b"%d" % index, b"%d" % index, b"SUM"]) for index in range(len(texts))])
    before = plain.ours.call(b"ARSCAN", b"a", b"0", b"9")
    payload = plain.ours.call(b"DUMP", b"a").split(b"\r\n", 1)[1][:-2]
    for server in (plain.ours, plain.theirs):
        assert server.call(b"RESTORE", b"a", b"0", payload, b"REPLACE") == b"+OK\r\n"
        assert server.call(b"ARSCAN", b"a", b"0", b"9") == before


def test_arinfo_reports_the_same_shape(pair: Any) -> None:
    """Of arrays to which elements were added alone."""
    pair.start(2)
    for index, count in [(0, 3), (3, 9), (100, 1), (8000, 12), (4096 * 2048, 1), (LAST, 1)]:
        elements = [b"%d" % number for number in range(count)]
        pair.run([("", [b"ARSET", b"a", b"%d" % index, *elements])])
        pair.run([("", [b"ARINFO", b"a"]), ("", [b"ARINFO", b"a", b"FULL"])])


def test_values_go_to_redis_and_come_back(plain: Any) -> None:
    plain.start(2)
    filling = "ARMSET a 0 short 1 long 2 12 9 1.5 10 0.07 1000000000000 -9223372036854775808"
    for args in (filling.replace("long", "long" * 30).split(), ["ARSEEK", "a", "7"]):
        plain.ours.call(*(arg.encode() for arg in args))
    for source, target in ((plain.ours, plain.theirs), (plain.theirs, plain.ours)):
        payload = source.call(b"DUMP", b"a").split(b"\r\n", 1)[1][:-2]
        assert target.call(b"RESTORE", b"a", b"0", payload, b"REPLACE") == b"+OK\r\n"
        for line in (f"ARSCAN a 0 {LAST}", "ARNEXT a", f"AROP a 0 {LAST} SUM", "DUMP a"):
            plain.run([("", line.encode().split())])
