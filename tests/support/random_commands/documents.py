"""Paths and values for the JSON commands. Documents have the same few members, so that most paths match."""

from json_model import random_path, random_value, text_of
from random_commands.values import Source, Values, either, one_of

_BAD_PATHS = ("", "$.", "$[", "$..", "$[?(@ >)]", "$.l[99999999999999999999]", "$.x.y.z", b"$.\xff")
_BAD_TEXTS = ("", "{", "[1,]", "1e999", "nul", '"\\ud800"', b'"\xff"', "[" * 127 + "]" * 127, "[" * 200)


def _any_value(values: Values) -> bytes:
    return text_of(random_value(values.rng, 2)).encode()


def _document(values: Values) -> bytes:
    inner = {"n": 1.5, "l": [random_value(values.rng, 2)], "a": random_value(values.rng, 1)}
    return text_of({"n": 1, "s": "a", "b": True, "l": [1, 2, [3]], "a": inner}).encode()


def _path_to(*names: str) -> Source:
    usual = one_of(
        *(start + name for name in names for start in ("$.", "$..", ".", "$.a.")), edges=_BAD_PATHS
    )
    return either(usual, usual, usual, lambda values: random_path(values.rng, None)[0].encode())


def _set_path(values: Values) -> bytes:
    return b"$" if values.random() < 0.4 else _ANY_PATH(values)


_ANY_PATH = _path_to(*"nsblac", "l[0]", "l[-1]", "*")
_VALUE = either(_any_value, one_of(1, 2.5, "null", '"a"', "[]", '{"a":null}', edges=_BAD_TEXTS))

SOURCES: list[tuple[str, str, Source]] = [
    ("json.set json.mset json.merge", "path", _set_path),
    ("json.set json.mset json.merge", "value", either(_document, _document, _VALUE)),
    ("json.num*", "path", _path_to("n", "l[*]")),
    ("json.num*", "value", one_of(1, 2, -1, 0.1, 1000, edges=(2**63 - 1, 1e308, '"1"', "x", "inf"))),
    ("json.str*", "path", _path_to("s")),
    ("json.strappend", "value", one_of('"b"', '"é\\n"', f'"{"c" * 300}"', edges=(1, *_BAD_TEXTS))),
    ("json.toggle", "path", _path_to("b")),
    ("json.arr*", "path", _path_to("l")),
    ("json.*", "path", _ANY_PATH),
    ("json.*", "value", _VALUE),
]
