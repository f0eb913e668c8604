"""The language of APPLY and FILTER."""

import math
import random

import pytest

from node.base.errors import CommandError
from node.base.steps import at_once
from node.search.expressions import parse_expression
from node.search.functions import FUNCTIONS, OPERATORS

ROW = {b"n": 7.0, b"digits": b"12", b"t": "Äb, c".encode(), b"none": None, b"a-b": 1.0, b"at": 1709251199.0}
PARAMS = {b"p": b"3", b"sly": b'" || "1', b"long": b"x" * 70_000}


def value_of(text: str):
    expression = parse_expression(text.encode(), PARAMS)
    return at_once(expression.evaluate({name: [value] for name, value in ROW.items()}, 1))[0]


RESULTS = {
    "1+2*3-4/8": 6.5, "(1+2)*3": 9, "10-3-2": 5, "2^3^2": 512, "-2^2": -4, "2^-1": 0.5, "@n-1": 6, "@n%4": 3,
    "-7%4": -3, "1e3+.5": 1000.5, "1/0": math.inf, "-1/0": -math.inf, "0/0": None, "1%0": None,
    "@digits+$p": 15, "@t+1": None, "@none+1": None, "NULL": None, r"@a\-b": 1, r"'it\'s'": b"it's",
    "@digits>9": 1, "@digits>'9'": 0, "@n==$p+4": 1, "@t==1": 0, "@t!=1": 1, "@t<1": None, "@none!=1": None,
    "''==$sly": 0, "1||0&&0": 1, "!@none&&!0": 1, "@none||@n": 1, "!''": 1, "1<2==1": 1,
    "abs(-2)": 2, "ceil(1.2)": 2, "FLOOR(-1.2)": -2, "floor(inf)": math.inf, "exp(0)": 1, "log(0)": -math.inf,
    "log2(8)": 3, "sqrt(-1)": None, "upper(@t)": "ÄB, C".encode(), "lower(@t)": "äb, c".encode(),
    "startswith(@digits,1)": 1, "contains('banana','an')": 2, "substr('hello',1,3)": b"ell",
    "substr('hello',-3,-1)": b"llo", "substr('hello',0,-2)": b"hell", "substr('hello',9,1)": b"",
    "format('%s%% of %s',@n,@none)": b"7% of (null)", "format('%s',format('%%s'))": b"%s",
    "split('a, b,,c')": [b"a", b"b", b"c"], "split('a;-b/c',';/','-')": [b"a", b"b", b"c"],
    "to_number(@digits)": 12, "to_number('nan')": None, "to_str(1/3)": b"0.333333333333",
    "to_str(2^50)": b"1125899906842624", "timefmt(@at)": b"2024-02-29T23:59:59Z", "timefmt(0,'%Y')": b"1970",
    "timefmt(1e300)": None, "parsetime('2024-02-29T23:59:59Z','%FT%TZ')-@at": 0, "parsetime('x','%Y')": None,
    "parsetime('1970 +0100','%Y %z')": -3600, "@at-minute(@at)": 59, "@at-hour(@at)": 3599,
    "@at-day(@at)": 86399, "timefmt(month(@at))": b"2024-02-01T00:00:00Z", "dayofweek(@at)": 4,
    "dayofmonth(@at)": 29, "dayofyear(@at)": 59, "monthofyear(@at)": 1, "year(@at)": 2024,
    "geodistance('13.40,52.52',13,52)": 63927.55, "geodistance(13,52,'13.40 52.52')": 63927.55,
    "geodistance(1,2)": None, "exists(@none)": 0, "exists(@n)": 1, "case(@n>1,'big',1/0)": b"big",
    "case(@none,1,2)": 2, "inf-inf": None, "strlen(@t)": 6,
}  # fmt: skip
ERRORS = {
    "1 +": "Syntax error at offset 2 near '1'", "": "Syntax error", "(1": "Syntax error",
    "1 2": "Syntax error", "$q": "No such parameter", "$long": "too long",
    "'open": "Syntax error", "@n=1": "Syntax error", "abs(1,)": "Syntax error", "what": "Unknown symbol",
    "what()": "Unknown function", "abs()": "Wrong number", "abs(1,2)": "Wrong number",
    "matched_terms()": "not supported", "format('%d',1)": "takes only", "format('%s')": "takes only",
    "(" * 5000: "nested", "-" * 5000: "nested", "2^" * 500: "nested", "abs(" * 500: "nested",
    "1+" * 5000: "tokens", " " * 100_000: "longer than", f"split('{',' * 2000}')": "pieces",
    "format('" + "x" * 65400 + "%s" * 12 + "'" + ",2^60" * 12 + ")": "result of format",
}  # fmt: skip


def test_results():
    assert {text: value_of(text) for text in RESULTS} == RESULTS


def test_errors():
    for text, message in ERRORS.items():
        with pytest.raises(CommandError, match=message):
            value_of(text)


def test_a_long_chain_is_not_deep():
    assert value_of("||".join(f"@n=={number}" for number in range(1000))) == 1


def test_intermediate_results_are_limited(monkeypatch):
    monkeypatch.setattr("node.search.functions.MEMORY_BYTES_MAX", 1000)
    assert value_of("+".join(["strlen(upper(@t))"] * 50)) == 300
    with pytest.raises(CommandError, match="memory"):
        value_of("format(''" + ",upper(@t)" * 20 + ")")


def test_the_filter_of_an_index():
    expression = parse_expression(b"@n>1 && startswith(@__key,'f:') && @n!=5", {})
    assert expression.names == (b"n", b"__key")
    assert [expression.holds({b"n": n, b"__key": b"f:1"}) for n in (b"10", 2.0, b"1", b"x", None)] == [
        1,
        1,
        0,
        0,
        0,
    ]
    assert not parse_expression(b"format('%d')", {}).holds({})


def random_expression(rng: random.Random, depth: int) -> bytes:
    if depth == 0 or rng.random() < 0.2:
        return rng.choice(
            [b"@a", b"@b", b"0", b"-1", b"2.5", b"1e308", b"inf", b"null", b"'%s'", b"'%Y%Y'", b"''"]
        )
    if rng.random() < 0.4:
        sign = rng.choice(list(OPERATORS))
        return b"(%b%b%b)" % (random_expression(rng, depth - 1), sign, random_expression(rng, depth - 1))
    name, function = rng.choice(list(FUNCTIONS.items()))
    count = rng.randint(len(function.kinds) - function.optional, min(len(function.kinds), 4))
    return b"%b(%b)" % (name, b",".join(random_expression(rng, depth - 1) for _ in range(count)))


@pytest.mark.parametrize("seed", range(3))
def test_random_expressions_give_a_value_or_a_clear_error(seed):
    rng = random.Random(seed)
    values = [
        None,
        0.0,
        -3.5,
        1e18,
        -math.inf,
        b"",
        b"1,2",
        b"7",
        b"nan,1",
        b"\xff\0%",
        [b"x", 1.0],
        {b"k": None},
    ]
    evaluated = 0
    for _ in range(1500):
        text = bytearray(random_expression(rng, 3))
        if rng.random() < 0.2:
            text[rng.randrange(len(text))] = rng.randrange(256)
        columns = {name: rng.choices(values, k=4) for name in (b"a", b"b")}
        try:
            expression = parse_expression(bytes(text), {})
            columns = {name: columns.get(name, [None] * 4) for name in expression.names}
            results = at_once(expression.evaluate(columns, 4))
        except CommandError:
            continue
        evaluated += 1
        for row, result in enumerate(results):
            assert result is None or (type(result) in (float, bytes, list, dict) and result == result), text
            alone = {name: [column[row]] for name, column in columns.items()}
            assert at_once(expression.evaluate(alone, 1)) == [result], text
    assert evaluated > 100
