"""Plans an import: its preconditions, what it copies, and its risks."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from ctl.backup.plan.restore import CHOOSE_DATABASE, DatabaseMap, Existing, RestorePlan, at_risk, check_target
from ctl.backup.plan.selection import KeySelection
from ctl.core.plan.engines import HIDES_VECTORS, is_since
from ctl.core.plan.loss_signs import calls_in, has_reset_statistics, has_skipped_writes
from ctl.core.plan.optional_types import left_out
from ctl.core.plan.steps import PlanError
from ctl.health.plan.findings.finding import count
from ctl.slots.plan.capacity import full_cache_risks
from ctl.snapshot import ClusterSnapshot, server_name, slots_of
from ctl.sources.plan.origin import STALE, DataSource
from gossip.slots import SlotSet

Mode = Literal["copy", "scan", "live", "cutover", "scan live", "scan cutover"]
Leftovers = Literal["keep", "remove"]
RESUME = "To resume, run the import again with --replace."
OLDER_VALUES = "If the source has lost writes, older values will replace them: back up the cluster first."
DECIDE = (
    "The imported keys stay. --replace overwrites those that the source has. For the others, add "
    "--leftovers keep if the source has lost them, or --leftovers remove if they were deleted on purpose."
)
_REPLICATING = "replicaof", "slaveof"


class History(NamedTuple):
    """Where a source's primary stands, from its INFO: enough to tell later whether it has lost its data.

    Up to `former_offset` its stream had `former_id`. `flushes` counts the calls of FLUSHALL and the like, and
    `keys` those in the selected databases. `counters` is the result of `counters_in`. In a cluster,
    `migrates` and `setslots` count MIGRATE and CLUSTER SETSLOT, which may be the only trace of a move that
    was abandoned or undone.
    """

    node: str
    run_id: str
    replication_id: str
    offset: int
    former_id: str = ""
    former_offset: int = -1
    flushes: int = 0
    keys: int = 0
    is_replica: bool = False
    counters: Mapping[str, str] = {}
    slots: str = ""
    config_epoch: int = 0
    migrates: int = 0
    setslots: int = 0

    def continues(self, old: History) -> bool:
        """Whether its stream has all writes that `old` had."""
        if self.replication_id == old.replication_id:
            return self.offset >= old.offset or self.run_id == old.run_id
        if self.former_id == old.replication_id:
            return self.former_offset > old.offset
        # A primary changes its replication ID when it creates or frees its backlog.
        return self.run_id == old.run_id and not (self.is_replica or old.is_replica)

    def may_hide_flush(self, old: History) -> bool:
        """Another process has its own counters, and a full sync replaces keys without a command."""
        was_replica = self.former_id != old.former_id and bool(self.former_id.strip("0"))
        before, now = old.counters, self.counters
        return (
            self.run_id != old.run_id
            or was_replica
            or calls_in(now, _REPLICATING) != calls_in(before, _REPLICATING)
            or has_reset_statistics(before, now)
            or (self.is_replica and has_skipped_writes(before, now))
        )

    @property
    def hides_vectors(self) -> bool:
        return is_since(server_name(self.counters), HIDES_VECTORS)

    def may_have_run_vadd(self, old: History) -> bool:
        has_added = calls_in(self.counters, ["vadd"]) != calls_in(old.counters, ["vadd"])
        return has_added or self.run_id != old.run_id or has_reset_statistics(old.counters, self.counters)

    def before_flush(self) -> History:
        """Compared with the result, the source has been flushed, even if it has not counted that."""
        return self._replace(flushes=-1)


def lost_data(before: Sequence[History], now: Sequence[History], running: Collection[str] = ()) -> str | None:
    """How the source has evidently lost data; None if nothing shows that.

    `running` has the run IDs of all nodes of a source cluster, in which a primary may have handed its slots
    to the others.
    """
    has_stranger = not all(any(map(new.continues, before)) for new in now)
    for old in before:
        new = next((each for each in now if each.continues(old)), None)
        if new is None and (has_stranger or old.run_id not in running):
            return f"{old.node} has restarted or been replaced, without all its writes"
        if new is not None and new.flushes > old.flushes:
            return f"{new.node} has been flushed"
    return None


def possible_loss(before: Sequence[History], now: Sequence[History]) -> str | None:
    """Why a loss might not show; None if the same processes have counted every flush since `before`."""
    if not before:
        return "the source's earlier state is unknown"
    earlier = {old.run_id: old for old in before}
    for new in now:
        if (old := earlier.pop(new.run_id, None)) is None:
            return f"{new.node} has restarted or become a primary"
        if not any(name.startswith("cmdstat_") for name in new.counters):
            return f"{new.node} has no command statistics, which would show a flush"
        if new.is_replica:
            return f"{new.node} is a replica, whose full sync can hide a flush"
        if new.may_hide_flush(old):
            return f"{new.node} has been a replica or reset its statistics, which can hide a flush"
        if (new.migrates, new.setslots) != (old.migrates, old.setslots):
            return f"{new.node} has run MIGRATE or CLUSTER SETSLOT, which can lose keys"
    return next((f"{old.node} no longer has slots" for old in earlier.values()), None)


def moved_slots(before: Sequence[History], now: Sequence[History]) -> SlotSet:
    """A primary with a new epoch and no new slot may have given any slot away and got it back."""
    earlier, moved = {old.run_id: old for old in before}, SlotSet()
    for new in now:
        old, slots = earlier.get(new.run_id), slots_of(new.slots)
        if old is not None and (gained := slots - slots_of(old.slots)):
            moved |= gained
        elif old is None or new.config_epoch != old.config_epoch:
            moved |= slots
    return moved


def plan_import(
    snapshot: ClusterSnapshot,
    origin: DataSource,
    existing: Existing,
    databases: DatabaseMap,
    mode: Mode,
    table: Collection[bytes],
    *,
    resumes: bool = False,
    leftovers: Leftovers | None = None,
    keeps_expired: bool = True,
) -> RestorePlan:
    """The plan of an import. `table` has the commands that the cluster knows, if they are needed. It
    `resumes` if an earlier live import has left a journal. Raises PlanError if it is not possible.
    """
    databases.check()
    others = sorted(db for db in origin.databases if databases.goal(db) is None)
    if not databases.selection.databases and others:
        text = f"{origin.title} has keys in database {others[0]}, {databases.limit}"
        raise PlanError(text, CHOOSE_DATABASE)
    if origin.closed and mode.endswith("cutover"):
        raise PlanError(
            f"{origin.title} already refuses writes, because of a cut-over",
            f"Import it without --cutover, or make it accept writes again first: {origin.reopening}.",
        )
    there = check_target(snapshot, "skip", 0)
    if resumes and there and existing != "replace":
        raise PlanError(f"the cluster has keys of an earlier import from {origin.title}", RESUME)
    targets = [member.name for member in snapshot.primaries if member.line.slots]
    lines = [_what(origin, mode), f"into {count(len(targets), 'primary')}: {', '.join(targets)}"]
    if selected := str(databases.selection):
        lines.insert(1, f"limited by {selected}")
    risks = [
        *_risks(origin, existing, there, others, mode, databases.selection),
        *left_out(origin.rare, table),
    ]
    risks += full_cache_risks(snapshot)
    if resumes and there:
        risks.append(
            "This resumes an earlier import. Its keys are overwritten, even if clients of the cluster have "
            "changed them since. Those that the source no longer has are "
            + ("kept." if leftovers == "keep" else "then removed.")
        )
    if mode.startswith("scan "):
        risks += [
            "Notifications are weaker than replication: each write costs a DUMP of its key, and some writes, "
            "such as XACK, send none. Only the last verification finds those.",
            "That verification reads all keys while writes are paused, so it must fit into --pause."
            if mode == "scan cutover"
            else "That verification follows Ctrl-C. Stop the clients first, and wait for its result.",
        ]
    if not keeps_expired:
        risks.append("The cluster cannot use import-mode, so each key whose TTL changes is copied again.")
    return RestorePlan(f"import from {origin.title}", tuple(lines), tuple(risks))


def _what(origin: DataSource, mode: Mode) -> str:
    keys = "keys" if origin.keys is None else count(origin.keys, "key")
    if (contents := origin.contents) is not None:
        files = count(contents.files, "file")
        if not contents.commands:
            return f"{keys}, from {files}"
        base = f"{count(contents.base_keys, 'key')}, then " if contents.base_keys else ""
        read_as = f" (--format {contents.formats[0]})" if len(contents.formats) == 1 else ""
        return f"{base}{count(contents.commands, 'command')}, from {files}; the result is {keys}{read_as}"
    snapshot = "from a snapshot, consistent at one moment"
    if len(origin.nodes) > 1:
        snapshot = "from snapshots that the shards take at different moments"
    how = {
        "copy": f"{snapshot}; the source keeps the keys",
        "scan": "by SCAN and DUMP; writes made meanwhile may be missing; the source keeps the keys",
        "live": "from a snapshot, then every write that follows, until Ctrl-C",
        "cutover": "from a snapshot, then every write that follows; once verified, the source refuses writes",
        "scan live": "by SCAN and DUMP, then each key that a keyspace notification names, until Ctrl-C",
        "scan cutover": "by SCAN, DUMP and keyspace notifications; once verified, the source refuses writes",
    }[mode]
    return f"{keys}, {how}"


def _risks(
    origin: DataSource,
    existing: Existing,
    there: int,
    others: Sequence[int],
    mode: Mode,
    selection: KeySelection,
) -> Iterator[str]:
    if existing != "refuse":
        yield from at_risk(there, existing, "source", selection)
    elif there:
        yield f"The cluster has {count(there, 'key')}; keys that exist in both are not touched."
    if others:
        yield f"Left out: {count(len(others), 'other database')} ({', '.join(map(str, others))})."
    if origin.contents is not None and not origin.size_bytes and not origin.contents.torn:
        yield f"{origin.title} is empty. If you copied it here, the copy may have failed."
    if origin.contents is not None and origin.contents.torn:
        yield f"{origin.contents.torn}."
    if origin.contents is not None:
        yield from (f"Left out: {what}: {why}." for what, why in origin.contents.skipped.items())
    if origin.is_keydb and mode.startswith("scan"):
        yield "--scan cannot see KeyDB's TTLs of members. Members that have one will never expire."
    if origin.is_stale:
        yield STALE
    if origin.closed:
        yield (f"{origin.title} refuses writes after a cut-over. {origin.reopening} makes it accept them.")
    if origin.watched and mode.endswith("cutover"):
        yield (
            "Sentinels watch the source, and promote a replica when its writes wait for longer than their "
            "down-after-milliseconds. Give a shorter --pause."
        )


def plan_reopening(source: str) -> RestorePlan:
    """What `import --reopen` does."""
    return RestorePlan(
        f"make {source} accept writes again",
        ("ends the pause or refusal of writes that a cut-over has left there",),
        (
            "It lacks the writes that the cluster has accepted since the cut-over.",
            "A node whose config file was rewritten since then refuses writes again after a restart. "
            "ctl tries CONFIG REWRITE on Shoal nodes; on other servers, run it yourself.",
        ),
    )
