"""Parses the autopilot's TOML file. Every error names its line."""

import re
import tomllib
from collections.abc import Callable, Mapping
from difflib import get_close_matches
from ipaddress import ip_address
from typing import Any

from ctl.autopilot.plan.spec import Spec
from ctl.core.plan.durations import duration_ms
from ctl.errors import UsageError
from ctl.snapshot import Address
from ctl.text import count
from ctl.urls import resembles_url
from node.base.text_files import TextError, text_of

NODES_MAX = 1000
REPLICAS_MAX = 100
WITNESSES_MAX = 7
GRACE_PERIOD_MAX_S = 30 * 86_400
SIZE_MAX_BYTES = 256 * 1024
EXAMPLES = {
    "shards": "3",
    "replicas": "1",
    "nodes": '["10.0.0.1:6379", "shoal.example.com:6379"]',
    "witnesses": '["10.0.2.1:6379"]',
    "grace-period": '"90s"',
    "rebalance": '"load"',
}
OTHER_NAMES = {"primaries": "shards", "masters": "shards", "spares": "nodes", "pool": "nodes"}
_POSITION = re.compile(r" \(at (?:line (\d+), column \d+|end of document)\)$")
_HOST_NAME = re.compile(r"([\w-]{1,63}\.)*(?!\d+\.?$)[\w-]{1,63}\.?", re.ASCII)


class _InvalidError(Exception):
    """A mistake at `key`. `item` is the element of its list that is wrong."""

    def __init__(self, key: str, text: str, hint: str = "", item: object = None) -> None:
        self.key, self.text, self.item = key, text, item
        self.hint = hint or f"For example: {key} = {EXAMPLES[key]}"


def parse_spec(data: bytes, name: str) -> Spec:
    """Parses the contents of the file `name`. Raises UsageError."""

    def error_at(line: int, text: str, hint: str) -> UsageError:
        return UsageError(f"{name}, line {line}: {text}", hint)

    if len(data) > SIZE_MAX_BYTES:
        raise UsageError(f"{name} is too large for an autopilot's file")
    try:
        text = text_of(data)
    except TextError as error:
        raise UsageError(f"{name}, {error}") from None
    lines = text.rstrip("\n").split("\n")
    try:
        values = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        position = _POSITION.search(str(error))
        line = int(position[1]) if position and position[1] else len(lines)
        what = _POSITION.sub("", str(error)).replace("Cannot overwrite a value", "the key is given twice")
        hint = "The file is TOML: key = value, with text in quotes and lists in brackets."
        raise error_at(line, what[0].lower() + what[1:], hint) from None
    if not values:
        raise error_at(1, "the file declares nothing", "For example: shards = 3")
    try:
        return _spec_of(values)
    except _InvalidError as error:
        raise error_at(_line_of(lines, error.key, error.item), error.text, error.hint) from None


def _line_of(lines: list[str], key: str, item: object) -> int:
    """The line that sets `key`, or the last line of its value that has `item`. tomllib keeps no positions."""
    sets_key = re.compile(rf"""[\s\[]*["']?{re.escape(key)}["']?\s*[=.\]]""")
    first = next((index for index, line in enumerate(lines) if sets_key.match(line)), 0)
    found = first
    has_item = re.compile(rf"""(?:^|[\s,\["']){re.escape(str(item))}(?:$|[\s,\]"'])""", re.IGNORECASE)
    for index in range(first + 1, len(lines) if item else 0):
        code = lines[index].partition("#")[0]
        if re.match(r"""\s*["']?[\w-]+["']?\s*=""", code):
            break
        if has_item.search(code):
            found = index
    return found + 1


def _spec_of(values: Mapping[str, object]) -> Spec:
    parsers: dict[str, tuple[str, Callable[[str, object], object]]] = {
        "shards": ("shards", lambda key, value: _integer(key, value, 1, NODES_MAX)),
        "replicas": ("replicas", lambda key, value: _integer(key, value, 0, REPLICAS_MAX)),
        "nodes": ("nodes", _addresses),
        "witnesses": ("witnesses", _addresses),
        "grace-period": ("grace_period_s", _seconds),
        "rebalance": ("rebalance", _measure),
    }
    fields: dict[str, Any] = {}
    for key, value in values.items():
        if key not in parsers:
            raise _unknown(key, value)
        field, parse = parsers[key]
        fields[field] = parse(key, value)
    spec = Spec(**fields, has_empty_pool=fields.get("nodes") == ())
    _check_shape(spec)
    return spec


def _unknown(key: str, value: object) -> _InvalidError:
    if isinstance(value, dict):
        return _InvalidError(key, f"unknown table {key!r}", "The file has only top-level keys.")
    close = get_close_matches(OTHER_NAMES.get(key, key).lower(), EXAMPLES, n=1, cutoff=0.55)
    hint = f"Did you mean {close[0]}?" if close else f"The keys are {', '.join(EXAMPLES)}."
    return _InvalidError(key, f"unknown key {key!r}", hint)


def _integer(key: str, value: object, least: int, most: int) -> int:
    if type(value) is not int or not least <= value <= most:
        raise _InvalidError(key, f"{key} must be a whole number from {least} to {most}")
    return value


def _seconds(key: str, value: object) -> float:
    if isinstance(value, str) and (ms := duration_ms(value)) is not None:
        value = float(ms / 1000)
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= GRACE_PERIOD_MAX_S:
        raise _InvalidError(key, f"{key} must be a duration from 0 to {GRACE_PERIOD_MAX_S} seconds")
    return float(value)


def _measure(key: str, value: object) -> object:
    if value not in ("off", "load", "memory"):
        raise _InvalidError(key, f'{key} must be "off", "load" or "memory"')
    return value


def _addresses(key: str, value: object) -> tuple[Address, ...]:
    found: list[Address] = []
    for item in value if isinstance(value, list) else [value]:
        address = _address(key, item)
        if address in found:
            raise _InvalidError(key, f"{address} is listed twice", "Remove one of them.", item)
        found.append(address)
    return tuple(found)


def _address(key: str, item: object) -> Address:
    if not isinstance(item, str):
        raise _InvalidError(key, f"{key} must be a list of addresses in quotes", item=item)
    if resembles_url(item) or "@" in item:
        hint = "Give the login with --user and --password, or SHOAL_USER and SHOAL_PASSWORD."
        raise _InvalidError(key, f"{key} takes host:port, not URLs", hint, item)
    try:
        address = Address.parse(item)
        if not _HOST_NAME.fullmatch(address.host):
            ip_address(address.host)
    except ValueError:
        raise _InvalidError(key, f"{item!r} is not host:port", item=item) from None
    return address


def _check_shape(spec: Spec) -> None:
    needed = (spec.shards or 1) * (1 + (spec.replicas or 0))
    if needed > NODES_MAX:
        text = f"{spec.shards} shards with {count(spec.replicas or 0, 'replica')} each need {needed:,} nodes"
        raise _InvalidError("shards", text, f"A cluster has at most {NODES_MAX:,}.")
    if len(spec.witnesses) > WITNESSES_MAX:
        raise _InvalidError("witnesses", f"a cluster has at most {WITNESSES_MAX} voters", "One is enough.")
    for witness in spec.witnesses:
        if witness in spec.nodes:
            text = f"{witness} is in both nodes and witnesses"
            raise _InvalidError("witnesses", text, "A witness holds no data.", str(witness))
