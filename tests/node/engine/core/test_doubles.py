"""Numbers as text: the same as Python reads and writes them, laid out as Redis does."""

import ctypes
import math
import random
import struct
from collections.abc import Iterator

import pytest

from node.base.errors import CommandError
from node.engine.core import doubles
from node.registry.args import c_float, finite_float
from node.resp.encode import format_double


def _numbers(rng: random.Random) -> Iterator[float]:
    yield from (0.0, -0.0, 1.5, 1e22, 1e23, 5e-324, 1.7976931348623157e308, math.inf, -math.inf, math.nan)
    for power in range(-1074, 1024):  # what stands around a power of two is the hardest to round
        yield math.ldexp(1.0, power)
        yield math.nextafter(math.ldexp(1.0, power), 0)
    for _ in range(5000):
        yield struct.unpack("d", rng.randbytes(8))[0]
        yield rng.random() * 10 ** rng.randrange(-6, 18)
        yield round(rng.random() * 10 ** rng.randrange(12), rng.randrange(8))


def test_a_number_is_written_in_the_fewest_digits_that_read_back_the_same() -> None:
    for number in _numbers(random.Random(1)):
        text = doubles.text(number)
        assert text == format_double(number), repr(number)
        assert number != number or float(text) == number


def test_text_is_read_as_arguments_are() -> None:
    rng = random.Random(2)
    texts = [
        b"",
        b"1" * 30,
        b"0" * 400 + b"1",
        b"1e400",
        b"1e-400",
        b"1e-320",
        b"+infinity",
        b"1_0",
        b"0x10",
        b" 1",
    ]
    texts += [
        bytes(rng.choices(b"0123456789.-+eExinfINFa _\0", k=rng.randrange(1, 7))) for _ in range(30_000)
    ]
    texts += [repr(rng.random() * 10 ** rng.randrange(-5, 12)).encode() for _ in range(5000)]
    for text in texts:
        try:
            expected = finite_float(text)
        except CommandError:
            expected = None
        found = doubles.parse(text)
        assert found == expected, text
        assert found is None or math.copysign(1, found) == math.copysign(1, expected), text


@pytest.mark.parametrize(
    "text", [b"", b"1e400", b"-1e400", b" 1", b"inf", b"0x1p3", b"1 ", b"nan", b"x", b"1\0x"]
)
def test_a_bound_may_be_out_of_range(text: bytes) -> None:
    reported = text.partition(b"\0")[0].lstrip()
    assert doubles.bound(text) == (c_float(reported) if reported else 0.0)


def test_a_long_text_is_read_as_the_c_library_reads_it() -> None:
    rng, strtod, rest = random.Random(3), ctypes.CDLL(None).strtod, ctypes.c_char_p()
    strtod.restype = ctypes.c_double
    zeros, tie, least_tie = b"0" * 1100, b"9007199254740993", b"%01075d" % 5**1075
    parts = [
        [b"", b"", b"-", b"+", b" \t" * 600, b"0x", b"-0X"],
        [b"", zeros, zeros + tie, tie + zeros, b"7" * 1100, b"aF", b"infinity"],
        [b"", b".", b"." + zeros, b"." + zeros + b"1", b"." + least_tie, b"." + least_tie + zeros + b"1"],
        [b"", b"", b"e", b"e-", b"e-1100", b"E+1100", b"p-4400", b"e" + zeros + b"2", b"e" + b"9" * 30],
        [b"", b"", b"", b" ", b".", b"x", b"\0" + zeros],
    ]
    for _ in range(10_000):
        text = b"".join(map(rng.choice, parts))
        number = strtod(text, ctypes.byref(rest))
        assert repr(doubles.bound(text)) == repr(None if rest.value else number), text
        if rest.value or b"\0" in text or b" " in text or math.isinf(number) != (b"inf" in text):
            assert doubles.parse(text) is None, text
        elif number:
            assert doubles.parse(text) == number, text
