"""Carries out repairs. The main one gives slots an owner, moves all their keys there, and closes them.

It works from the nodes' current state, in this order:

    1  slots that another node owns are moved forward (`slot_move.KeyMover`), once their colliding keys are
       resolved;
    2  unowned slots are claimed by the new owner, with a new config epoch so that all nodes accept it;
    3  keys on other primaries are sent to the owner. Such a node imports the slot meanwhile, because it
       would otherwise refuse MIGRATE and reads in a foreign slot. Clients are not affected, since nothing
       redirects them there;
    4  the slot is made stable wherever it is open, the owner saves, and all nodes must agree.

If a key is on both sides with the same value, the copy that clients use survives, since they may change it
at any moment. If the values differ, `keep` decides; without a decision the key stays on both sides. A key
that a client creates on the owner meanwhile is never overwritten: MIGRATE without REPLACE refuses it.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ctl.changes.execute.journal.context import ChangeContext, addresses, primary_addresses
from ctl.changes.plan.only_copy import may_have_data_file
from ctl.core.execute.connect.fleet import Command
from ctl.core.execute.keys.eviction_watch import EvictionWatch
from ctl.core.execute.read.databases import filled_databases, require_databases
from ctl.core.execute.read.gather import refused
from ctl.core.execute.read.hidden_keys import count_hidden, find_hidden
from ctl.core.execute.read.inspection import inspection_of
from ctl.core.execute.read.key_counts import count_keys_in
from ctl.core.execute.runner import run
from ctl.core.plan.bus_contact import ANNOUNCE_IP
from ctl.core.plan.steps import Await, Plan, Stage
from ctl.errors import CtlError, UnreachableError
from ctl.health.plan.findings.slots import open_anywhere
from ctl.membership.plan.create import meet_command
from ctl.repair.plan.addresses import introductions, may_be_copy, plan_rejoin
from ctl.repair.plan.fix import DuplicateKey
from ctl.repair.plan.repairs import AssignSlots, BumpEpoch, Keep, Meet, Rejoin, Repair
from ctl.slots.execute.duplicate_keys import asking, compare, keys_of, keys_on_both
from ctl.slots.execute.receivers import relies_on_snapshots, save_receiver
from ctl.slots.execute.slot_move import (
    CALL_TIMEOUT_S,
    MIGRATE_TIMEOUT_MS,
    KeyMover,
    MoveRoute,
    agreed,
    auth_args,
    failed_migrate,
    groups,
    of_database,
    route_between,
)
from ctl.slots.execute.targets import require_no_other_keys
from ctl.snapshot import Address, ClusterSnapshot, Member, NodeView
from gossip.slots import SlotSet
from node.resp.client import LinkError, ReplyError

KEYS_AT_ONCE = 500
ADD_AT_ONCE = 1000
_SETTLE_FIRST = "Settle them first: run `ctl cluster fix` again, with --keep if they have two values."


DbKey = tuple[int, bytes]
"""A database number and a key."""


@dataclass(frozen=True, slots=True)
class ReachableMember:
    """A member with the view that it has just given."""

    member: Member
    view: NodeView

    @property
    def name(self) -> str:
        return self.member.name


async def run_repair(context: ChangeContext, step: Repair) -> None:
    """Carries out one repair.

    Raises CtlError, UnreachableError. Running it again finishes an interrupted repair.
    """
    mender = Repairer(context)
    try:
        match step:
            case AssignSlots():
                await mender.settle(step)
            case BumpEpoch():
                await mender.bump(step)
            case Meet():
                await mender.introduce(step)
            case Rejoin():
                await mender.rejoin(step)
    except LinkError as error:
        raise UnreachableError(str(error), "Run `ctl cluster fix` again when the node answers.") from error


class Repairer:
    """Carries out repairs. Raises CtlError, LinkError."""

    def __init__(self, context: ChangeContext) -> None:
        self._context = context
        self._fleet = context.fleet
        self._watch = None if context.ignore_maxmemory else EvictionWatch(context.fleet)
        self._compared: set[DbKey] = set()
        self._forwarded = SlotSet()
        self._moves_saved_keys = False

    async def bump(self, step: BumpEpoch) -> None:
        snapshot = await self._context.look()
        node = self._answering(snapshot, step.node)
        self._context.check_lock()
        await self._call(node.view.address, "CLUSTER", "BUMPEPOCH")
        # Open slots are settled by a later step. Until then, a node that imports one ignores claims to it.
        owners = dict.fromkeys(node.view.myself.slots - SlotSet(open_anywhere(snapshot)), step.node)
        await agreed(self._fleet, addresses(snapshot), owners, self._context.say)

    async def introduce(self, step: Meet) -> None:
        """Introduces the two nodes, and returns once the node has a link to the other."""
        snapshot = await self._context.look()
        node, other = self._answering(snapshot, step.node), self._answering(snapshot, step.other)
        for each in (node, other):
            if may_be_copy(snapshot, each.view):
                raise CtlError(f"{each.name} may be a copy of a running node, and is not introduced")
        self._context.check_lock()
        await self._call(node.view.address, *meet_command(other.view))

        def unmet(seen: ClusterSnapshot) -> str | None:
            linked = {line.node_id for view in seen.views for line in view.others if line.link_up}
            return None if step.other in linked else f"{node.name} has no link to {other.name}"

        wait = Await(f"{node.name} knows {other.name}", (node.view.address,), unmet)
        plan = Plan("introduce", (Stage(wait.title, (wait,)),))
        await run(plan, self._fleet, lambda _: None, timeout_s=self._context.timeout_s)

    async def rejoin(self, step: Rejoin) -> None:
        """Makes the new addresses known, in several rounds if one reveals where another node is."""
        sent: set[tuple[str, str]] = set()
        while True:
            looked = await inspection_of(self._fleet, await self._context.look(), count_keys=False)
            meets = [meet for meet in introductions(looked) if not set(meet.ids).isdisjoint(step.nodes)]
            if not meets:
                return
            if sent.issuperset(meet.ids for meet in meets):
                target = meets[0].target
                raise CtlError(
                    f"the nodes still disagree on the address of {target.address}",
                    f"Check its {ANNOUNCE_IP}; behind NAT it needs one.",
                )
            sent.update(meet.ids for meet in meets)
            self._context.check_lock()
            await run(plan_rejoin(meets), self._fleet, lambda _: None, timeout_s=self._context.timeout_s)

    def _answering(self, snapshot: ClusterSnapshot, node: str) -> ReachableMember:
        member = snapshot.member(node)
        if member is None or member.view is None:
            raise UnreachableError(f"{self._context.roster.name(node)} does not answer")
        return ReachableMember(member, member.view)

    async def settle(self, step: AssignSlots) -> None:
        snapshot = await self._context.look()
        owner = snapshot.member(step.owner)
        if owner is None or owner.view is None or not owner.is_primary:
            raise UnreachableError(f"{self._context.roster.name(step.owner)} is not a reachable primary")
        waiting = SlotSet()
        for member in snapshot.primaries:
            held = member.line.slots & step.slots - owner.line.slots
            if member != owner and held:
                self._forwarded |= held
                waiting |= await self._forward(snapshot, member, owner, held, step.keep)
        await self._claim(owner, step.slots - snapshot.covered)
        # A node migrates no keys of a slot without an owner, and ignores claims once it imports the slot.
        if claimed := step.slots - snapshot.covered - SlotSet(open_anywhere(snapshot)):
            owners = dict.fromkeys(claimed, step.owner)
            await agreed(self._fleet, addresses(snapshot), owners, self._context.say)
        slots = step.slots - waiting
        snapshot = await self._context.look()
        for member in snapshot.primaries:
            if member.node_id != step.owner and member.view is not None:
                slots -= await self._sweep(snapshot, member, owner, slots, step.keep)
        await self._close(snapshot, slots)
        if self._moves_saved_keys and await relies_on_snapshots(self._context, owner.view):
            await save_receiver(self._context, owner.view, is_required=False)
        await agreed(self._fleet, addresses(snapshot), dict.fromkeys(slots, step.owner), self._context.say)

    async def _forward(
        self, snapshot: ClusterSnapshot, source: Member, target: Member, slots: SlotSet, keep: Keep
    ) -> SlotSet:
        """Finishes moves to the target. Returns the slots that wait for a decision about a key."""
        if source.view is None:
            raise UnreachableError(f"{source.name} does not answer: {source.reason}")
        await require_no_other_keys(self._fleet, source, slots, _SETTLE_FIRST)
        route = route_between(snapshot, source.node_id, target.node_id)
        await require_databases(self._fleet, route.source, route.target)
        self._moves_saved_keys |= may_have_data_file(source.view.info)
        mover = KeyMover(
            self._fleet,
            primary_addresses(snapshot),
            self._context.credentials,
            check_lock=self._context.check_lock,
            watch=self._watch,
        )
        waiting = SlotSet()
        for group in groups(slots):
            ready = []
            for slot in group:
                # The target's copy can be read and replaced only while it imports the slot.
                await self._setslot(route.target, slot, "IMPORTING", source.node_id)
                # Clients must be redirected for the keys that leave the source.
                await self._setslot(route.source, slot, "MIGRATING", target.node_id)
                if await self._reconcile(route, slot, keep, served="source"):
                    waiting |= SlotSet([slot])
                else:
                    ready.append(slot)
            if ready:
                await mover.move(route, ready)
        return waiting

    async def _claim(self, owner: Member, slots: SlotSet) -> None:
        """Claims `slots` by ADDSLOTS, or SETSLOT if the owner knows another owner; then bumps its epoch."""
        if not slots:
            return
        assert owner.view is not None
        address = owner.view.address
        known = SlotSet()
        for owned in owner.view.owners().values():
            known |= owned
        self._context.check_lock()
        free = list(slots - known)
        for start in range(0, len(free), ADD_AT_ONCE):
            await self._call(address, "CLUSTER", "ADDSLOTS", *free[start : start + ADD_AT_ONCE])
        for slot in slots & known:
            await self._setslot(address, slot, "NODE", owner.node_id)
        await self._call(address, "CLUSTER", "BUMPEPOCH")

    async def _sweep(
        self, snapshot: ClusterSnapshot, holder: Member, owner: Member, slots: SlotSet, keep: Keep
    ) -> SlotSet:
        """Moves the holder's keys in `slots` to the owner. Returns the open slots in which keys must stay."""
        assert holder.view is not None
        assert owner.view is not None
        address = holder.view.address
        counts = await count_keys_in(self._fleet, address, slots) or {}
        held = [slot for slot, number in counts.items() if number]
        if await count_hidden(self._fleet, holder.view):
            self._context.check_lock()
            closed = slots - SlotSet([*held, *holder.line.importing, *holder.line.migrating])
            held += await find_hidden(self._fleet, address, closed, owner.node_id)
        if not held:
            return SlotSet()
        route = route_between(snapshot, holder.node_id, owner.node_id)
        await require_databases(self._fleet, route.source, route.target)
        self._moves_saved_keys |= may_have_data_file(holder.view.info)
        waiting = SlotSet()
        for slot in held:
            was_open = slot in holder.line.importing
            # The source of a move is the former owner, so a third copy needs a decision of its own.
            choice: Keep = "" if keep == "source" and slot in self._forwarded else keep
            await self._setslot(address, slot, "IMPORTING", owner.node_id)
            try:
                undecided = await self._reconcile(route, slot, choice, served="target")
                left = await self._send_all(route, slot, choice, undecided)
            except CtlError:
                if not was_open:  # or the next repair would take it for a move to the holder
                    await self._setslot(address, slot, "STABLE")
                raise
            if left and was_open:
                waiting |= SlotSet([slot])
            else:
                await self._setslot(address, slot, "STABLE")
        return waiting

    async def _reconcile(self, route: MoveRoute, slot: int, keep: Keep, *, served: Keep) -> list[DbKey]:
        """Reduces each key of `slot` that is on both sides to one copy; returns the undecided keys.

        `served` is the side whose copy clients use.
        """
        left = []
        for db, key in await keys_on_both(self._fleet, route.source, route.target, slot):
            nodes = {route.source_id: route.source, route.target_id: route.target}
            found = await compare(self._fleet, slot, key, nodes, db=db)
            if not await self._keep_only(route, db, key, self._survivor(route, found, keep, served)):
                left.append((db, key))
        return left

    async def _keep_only(self, route: MoveRoute, db: int, key: bytes, survivor: Keep) -> bool:
        """Leaves the surviving copy on the target; False if there is no decision."""
        match survivor:
            case "source":
                await self._migrate(route, db, [key], "REPLACE")
            case "target":
                self._context.check_lock()
                [reply] = await asking(self._fleet, route.source, [("DEL", key)], db=db)
                if isinstance(reply, ReplyError):
                    raise refused(route.source, "DEL", reply)
            case _:
                self._context.say(
                    f"key {key!r}{of_database(db)} stays on {route.source} and on {route.target}"
                )
                return False
        return True

    def _survivor(self, route: MoveRoute, found: DuplicateKey, keep: Keep, served: Keep) -> Keep:
        if (found.db, found.key) in self._compared:
            found = replace(found, doubt="ctl has just used it to settle a third copy")
        self._compared.add((found.db, found.key))
        if found.same:
            return served
        if keep != "newer":
            return keep
        if found.doubt:
            self._context.note_once(f"Both copies of a key stay: {found.doubt}.")
        if found.used_last is None:
            return ""
        return "source" if found.used_last == route.source_id else "target"

    async def _send_all(self, route: MoveRoute, slot: int, keep: Keep, undecided: list[DbKey]) -> set[DbKey]:
        """Migrates the keys of `slot` to its owner, except the `undecided`; returns all keys that stay."""
        left = set(undecided)
        survivor: Keep = "target" if keep in ("target", "newer") else ""  # of a key that was just created
        for db in await filled_databases(self._fleet, route.source):
            while True:
                listed = await keys_of(self._fleet, route.source, slot, KEYS_AT_ONCE + len(left), db=db)
                keys = [key for key in listed if (db, key) not in left]
                if not keys:
                    break
                if await self._migrate(route, db, keys):
                    continue
                for key in keys:
                    is_sent = await self._migrate(route, db, [key])
                    if not is_sent and not await self._keep_only(route, db, key, survivor):
                        left.add((db, key))
        return left

    async def _migrate(self, route: MoveRoute, db: int, keys: Sequence[bytes], *options: str) -> bool:
        """Moves keys of one slot. False if the target has refused a key because it exists there."""
        if self._watch:
            await self._watch.check(route.target)
        self._context.check_lock()
        where = (route.reach.host, route.reach.port, "", db, MIGRATE_TIMEOUT_MS)
        args: Command = ("MIGRATE", *where, *options, *auth_args(self._context.credentials), "KEYS", *keys)
        try:
            await self._fleet.call(route.source, *args, timeout_s=CALL_TIMEOUT_S, db=db)
        except ReplyError as error:
            if "BUSYKEY" in error.text:
                return False
            raise await failed_migrate(self._context.fleet, route, error) from error
        if self._watch:
            await self._watch.check(route.target)
        return True

    async def _close(self, snapshot: ClusterSnapshot, slots: SlotSet) -> None:
        for view in snapshot.views:
            if view.myself.is_primary:
                for slot in SlotSet([*view.myself.migrating, *view.myself.importing]) & slots:
                    await self._setslot(view.address, slot, "STABLE")

    async def _setslot(self, address: Address, slot: int, *args: str) -> None:
        self._context.check_lock()
        await self._call(address, "CLUSTER", "SETSLOT", slot, *args)

    async def _call(self, address: Address, *args: str | int) -> None:
        try:
            await self._fleet.call(address, *args)
        except ReplyError as error:
            raise refused(address, " ".join(map(str, args[:4])), error) from error
