"""Filters of VSIM: what they mean, beside a running Redis 8.8 too, and that hostile ones cost little."""

import random
from collections.abc import Callable
from typing import Any

import hiredis
import pytest
import redis

ATTRIBUTES = (
    r'{"a": 1, "s": "it\"s", "t": ["x", "y", [1, 2], 3], "n": null, "b": true, "f": false, "o": {"z": [1]}, '
    r'"e": "l1\nl2", "num": "12", "k-k": 5, "z": 0, "d": -1.5e3, "empty": "", "last_one": "abc"}'
)
TRUE = [
    '.a == 1', '.n == null', 'null == .n', '.b', '!.f', 'not .f', 'not not .a', '!!1', '.s == "it\\"s"',
    '.s == \'it"s\'', '.e == "l1\\nl2"', '.num == 12', '.num + 1 == 13', "'x' in .t", '3 in .t',
    '.a in [1, 2]', '.k-k == 5', '.a -1 == 0', '2**3**2 == 512', '2 ** -1 == 0.5', '7 % 4 == 3', '5/0 > 1',
    '1 and1', '1||0', '.d == -1500', ".empty == ''", '1 - -1 == 2', "'bc' in .last_one", "'2' in .num",
    '[1]', '1 in [1,]', '16/4/2 == 2',
]  # fmt: skip
FALSE = [
    '.x', '.x == null', '.x or 1', 'not .x', '.o', '.a in []', '.a in 1',  'null', '0', "''",
    '.A == 1', "1 in '1'", '.a-1 == 0', '!1', "'a' < 'b'",
]  # fmt: skip
WRONG = [
    '', '(1', '1)', '()', '1 1', '+', '..a', '.a.b', "'abc", '[1,', '1 in [[1]]', 'and', '@', '.a = 1',
    'a == 1', 'true', '1&1', '1.5.5', '-.a', '- 1', '2 **', 'not', "['a' 'b']", '.a == 1 )', 'nullx',
]  # fmt: skip


@pytest.fixture
def ask(client: Any) -> Callable[[str], Any]:
    client.call("VADD", "v", "VALUES", 2, 1, 1, "m", "SETATTR", ATTRIBUTES)
    return lambda wanted: client.call("VSIM", "v", "VALUES", 2, 1, 1, "FILTER", wanted)


def test_what_expressions_mean(ask: Callable[[str], Any], client: Any) -> None:
    for expression in TRUE:
        assert ask(expression) == [b"m"], expression
    for expression in FALSE:
        assert ask(expression) == [], expression
    for expression in WRONG:
        assert "syntax error in FILTER" in client.error("VSIM", "v", "ELE", "m", "FILTER", expression)


TERMS = [
    "1", "0", "-2", "2.5", "'x'", "'12'", '""', ".a", ".s", ".t", ".num", ".b", ".n", ".missing", "[1,'x']",
    "[]", "null",
]  # fmt: skip
OPERATORS = ["+", "-", "*", "/", "%", "**", "==", "!=", "<", "<=", ">", ">=", "in", "and", "or", "&&", "||"]


@pytest.mark.costly
def test_random_expressions_are_met_as_in_redis(
    ask: Callable[[str], Any], start_peer: Callable[..., Any]
) -> None:
    rng = random.Random(1)
    server = start_peer("redis-8/redis-server")

    def made(depth: int) -> str:
        if not depth or rng.random() < 0.2:
            return rng.choice(TERMS)
        one, other = made(depth - 1), made(depth - 1)
        text = f"{one} {rng.choice(OPERATORS)} {other}"
        return (
            rng.choice(["{}", "({})", "!({})", "{} )", "( {}"]).format(text) if rng.random() < 0.4 else text
        )

    with redis.Redis(server.host, server.port) as peer:
        peer.execute_command("VADD", "v", "VALUES", 2, 1, 1, "m", "SETATTR", ATTRIBUTES)
        for _ in range(3000):
            expression = made(rng.randrange(4))
            found = []
            for call in (
                ask,
                lambda text: peer.execute_command("VSIM", "v", "VALUES", 2, 1, 1, "FILTER", text),
            ):
                try:
                    found.append(call(expression))
                except redis.ResponseError, hiredis.ReplyError:
                    found.append("refused")
            assert found[0] == found[1], expression


@pytest.mark.parametrize(
    "attributes", ["[" * 10**6, '{"a": ' + "[" * 10**6, '{"a": "' + "\\" * 10**6, '{"a"', "{", "x", '{"a": 1']
)
def test_attributes_that_are_no_json(client: Any, attributes: str) -> None:
    client.call("VADD", "v", "VALUES", 2, 1, 1, "m", "SETATTR", attributes)
    assert client.call("VSIM", "v", "ELE", "m", "FILTER", ".b == 1") == []
    assert client.call("VSIM", "v", "ELE", "m", "FILTER", ".a == 2") == []


@pytest.mark.parametrize(
    "expression",
    ["(" * 10**6, "!" * 10**6, "1+" * 10**6, "[1," * 10**6, "[" + "1," * 10**6, "'" * 10**6 + "x"],
)
def test_hostile_expressions(client: Any, expression: str) -> None:
    client.call("VADD", "v", "VALUES", 2, 1, 1, "m", "SETATTR", "{}")
    assert "syntax error in FILTER" in client.error("VSIM", "v", "ELE", "m", "FILTER", expression)


def test_a_rare_match_is_found_within_the_effort(client: Any) -> None:
    """Among more members than are looked at one after the other."""
    rng = random.Random(2)
    for number in range(3000):
        attributes = f'{{"rare": {int(number % 100 == 0)}}}'
        client.call(
            "VADD",
            "v",
            "VALUES",
            4,
            *(rng.gauss(0, 1) for _ in range(4)),
            number,
            "EF",
            20,
            "SETATTR",
            attributes,
        )
    found = client.call(
        "VSIM", "v", "VALUES", 4, 1, 1, 1, 1, "FILTER", ".rare", "FILTER-EF", 3000, "COUNT", 30
    )
    exact = client.call("VSIM", "v", "VALUES", 4, 1, 1, 1, 1, "FILTER", ".rare", "COUNT", 30, "TRUTH")
    assert len(exact) == 30
    assert len(set(found) & set(exact)) >= 27
    assert len(client.call("VSIM", "v", "ELE", 7, "FILTER", ".rare", "FILTER-EF", 1, "EF", 10)) < 10


def test_a_small_effort_counts_in_a_small_set_too(client: Any) -> None:
    """A filter that only the least similar member meets. Without the option such a set is looked at whole."""
    for number in range(60):
        direction = (1, number / 100) if number else (-1, 0)
        attributes = f'{{"last": {int(not number)}}}'
        client.call("VADD", "v", "VALUES", 2, *direction, number, "M", 4, "SETATTR", attributes)
    asked = ["VSIM", "v", "ELE", 30, "FILTER", ".last"]
    assert client.call(*asked) == [b"0"]
    assert client.call(*asked, "FILTER-EF", 1) == []
    assert client.call(*asked, "FILTER-EF", 1, "TRUTH") == [b"0"]
    assert client.call(*asked, "FILTER-EF", 500) == [b"0"]
