"""Random JSON documents and paths, with what each path matches by RFC 9535 and Redis's exceptions to it."""

import json
import operator
import random
import struct
from collections.abc import Callable, Iterator
from typing import Any

Route = tuple[int | str, ...]
Match = tuple[Route, Any]
Query = Callable[[Any, Match], list[Match]]  # from the document and the current value
Values = Callable[[Any, Any], list[Any]]
Condition = Callable[[Any, Any], bool]

NAMES = ("a", "b", "c", "é", "a b", "", 'q"', "n" * 140)
_NUMBERS = (
    0,
    1,
    2,
    -1,
    127,
    128,
    -70000,
    2**53 + 1,
    2**63 - 1,
    -(2**63),
    2**64 - 1,
    1.0,
    0.5,
    -0.0,
    1e-7,
    1e16,
)
_STRINGS = ("", "a", "ab", "b", "é", "\n\x00\\", "😀", "x" * 127, "y" * 128, "z" * 1100)


def random_float(rng: random.Random) -> float:
    if rng.random() < 0.7:
        return round(rng.uniform(-1, 1) * 10.0 ** rng.randrange(-8, 22), rng.randrange(25))
    number: float = struct.unpack("<d", rng.randbytes(8))[0]
    return number if abs(number) < float("inf") else 0.0


def random_scalar(rng: random.Random) -> Any:
    return rng.choice(rng.choice((_NUMBERS, _NUMBERS[:4], _STRINGS, (None, True, False, random_float(rng)))))


def random_value(rng: random.Random, depth: int = 3) -> Any:
    """The sizes lie around those at which containers are packed, become big and get an index."""
    draw, count = rng.random(), rng.choice((4, 17, 33, 63, 64, 130))
    if not depth or draw < 0.2:
        return random_scalar(rng)
    if draw < 0.25:
        return [rng.randrange(-(limit := 1 << rng.choice((3, 3, 3, 20))), limit) for _ in range(count)]
    if draw < 0.28:
        return [round(rng.uniform(-1, 1) ** 3, rng.choice((2, 17))) for _ in range(count)]
    if draw < 0.33:
        return {f"k{number}": random_value(rng, int(number % 16 == 0)) for number in range(count)}
    if draw < 0.6:
        return [random_value(rng, depth - 1) for _ in range(rng.randrange(5))]
    return {
        name: random_value(rng, depth - 1)
        for name in rng.sample(NAMES[: rng.choice((4, 8))], rng.randrange(5))
    }


def text_of(value: Any) -> str:
    """Python writes a few floats differently, so compare this only with the same of a parsed reply."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def is_number(value: Any) -> bool:
    return type(value) in (int, float)


def children(match: Match) -> Iterator[Match]:
    route, value = match
    pairs = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    return (((*route, place), child) for place, child in pairs)


def _descendants(match: Match) -> Iterator[Match]:
    yield match
    for child in children(match):
        yield from _descendants(child)


def _comparable(one: Any, other: Any) -> tuple[Any, Any]:
    return (one, other) if type(one) is type(other) else (float(one), float(other))


def _equal(one: Any, other: Any) -> bool:
    if is_number(one) and is_number(other):
        return bool(operator.eq(*_comparable(one, other)))
    if type(one) is not type(other):
        return False
    if isinstance(one, dict):
        return one.keys() == other.keys() and all(_equal(one[name], other[name]) for name in one)
    return (
        len(one) == len(other) and all(map(_equal, one, other, strict=False))
        if isinstance(one, list)
        else one == other
    )


def _less(one: Any, other: Any) -> bool:
    has_order = (is_number(one) and is_number(other)) or type(one) is type(other) is str
    return has_order and operator.lt(*_comparable(one, other))


_RELATIONS: dict[str, Callable[[Any, Any], bool]] = {
    "==": _equal,
    "!=": _equal,
    "<": _less,
    ">": lambda one, other: _less(other, one),
    "<=": lambda one, other: _less(one, other) or _equal(one, other),
    ">=": lambda one, other: _less(other, one) or _equal(one, other),
}


def _inner_query(rng: random.Random, nesting: int) -> tuple[str, Values]:
    text, query = _segments(rng, rng.choice((0, 1, 1, 2)), nesting)
    start = rng.choice("@@@@$") if ".." not in text else "@"
    return start + text, lambda root, at: [
        value for _, value in query(root, ((), at if start == "@" else root))
    ]


def _operand(rng: random.Random, nesting: int) -> tuple[str, Values]:
    if rng.random() < 0.35:
        literal = random_scalar(rng)
        return json.dumps(literal), lambda _root, _at: [literal]
    text, values = _inner_query(rng, nesting)
    name = rng.choice(("", "", "", "length", "count", "value"))

    def called(root: Any, at: Any) -> list[Any]:
        found = values(root, at)
        if name == "count":
            return [len(found)]
        if len(found) != 1 or name == "value":
            return found if len(found) == 1 else []
        return [len(found[0])] if isinstance(found[0], str | list | dict) else []

    return (f"{name}({text})", called) if name else (text, values)


def _condition(rng: random.Random, nesting: int) -> tuple[str, Condition]:
    draw = rng.random()
    if draw < 0.2:
        text, values = _inner_query(rng, nesting)
        return text, lambda root, at: bool(values(root, at))
    if draw < 0.3:
        text, holds = _condition(rng, nesting)
        return f"!({text})", lambda root, at: not holds(root, at)
    if draw < 0.42:
        (first, a), (second, b), (third, c) = (_condition(rng, 0) for _ in range(3))
        return f"({first} || {second}&&{third})", lambda *at: a(*at) or (b(*at) and c(*at))
    (left, ones), (right, others) = _operand(rng, nesting), _operand(rng, nesting)
    sign = rng.choice(list(_RELATIONS))

    def compares(root: Any, at: Any) -> bool:
        seconds = others(root, at)
        return any(_RELATIONS[sign](one, other) for one in ones(root, at) for other in seconds) != (
            sign == "!="
        )

    return left + rng.choice((sign, f" {sign} ")) + right, compares


def _selector(rng: random.Random, nesting: int) -> tuple[str, Query]:
    draw = rng.random()
    if draw < 0.3:
        name = rng.choice((*NAMES[:3], *NAMES, f"k{rng.randrange(40)}"))
        text = json.dumps(name, ensure_ascii=rng.random() < 0.5) if rng.random() < 0.5 else f"'{name}'"
        return text, lambda _root, at: [child for child in children(at) if child[0][-1] == name]
    if draw < 0.6:
        start, end, step = (rng.choice((None, None, 0, 1, 2, -1, -2, 62, -70)) for _ in range(3))
        text = ":".join("" if bound is None else str(bound) for bound in (start, end, step))
        part = slice(0) if step == 0 else slice(start, end, step)
        if start is not None and rng.random() < 0.6:
            text, part = str(start), slice(start, None)
        most = None if ":" in text else 1
        return text, lambda _root, at: list(children(at))[part][:most] if isinstance(at[1], list) else []
    if draw < 0.8 or not nesting:
        return "*", lambda _root, at: list(children(at))
    text, holds = _condition(rng, nesting - 1)
    return f"?{text}", lambda root, at: [child for child in children(at) if holds(root, child[1])]


def _segments(rng: random.Random, count: int, nesting: int) -> tuple[str, Query]:
    text, segments = "", []
    for _ in range(count):
        descends = rng.random() < 0.2 and ".." not in text
        texts, selectors = zip(
            *(_selector(rng, nesting) for _ in range(rng.choice((1, 1, 1, 2)))), strict=True
        )
        inner = ", ".join(texts)
        if inner == "*" or (inner[0] == "'" and inner[1:-1].isalnum()):
            text += "." * (1 + descends) + inner.strip("'")
        else:
            text += f"{'..' * descends}[{inner}]"
        segments.append((descends, selectors))

    def query(root: Any, start: Match) -> list[Match]:
        found = [start]
        for descends, selectors in segments:
            if descends:
                found = [each for match in found for each in _descendants(match)]
            found = [each for match in found for select in selectors for each in select(root, match)]
        return found

    return text, query


def random_path(rng: random.Random, document: Any) -> tuple[str, list[Match]]:
    """A path and its matches in a document."""
    text, query = _segments(rng, rng.choice((1, 1, 2, 2, 3)), 2)
    return "$" + text, query(document, ((), document))


def random_place(rng: random.Random, document: Any) -> tuple[str, list[Match]]:
    """Like `random_path`, for a single value that exists."""
    match: Match = ((), document)
    while rng.random() < 0.7 and (below := list(children(match))):
        match = rng.choice(below)
    return "$" + "".join(f"[{json.dumps(place)}]" for place in match[0]), [match]
