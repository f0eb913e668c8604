"""Checks who owns slots according to the cluster's map, and whether a migration may start."""

from __future__ import annotations

from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.cluster.service import Cluster


def owned(slots: SlotSet, owner: SlotSet) -> bool:
    """Whether all of `slots` are among those of `owner`."""
    return not slots - owner


def check_can_start(cluster: Cluster) -> None:
    """Checks that this node may start an export or an import. Raises CommandError."""
    state = cluster.core.state
    if not state.me.is_primary:
        raise CommandError(b"ERR Slot migration can only be used on primary nodes.")
    if state.importing:
        raise CommandError(b"ERR Slots are being manually imported")
    if state.migrating:
        raise CommandError(b"ERR Slots are being manually migrated")
