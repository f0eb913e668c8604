"""Facts about a cluster beyond its snapshot: configuration, functions, users, keys by slot.

A snapshot costs three commands per node and is enough for most verbs. `check`, `fix` and `explain` ask for
more, and not every server can answer: it may lack the command, or the user may not call it. Such a fact is
None, never empty, so that two nodes are compared only if both reported it.

Pure data, built by `ctl.core.execute.read.inspection`. Users are stored as digests of their rules and hashes
of their passwords. Sources: the pages of CONFIG GET, FUNCTION LIST, ACL LIST, CLUSTER LINKS, CLUSTER
COUNTKEYSINSLOT and CLUSTER GETSLOTMIGRATIONS.
"""

import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ctl.snapshot import ClusterSnapshot, Member, NodeView
from gossip.slots import SlotSet

type Value = bytes | int | Exception | Sequence[Value] | None

ENDED_STATES = ("success", "failed", "cancelled", "canceled")
DIGEST_LENGTH = 12
PAUSE_USER = "shoal-ctl-autopilot"
"""The disabled ACL user that stores the autopilot's pause. It is not compared, backed up or imported."""
_USUAL = ("sanitize-payload", "alldbs")


@dataclass(frozen=True, slots=True)
class SlotMigration:
    """One line of CLUSTER GETSLOTMIGRATIONS. `slots` is as the node prints it: `0-5 7`."""

    name: str
    operation: str
    slots: str
    source_id: str
    target_id: str
    state: str
    message: str
    remaining_bytes: int | None = None

    @property
    def ended(self) -> bool:
        return self.state.lower() in ENDED_STATES


@dataclass(frozen=True, slots=True)
class BusLink:
    """One line of CLUSTER LINKS: a cluster bus connection, as seen by the queried node."""

    node_id: str
    outgoing: bool
    created_ms: int
    queued_bytes: int


@dataclass(frozen=True, slots=True)
class Account:
    """How an ACL user logs in. `hashes` are the SHA-256 of its passwords."""

    enabled: bool
    nopass: bool
    hashes: frozenset[str]

    def accepts(self, password: str) -> bool:
        return self.enabled and (self.nopass or hashlib.sha256(password.encode()).hexdigest() in self.hashes)


@dataclass(frozen=True, slots=True)
class SharedEntry:
    """A user or directive of CLUSTER SHARED. `state` is same, changed, edited or pending."""

    state: str
    error: str
    is_deleted: bool
    time_ms: int


@dataclass(frozen=True, slots=True)
class SharedState:
    """The reply to CLUSTER SHARED. `entries` are by kind and name; `unsupported` has node IDs.

    `bus` is protected, open, off or pending.
    """

    digest: str
    unsupported: frozenset[str]
    entries: Mapping[tuple[str, str], SharedEntry]
    bus: str

    @property
    def is_in_force(self) -> bool:
        """Whether the cluster saves every change of users, and has a key."""
        return not self.unsupported


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """What one node reports beyond its view; a field is None if the node cannot report it.

    `functions` and `users` are digests by name. `slot_keys` counts the keys of all databases in each
    non-empty slot, whether or not the node owns the slot. `now_ms` is the node's clock.
    `slot_keys` lacks the `hidden_keys`, which Redis has in other nodes' slots.
    """

    config: Mapping[str, str] | None = None
    functions: Mapping[str, str] | None = None
    users: Mapping[str, str] | None = None
    migrations: tuple[SlotMigration, ...] | None = None
    links: tuple[BusLink, ...] | None = None
    slot_keys: Mapping[int, int] | None = None
    now_ms: int | None = None
    accounts: Mapping[str, Account] | None = None
    hidden_keys: int = 0
    shared: SharedState | None = None

    def keys_of(self, slot: int) -> int:
        return (self.slot_keys or {}).get(slot, 0)

    def number(self, directive: str) -> int | None:
        """The integer value of a directive; None if the node does not report one."""
        text = (self.config or {}).get(directive, "")
        return int(text) if text.lstrip("-").isdecimal() else None


NO_FACTS = NodeFacts()


@dataclass(frozen=True)
class Inspection:
    """A snapshot plus facts by node id. Without facts it is equivalent to the snapshot."""

    snapshot: ClusterSnapshot
    facts: Mapping[str, NodeFacts] = field(default_factory=dict)

    def facts_of(self, node: Member | NodeView) -> NodeFacts:
        node_id = node.node_id if isinstance(node, Member) else node.myself.node_id
        return self.facts.get(node_id, NO_FACTS)

    @cached_property
    def owners(self) -> dict[int, tuple[Member, ...]]:
        """The members that claim each slot, by their best known lines. More than one is a conflict."""
        owners: dict[int, tuple[Member, ...]] = {}
        claimed = SlotSet()
        for member in self.snapshot.primaries:
            slots = member.line.slots
            disputed = slots & claimed
            owners.update(dict.fromkeys(slots - disputed, (member,)))
            for slot in disputed:
                owners[slot] = (*owners[slot], member)
            claimed |= slots
        return owners

    @cached_property
    def contested(self) -> SlotSet:
        """Slots that several members claim."""
        claimed, contested = SlotSet(), SlotSet()
        for member in self.snapshot.primaries:
            contested |= claimed & member.line.slots
            claimed |= member.line.slots
        return contested

    @cached_property
    def undecided(self) -> SlotSet:
        """Slots that durable shards are handing over. Their records decide, so no repair may touch them."""
        return SlotSet(slot for view in self.snapshot.views for slot in view.undecided_slots)

    def owner(self, slot: int) -> Member | None:
        """The slot's owner. If several members claim it, the highest config epoch wins."""
        claims = self.owners.get(slot, ())
        if len(claims) == 1:  # for nearly every slot of nearly every cluster
            return claims[0]
        return max(claims, key=lambda member: member.line.config_epoch, default=None)

    def zone_of(self, member: Member) -> str:
        """The member's availability zone; empty if it reports none. Valkey 8.1 and Shoal can set one."""
        configured = (self.facts_of(member).config or {}).get("availability-zone", "")
        return configured or (member.view.info.get("availability_zone", "") if member.view else "")

    def holders(self, slot: int) -> dict[Member, int]:
        """Reachable primaries that hold keys of `slot`, with their key counts, highest first."""
        counted = {
            member: count
            for member in self.snapshot.primaries
            if member.reachable and (count := self.facts_of(member).keys_of(slot))
        }
        return dict(sorted(counted.items(), key=lambda item: -item[1]))


def parse_config(reply: Value) -> dict[str, str] | None:
    return (
        {str(name): text_of(value) for name, value in parse_map(reply).items()} if _is_list(reply) else None
    )


def parse_functions(reply: Value) -> dict[str, str] | None:
    """Libraries of FUNCTION LIST WITHCODE, by name, as a digest of engine and code."""
    if not isinstance(reply, list):
        return None
    libraries = [parse_map(library) for library in reply]
    return {
        text_of(each.get("library_name")): _digest(
            text_of(each.get("engine")) + "\n" + text_of(each.get("library_code"))
        )
        for each in libraries
    }


def parse_library_codes(reply: Value) -> dict[str, bytes]:
    """Like `parse_functions`, but with the source code, ready for FUNCTION LOAD."""
    libraries = map(parse_map, reply) if isinstance(reply, list) else ()
    codes = {text_of(each.get("library_name")): each.get("library_code") for each in libraries}
    return {name: code for name, code in codes.items() if isinstance(code, bytes)}


def parse_users(reply: Value) -> dict[str, str] | None:
    """Users of ACL LIST, by name, as a digest of their rules."""
    if not isinstance(reply, list):
        return None
    users = {}
    for line in reply:
        _, _, rest = text_of(line).partition(" ")
        name, _, rules = rest.partition(" ")
        if name != PAUSE_USER:
            users[name] = user_digest(rules)
    return users


def parse_accounts(reply: Value) -> dict[str, Account] | None:
    """Users of ACL LIST, by name."""
    if not isinstance(reply, list):
        return None
    lines = (text_of(line).split() for line in reply)
    return {
        name: Account("on" in rules, "nopass" in rules, frozenset(r[1:] for r in rules if r.startswith("#")))
        for _, name, *rules in lines
    }


def user_digest(rules: str) -> str:
    """A digest that is equal for equivalent rules.

    Passwords, flags and patterns are sorted, since their order does not matter. Commands and selectors keep
    their order. Rules that apply to all users are dropped, since only some servers list them.
    """
    plain, _, selectors = rules.partition("(")
    unusual = [rule for rule in plain.split() if rule not in _USUAL]
    ordered = [rule for rule in unusual if rule[0] in "+-"]
    unordered = sorted(rule for rule in unusual if rule[0] not in "+-")
    kept = [rule for rule in selectors.split() if rule not in _USUAL]
    return _digest(" ".join([*unordered, *ordered, *kept]))


def parse_shared(reply: Value) -> SharedState | None:
    fields = parse_map(reply)
    if "bus" not in fields or not isinstance(rows := fields.get("entries"), list):
        return None
    entries = {
        (text_of(row["kind"]), text_of(row["name"])): SharedEntry(
            text_of(row["state"]), text_of(row["error"]), bool(row["deleted"]), _number(row["time"])
        )
        for row in map(parse_map, rows)
    }
    unsupported = frozenset(text_of(fields["unsupported"]).split())
    return SharedState(text_of(fields["digest"]), unsupported, entries, text_of(fields["bus"]))


def parse_migrations(reply: Value) -> tuple[SlotMigration, ...] | None:
    if not isinstance(reply, list):
        return None
    return tuple(_migration(parse_map(each)) for each in reply)


def _migration(pairs: Mapping[str, Value]) -> SlotMigration:
    remaining = pairs.get("remaining_repl_size")
    return SlotMigration(
        name=text_of(pairs.get("name")),
        operation=text_of(pairs.get("operation")).lower(),
        slots=text_of(pairs.get("slot_ranges")),
        source_id=text_of(pairs.get("source_node")),
        target_id=text_of(pairs.get("target_node")),
        state=text_of(pairs.get("state")),
        message=text_of(pairs.get("message")),
        remaining_bytes=remaining if isinstance(remaining, int) else None,
    )


def parse_links(reply: Value) -> tuple[BusLink, ...] | None:
    if not isinstance(reply, list):
        return None
    return tuple(
        BusLink(
            node_id=text_of(pairs.get("node")),
            outgoing=text_of(pairs.get("direction")) == "to",
            created_ms=_number(pairs.get("create-time")),
            queued_bytes=_number(pairs.get("send-buffer-used")),
        )
        for pairs in map(parse_map, reply)
    )


def parse_time_ms(reply: Value) -> int | None:
    """Converts the reply of TIME (seconds and microseconds) to milliseconds."""
    if not isinstance(reply, list) or len(reply) != 2:
        return None
    return int(text_of(reply[0])) * 1000 + int(text_of(reply[1])) // 1000


def most_common(values: Mapping[str, str | None]) -> str | None:
    """The most common value; the first one wins a tie."""
    return Counter(values.values()).most_common(1)[0][0]


def _is_list(reply: Value) -> bool:
    return isinstance(reply, list)


def parse_map(reply: Value) -> dict[str, Value]:
    """A map, which RESP2 sends as a flat list."""
    if not isinstance(reply, list):
        return {}
    return {text_of(name): value for name, value in zip(reply[::2], reply[1::2], strict=False)}


def text_of(value: Value) -> str:
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    if isinstance(value, list):
        return " ".join(text_of(each) for each in value)
    return "" if value is None else str(value)


def _number(value: Value) -> int:
    return value if isinstance(value, int) else 0


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:DIGEST_LENGTH]
