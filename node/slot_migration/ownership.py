"""Checks who owns slots according to the cluster's map, and whether a migration may start."""

from typing import TYPE_CHECKING

from gossip.slots import SlotSet
from node.base.errors import CommandError

if TYPE_CHECKING:
    from gossip.member import Member
    from node.cluster.service import Cluster


def owned(slots: SlotSet, owner: SlotSet) -> bool:
    """Whether all of `slots` are among those of `owner`."""
    return not slots - owner


def check_can_start(cluster: Cluster) -> None:
    """Checks that this node may start an export or an import. Raises CommandError."""
    state = cluster.core.state
    if not state.me.is_primary:
        raise CommandError(b"ERR Slot migration can only be used on primary nodes.")
    cluster.one_shard.check_may_move()
    if state.importing:
        raise CommandError(b"ERR Slots are being manually imported")
    if state.migrating:
        raise CommandError(b"ERR Slots are being manually migrated")


def source_of(cluster: Cluster, slots: SlotSet) -> Member:
    """The owner of these slots. Raises CommandError if their migration cannot start."""
    state = cluster.core.state
    if not state.me.is_primary:
        raise CommandError(b"ERR slot migration not allowed on replica.")
    cluster.one_shard.check_may_move()
    if state.importing or state.migrating:
        raise CommandError(b"ERR all slot states must be STABLE to start a slot migration task.")
    source: Member | None = None
    for slot in slots:
        owner = state.owner(slot)
        if owner is None:
            raise CommandError(b"ERR slot has no owner: %d" % slot)
        if source is not None and owner is not source:
            raise CommandError(b"ERR slots belong to different source nodes")
        source = owner
    assert source is not None, "there are slots"
    return source
