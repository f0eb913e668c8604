"""Parses the node lines of CLUSTER NODES and nodes.conf into their fields.

This checks only the syntax, since a reply may come from a server with flags that we do not know.
`gossip.nodes_conf` is stricter with a node's own file. All functions raise ValueError.

Source: the CLUSTER NODES page.
"""

import re
from typing import NamedTuple

from gossip.slots import SLOT_COUNT, SlotSet

_FIXED_FIELDS = 8
_SECRET_AS_HOST = re.compile(r"(\n.{40} [0-9a-f]{40})(?s:.*?)(?=:\d+@\d)")
"""Valkey takes the secret of a Redis 8 node for its address, and prints it with whatever bytes follow."""
_fields = re.compile(r"\S+", re.ASCII).findall  # a name may contain non-ASCII spaces
_open_slot = re.compile(r"\[([0-9]{1,5})-([<>])-([^\]]*)\]").fullmatch
_slot_range = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?").fullmatch


class NodeFields(NamedTuple):
    """The fields of a line, as text. `slots` is the rest of the line, for `parse_slots`."""

    node: str
    address: str
    flags: str
    replica_of: str
    ping_sent: str
    pong_received: str
    config_epoch: str
    link: str
    slots: str


def split_reply(text: str) -> list[NodeFields]:
    """Splits the reply of CLUSTER NODES."""
    lines = []
    for line in filter(None, _SECRET_AS_HOST.sub(r"\1", "\n" + text).splitlines()):
        try:
            lines.append(split_line(line))
        except ValueError:
            raise ValueError(f"not a line of CLUSTER NODES: {line!r}") from None
    return lines


def split_line(line: str) -> NodeFields:
    """Splits one line at ASCII white space."""
    # N nodes report N * N lines, and str.split is much faster. The only printable white space is " ".
    fields = line.split(None, _FIXED_FIELDS) if line.isprintable() else _fields(line)
    if len(fields) < _FIXED_FIELDS:
        raise ValueError(f"expected at least {_FIXED_FIELDS} fields, found {len(fields)}")
    fields[_FIXED_FIELDS:] = [" ".join(fields[_FIXED_FIELDS:])]
    return NodeFields._make(fields)


def parse_slots(
    slot_fields: str, *, allow_repeats: bool = True
) -> tuple[SlotSet, dict[int, str], dict[int, str]]:
    """Parses `0-5460 5462 [77->-id] [78-<-id]` into owned, migrating and importing slots."""
    ranges: list[tuple[int, int]] = []
    migrating: dict[int, str] = {}
    importing: dict[int, str] = {}
    for text in _fields(slot_fields):
        if text.startswith("["):
            opened = _open_slot(text)
            if not opened or int(opened[1]) >= SLOT_COUNT:
                raise ValueError(f"{text!r} is not an open slot")
            towards = migrating if opened[2] == ">" else importing
            towards[int(opened[1])] = opened[3]
        else:
            served = _slot_range(text)
            if not served:
                raise ValueError(f"{text!r} is not a slot or range of slots")
            ranges.append((int(served[1]), int(served[2] or served[1])))
    slots = SlotSet.from_ranges(ranges)
    if not allow_repeats and len(slots) != sum(last - first + 1 for first, last in ranges):
        raise ValueError("a slot is listed twice")
    return slots, migrating, importing
