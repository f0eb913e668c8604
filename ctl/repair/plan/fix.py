"""Which repairs a cluster needs, and which decisions are left to the operator.

A repair never guesses. It follows what the nodes themselves report. If that allows two answers, the operator
decides with an option:

    open slots       The move is finished if both ends have the slot open for each other, or the target
                     already has keys of it. The slot is closed if nothing has moved. If an interrupted move
                     left the slot without an owner, the importing node gets it.
    foreign keys     Moved to the slot's owner, if it lacks them.
    two copies       Both copies of a key stay, unless they are equal or --keep says which one survives.
    uncovered slots  Assigned only with --cover-uncovered: to the node that holds most of their keys, else to
                     the primary with the fewest slots.
    disputed slots   The claim with the higher epoch wins, as it would anyway, provided that the loser holds
                     no keys of them: redis-server would delete those.
    dead nodes       Forgotten only if named by --forget. A named voter is replaced first.
    epochs           Colliding epochs are made distinct. Nodes that do not know each other are introduced, and
                     a node whose address has changed is introduced again. A copy of a live node never is.
    handovers        Between durable shards they are only reported, since the records decide them.
    import mode      Only reported, since another tool's import may rely on it.

Everything else that `check` finds (drift, lag, placement) has no single right answer and is not touched.
But a cluster that is down is always reported, even if there is no repair for it.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from ctl.changes.plan.change import Change, Leave, Move, Roster, Step
from ctl.core.plan.steps import PlanError
from ctl.health.plan.check import check
from ctl.health.plan.findings.copies import ADOPT
from ctl.health.plan.findings.finding import NO_SLOTS, Finding, count, names
from ctl.health.plan.findings.imports import import_mode
from ctl.health.plan.findings.nodes import strangers
from ctl.health.plan.findings.slots import (
    colliding,
    differing,
    lone_node_advice,
    open_anywhere,
    strays,
    undecided_handovers,
)
from ctl.inspection import Inspection
from ctl.repair.plan.addresses import may_be_copy, rejoin_step
from ctl.repair.plan.repairs import AssignSlots, BumpEpoch, Keep, Meet
from ctl.roles.plan.failover import best_replica, failover_name, find_one
from ctl.roles.plan.records import promotion_advice, stranded_replica
from ctl.roles.plan.voters import before_leaving, is_gone, voter_risks
from ctl.slots.plan.open_moves import unsent_slots
from ctl.snapshot import ClusterSnapshot, Member, owners
from ctl.text import slots_named
from gossip.slots import SlotSet

TTL_TOLERANCE_MS = 2000
DOWN = "state-fail"
_CAUSES = ("copy", "moved", "bus-link")
"""The findings that may explain why a cluster is down."""
_FOREIGN_KEYS = "other nodes hold keys in them"
_HIDDEN_KEYS = "Redis hides keys on other nodes, which may be in them"


@dataclass(frozen=True, slots=True)
class FixOptions:
    """What the operator allows. `forget` are node names as `find_one` takes them.

    `has_run` says that repairs with these options have just been made.
    """

    cover_uncovered: bool = False
    keep: Keep = ""
    forget: tuple[str, ...] = ()
    has_run: bool = False
    ignore_maxmemory: bool = False


@dataclass(frozen=True, slots=True)
class KeyVersion:
    """One node's copy of a key. A field is None if it could not be read (the slot is closed on that node)."""

    node: str
    kind: str | None = None
    digest: str | None = None
    size_bytes: int | None = None
    ttl_ms: int | None = None
    idle_s: int | None = None


def same(one: KeyVersion, other: KeyVersion) -> bool:
    """Whether two copies are known to be equal. TTLs are read at different times, so may differ slightly."""
    if one.digest is None or one.digest != other.digest or (one.ttl_ms is None) != (other.ttl_ms is None):
        return False
    return abs((one.ttl_ms or 0) - (other.ttl_ms or 0)) <= TTL_TOLERANCE_MS


@dataclass(frozen=True, slots=True)
class DuplicateKey:
    """A key that several nodes hold. `doubt` says why idle times do not show which copy was used last."""

    slot: int
    key: bytes
    copies: tuple[KeyVersion, ...]
    db: int = 0
    doubt: str = ""

    @property
    def used_last(self) -> str | None:
        """The node whose copy was used last, if that is known."""
        if self.doubt or any(copy.idle_s is None for copy in self.copies):
            return None
        return min(self.copies, key=lambda copy: copy.idle_s or 0).node

    @property
    def same(self) -> bool:
        """Whether all copies are known to be equal."""
        return all(same(self.copies[0], other) for other in self.copies[1:])


@dataclass(frozen=True, slots=True)
class UnfixedProblem:
    """A problem that is not repaired: its `code` as in findings, the reason, and what would repair it."""

    code: str
    text: str
    action: str
    slots: SlotSet = NO_SLOTS


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The change with all possible repairs, the remaining problems, and the keys that are on two nodes."""

    change: Change
    left: tuple[UnfixedProblem, ...]
    collisions: tuple[DuplicateKey, ...]

    def without(self, refused: Mapping[Step, UnfixedProblem]) -> Diagnosis:
        steps = tuple(step for step in self.change.steps if step not in refused)
        change = replace(self.change, title=_title(steps), steps=steps)
        return replace(self, change=change, left=(*self.left, *refused.values()))


@dataclass(frozen=True, slots=True)
class _Verdict:
    """The owner that an open slot should get, or the reason why ctl cannot decide."""

    owner: Member | None
    reason: str


def plan_fix(inspection: Inspection, collisions: Sequence[DuplicateKey], wishes: FixOptions) -> Diagnosis:
    """The repairs for an inspected cluster. Raises PlanError if --forget names a node that must stay."""
    return _Planner(inspection, collisions, wishes).plan()


def moves_of(inspection: Inspection, step: AssignSlots) -> list[Move]:
    """The slots whose keys the step moves, by the node that holds them."""
    others = (m for m in inspection.snapshot.primaries if m.reachable and m.node_id != step.owner)
    held = {m.node_id: SlotSet(filter(inspection.facts_of(m).keys_of, step.slots)) for m in others}
    return [Move(holder, step.owner, slots) for holder, slots in held.items() if slots]


def hidden_moves(inspection: Inspection, step: AssignSlots) -> list[Move]:
    """The hidden keys that the step may move. Their slots are unknown, so all of them count."""
    return [
        Move(member.node_id, step.owner, SlotSet(), keys)
        for member in inspection.snapshot.primaries
        if member.node_id != step.owner
        and (keys := inspection.facts_of(member).hidden_keys)
        and step.slots - member.line.slots - SlotSet(member.line.importing)
    ]


def handovers(snapshot: ClusterSnapshot, steps: Sequence[AssignSlots]) -> list[Move]:
    """The slots that the steps take from their owners, except from one that an earlier step gives others."""
    moves, takers = list[Move](), set[str]()
    for step in steps:
        for member in snapshot.slot_owners:
            if member.node_id == step.owner:
                takers.add(step.owner)
            elif member.node_id not in takers and (slots := member.line.slots & step.slots):
                moves.append(Move(member.node_id, step.owner, slots))
    return moves


def require_same_owners(change: Change, snapshot: ClusterSnapshot) -> None:
    """Raises PlanError if a repair would take slots from a node that has gained them since the plan.

    Only the nodes' own claims count. The rest of a broken cluster's map may vary from one look to the next.
    """
    steps = [step for step in change.steps if isinstance(step, AssignSlots)]
    for member in (each for each in snapshot.slot_owners if each.reachable):
        seat = change.roster.seat(member.node_id)
        gained = member.line.slots - (seat.slots if seat else NO_SLOTS)
        if any(step.owner != member.node_id and step.slots & gained for step in steps):
            raise PlanError(
                f"{member.name} has taken over {slots_named(gained)} since the plan was made",
                "Nothing was done. Run `ctl cluster fix` again.",
            )


def dead_member(snapshot: ClusterSnapshot, name: str) -> Member:
    """The member to forget. Raises PlanError if it or one of its replicas may still run."""
    member = find_one(snapshot, name)
    if member.reachable:
        displaced = [each for each in snapshot.members if each.address in (None, member.address)]
        old_ids = " or ".join(each.node_id[:8] for each in displaced if not each.reachable)
        raise PlanError(
            f"{member.name} answers, and a live node cannot be forgotten",
            f"If you mean a node that had this address before, give its ID: {old_ids}."
            if old_ids
            else f"`ctl cluster remove-node {member.name}` moves its slots away first.",
        )
    if any(each.reachable for each in snapshot.replicas_of(member.node_id)):
        best = best_replica(snapshot, member)
        raise PlanError(
            f"{member.name} has a replica with its data, {best.name}",
            f"First: ctl cluster failover {failover_name(snapshot, member)} --force",
        )
    if not is_gone(snapshot, member):
        raise PlanError(
            f"other nodes still reach {member.name}, and a live node cannot be forgotten",
            f"Stop it, or wait until they have lost it. For ctl: {member.reason}.",
        )
    for replica in snapshot.replicas_of(member.node_id):
        if not is_gone(snapshot, replica):
            raise PlanError(
                f"{member.name} has a replica that other nodes still reach, {replica.name}",
                f"Promote it once it answers, or stop it to give up its keys. For ctl: {replica.reason}.",
            )
    return member


class _Planner:
    def __init__(
        self, inspection: Inspection, collisions: Sequence[DuplicateKey], wishes: FixOptions
    ) -> None:
        self._inspection = inspection
        self._snapshot = inspection.snapshot
        self._collisions = collisions
        self._wishes = wishes
        self._left: list[UnfixedProblem] = []
        self._forgotten = [dead_member(self._snapshot, name) for name in wishes.forget]

    def plan(self) -> Diagnosis:
        steps: list[Step] = [*before_leaving(self._snapshot, [member.node_id for member in self._forgotten])]
        steps += [Leave(member.node_id, member.address) for member in self._forgotten]
        steps += self._introductions()
        steps += self._bumps()
        settles = self._ordered([*self._open(), *self._uncovered(), *self._foreign(), *self._hidden()])
        for member in self._snapshot.slot_owners:
            if not (member.reachable or member in self._forgotten) and member.node_id in owners(
                self._snapshot
            ):
                text = f"the primary {member.name} does not answer"
                self._leave("unreachable", text, "`ctl cluster check` has the remedy.", member.line.slots)
        for finding in (*undecided_handovers(self._inspection), *import_mode(self._inspection)):
            self._leave(finding.code, finding.text, finding.action, finding.slots)
        if not (steps or settles):
            self._report_outage()
        change = Change(
            "fix",
            _title([*steps, *settles]),
            Roster.of(self._snapshot),
            (*steps, *settles),
            (*self._risks(settles), *voter_risks(self._snapshot, steps)),
        )
        return Diagnosis(change, tuple(self._left), tuple(self._collisions))

    def _report_outage(self) -> None:
        """Records an outage and its causes as unfixed. A repair cannot be expected to add replicas."""
        findings = check(self._inspection)
        codes = {DOWN, "copy"} if self._wishes.has_run else {DOWN, "copy", "writes-refused"}
        outages = [each for each in findings if each.code in codes or (each.code == "failed" and each.slots)]
        if not outages and (alone := [*filter(self._is_cut_off, self._snapshot.slot_owners)]):
            text = f"{names(alone, 'hears')} no other node on the cluster bus"
            outages = [Finding("error", "bus-link", text, "", action="`ctl cluster check` has the details.")]
        causes = [each for each in findings if each.code in _CAUSES] if outages else []
        for finding in causes if self._left else (*causes, *outages):
            self._leave(finding.code, finding.text, finding.action, finding.slots)

    def _is_cut_off(self, member: Member) -> bool:
        """Whether it hears no other node. Just after a start, Redis and Valkey report `ok` even so."""
        view = member.view
        return view is not None and len(self._snapshot.views) > 1 and not any(map(view.hears, view.others))

    # nodes

    def _introductions(self) -> list[Step]:
        """The steps that introduce strangers: one per pair of nodes, since a handshake is mutual."""
        gone = {member.node_id for member in self._forgotten}
        pairs: dict[frozenset[str], Meet] = {}
        for view in self._snapshot.views:
            for member in strangers(self._snapshot, view):
                if member.node_id in gone:
                    continue
                if member.view:
                    if copies := [each for each in (view, member.view) if may_be_copy(self._snapshot, each)]:
                        text = f"{copies[0].address} may be a copy of a running node, and is not introduced"
                        self._leave("copy", text, ADOPT)
                        continue
                    pair = frozenset((view.myself.node_id, member.node_id))
                    pairs.setdefault(pair, Meet(view.myself.node_id, member.node_id))
                else:
                    self._leave(
                        "stranger",
                        f"{view.address} does not know {member.name}, which does not answer",
                        f"Restart {member.name}, or --forget {member.name}",
                    )
        rejoin = rejoin_step(self._inspection)
        return [*([rejoin] if rejoin else []), *pairs.values()]

    def _bumps(self) -> list[Step]:
        bumps: dict[str, BumpEpoch] = {}
        for members in colliding(self._inspection):
            for member in members[1:]:
                if member.reachable:
                    reason = f"it shares epoch {member.line.config_epoch} with {members[0].name}"
                    bumps[member.node_id] = BumpEpoch(member.node_id, reason)
        for member, slots in self._unheard_claims().items():
            reason = f"other nodes reject its claim to {slots_named(slots)}"
            bumps.setdefault(member.node_id, BumpEpoch(member.node_id, reason))
        return list(bumps.values())

    def _unheard_claims(self) -> dict[Member, SlotSet]:
        """Reachable owners whose claims some view does not accept, with the slots concerned."""
        inspection, found = self._inspection, dict[Member, SlotSet]()
        truth = {
            member.node_id: member.line.slots - inspection.contested for member in self._snapshot.slot_owners
        }
        for slot in inspection.contested - inspection.undecided:
            owner = inspection.owner(slot)
            assert owner is not None
            if not self._disputed(slot, inspection.owners[slot]):
                truth[owner.node_id] |= SlotSet([slot])
        handled = SlotSet()
        for slots in truth.values():
            handled |= slots
        for view in self._snapshot.views:
            wrong = differing(truth, view.owners()) & (handled - inspection.undecided)
            # A node cannot accept the claim of a node it does not know; a separate repair introduces them.
            known = {line.node_id for line in view.lines}
            for node_id, slots in truth.items():
                member = self._snapshot.member(node_id) if node_id in known else None
                if member is not None and member.reachable and (unheard := slots & wrong):
                    found[member] = found.get(member, SlotSet()) | unheard
        return found

    def _disputed(self, slot: int, claims: Sequence[Member]) -> bool:
        """Whether a node that would lose the slot holds keys of it. If so, records a `UnfixedProblem`."""
        winner = self._inspection.owner(slot)
        losers = [
            member
            for member in claims
            if member != winner and self._inspection.facts_of(member).keys_of(slot)
        ]
        if losers:
            self._leave(
                "disputed-slots",
                f"{names(claims)} claim slot {slot} and hold keys in it; the loser may delete its own",
                "Back up the keys of one of them first, then CLUSTER DELSLOTS there.",
                SlotSet([slot]),
            )
        return bool(losers)

    # slots

    def _ordered(self, settles: Sequence[AssignSlots]) -> list[AssignSlots]:
        """Sorts a primary's last slots to the end, since it then becomes a replica and drops its keys."""
        opened, last = SlotSet(open_anywhere(self._snapshot)), SlotSet()
        for member in self._snapshot.slot_owners:
            if member.reachable and not member.line.slots - opened:
                last |= member.line.slots
        return sorted(settles, key=lambda step: bool(step.slots & last))

    def _open(self) -> list[AssignSlots]:
        groups: dict[tuple[str, str], list[int]] = {}
        for slot in sorted(open_anywhere(self._snapshot)):
            verdict = self._verdict(slot)
            if verdict.owner is None:
                self._leave("open-slots", f"slot {slot} stays open: {verdict.reason}", "", SlotSet([slot]))
            elif not self._collides(slot, verdict.owner, "open-slots"):
                groups.setdefault((verdict.owner.node_id, verdict.reason), []).append(slot)
        return [self._settle(owner, slots, reason) for (owner, reason), slots in groups.items()]

    def _verdict(self, slot: int) -> _Verdict:
        inspection = self._inspection
        owner = inspection.owner(slot)
        importing = [m for m in self._snapshot.primaries if slot in m.line.importing]
        if owner in self._forgotten:
            owner = None
        if silent := self._silent(slot):
            return _Verdict(None, f"{silent.name} is involved and does not answer")
        if owner is None:
            if len(importing) == 1:
                name = importing[0].name
                return _Verdict(importing[0], f"the move to {name} was stopped in its last step")
            return _Verdict(None, "it has no owner, and either no node or several nodes import it")
        aims = {owner.line.migrating.get(slot, ""), *(m.node_id for m in importing)}
        targets = [m for m in self._snapshot.primaries if m.node_id in aims and m != owner]
        if len(targets) == 1:
            [target] = targets
            both = owner.line.migrating.get(slot) == target.node_id and target.line.importing.get(slot) == (
                owner.node_id
            )
            if inspection.facts_of(target).keys_of(slot):
                return _Verdict(target, f"{target.name} already has some of its keys")
            if both:
                return _Verdict(target, f"{owner.name} and {target.name} both have it open for this move")
        if len(targets) > 1:
            return _Verdict(owner, f"{names(targets)} are all targets, so it stays with {owner.name}")
        return _Verdict(owner, f"no key has left {owner.name}")

    def _silent(self, slot: int) -> Member | None:
        """An unreachable member that is the owner, source or target of the open slot."""
        ids = set()
        for member in self._snapshot.members:
            for ends in (member.line.migrating, member.line.importing):
                if slot in ends:
                    ids |= {member.node_id, ends[slot]}
        owner = self._inspection.owner(slot)
        members = [self._snapshot.member(node_id) for node_id in ids]
        for concerned in [*members, owner]:
            if concerned and not concerned.reachable and concerned not in self._forgotten:
                return concerned
        return None

    def _uncovered(self) -> list[AssignSlots]:
        missing = self._snapshot.uncovered
        for member in self._forgotten:
            missing |= member.line.slots
        decided = SlotSet(slot for slot in open_anywhere(self._snapshot) if self._verdict(slot).owner)
        missing -= decided
        if not missing:
            return []
        if replica := stranded_replica(self._snapshot):
            self._leave(
                "uncovered-slots",
                f"{slots_named(missing, 'has')} no owner, and replica {replica.name} may have the only copy",
                f"Promote it first: {promotion_advice(replica)}",
                missing,
            )
            return []
        if not self._wishes.cover_uncovered:
            self._leave(
                "uncovered-slots",
                f"{slots_named(missing, 'has')} no owner; ctl cannot tell whether their keys are lost",
                lone_node_advice(self._snapshot)
                or "Bring back the node that had them, or assign them: --cover-uncovered",
                missing,
            )
            return []
        return self._cover(missing)

    def _cover(self, missing: SlotSet) -> list[AssignSlots]:
        primaries = [
            m
            for m in self._snapshot.primaries
            if m.reachable and not m.failed_by and m not in self._forgotten
        ]
        primaries = [m for m in primaries if m not in self._snapshot.witnesses] or primaries
        if not primaries:
            raise PlanError("no reachable primary can take the slots")
        load = {member: len(member.line.slots) for member in primaries}
        groups: dict[tuple[Member, str], list[int]] = {}
        for first, last in missing.ranges():
            empty = []
            for slot in range(first, last + 1):
                holders = [m for m in self._inspection.holders(slot) if m in load]
                if not holders:
                    empty.append(slot)
                    continue
                if not self._collides(slot, holders[0], "uncovered-slots"):
                    groups.setdefault((holders[0], "it holds their keys"), []).append(slot)
                    load[holders[0]] += 1
            # Adjacent slots stay together: a map with few ranges is easier to read and to send.
            share = -(-len(empty) // len(primaries))
            for start in range(0, len(empty), share or 1):
                least = min(primaries, key=lambda member: load[member])
                part = empty[start : start + share]
                groups.setdefault((least, "no node has keys in them"), []).extend(part)
                load[least] += len(part)
        return [self._settle(owner.node_id, slots, reason) for (owner, reason), slots in groups.items()]

    def _foreign(self) -> list[AssignSlots]:
        groups: dict[str, set[int]] = {}
        for holder, by_slot in strays(self._inspection).items():
            for slot in by_slot:
                owner = self._inspection.owner(slot)
                assert owner is not None
                if owner in self._forgotten:
                    continue  # covered above, where its slots get an owner
                if owner.reachable:
                    groups.setdefault(owner.node_id, set()).add(slot)
                else:
                    self._leave(
                        "foreign-keys",
                        f"{holder.name} holds keys of slot {slot}, whose owner {owner.name} does not answer",
                        "Try again when it answers.",
                        SlotSet([slot]),
                    )
        for collision in self._collisions:
            owner = self._inspection.owner(collision.slot)
            if owner and collision.slot in groups.get(owner.node_id, ()) and not self._is_decided(collision):
                self._leave(
                    "foreign-keys",
                    f"key {collision.key!r} of slot {collision.slot} is on {self._holders(collision)}; both"
                    " copies stay unless they are identical",
                    f"{self._choice(collision.doubt)}, where target is {owner.name}",
                    SlotSet([collision.slot]),
                )
        return [self._settle(owner, sorted(slots), _FOREIGN_KEYS) for owner, slots in groups.items()]

    def _hidden(self) -> list[AssignSlots]:
        """The steps that collect hidden keys. They cover all closed slots, since the keys' are unknown."""
        hiding = [m for m in self._snapshot.primaries if self._inspection.facts_of(m).hidden_keys]
        if not hiding:
            return []
        if self._wishes.has_run:
            text = f"{names(hiding, 'hides')} keys that their slot's owner has not taken"
            self._leave("foreign-keys", text, f"If it has other values: {self._choice('')}")
            return []
        unsettled = SlotSet(open_anywhere(self._snapshot)) | self._inspection.contested
        return [
            AssignSlots(owner.node_id, slots, 0, self._wishes.keep, _HIDDEN_KEYS)
            for owner in self._snapshot.slot_owners
            if owner.reachable and hiding != [owner] and (slots := owner.line.slots - unsettled)
        ]

    def _is_decided(self, collision: DuplicateKey) -> bool:
        """Whether --keep chooses a copy. Only the repair can read an idle time in a closed slot."""
        if self._wishes.keep == "newer":
            return not (collision.doubt or self._wishes.has_run)
        return bool(self._wishes.keep) and not self._wishes.has_run

    def _choice(self, doubt: str) -> str:
        if self._wishes.keep == "source" and self._wishes.has_run:
            return "the owner now has the value that clients see: --keep source | target"
        if self._wishes.keep != "newer":
            return "--keep source | target"
        return f"ctl cannot tell which value is newer{doubt and f' ({doubt})'}: --keep source | target"

    def _collides(self, slot: int, owner: Member, code: str) -> bool:
        """Whether the slot has keys with two values, which need a decision. If so, records a
        `UnfixedProblem`.
        """
        found = [c for c in self._collisions if c.slot == slot and not (c.same or self._is_decided(c))]
        if found:
            self._leave(
                code,
                f"{count(len(found), 'key')} of slot {slot} {'is' if len(found) == 1 else 'are'} on"
                f" {self._holders(found[0])} with different values",
                f"{self._choice(found[0].doubt)}, where target is {owner.name}",
                SlotSet([slot]),
            )
        return bool(found)

    def _holders(self, collision: DuplicateKey) -> str:
        members = [self._snapshot.member(copy.node) for copy in collision.copies]
        return " and on ".join(member.name for member in members if member)

    def _settle(self, owner: str, slots: Iterable[int], reason: str) -> AssignSlots:
        wanted = SlotSet(slots)
        keys = sum(
            number
            for slot in wanted
            for holder, number in self._inspection.holders(slot).items()
            if holder.node_id != owner
        )
        return AssignSlots(owner, wanted, keys, self._wishes.keep, reason)

    # messages

    def _risks(self, settles: Sequence[AssignSlots]) -> Iterable[str]:
        for member in self._forgotten:
            lost = f"; the keys of its {slots_named(member.line.slots)} are lost" if member.line.slots else ""
            yield f"{member.name} is forgotten permanently{lost}."
        if settles and (advice := lone_node_advice(self._snapshot)):
            yield advice
        if any(step.reason == "no node has keys in them" for step in settles):
            yield (
                "Slots with no known keys become writable. If their old owner returns, its keys in them"
                " are unreachable, and redis-server and valkey-server delete them."
            )
        sources = [member for member in self._snapshot.slot_owners if member.reachable]
        if any(
            step.reason in (_FOREIGN_KEYS, _HIDDEN_KEYS)
            or any(unsent_slots(source, step.slots) for source in sources if source.node_id != step.owner)
            for step in settles
        ):
            yield (
                "Keys that a slot's owner lacks are taken to be the only copy. If clients have deleted them"
                " there, they come back."
            )
        colliding_keys = sum(1 for each in self._collisions if not each.same and self._is_decided(each))
        colliding_keys += sum(self._inspection.facts_of(m).hidden_keys for m in self._snapshot.primaries)
        if colliding_keys and self._wishes.keep:
            yield (
                f"{count(colliding_keys, 'key')} may have two values: the {_kept(self._wishes.keep)}"
                " survives, the other is deleted."
            )

    def _leave(self, code: str, text: str, action: str, slots: SlotSet = NO_SLOTS) -> None:
        left = UnfixedProblem(code, text, action, slots)
        if left not in self._left:
            self._left.append(left)


def _kept(keep: Keep) -> str:
    return {"source": "copy on the source node", "target": "copy on the target node"}.get(
        keep, "copy used last"
    )


def _title(steps: Sequence[Step]) -> str:
    return f"repair a cluster in {count(len(steps), 'step')}"
