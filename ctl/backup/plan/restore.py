"""The plan, preconditions and outcome of a restore or an import.

Keys go to the current owners of their slots, so the shape of the backed-up cluster does not matter. What
matters is the target's existing data: the cluster must be empty, or the operator must say which value
survives. ctl never chooses.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from ctl.access.plan.users import Users
from ctl.backup.plan.archive.times import format_time
from ctl.backup.plan.backup import Manifest, OwnedKeyFilter, Settings
from ctl.backup.plan.selection import KeySelection
from ctl.core.plan.clocks import offset_from_ctl_ms, require_no_skew
from ctl.core.plan.steps import NoAnswerError, PlanError
from ctl.health.plan.findings.finding import count
from ctl.inspection import user_digest
from ctl.slots.plan.capacity import full_cache_risks
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import listed, slots_named, span

Existing = Literal["refuse", "replace", "skip"]
CONFLICTS_KEPT = 1000
CHOOSE_DATABASE = "Choose one with --db N:0. The others are left out."


@dataclass(frozen=True, slots=True)
class DatabaseMap:
    """Maps the selected databases of a source to the cluster's, of which there are `count`."""

    selection: KeySelection
    count: int = 1

    def goal(self, db: int) -> int | None:
        """The cluster's database for keys from the source's `db`; None if there is none."""
        goal = self.selection.target_db(db)
        return goal if goal is not None and 0 <= goal < self.count else None

    def check(self) -> None:
        """Raises PlanError if --db names a database that the cluster lacks."""
        for db, goal in self.selection.databases:
            if goal >= self.count:
                raise PlanError(f"--db {db}:{goal} needs database {goal}, {self.limit}")

    @property
    def limit(self) -> str:
        """Why a database may have no counterpart in the cluster, as the end of a sentence."""
        if self.count == 1:
            return "and a cluster has only database 0, unless its nodes have cluster-databases"
        return f"and the cluster has {self.count} (cluster-databases)"


@dataclass(frozen=True, slots=True)
class SourceFile:
    """An RDB file, and which of its keys count."""

    path: Path
    owned: OwnedKeyFilter


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """The files of a backup, or of the moment `time_ms` in an archive.

    `title`, `lines` and `notes` go into the plan. `databases` have keys, and `nodes` are as in a
    manifest. `missing` says what the files may lack and why, which makes the restore incomplete.
    """

    title: str
    lines: tuple[str, ...]
    files: tuple[SourceFile, ...]
    size_bytes: int
    databases: frozenset[int]
    notes: tuple[str, ...]
    settings: Settings
    nodes: tuple[str, ...]
    time_ms: int | None = None
    missing: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """The plan as shown to the user: a title, what will be done, and the risks. `settings` follow keys."""

    title: str
    lines: tuple[str, ...]
    risks: tuple[str, ...]
    time_ms: int | None = None
    settings: Settings = field(default_factory=Settings)


@dataclass
class RestoreResult:
    """What was done; counts are of keys.

    `conflicts` holds the first keys that exist on both sides. `refused` says why the cluster rejected other
    keys (`refused_in` lists them with their databases), and `libraries` why it rejected function libraries.
    `definitions` says the same of search indexes, aliases and dictionaries, and `skipped` of all else.
    `filtered` counts the keys that the patterns exclude, and `users` names the ACL users that were copied.
    `others` counts each "key" and "command" in databases that were not requested. `torn` says where a file
    was truncated. `closed` are the sources that refuse writes after a cut-over. `time_ms` is the restored
    point in time. `lasting_notes` outlast a new sync of a live import, and join `notes` at its end.
    `existing_keys` holds the first of the `existing` keys, which were kept, each after its database.
    """

    restored: int = 0
    size_bytes: int = 0
    existing: int = 0
    expired: int = 0
    foreign: int = 0
    functions: int = 0
    indexes: int = 0
    commands: int = 0
    others: Counter[tuple[int, str]] = field(default_factory=Counter)
    torn: str = ""
    conflict_count: int = 0
    conflicts: list[bytes] = field(default_factory=list)
    refused: dict[bytes, str] = field(default_factory=dict)
    refused_in: set[tuple[int, bytes]] = field(default_factory=set)
    libraries: dict[str, str] = field(default_factory=dict)
    definitions: dict[str, str] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    filtered: int = 0
    users: set[str] = field(default_factory=set)
    directives: list[str] = field(default_factory=list)
    resyncs: int = 0
    paused_ms: int | None = None
    keys_in_cluster: int = 0
    verified: bool = False
    took_ms: int = 0
    time_ms: int | None = None
    closed: tuple[Address, ...] = ()
    notes: list[str] = field(default_factory=list)
    lasting_notes: list[str] = field(default_factory=list)
    existing_keys: list[tuple[int, bytes]] = field(default_factory=list)

    @property
    def is_complete(self) -> bool:
        """Whether everything requested is in the cluster."""
        refusals = self.refused or self.libraries or self.definitions or self.skipped
        return not (refusals or self.conflict_count or self.torn)

    def start_over(self) -> None:
        """Forgets what a live import has done so far, since a full sync does it again."""
        new = RestoreResult(users=self.users, resyncs=self.resyncs + 1, lasting_notes=self.lasting_notes)
        vars(self).update(vars(new))

    def forget_refusal(self, db: int, key: bytes) -> None:
        if (db, key) in self.refused_in:
            self.refused_in.remove((db, key))
            if all(other != key for _, other in self.refused_in):
                del self.refused[key]

    def record_refusal(self, db: int, key: bytes, why: str) -> None:
        self.refused[key] = why
        self.refused_in.add((db, key))

    def record_existing(self, db: int, key: bytes) -> None:
        self.existing += 1
        if len(self.existing_keys) < CONFLICTS_KEPT:
            self.existing_keys.append((db, key))

    def note_evictions(self, keys: int) -> None:
        if keys:
            self.notes.append(f"The cluster has evicted {count(keys, 'key')} meanwhile.")

    def conflict(self, key: bytes) -> None:
        self.conflict_count += 1
        if len(self.conflicts) < CONFLICTS_KEPT:
            self.conflicts.append(key)


def backup_source(directory: Path, manifest: Manifest) -> RestoreSource:
    line = (
        f"{count(manifest.keys, 'key')}, {manifest.size_bytes:,} bytes, of "
        f"{count(len(manifest.shards), 'shard')}, taken {manifest.made_at}"
    )
    return RestoreSource(
        title="restore a backup",
        lines=(line,),
        files=tuple(SourceFile(directory / shard.file, shard.ownership) for shard in manifest.shards),
        size_bytes=manifest.size_bytes,
        databases=frozenset(int(db) for shard in manifest.shards for db in shard.databases),
        notes=manifest.notes,
        settings=Settings.decode(manifest.settings),
        nodes=manifest.nodes,
    )


def plan_restore(
    source: RestoreSource,
    snapshot: ClusterSnapshot,
    existing: Existing,
    own_keys: int,
    databases: DatabaseMap,
) -> RestorePlan:
    """Plans a restore.

    Raises PlanError if the cluster cannot take the backup. `own_keys` counts ctl's own keys there.
    """
    check_databases(source.databases, databases)
    keys = check_target(snapshot, existing, own_keys)
    targets = [member for member in snapshot.primaries if member.line.slots]
    require_no_skew(targets, targets)
    risks = [*source.notes, *at_risk(keys, existing, "backup", databases.selection)]
    risks += full_cache_risks(snapshot)
    risks += [f"It lacks {what}: {why}." for what, why in source.missing.items()]
    if keys and source.nodes and not any(member.node_id in source.nodes for member in snapshot.members):
        risks.append("The backup is of another cluster.")
    into = f"into {count(len(targets), 'primary')}: {', '.join(member.name for member in targets)}"
    return RestorePlan(source.title, (*source.lines, into), tuple(risks), source.time_ms)


def early_expiry(snapshot: ClusterSnapshot, step_ms: int) -> list[str]:
    """A warning if a primary's clock is ahead of ctl's. Either of the two may be the wrong one."""
    return [
        f"The clock of {each.name} is {span(offset_ms / 1000)} ahead of ctl's. "
        "Keys that have expired by that node's clock are left out."
        for each in snapshot.slot_owners
        if (offset_ms := offset_from_ctl_ms(each, step_ms)) > 0
    ][:1]


def replaced_primaries(before: ClusterSnapshot, after: ClusterSnapshot) -> list[str]:
    """The names of those that have stopped, restarted or failed over, and so may have lost writes."""
    runs = {(each.node_id, each.view.info.get("run_id")) for each in after.primaries if each.view}
    return [
        each.name
        for each in before.primaries
        if each.view and each.line.slots and (each.node_id, each.view.info.get("run_id")) not in runs
    ]


def how_to_continue(source: RestoreSource, existing: Existing) -> str:
    """A time such as `latest` would mean another moment, and --skip-existing narrows --before-flush."""
    replaces = existing == "replace" or (existing == "refuse" and source.time_ms is not None)
    at = "" if source.time_ms is None else f" --at {format_time(source.time_ms)}"
    return (
        f"To continue, run the same restore again with {'--replace' if replaces else '--skip-existing'}{at}."
    )


def differing_users(users: Users, there: Users) -> dict[str, str]:
    digests = {name: user_digest(rules) for name, rules in there.items()}
    return {name: rules for name, rules in users.items() if digests.get(name) != user_digest(rules)}


def settings_left_out(saved: Settings, there: Users) -> Sequence[str]:
    """A sentence on the backup's users and settings, unless it has only an unchanged default user."""
    text = "The backup has users or settings, which only --users-and-settings restores."
    if absent := differing_users(saved.users, there):
        return [f"{text} These are missing or different here: {listed(absent)}."]
    return [text] if saved.directives or len(saved.users) > 1 else []


def check_databases(filled: frozenset[int], databases: DatabaseMap) -> None:
    """Raises PlanError unless the cluster has the selected databases, by default all in `filled`."""
    databases.check()
    others = sorted(db for db in filled if databases.goal(db) is None)
    if others and not databases.selection.databases:
        raise PlanError(
            f"there are keys in database {others[0]}, {databases.limit}",
            CHOOSE_DATABASE,
        )


def check_target(snapshot: ClusterSnapshot, existing: Existing, own_keys: int) -> int:
    """The cluster's key count. Raises PlanError if it is unhealthy, or must be empty and is not."""
    if snapshot.uncovered:
        raise PlanError(
            f"{slots_named(snapshot.uncovered, 'has')} no owner", "`ctl cluster check` says more."
        )
    for member in snapshot.primaries:
        if member.line.slots and not member.healthy:
            raise NoAnswerError(
                f"{member.name} does not answer: {member.reason or 'it is marked as failed'}",
                "Every primary is needed. Start it again; `ctl cluster check` says what else helps.",
            )
    keys = sum(member.view.key_count for member in snapshot.primaries if member.view) - own_keys
    if keys > 0 and existing == "refuse":
        raise PlanError(
            f"the cluster is not empty: it has {count(keys, 'key')}",
            "Choose the value to keep: --replace (the backup's) or --skip-existing (the cluster's).",
        )
    return max(keys, 0)


def at_risk(keys: int, existing: Existing, origin: str, selection: KeySelection) -> Sequence[str]:
    """What happens to the cluster's keys. `origin` is "backup" or "source"."""
    if not keys:
        return []
    fate = "replaced" if existing == "replace" else "kept"
    if selected := str(selection):
        return [f"Of the keys selected by {selected}, those that the cluster already has are {fate}."]
    return [f"The cluster has {count(keys, 'key')}; those that are also in the {origin} are {fate}."]
