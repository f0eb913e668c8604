"""Explains where a key or a slot lives and why, in sentences with evidence.

An explanation follows the path of a client's command: the key, the part of it that is hashed, the slot, the
owner and why it is the owner, where the slot is moving, and the node that has the key.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from ctl.health.plan.findings.finding import count, names
from ctl.health.plan.findings.slots import AWAIT_HANDOVER, lone_node_advice
from ctl.inspection import Inspection
from ctl.roles.plan.failover import find_one
from ctl.slots.plan.unsharded import databases_in
from ctl.snapshot import ClusterSnapshot, Member, lag_bytes, slots_of
from ctl.text import name_of
from gossip.slots import SLOT_COUNT, SlotSet, crc16, database_slot, key_slot, slot_in

Tone = Literal["plain", "good", "bad"]
SubjectKind = Literal["key", "slot", "node"]
UNREAD = "unread"


@dataclass(frozen=True, slots=True)
class Statement:
    """A sentence, and the observations that support it. With `quotes_key` they hold no hints."""

    text: str
    evidence: tuple[str, ...] = ()
    tone: Tone = "plain"
    quotes_key: bool = False


@dataclass(frozen=True, slots=True)
class Explanation:
    """The result of `ctl cluster explain`.

    `facts` is the machine-readable answer; its values are text, numbers, or None.
    """

    kind: SubjectKind
    subject: str
    statements: tuple[Statement, ...]
    facts: Mapping[str, str | int | None]


@dataclass(frozen=True, slots=True)
class KeyCopy:
    """One node's answer about a key. `refusal` is its error reply; `kind` is empty if it lacks the key."""

    node_id: str
    kind: str = ""
    encoding: str = ""
    ttl_ms: int | None = None
    size_bytes: int | None = None
    refusal: str = ""

    @property
    def exists(self) -> bool:
        return bool(self.kind)


@dataclass(frozen=True, slots=True)
class Subject:
    """What is to be explained: a key, a slot, or a member."""

    kind: SubjectKind
    key: bytes = b""
    slot: int = -1
    member: Member | None = None


def choose(
    snapshot: ClusterSnapshot,
    text: str | None,
    *,
    key: str | None,
    slot: int | None,
    node: str | None,
    db: int = 0,
) -> Subject:
    """Resolves the arguments. `text` may be a key, a slot or a node. A matching node wins, because people
    know nodes by their ports and many ports are also slot numbers. Raises ArgumentError.
    """
    if key is not None:
        return _key_subject(snapshot, key.encode(), db)
    if slot is not None:
        return Subject("slot", slot=slot)
    if node is not None:
        return Subject("node", member=find_one(snapshot, node))
    assert text is not None
    if snapshot.find(text):
        return Subject("node", member=find_one(snapshot, text))
    is_slot = text.isdecimal() and int(text) < SLOT_COUNT
    return Subject("slot", slot=int(text)) if is_slot else _key_subject(snapshot, text.encode(), db)


def _key_subject(snapshot: ClusterSnapshot, key: bytes, db: int) -> Subject:
    return Subject("key", key=key, slot=slot_in(db, key, has_unsharded=bool(snapshot.unsharded)))


def explain_key(
    inspection: Inspection, key: bytes, counts: Mapping[str, int], copies: Sequence[KeyCopy], db: int = 0
) -> Explanation:
    """Explains where a key is.

    `counts` has the slot's key count by node id; `copies` has each queried node's answer about the key.
    """
    slot = _key_subject(inspection.snapshot, key, db).slot
    owner = inspection.owner(slot)
    statements = [_unsharded(db)] if db in inspection.snapshot.unsharded else _hashing(key)
    statements += [*_ownership(inspection, slot), *_openness(inspection, slot, counts)]
    statements += _existence(inspection, owner, copies)
    at = next((copy for copy in copies if copy.exists and owner and copy.node_id == owner.node_id), None)
    found = at or next((copy for copy in copies if copy.exists), None)
    facts = {
        "slot": slot,
        "owner": owner.node_id if owner else None,
        "owner_address": owner.name if owner else None,
        "held_by": found.node_id if found else None,
        "type": found.kind if found else None,
        "encoding": found.encoding or None if found else None,
        "ttl_ms": found.ttl_ms if found else None,
        "bytes": found.size_bytes if found else None,
    }
    return Explanation("key", key.decode(errors="backslashreplace"), tuple(statements), facts)


def explain_slot(inspection: Inspection, slot: int, counts: Mapping[str, int]) -> Explanation:
    owner = inspection.owner(slot)
    statements = [
        *_ownership(inspection, slot),
        *map(_unsharded, databases_in(inspection.snapshot, SlotSet([slot]))),
        *_openness(inspection, slot, counts),
        *_keys(inspection, counts),
    ]
    facts = {
        "slot": slot,
        "owner": owner.node_id if owner else None,
        "owner_address": owner.name if owner else None,
        "keys": counts.get(owner.node_id) if owner else None,
    }
    return Explanation("slot", str(slot), tuple(statements), facts)


def shown(key: bytes) -> str:
    return name_of(key)


def _unsharded(db: int) -> Statement:
    text = f"Database {db} is unsharded: all its keys are in slot {database_slot(db)}, whatever their names."
    return Statement(text, (f"cluster-unsharded-databases is on, and that is the slot of the key {db}",))


def _hashing(key: bytes) -> list[Statement]:
    start = key.find(b"{")
    end = key.find(b"}", start + 1) if start >= 0 else -1
    hashed = key
    if end > start + 1 >= 1:
        hashed = key[start + 1 : end]
        tag = f"The key {shown(key)} has the hash tag {shown(hashed)}, and only that is hashed."
        text, evidence = tag, "it is between the first { and the first } after it"
    elif start >= 0:
        text = f"All of the key {shown(key)} is hashed: its braces do not form a hash tag."
        evidence = "there is nothing between them" if end == start + 1 else "no } follows the first {"
    else:
        text, evidence = f"The key {shown(key)} has no hash tag, so all of it is hashed.", "it has no {"
    crc = crc16(hashed, 0)
    return [
        Statement(text, (evidence,), quotes_key=True),
        Statement(
            f"It hashes to slot {key_slot(key)}.",
            (f"CRC16 of {shown(hashed)} is {crc}, modulo {SLOT_COUNT} that is {key_slot(key)}",),
            quotes_key=True,
        ),
    ]


def _ownership(inspection: Inspection, slot: int) -> list[Statement]:
    snapshot, owner = inspection.snapshot, inspection.owner(slot)
    opinions = _opinions(snapshot, slot)
    if owner is None:
        blamed = [
            f"{names(viewers, 'assigns')} it to {_name(snapshot, node_id)}"
            for node_id, viewers in opinions.items()
            if node_id
        ]
        text = f"Slot {slot} has no owner; commands for its keys are refused."
        action = lone_node_advice(snapshot) or "`ctl cluster fix --cover-uncovered` assigns it to a primary"
        return [Statement(text, (*blamed, action), "bad")]
    statements = [
        Statement(
            f"Slot {slot} is owned by {owner.name}, with config epoch {owner.line.config_epoch}.",
            _agreement(snapshot, owner, opinions),
            "plain" if owner.healthy else "bad",
        )
    ]
    rivals = [member for member in inspection.owners[slot] if member != owner]
    if rivals:
        epochs = ", ".join(f"{member.name} with epoch {member.line.config_epoch}" for member in rivals)
        statements.append(Statement(f"It is claimed by {epochs} as well; the larger epoch wins.", (), "bad"))
    if not owner.healthy:
        why = owner.reason or f"{count(len(owner.failed_by), 'node', 'flags')} it as failed"
        action = f"`ctl cluster explain --node {owner.name}` says more"
        statements.append(Statement("Its owner is down.", (why, action), "bad"))
    return [*statements, _replicas(inspection, owner)]


def _opinions(snapshot: ClusterSnapshot, slot: int) -> dict[str, list[Member]]:
    """Groups the reachable members by the node id that each sees as the owner; an empty id means no owner."""
    opinions: dict[str, list[Member]] = {}
    for member in snapshot.members:
        if member.view is not None:
            owner = next((line.node_id for line in member.view.lines if slot in line.slots), "")
            opinions.setdefault(owner, []).append(member)
    return opinions


def _agreement(
    snapshot: ClusterSnapshot, owner: Member, opinions: Mapping[str, list[Member]]
) -> tuple[str, ...]:
    asked = sum(map(len, opinions.values()))
    agreeing = opinions.get(owner.node_id, [])
    lines = [
        f"{len(agreeing)} of {count(asked, 'reachable node')} "
        f"say{'s' if len(agreeing) == 1 else ''} so (CLUSTER NODES)"
    ]
    for node_id, viewers in opinions.items():
        if node_id != owner.node_id:
            whom = _name(snapshot, node_id) if node_id else "it has no owner"
            lines.append(f"{names(viewers, 'says')} {whom}")
    return tuple(lines)


def _name(snapshot: ClusterSnapshot, node_id: str) -> str:
    member = snapshot.member(node_id)
    return member.name if member else node_id[:8]


def _replicas(inspection: Inspection, owner: Member) -> Statement:
    replicas = inspection.snapshot.replicas_of(owner.node_id)
    if not replicas:
        return Statement("No replica could take over.", (f"{owner.name} has no replica",), "bad")
    evidence = tuple(f"{replica.name}: {_step(inspection.snapshot, replica)}" for replica in replicas)
    return Statement(f"Its replica{'s are' if len(replicas) > 1 else ' is'} {names(replicas)}.", evidence)


def _step(snapshot: ClusterSnapshot, replica: Member) -> str:
    if not replica.reachable:
        return f"does not answer: {replica.reason}"
    behind = lag_bytes(snapshot, replica)
    return f"link {replica.link_state}" + (f", {count(behind, 'byte')} behind" if behind is not None else "")


def _openness(inspection: Inspection, slot: int, counts: Mapping[str, int]) -> list[Statement]:
    """Whether either end reports the slot as migrating or importing, and any atomic migrations of it."""
    snapshot = inspection.snapshot
    sentences, evidence = [], []
    for member in snapshot.members:
        for ends, label, way in (
            (member.line.migrating, "to", "MIGRATING"),
            (member.line.importing, "from", "IMPORTING"),
        ):
            if slot in ends:
                other = _name(snapshot, ends[slot])
                sentences.append(f"{member.name} is {way.lower()} it {label} {other}")
                evidence.append(f"{member.name}: {way}, {count(counts.get(member.node_id, 0), 'key')} there")
    statements = []
    if sentences:
        statements.append(
            Statement(
                f"It is open: {'; '.join(sentences)}. "
                "Clients are sent to the target for keys that have moved.",
                (*evidence, "`ctl cluster fix` finishes a move that was interrupted"),
                "bad" if len(sentences) < 2 else "plain",
            )
        )
    for view in snapshot.views:
        for job in inspection.facts_of(view).migrations or ():
            if not job.ended and slot in slots_of(job.slots):
                text = (
                    f"An atomic migration of it to {_name(snapshot, job.target_id)} is in state {job.state}."
                )
                statements.append(Statement(text, (f"job {job.name} at {view.address}",)))
    if slot in inspection.undecided:
        text = "Its handover is undecided, so requests for it wait."
        statements.append(Statement(text, (AWAIT_HANDOVER,), "bad"))
    return statements or [Statement("It is not being moved.")]


def _keys(inspection: Inspection, counts: Mapping[str, int]) -> list[Statement]:
    held = [
        f"{_name(inspection.snapshot, node_id)} holds {count(number, 'key')} in it"
        for node_id, number in counts.items()
        if number
    ]
    if not held:
        return [Statement("No reachable primary holds a key in it.", ("CLUSTER COUNTKEYSINSLOT",))]
    return [Statement(f"{'; '.join(held)}.", ("CLUSTER COUNTKEYSINSLOT",))]


def _existence(inspection: Inspection, owner: Member | None, copies: Sequence[KeyCopy]) -> list[Statement]:
    snapshot = inspection.snapshot
    statements = []
    holders = [copy for copy in copies if copy.exists]
    primaries = {member.node_id for member in snapshot.primaries}
    for copy in holders:
        if copy.node_id in primaries:
            lives = owner is not None and copy.node_id == owner.node_id
            name = _name(snapshot, copy.node_id)
            text = f"The key is on {name}: {_value(copy)}."
            if not lives:
                value = " and refuses to read it" if copy.kind == UNREAD else f": {_value(copy)}"
                text = f"A key of that name is on {name}, which does not own its slot{value}."
            statements.append(
                Statement(text, ("TYPE, PTTL, OBJECT ENCODING, MEMORY USAGE",), "plain" if lives else "bad")
            )
    if not any(copy.node_id in primaries for copy in holders):
        asked = [copy for copy in copies if copy.node_id in primaries]
        refused = tuple(f"{_name(snapshot, copy.node_id)}: {copy.refusal}" for copy in asked if copy.refusal)
        statements.append(
            Statement("The key does not exist." if not refused else "No node could be asked for it.", refused)
        )
    with_it = [snapshot.member(copy.node_id) for copy in holders if copy.node_id not in primaries]
    if with_it:
        statements.append(
            Statement(f"{names([m for m in with_it if m])} {'has' if len(with_it) == 1 else 'have'} a copy.")
        )
    return statements


def _value(copy: KeyCopy) -> str:
    parts = [copy.kind + (f" ({copy.encoding})" if copy.encoding else "")]
    if copy.size_bytes is not None:
        parts.append(f"{count(copy.size_bytes, 'byte')} of memory")
    parts.append(f"expires in {copy.ttl_ms / 1000:,.1f} s" if copy.ttl_ms is not None else "never expires")
    return ", ".join(parts)
