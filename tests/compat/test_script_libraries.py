"""The libraries of scripts beside those of Redis 8.8, with random values, and with texts that are damaged."""

import random
from collections.abc import Callable

import pytest

Request = tuple[str, list[bytes]]

NUMBERS = [
    "0", "1", "-1", "127", "128", "255", "256", "-32", "-33", "-128", "-129", "65535", "65536", "-32769",
    "2^31", "-2^31", "-2^31-1", "2^32", "2^53", "1e14", "99999999999999", "2^62", "0.1", "-2.5", "1/3",
    "1e-7", "1e100", "123456.789", "1e15",
]  # fmt: skip
TEXTS = [
    "''", "'a'", "'12'", r"'q\"/\\'", r"'\0\1\8\9\10\12\13\31\127\200'", "string.rep('x', 31)",
    "string.rep('y', 32)", r"string.rep('\n', 1500)",
]  # fmt: skip
ODD = ["true", "false", "nil", "cjson.null", "type", "1/0", "{[true] = 1}", "{[20] = 1}", "{[3] = 1}"]
SCALARS = [
    b'"a"', b'""', rb'"b\n\"\\\/"', rb'"\u00e9\u20ac\u0041"', rb'"\ud83d\ude00"', b"true", b"false", b"null",
    b"0", b"-0", b"12", b"-7", b"1.5", b"1e3", b"1234567890123456789",
]  # fmt: skip
DAMAGE = [
    b"{", b"}", b"[", b"]", b",", b":", b" ", b"\n", rb'"\ud83d"', rb'"\ude00"', rb'"\u12"', rb'"\x"',
    b'"\x01\t"', b'"', b"\\", b"\0", b"tru", b"1e", b"-", b"+1", b"0x1F", b"01", b"inf", b"x", *SCALARS,
]  # fmt: skip
FORMATS = [
    "b", "B", "h", "H", "i", "I", "i3", "I5", "i8", "l", "L", "T", "f", "d", "x", "c2", "c0", "s", ">", "<",
    "!4", "!", " ", "q", "i33", "!3",
]  # fmt: skip
BITS = ["tobit", "bnot", "band", "bor", "bxor", "lshift", "rshift", "arshift", "rol", "ror", "bswap", "tohex"]

SHOWN = """
local function shown(value)
  if type(value) == 'number' then return string.format('%.17g', value) end
  if value == cjson.null then return 'null' end
  if type(value) ~= 'table' then return type(value) .. ' ' .. tostring(value) end
  local all = {}
  for key, each in pairs(value) do all[#all + 1] = shown(key) .. '=' .. shown(each) end
  table.sort(all)
  return '{' .. table.concat(all, ',') .. '}'
end
"""
"""Tells values apart that replies would not, whatever the order of their keys."""


def _value(rng: random.Random, depth: int = 0) -> str:
    """As Lua writes it. A map has one key: the order of several is each server's own."""
    kind = rng.randrange(6 if depth < 3 else 4)
    if kind == 4:
        size = rng.choice([0, 1, 2, 17] if depth == 0 else [0, 1, 2])
        return "{" + ", ".join(_value(rng, depth + 1) for _ in range(size)) + "}"
    if kind == 5:
        return f"{{[{rng.choice(TEXTS + NUMBERS[:3])}] = {_value(rng, depth + 1)}}}"
    return rng.choice(ODD if rng.random() < 0.1 else NUMBERS if kind else TEXTS)


def _json(rng: random.Random, depth: int = 0) -> bytes:
    kind = rng.randrange(3 if depth < 3 else 1)
    if not kind:
        return rng.choice(SCALARS)
    values = [_json(rng, depth + 1) for _ in range(rng.randrange(4))]
    if kind == 1:
        return b"[%b]" % b",".join(values)
    return b"{%b}" % b", ".join(b'"k%d":%b' % each for each in enumerate(values))


def _damaged(rng: random.Random, text: bytes) -> bytes:
    at = rng.randrange(len(text) + 1)
    return text[:at] + rng.choice(DAMAGE) + text[at + rng.randrange(3) :]


def _script(text: str, *arguments: bytes) -> Request:
    return "", [b"EVAL", (SHOWN + text).encode(), b"0", *arguments]


def _json_request(rng: random.Random) -> Request:
    if rng.random() < 0.4:
        return _script(f"return cjson.encode({_value(rng)})")
    text = _json(rng)
    return _script("return shown(cjson.decode(ARGV[1]))", _damaged(rng, text) if rng.random() < 0.5 else text)


def _msgpack_request(rng: random.Random) -> Request:
    packed = f"cmsgpack.pack({', '.join(_value(rng) for _ in range(rng.choice([1, 1, 3])))})"
    cut = f"{packed}:sub(1, {rng.choice([-1, -1, -2, 3])})"
    # Redis reads no binary strings, and takes the largest integers for negative ones.
    known = bytes(code for code in range(256) if code not in b"\xc4\xc5\xc6\xcf")
    return rng.choice(
        [
            _script(f"return {packed}"),
            _script(f"return shown({{cmsgpack.unpack({cut})}})"),
            _script(f"return shown({{cmsgpack.unpack_one({cut}, {rng.choice([0, 0, 500000, -1])})}})"),
            _script(f"return shown({{cmsgpack.unpack_limit({cut}, {rng.randrange(3)})}})"),
            _script(
                "return shown({cmsgpack.unpack(ARGV[1])})", bytes(rng.choices(known, k=rng.randrange(12)))
            ),
        ]
    )


def _struct_request(rng: random.Random) -> Request:
    options = rng.choices(FORMATS[:-3] if rng.random() < 0.9 else FORMATS, k=rng.randrange(1, 5))
    text = "".join(options)
    values = [
        rng.choice(TEXTS[:4] if each[0] in "cs" else NUMBERS[:-3]) for each in options if each[0].isalpha()
    ]
    data = bytes(rng.choices(b"\0\1\2\x40\x80\xfe", k=rng.choice([3, 30])))
    return rng.choice(
        [
            _script(f"return struct.pack({', '.join([repr(text), *values])})"),
            _script(f"return shown({{struct.unpack('{text}', ARGV[1], {rng.choice([1, 1, 2, 0])})}})", data),
            _script(f"return struct.size('{text}')"),
        ]
    )


def _bit_request(rng: random.Random) -> Request:
    values = rng.choices([*NUMBERS[:-3], "'7'", "-4", "{}"], k=rng.choice([0, 1, 2, 2, 2, 3]))
    return _script(f"return bit.{rng.choice(BITS)}({', '.join(values)})")


def _argument_request(rng: random.Random) -> Request:
    return _script(f"return redis.call('ECHO', {rng.choice([*NUMBERS, '-0.0', '2^63', '9e18', '1/0'])})")


def _reply_request(rng: random.Random) -> Request:
    field = rng.choice(["ok", "err", "double", "big_number", "map", "set", "other"])
    value = rng.choice([_value(rng), f"{{{field} = {rng.choice([*TEXTS[1:3], '1.5', '{a = true}'])}}}"])
    return _script(f"redis.setresp({rng.choice([2, 3])}) return {{{value}}}")


MAKERS = [_json_request, _msgpack_request, _struct_request, _bit_request, _argument_request, _reply_request]


def _sequences(make: Callable[[random.Random], Request]) -> Callable[[int], list[Request]]:
    def sequence(seed: int) -> list[Request]:
        rng = random.Random(seed)
        return [make(rng) for _ in range(50)]

    return sequence


@pytest.mark.parametrize("make", MAKERS)
def test_both_servers_answer_alike(pair, make):
    pair.check_sequences(_sequences(make), range(20))


@pytest.mark.slow
@pytest.mark.parametrize("make", MAKERS)
def test_both_servers_answer_alike_for_long(pair, make):
    pair.check_sequences(_sequences(make), range(20, 1000))
