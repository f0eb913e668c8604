"""A backup as data: the source node of each shard, the manifest, and whether the slot map changed meanwhile.

A backup is a directory with one RDB file per shard and `manifest.json`. The manifest records each file's
slots and their owner, replication offset, size and checksum. The snapshots are taken at nearly the same
moment, but not exactly: Redis has no point in time that all shards share. No slot may change owner in
between, or its keys would be in two files or in none. So owners and their epochs are compared before and
after; a slot that moved away and back has raised an epoch.
"""

import hashlib
import json
import statistics
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, Protocol

from ctl.changes.plan.change_file import checksum_of
from ctl.core.plan.steps import NoAnswerError, PlanError
from ctl.errors import CtlError
from ctl.health.plan.findings.streams import has_skipped
from ctl.snapshot import Address, ClusterSnapshot, Member, slots_of
from ctl.text import slots_named
from gossip.slots import SLOT_COUNT, SlotSet, slot_in

FORMAT = 1
UNSHARDED_FORMAT = 2
"""Of a backup with keys of unsharded databases. A ctl that knows none would skip those keys as foreign."""
UNSHARDED = "cluster-unsharded-databases"
ARCHIVED_UNTIL = "cluster-archived-until"
"""Shoal nodes that have this directive also send search definitions to an archiver."""
COMPRESSION = "string-compression"
MANIFEST = "manifest.json"
CLOCK_OF = "The clock of"
UNELECTED = "Confirmed writes may be missing"
"""How the notes of `unelected` start."""
TYPE_DEFAULTS = (
    "bf-error-rate", "bf-initial-size", "bf-expansion-factor", "cf-initial-size", "cf-bucket-size",
    "cf-max-iterations", "cf-expansion-factor", "ts-retention-policy", "ts-duplicate-policy",
    "ts-chunk-size-bytes", "ts-ignore-max-time-diff", "ts-ignore-max-val-diff", "ts-compaction-policy",
)  # fmt: skip
REPLAY_SETTINGS = (
    *TYPE_DEFAULTS, "stream-idmp-duration", "stream-idmp-maxsize", "hll-sparse-max-bytes", "cluster-one-shard"
)  # fmt: skip
"""The result of a propagated command may depend on these."""
# Directives that control how data is stored; the others concern the host, not the data.
KEPT_SETTINGS = (
    "maxmemory", "maxmemory-policy", "appendonly", "appendfsync", "save", "notify-keyspace-events",
    "hash-max-listpack-entries", "hash-max-listpack-value", "list-max-listpack-size", "list-compress-depth",
    "set-max-intset-entries", "zset-max-listpack-entries", "zset-max-listpack-value",
    "cluster-node-timeout", "cluster-require-full-coverage", "cluster-allow-reads-when-down",
    *REPLAY_SETTINGS, ARCHIVED_UNTIL, COMPRESSION,
)  # fmt: skip

type Json = Mapping[str, Any]
DAMAGED = "Copy the backup again, or use another one."
NAME_A_BACKUP = "Give the directory of a backup."


class BackupError(CtlError):
    """A backup is damaged, or is not a backup at all."""


@dataclass(frozen=True, slots=True)
class ShardFile:
    """One file: the shard of `primary`, read from node `source` at replication offset `offset`."""

    file: str
    primary: str
    slots: str
    source: str
    source_address: str
    source_role: str
    server: str
    replication_id: str
    offset: int
    rdb_version: int
    size_bytes: int
    sha256: str
    keys: int
    expiring: int
    foreign: int
    databases: dict[str, int]
    functions: int
    took_ms: int
    settings: dict[str, str]

    @property
    def slot_set(self) -> SlotSet:
        return slots_of(self.slots)

    @property
    def has_unsharded(self) -> bool:
        return self.settings.get(UNSHARDED) == "yes"

    @property
    def memory_settings(self) -> dict[str, str]:
        """What a Shoal node needs to hold the file's data in as little memory as its source did."""
        return {COMPRESSION: "yes" if self.settings.get(COMPRESSION) == "yes" else "no"}

    @property
    def ownership(self) -> OwnedKeyFilter:
        return OwnedKeyFilter(self.slot_set, has_unsharded=self.has_unsharded)


@dataclass(frozen=True, slots=True)
class Settings:
    """A cluster's ACL rules and shared directives, by name. `time_ms` dates them in an archive's log."""

    users: dict[str, str] = field(default_factory=dict)
    directives: dict[str, str] = field(default_factory=dict)
    time_ms: int = 0

    def encode(self) -> str:
        """As JSON in ASCII, since rules may have bytes that are not UTF-8."""
        return json.dumps(asdict(self))

    @classmethod
    def decode(cls, text: str) -> Settings:
        return cls(**json.loads(text))


@dataclass(frozen=True, slots=True)
class Manifest:
    """The description of a backup.

    `cluster` identifies the cluster: a digest of its primaries' ids. Times are Unix milliseconds.
    `settings` are the encoded `Settings`, which earlier releases did not save.
    `nodes` are the ids of all members. `number` is the backup's sequence number in a series, and 0 outside
    of one. `is_inexact`: the nodes failed to hold back transactions across shards, or one was `unelected`,
    or may have evicted keys for the backup.

    Older versions ignore unknown fields in the manifest, but not in a `ShardFile`.
    """

    made_at: str
    started_ms: int
    cut_within_ms: int
    took_ms: int
    cluster: str
    current_epoch: int
    shards: tuple[ShardFile, ...]
    notes: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    number: int = 0
    format: int = FORMAT
    is_inexact: bool = False
    settings: str = "{}"

    @property
    def keys(self) -> int:
        return sum(shard.keys for shard in self.shards)

    @property
    def size_bytes(self) -> int:
        return sum(shard.size_bytes for shard in self.shards)


@dataclass(frozen=True, slots=True)
class ShardSource:
    """Where a shard is backed up from.

    `giver` is the node that provides the snapshot of `primary`'s shard.
    """

    primary: Member
    giver: Member

    @property
    def address(self) -> Address:
        assert self.giver.address is not None, "a giver answers"
        return self.giver.address


@dataclass(frozen=True, slots=True)
class TransferProgress:
    """The progress of a transfer in either direction; `size_total` is None if unknown."""

    title: str
    size_bytes: int
    size_total: int | None
    keys: int
    elapsed_s: float
    keys_total: int | None = None


@dataclass
class ShardCounts:
    """The counts collected for one file while it is received."""

    keys: int = 0
    expiring: int = 0
    foreign: int = 0
    functions: int = 0
    databases: dict[str, int] = field(default_factory=dict)


def choose_sources(
    snapshot: ClusterSnapshot, *, replicas: bool, other: Address | None = None
) -> tuple[ShardSource, ...]:
    """Picks each shard's source: its primary, or with `replicas` its most advanced replica whose link is up.

    Raises PlanError if slots are open or have no owner, or if a shard has no usable source. Its hints name
    `other`, a node of the cluster if that is not the one that the command line selects.
    """
    at = f" --addr {other}" if other else ""
    if snapshot.uncovered:
        raise PlanError(
            f"{slots_named(snapshot.uncovered, 'has')} no owner: a backup would lack their keys",
            f"`ctl cluster check{at}` says more.",
        )
    if (moving := opened(snapshot)) is not None:
        raise PlanError(
            moving, f"Wait for the move to end, or finish it with `ctl cluster resume{at}` or `fix`."
        )
    sources = []
    for primary in snapshot.primaries:
        if not primary.line.slots:
            continue
        giver: Member | None = primary
        if replicas:
            giver = best_replica(snapshot, primary)
            if giver is None:
                raise PlanError(
                    f"{primary.name} has no replica in sync with it",
                    f"Leave --from-replicas out. `ctl cluster check{at}` says more.",
                )
        assert giver is not None
        if not giver.reachable:
            raise NoAnswerError(
                f"{giver.name} does not answer: {giver.reason}",
                "Its slots would be missing. A backup can take them from a replica, with --from-replicas.",
            )
        sources.append(ShardSource(primary, giver))
    return tuple(sources)


def best_replica(snapshot: ClusterSnapshot, primary: Member) -> Member | None:
    able = [r for r in snapshot.replicas_of(primary.node_id) if r.healthy and r.link_state == "up"]
    return max((r for r in able if not has_skipped(r)), key=lambda r: r.replication_offset or 0, default=None)


def opened(snapshot: ClusterSnapshot) -> str | None:
    """A message about the first slot that a node reports as being moved; None if there is none."""
    for view in snapshot.views:
        for slot in (*view.myself.migrating, *view.myself.importing):
            return f"{view.address} reports that slot {slot} is being moved"
    return None


def changed(before: ClusterSnapshot, after: ClusterSnapshot) -> str | None:
    """A phrase that says what changed in slots or owners; None if nothing did."""
    if (moving := opened(after)) is not None:
        return moving
    earlier = {m.node_id: m for m in before.primaries if m.line.slots}
    later = {m.node_id: m for m in after.primaries if m.line.slots}
    for node_id, member in {**earlier, **later}.items():
        if node_id not in earlier:
            return f"{member.name} now owns slots"
        if node_id not in later:
            return f"{member.name} no longer owns slots"
        if earlier[node_id].line.slots != later[node_id].line.slots:
            return f"the slots of {member.name} have changed"
        if earlier[node_id].line.config_epoch != later[node_id].line.config_epoch:
            return f"the epoch of {member.name} has changed"
    return None


def unelected(snapshot: ClusterSnapshot) -> list[str]:
    """Notes on the primaries of durable shards that wait for an election. Their data may be outdated."""
    return [
        f"{UNELECTED}, because {member.name} is not elected: {member.view.election_wait}"
        for member in snapshot.slot_owners
        if member.view and member.view.election_wait
    ]


def median_time_ms(snapshot: ClusterSnapshot) -> int | None:
    """The Unix time by the nodes' clocks when they answered; None if none has reported it."""
    times_us = [int(time) for view in snapshot.views if (time := view.info.get("server_time_usec"))]
    return statistics.median_low(times_us) // 1000 if times_us else None


def cluster_of(snapshot: ClusterSnapshot) -> str:
    """An identifier for the cluster: a digest of the ids of the primaries that own slots."""
    ids = sorted(member.node_id for member in snapshot.primaries if member.line.slots)
    return hashlib.sha256("".join(ids).encode()).hexdigest()[:16]


class Keys(Protocol):
    """A batch of keys: see `node.formats.batches.keys`."""

    db: int

    def name(self, at: int) -> bytes: ...
    def by_slot(self, table: bytes, has_unsharded: bool) -> bytearray: ...


class OwnedKeyFilter:
    """Which keys of a node's snapshot are in its own `slots`."""

    def __init__(self, slots: SlotSet, *, has_unsharded: bool) -> None:
        self.slots = slots
        self._has_unsharded = has_unsharded
        table = bytearray(SLOT_COUNT)
        for first, last in slots.ranges():
            table[first : last + 1] = b"\1" * (last + 1 - first)
        self._table = bytes(table)

    def has(self, db: int, key: bytes) -> bool:
        """By the key's slot alone."""
        return bool(self._table[slot_in(db, key, has_unsharded=self._has_unsharded)])

    def mask(self, keys: Keys) -> bytearray:
        return keys.by_slot(self._table, self._has_unsharded)


def format_of(shards: Iterable[ShardFile]) -> int:
    """The oldest format that can describe these shards."""
    is_needed = any(shard.has_unsharded and shard.databases.keys() - {"0"} for shard in shards)
    return UNSHARDED_FORMAT if is_needed else FORMAT


def slots_text(slots: SlotSet) -> str:
    return ",".join(f"{a}-{b}" if a != b else f"{a}" for a, b in slots.ranges())


# --- the manifest as JSON


def to_json(manifest: Manifest) -> dict[str, Any]:
    """Serialises a manifest. `checksum` covers all other fields."""
    document: dict[str, Any] = {
        "format": manifest.format,
        "kind": "shoal-backup",
        **{name: value for name, value in asdict(manifest).items() if name not in ("format", "shards")},
        "keys": manifest.keys,
        "size_bytes": manifest.size_bytes,
        "shards": [asdict(shard) for shard in manifest.shards],
    }
    document["notes"] = list(manifest.notes)
    return {**document, "checksum": checksum_of(document)}


def from_json(text: str) -> Manifest:
    """Parses a manifest.

    Raises BackupError if the text is not a manifest, was modified, or has a newer format.
    """
    try:
        document = json.loads(text)
        if document["kind"] != "shoal-backup":
            raise ValueError("it is something else")
        number = int(document["format"])
    except json.JSONDecodeError as error:
        raise BackupError(
            f"{MANIFEST} is truncated or damaged: invalid JSON in line {error.lineno}", DAMAGED
        ) from error
    except (ValueError, KeyError, TypeError) as error:
        raise BackupError(f"{MANIFEST} is not the manifest of a backup", NAME_A_BACKUP) from error
    if number > UNSHARDED_FORMAT:
        raise BackupError(
            f"{MANIFEST} has format {number}, this ctl reads up to {UNSHARDED_FORMAT}",
            "It was made by a newer ctl: restore with that one.",
        )
    if document.get("checksum") != checksum_of(document):
        raise BackupError(f"{MANIFEST} was changed: its checksum does not match", DAMAGED)
    names = Manifest.__dataclass_fields__
    known = {name: value for name, value in document.items() if name in names}
    try:
        shards = tuple(ShardFile(**shard) for shard in document["shards"])
        for shard in shards:
            if "/" in shard.file or shard.file in ("", ".", "..") or not shard.slot_set:
                raise ValueError(f"shard {shard.file!r}")
        nodes, notes = tuple(document.get("nodes", ())), tuple(document["notes"])
        return Manifest(**{**known, "shards": shards, "notes": notes, "nodes": nodes})
    except (KeyError, TypeError, ValueError) as error:
        raise BackupError(f"{MANIFEST} has missing or invalid fields ({error})", DAMAGED) from error
