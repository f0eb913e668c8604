"""The operators and functions of expressions. Each works on columns: lists with one value for each row.

What cannot be computed is null: a missing argument, text where a number is needed, the root of -1. So no
document makes a query fail, no value is NaN, and the order of evaluation does not matter.
"""

import math
import operator
import re
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from itertools import chain
from types import NoneType
from typing import Any, NamedTuple

from node.base.errors import CommandError
from node.search.arguments import parse_number

Value = bytes | float | list["Value"] | dict[bytes, "Value"] | None
Column = list[Any]
"""Of values. Code that has checked the types of a whole column does not check each value again."""

ARGUMENTS_MAX = 32
MEMORY_BYTES_MAX = 256 << 20
VALUE_BYTES = 48  # about what Python needs for a value besides its text
TEXT_BYTES_MAX = 64 * 1024
PIECES_MAX = 1024
TIME_BYTES_MAX = 128
EARTH_RADIUS_M = 6372797.560856
_FAILURES = (ArithmeticError, ValueError, OSError, re.error)
_FLATTENED_MAX = 1 << 16
_DAY_S = 86400
_PLACEHOLDER = re.compile(rb"%(.?)", re.DOTALL)


def text_of(value: Value) -> bytes | None:
    """A number that is not an integer has twelve digits."""
    if isinstance(value, float):
        return b"%d" % value if value.is_integer() and abs(value) < 2**63 else b"%.12g" % value
    return value if isinstance(value, bytes) else None


def number_of(value: Value) -> float | None:
    if isinstance(value, bytes):
        return parse_number(value)
    return value if isinstance(value, float) else None


def checked(size_bytes: int) -> int:
    """Returns the size, or raises CommandError if it exceeds the memory limit."""
    if size_bytes > MEMORY_BYTES_MAX:
        raise CommandError(b"The aggregation needs more than %d MB of memory" % (MEMORY_BYTES_MAX >> 20))
    return size_bytes


def bytes_of(value: Any) -> int:
    """An estimate of the memory of a value or a column. Raises CommandError."""
    if isinstance(value, dict):
        value = [*value, *value.values()]
    if not isinstance(value, list | tuple):
        return VALUE_BYTES + len(value) if isinstance(value, bytes) else VALUE_BYTES
    kinds = set(map(type, value)) - {NoneType}
    if kinds <= {float, int}:
        return VALUE_BYTES * (len(value) + 1)
    if kinds == {bytes}:
        return VALUE_BYTES * (len(value) + 1) + sum(map(len, filter(None, value)))
    if kinds == {list} and sum(map(len, filter(None, value))) <= _FLATTENED_MAX:
        return VALUE_BYTES * len(value) + bytes_of(list(chain.from_iterable(filter(None, value))))
    total = VALUE_BYTES
    for each in value:
        total = checked(total + bytes_of(each))
    return total


def is_all(kind: type, column: Column) -> bool:
    return list(map(type, column)).count(kind) == len(column)


def numbers(column: Column) -> Column:
    return column if is_all(float, column) else list(map(number_of, column))


def texts(column: Column) -> Column:
    return column if is_all(bytes, column) else list(map(text_of, column))


class ExpressionFunction(NamedTuple):
    """A function or operator of expressions.

    `compute` takes one row's arguments. `kinds` has a letter for each: `n` is a number, `t` is text, `v` is
    any value but null, and `*` is anything. The last `optional` ones may be left out.
    """

    compute: Callable[..., Value]
    kinds: str
    optional: int = 0

    def __call__(self, arguments: list[Column]) -> Column:
        """Applies the function to each row. Raises CommandError for a result beyond the limits."""
        columns = [
            numbers(column) if kind == "n" else texts(column) if kind == "t" else column
            for kind, column in zip(self.kinds, arguments, strict=False)
        ]
        accepts_null = self.kinds[-1] == "*"
        if accepts_null or not any(None in column for column in columns):
            with suppress(*_FAILURES):
                return [
                    result if result == result else None
                    for result in map(self.compute, *columns, strict=False)
                ]
        results: Column = []
        for row in zip(*columns, strict=True):
            try:
                result = self.compute(*row) if accepts_null or None not in row else None
            except _FAILURES:
                result = None
            results.append(result if result == result else None)
        return results


def _comparison(test: Callable[[Any, Any], bool]) -> ExpressionFunction:
    def compare(left: Value, right: Value) -> float | None:
        if type(left) is not type(right):
            left, right = number_of(left), number_of(right)
        if test not in (operator.eq, operator.ne) and (right is None or not isinstance(left, bytes | float)):
            return None
        return 1.0 if test(left, right) else 0.0

    return ExpressionFunction(compare, "vv")


def _divide(left: float, right: float) -> float:
    return left / right if right else left * math.inf


def _rounding(to_integer: Callable[[float], int]) -> ExpressionFunction:
    return ExpressionFunction(
        lambda number: float(to_integer(number)) if math.isfinite(number) else number, "n"
    )


def _logarithm(of: Callable[[float], float]) -> ExpressionFunction:
    return ExpressionFunction(lambda number: of(number) if number else -math.inf, "n")


def _recasing(change: Callable[[str], str]) -> ExpressionFunction:
    lossless = "surrogateescape"
    return ExpressionFunction(lambda text: change(text.decode(errors=lossless)).encode(errors=lossless), "t")


def _substring(text: bytes, offset: float, count: float) -> bytes:
    """A negative offset counts from the end. A count of -1 reaches the end, and -2 the byte before it."""
    rest = text[int(offset) :]
    return rest[: int(count) if count >= 0 else max(len(rest) + int(count) + 1, 0)]


def _format(template: Value, *values: Value) -> bytes | None:
    if not isinstance(template, bytes):
        return None
    if len(template) > TEXT_BYTES_MAX or template.count(b"%") > 4 * ARGUMENTS_MAX:
        raise CommandError(b"The template of format() is too long")
    pieces, left = _PLACEHOLDER.split(template), list(reversed(values))
    for at in range(1, len(pieces), 2):
        if pieces[at] == b"s" and left:
            text = text_of(left.pop())
            pieces[at] = b"(null)" if text is None else text
        elif pieces[at] != b"%":
            raise CommandError(b"format() takes only %% and one %s for each argument")
    if sum(map(len, pieces)) > TEXT_BYTES_MAX:
        raise CommandError(b"The result of format() is longer than %d bytes" % TEXT_BYTES_MAX)
    return b"".join(pieces)


def _split(text: bytes, separators: bytes = b",", blanks: bytes = b" ") -> Value:
    first = separators[:1]
    if len(separators) > 1:
        text = text.translate(bytes.maketrans(separators, first * len(separators)))
    pieces = text.split(first, PIECES_MAX) if first else [text]
    if len(pieces) > PIECES_MAX:
        raise CommandError(b"The result of split() has more than %d pieces" % PIECES_MAX)
    return [stripped for piece in pieces if (stripped := piece.strip(blanks))]


def _time_text(text: bytes) -> str:
    if len(text) > TIME_BYTES_MAX:
        raise ValueError("too long for a time or its layout")
    return text.decode()


def _format_time(seconds: float, layout: bytes = b"%FT%TZ") -> bytes:
    return time.strftime(_time_text(layout), time.gmtime(seconds)).encode()[: 4 * TIME_BYTES_MAX]


def _parse_time(text: bytes, layout: bytes) -> float:
    layout = layout.replace(b"%F", b"%Y-%m-%d").replace(b"%T", b"%H:%M:%S")
    moment = datetime.strptime(_time_text(text), _time_text(layout))
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()


def _start_of(period_s: int) -> ExpressionFunction:
    return ExpressionFunction(lambda seconds: seconds // period_s * period_s, "n")


def _of_date(part: Callable[[time.struct_time], int]) -> ExpressionFunction:
    return ExpressionFunction(lambda seconds: float(part(time.gmtime(seconds))), "n")


def _start_of_month(seconds: float) -> float:
    return (seconds // _DAY_S - time.gmtime(seconds).tm_mday + 1) * _DAY_S


def _distance_m(*places: Value) -> float:
    """Returns the distance between two points.

    Each of the two points is two numbers, or the text `longitude,latitude`.
    """
    degrees: list[Any] = []
    for place in places:
        degrees += place.replace(b",", b" ", 1).split(None, 2) if isinstance(place, bytes) else [place]
    if not all(isinstance(each, bytes | float) for each in degrees):
        raise ValueError("a list is no place")
    east, north, other_east, other_north = (math.radians(float(each)) for each in degrees)
    across = math.cos(north) * math.cos(other_north) * math.sin((other_east - east) / 2) ** 2
    half_chord = math.sqrt(math.sin((other_north - north) / 2) ** 2 + across)
    return round(2 * EARTH_RADIUS_M * math.asin(min(half_chord, 1.0)), 2)


NOT = ExpressionFunction(lambda value: 0.0 if value else 1.0, "*")
NEGATIVE = ExpressionFunction(operator.neg, "n")
OPERATORS: dict[bytes, tuple[int, ExpressionFunction]] = {  # with their precedence
    b"||": (1, ExpressionFunction(lambda left, right: 1.0 if left or right else 0.0, "**")),
    b"&&": (2, ExpressionFunction(lambda left, right: 1.0 if left and right else 0.0, "**")),
    b"==": (3, _comparison(operator.eq)),
    b"!=": (3, _comparison(operator.ne)),
    b"<": (3, _comparison(operator.lt)),
    b"<=": (3, _comparison(operator.le)),
    b">": (3, _comparison(operator.gt)),
    b">=": (3, _comparison(operator.ge)),
    b"+": (4, ExpressionFunction(operator.add, "nn")),
    b"-": (4, ExpressionFunction(operator.sub, "nn")),
    b"*": (5, ExpressionFunction(operator.mul, "nn")),
    b"/": (5, ExpressionFunction(_divide, "nn")),
    b"%": (5, ExpressionFunction(math.fmod, "nn")),
    b"^": (6, ExpressionFunction(math.pow, "nn")),
}
FUNCTIONS = {
    b"abs": ExpressionFunction(abs, "n"),
    b"ceil": _rounding(math.ceil),
    b"floor": _rounding(math.floor),
    b"exp": ExpressionFunction(math.exp, "n"),
    b"log": _logarithm(math.log),
    b"log2": _logarithm(math.log2),
    b"sqrt": ExpressionFunction(math.sqrt, "n"),
    b"lower": _recasing(str.lower),
    b"upper": _recasing(str.upper),
    b"strlen": ExpressionFunction(lambda text: float(len(text)), "t"),
    b"startswith": ExpressionFunction(lambda text, start: float(text.startswith(start)), "tt"),
    b"contains": ExpressionFunction(lambda text, piece: float(text.count(piece)), "tt"),
    b"substr": ExpressionFunction(_substring, "tnn"),
    b"format": ExpressionFunction(_format, "*" * ARGUMENTS_MAX, ARGUMENTS_MAX - 1),
    b"split": ExpressionFunction(_split, "ttt", 2),
    b"to_number": ExpressionFunction(float, "n"),
    b"to_str": ExpressionFunction(bytes, "t"),
    b"timefmt": ExpressionFunction(_format_time, "nt", 1),
    b"parsetime": ExpressionFunction(_parse_time, "tt"),
    b"minute": _start_of(60),
    b"hour": _start_of(3600),
    b"day": _start_of(_DAY_S),
    b"month": ExpressionFunction(_start_of_month, "n"),
    b"dayofweek": _of_date(lambda date: (date.tm_wday + 1) % 7),
    b"dayofmonth": _of_date(lambda date: date.tm_mday),
    b"dayofyear": _of_date(lambda date: date.tm_yday - 1),
    b"monthofyear": _of_date(lambda date: date.tm_mon - 1),
    b"year": _of_date(lambda date: date.tm_year),
    b"geodistance": ExpressionFunction(_distance_m, "vvvv", 2),
    b"exists": ExpressionFunction(lambda value: float(value is not None), "*"),
    b"case": ExpressionFunction(lambda condition, then, otherwise: then if condition else otherwise, "***"),
}
