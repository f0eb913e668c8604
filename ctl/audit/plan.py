"""Merges the nodes' audit logs into one.

Every node has each change of a user or directive, and every primary records its part of a flush that came
through a proxy port. So equal entries of different nodes are one change, if their times are close.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

SAME_CHANGE_MS = 10_000
"""Allows for a slow shard, and for clocks that differ."""


class AuditedChange(NamedTuple):
    """`time_ms` is Unix time; `nodes` names those that have recorded the change."""

    time_ms: int
    kind: str
    author: str
    change: str
    nodes: list[str]


def merged(entries: Iterable[AuditedChange]) -> list[AuditedChange]:
    """Each change once, the oldest first. Each of the `entries` is of one node."""
    changes: list[AuditedChange] = []
    alike = defaultdict[tuple[str, str], list[AuditedChange]](list)
    for entry in sorted(entries):
        earlier, [node] = alike[entry.author, entry.change], entry.nodes
        since_ms = entry.time_ms - SAME_CHANGE_MS
        if same := next(
            (each for each in earlier if each.time_ms >= since_ms and node not in each.nodes), None
        ):
            same.nodes.append(node)
        else:
            earlier.append(entry._replace(nodes=[node]))
            changes.append(earlier[-1])
    return changes
