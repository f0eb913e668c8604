"""The plan, preconditions and outcome of a restore or an import.

Keys go to the current owners of their slots, so the shape of the backed-up cluster does not matter. What
matters is the target's existing data: the cluster must be empty, or the operator must say which value
survives. ctl never chooses.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from ctl.backup.plan.backup import Manifest
from ctl.backup.plan.selection import KeySelection
from ctl.inspection import user_digest
from ctl.plan.findings.finding import count
from ctl.plan.steps import NoAnswerError, PlanError
from ctl.plan.users import Users
from ctl.snapshot import Address, ClusterSnapshot
from ctl.text import slots_named

Existing = Literal["refuse", "replace", "skip"]
CONFLICTS_KEPT = 1000
CHOOSE_DATABASE = "Choose one with --db N. The others are left out."


@dataclass(frozen=True, slots=True)
class DatabaseMap:
    """Maps the selected databases of a source to the cluster's, of which there are `count`."""

    selection: KeySelection
    count: int = 1

    def goal(self, db: int) -> int | None:
        """The cluster's database for keys from the source's `db`; None if there is none."""
        goal = self.selection.target_db(db)
        return goal if goal is not None and 0 <= goal < self.count else None

    @property
    def limit(self) -> str:
        """Why a database may have no counterpart in the cluster, as the end of a sentence."""
        if self.count == 1:
            return "and a cluster has only database 0, unless its nodes have cluster-databases"
        return f"and the cluster has {self.count} (cluster-databases)"


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """The plan as shown to the user: a title, what will be done, and the risks."""

    title: str
    lines: tuple[str, ...]
    risks: tuple[str, ...]


@dataclass
class RestoreResult:
    """What was done; counts are of keys.

    `conflicts` holds the first keys that exist on both sides. `refused` says why the cluster rejected other
    keys (`refused_in` lists them with their databases), and `libraries` why it rejected function libraries.
    `definitions` says the same of search indexes, aliases and dictionaries, and `skipped` of all else.
    `filtered` counts the keys that the patterns exclude, and `users` names the ACL users that were copied.
    `others` counts each "key" and "command" in databases that were not requested. `torn` says where a file
    was truncated. `closed` are the sources that refuse writes after a cut-over.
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
    resyncs: int = 0
    paused_ms: int | None = None
    keys_in_cluster: int = 0
    verified: bool = False
    took_ms: int = 0
    closed: tuple[Address, ...] = ()
    notes: list[str] = field(default_factory=list)

    @property
    def is_complete(self) -> bool:
        """Whether everything requested is in the cluster."""
        refusals = self.refused or self.libraries or self.definitions or self.skipped
        return not (refusals or self.conflict_count or self.torn)

    def start_over(self) -> None:
        """Forgets what a live import has done so far, since a full sync does it again."""
        vars(self).update(vars(RestoreResult(users=self.users, resyncs=self.resyncs + 1)))

    def forget_refusal(self, db: int, key: bytes) -> None:
        if (db, key) in self.refused_in:
            self.refused_in.remove((db, key))
            if all(other != key for _, other in self.refused_in):
                del self.refused[key]

    def record_refusal(self, db: int, key: bytes, why: str) -> None:
        self.refused[key] = why
        self.refused_in.add((db, key))

    def conflict(self, key: bytes) -> None:
        self.conflict_count += 1
        if len(self.conflicts) < CONFLICTS_KEPT:
            self.conflicts.append(key)


def plan_restore(
    manifest: Manifest, snapshot: ClusterSnapshot, existing: Existing, own_keys: int, databases: DatabaseMap
) -> RestorePlan:
    """Plans a restore.

    Raises PlanError if the cluster cannot take the backup. `own_keys` counts ctl's own keys there.
    """
    check_databases({int(db) for shard in manifest.shards for db in shard.databases}, databases)
    keys = check_target(snapshot, existing, own_keys)
    targets = [member for member in snapshot.primaries if member.line.slots]
    risks = [*manifest.notes, *at_risk(keys, existing, "backup")]
    lines = (
        f"{count(manifest.keys, 'key')}, {manifest.size_bytes:,} bytes, of "
        f"{count(len(manifest.shards), 'shard')}, taken {manifest.made_at}",
        f"into {count(len(targets), 'primary')}: {', '.join(member.name for member in targets)}",
    )
    return RestorePlan("restore a backup", lines, tuple(risks))


def absent_users(manifest: Manifest, there: Users) -> Sequence[str]:
    """A sentence about ACL users of the backed-up cluster that are missing or different in this one."""
    digests = {name: user_digest(rules) for name, rules in there.items()}
    absent = [name for name, digest in manifest.users.items() if digests.get(name) != digest]
    if not absent:
        return []
    return [f"Backups do not contain ACL users. These are missing or different here: {', '.join(absent)}."]


def check_databases(filled: set[int], databases: DatabaseMap) -> None:
    """Raises PlanError unless the cluster has all the databases in `filled`."""
    if others := sorted(db for db in filled if databases.goal(db) is None):
        raise PlanError(
            f"there are keys in database {others[0]}, {databases.limit}",
            "`ctl cluster import FILE --db N` takes one database out of a file or a server.",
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


def at_risk(keys: int, existing: Existing, origin: str) -> Sequence[str]:
    """What happens to the cluster's keys. `origin` is "backup" or "source"."""
    if not keys:
        return []
    fate = "replaced" if existing == "replace" else "kept"
    return [f"The cluster has {count(keys, 'key')}; those that are also in the {origin} are {fate}."]
