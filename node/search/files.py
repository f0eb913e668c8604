"""Lets a running node of Shoal 0.7 save its data after this version has replaced its files.

With a search index, such a node imports this module for each snapshot. Without it the node could neither save
nor synchronise a replica, and would lose its writes at the next stop. The arguments are that version's
objects, so this file imports nothing of ours. Vector graphs are left out, and are rebuilt after loading.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

_CATALOG = b"shoal-search"
_BEFORE_KEYS = 1
_BUCKETS = 64


def saved_records(search: Any, writer: Any, when: int, _is_for_redis: bool) -> Iterator[bytes]:
    if when == _BEFORE_KEYS:
        yield writer.aux(_CATALOG, search.open_catalog().dump())


def take_records(search: Any, records: Sequence[Any], _log: object) -> None:
    """Replaces the definitions after a full sync. A node of a cluster keeps the changes that it knows."""
    catalog = search.open_catalog()
    known = catalog.differing_from([0] * _BUCKETS) if search.exchange is not None else []
    catalog.clear()
    for record in records:
        if record.name == _CATALOG:
            catalog.load(record.value)
    catalog.merge(known)
