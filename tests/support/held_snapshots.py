"""Snapshots that stay open until the test ends them."""

from node.persistence.background import Snapshot
from node.persistence.snapshot import Snapshots

HELD_US = "2000000000"
"""A value of rdb-key-save-delay or key-load-delay with which one key outlasts any test."""


def occupy(snapshots: Snapshots, kind: str) -> Snapshot:
    """Keeps other snapshots from starting, until the result is closed."""
    return snapshots.start(kind, snapshots.rdb(with_keys=False))
