"""The memory that a value will take on a node, found by loading its DUMP payload with that node's limits.

Neither the payload's length nor MEMORY USAGE elsewhere tells it, since both may be of compressed data.
"""

from __future__ import annotations

from typing import Any

from ctl.execute.fleet import Fleet
from ctl.execute.settings import readable_settings
from ctl.snapshot import Address
from node.base.size_limits import Limits
from node.formats.rdb.errors import RdbError
from node.formats.rdb.value import load_payload

GROWTH_MAX = 100
"""LZF shrinks data to no less than an 88th."""

_ENCODING_DIRECTIVES = (
    "list-max-listpack-size", "list-compress-depth", "hash-max-listpack-entries", "hash-max-listpack-value",
    "set-max-intset-entries", "set-max-listpack-entries", "set-max-listpack-value",
    "zset-max-listpack-entries", "zset-max-listpack-value",
)  # fmt: skip


async def encoding_limits(fleet: Fleet, node: Address) -> Limits:
    """The defaults stand in for settings that the node does not tell."""
    settings = await readable_settings(fleet, node, *_ENCODING_DIRECTIVES)
    fields: dict[str, Any] = {name.replace("-", "_"): int(value) for name, value in settings.items()}
    return Limits(**fields)


def stored_bytes(payload: bytes, limits: Limits) -> int | None:
    """None for a payload that ctl cannot load, such as a module's."""
    try:
        value = load_payload(payload, limits, relaxed=True)
    except RdbError:
        return None
    if isinstance(value, bytes | bytearray):
        return len(value)
    return value.total_bytes() if hasattr(value, "total_bytes") else 0


def is_string(payload: bytes) -> bool:
    return payload.startswith(b"\x00")
