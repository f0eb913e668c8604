"""CLUSTER SETSLOT: sets a slot's state or owner, and propagates that to replicas before it takes effect.

If a primary dies during a migration, the replica that takes over must know the migration's state. The
source's successor keeps answering ASK for the keys that have left, and the target's successor owns the slots
whose migration had finished. So SETSLOT enters the replication stream before anything that follows from it:
keys that arrive or leave, and the reply.

A client that migrates slot by slot sends thousands of SETSLOTs, each after the previous reply. So by default
SETSLOT waits neither for the disk nor for replicas, and is as safe as a write: when the reply leaves, the
change is in nodes.conf and on its way to the replicas, and it survives a process crash. TIMEOUT asks for
more: the change is applied, synced to disk and answered once all replicas have acknowledged it, and refused
if they do not do so in time. Such a change also survives the loss of the machine.

In a shard with a record, confirmed writes depend on its open slots. So every node of the shard syncs each
change. A slot is opened, closed or taken at the moment that the command enters the stream, also in a
transaction, and TIMEOUT then only delays the reply. A tool acts on the source's reply to MIGRATING, and on
the target's to NODE. So those wait as a read does, until every possible successor has the change.

Source: https://valkey.io/commands/cluster-setslot/; error texts are those of Redis 7.2 and Valkey 8.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from gossip.admin_options import SlotAction
from gossip.slots import SlotSet
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.origin import author_of
from node.client.registry import Clients
from node.commands.cluster_access import ClusterAccess
from node.commands.cluster_admin import node_argument, slot_argument
from node.commands.timeouts import deadline_ms
from node.registry.spec import ADMIN, NO_ASYNC_LOADING, STALE, Route, command
from node.replication.service import Replication
from node.resp.encode import OK

if TYPE_CHECKING:
    from gossip.core import Core

_ACTIONS = {action.value.encode(): action for action in SlotAction}
_BAD_ACTION = b"ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"
_FAILING_OVER = b"TRYAGAIN A fail-over is in progress"
_NO_REPLICAS = b"-NOREPLICAS Not enough good replicas to write.\r\n"
_UNCONFIRMED = b"-UNCONFIRMED The slot's state was changed, but not all replicas have acknowledged it\r\n"


@command(
    b"CLUSTER|SETSLOT", arity=-4, group="cluster", since="3.0.0", flags=ADMIN | STALE | NO_ASYNC_LOADING,
    complexity="O(1)", needs=(ClusterAccess, Replication, Clients), route=Route.CLUSTER_ONLY,
)  # fmt: skip
def setslot(
    access: ClusterAccess,
    replication: Replication,
    clients: Clients,
    client: Client,
    argv: list[bytes],
) -> bytes | Block:
    """Starts, completes or abandons the migration of a slot."""
    client, cluster = client, access.cluster
    slot = slot_argument(argv[2])
    access.migrations.check_not_moving(slot)
    order = _order(client, argv)
    if not client.from_primary and _gives_away(cluster.core, slot, order):
        cluster.one_shard.check_may_move()
    if cluster.core.moves and (block := access.migrations.recorded.postpone(client, SlotSet([slot]))):
        return block
    action, node_id = order.action, order.node_id
    if _takes_from_us(cluster.core, slot, order) and (
        held := access.migrations.transactions.hold_removal(client, SlotSet([slot]))
    ):
        return held
    if action is SlotAction.IMPORTING:
        access.migrations.check_may_import(slot)
    from_primary, open_slots = client.from_primary, access.migrations.open_slots
    has_record = cluster.core.record is not None
    informed = None if from_primary or (client.in_unit and not has_record) else open_slots.readers()
    waits = order.waits and not client.in_unit
    is_claim = action is SlotAction.NODE and node_id == cluster.core.state.me.node_id
    waits_first = waits and (not has_record or (action is SlotAction.NODE and not is_claim))
    if informed is not None and replication.primary.offset_held:
        raise CommandError(_FAILING_OVER)
    if action is SlotAction.IMPORTING or is_claim:
        access.migrations.finish_cleanup(slot)

    def propagate_to_replicas() -> None:
        # Orders in quick succession are sent together, at the latest when the core applies their effects.
        with_next = not (order.waits or cluster.core.slots_concluded)
        open_slots.propagate(slot, argv[3 : 4 if action is SlotAction.STABLE else 5], with_next=with_next)

    def carry_out(core: Core, now_ms: int) -> None:
        owner = core.state.owner(slot)
        concerns_shard = core.set_slot(slot, action, node_id, now_ms, told=from_primary, synced=order.waits)
        if is_claim and not from_primary and owner is not None and not owner.myself:
            cluster.audit.moved(SlotSet([slot]), owner.node_id, node_id, author_of(client))
        # If IMPORTING is repeated, the owner may have served the whole slot in between.
        if (concerns_shard or action is SlotAction.IMPORTING) and not is_claim and not from_primary:
            access.migrations.invalidate(SlotSet([slot]))
        if (action is SlotAction.MIGRATING or is_claim) and not from_primary:
            open_slots.hold_reply(client)
        if concerns_shard and has_record:
            cluster.sync_with_turn()
        if concerns_shard and informed is not None and not waits_first:
            propagate_to_replicas()  # before any consequence, such as this node becoming a replica

    if informed is None or not waits:
        cluster.order_slot(slot, carry_out)
        return OK

    def go_on() -> None:
        if waits_first:
            access.migrations.check_not_moving(slot)
            cluster.order_slot(slot, carry_out)

    if waits_first:
        cluster.order(lambda core, _now_ms: core.check_set_slot(slot, action, node_id))
        propagate_to_replicas()
    else:
        cluster.order_slot(slot, carry_out)
    then = partial(_answer, clients, client, go_on)
    count = 0 if has_record and is_claim else len(informed)  # a replica that hangs leaves the record
    forget = replication.when_confirmed(replication.stream.offset, then, count=count)
    return Block(b"wait", order.deadline_ms, lambda: _NO_REPLICAS if waits_first else _UNCONFIRMED, forget)


class _SetSlotRequest(NamedTuple):
    """The action, and the other node's id ("" for STABLE).

    `waits`: whether to wait for the replicas and the disk, until `deadline_ms` (None: no limit).
    """

    action: SlotAction
    node_id: str
    waits: bool
    deadline_ms: int | None


def _order(client: Client, argv: list[bytes]) -> _SetSlotRequest:
    """Parses the arguments of SETSLOT. Raises CommandError."""
    action = _ACTIONS.get(argv[3].upper())
    if action is None:
        raise CommandError(_BAD_ACTION)
    end = 4 if action is SlotAction.STABLE else 5
    if len(argv) not in (end, end + 2):
        raise CommandError(_BAD_ACTION)
    node_id = node_argument(argv[4]) if end > 4 else ""
    if len(argv) == end:
        return _SetSlotRequest(action, node_id, False, None)
    if argv[end].upper() != b"TIMEOUT":
        raise CommandError(_BAD_ACTION)
    return _SetSlotRequest(action, node_id, True, deadline_ms(client, argv[end + 1]))


def _gives_away(core: Core, slot: int, order: _SetSlotRequest) -> bool:
    """Whether the order begins or completes a move of the slot to another node."""
    if order.action is SlotAction.NODE:
        return (owner := core.state.owner(slot)) is not None and owner.node_id != order.node_id
    return order.action is not SlotAction.STABLE


def _takes_from_us(core: Core, slot: int, order: _SetSlotRequest) -> bool:
    if order.action is SlotAction.STABLE:
        return slot in core.state.importing
    return order.action is SlotAction.NODE and order.node_id != core.state.me.node_id


def _answer(clients: Clients, client: Client, carry_out: Callable[[], None]) -> None:
    """Applies the order and replies, once all replicas have acknowledged it."""
    try:
        carry_out()
    except CommandError as refused:
        clients.unblock(client, refused.reply)
        return
    clients.unblock(client, OK)
