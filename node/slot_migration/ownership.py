"""Checks who owns slots according to the cluster's map, and whether a migration may start."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeVar

from gossip.core import Core
from gossip.slots import SlotSet
from node.base.errors import CommandError

T = TypeVar("T")


class Cluster(Protocol):
    """What migrations need of the cluster service."""

    core: Core

    def order(self, what: Callable[[Core, int], T], /) -> T: ...


def owned(slots: SlotSet, owner: SlotSet) -> bool:
    """Whether all of `slots` are among those of `owner`."""
    return not slots - owner


def check_can_start(cluster: Cluster) -> None:
    """For both ends of a migration. Raises CommandError."""
    state = cluster.core.state
    if not state.me.is_primary:
        raise CommandError(b"ERR Slot migration can only be used on primary nodes.")
    if state.importing:
        raise CommandError(b"ERR Slots are being manually imported")
    if state.migrating:
        raise CommandError(b"ERR Slots are being manually migrated")
