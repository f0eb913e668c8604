"""What `backup`, `restore` and `import` show: the plan, progress in bytes and MB/s, and the outcome."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from itertools import groupby, islice
from operator import itemgetter
from pathlib import Path

from rich.console import Console
from rich.text import Text

from ctl.backup.plan.archive.times import format_time
from ctl.backup.plan.backup import (
    Manifest,
    Settings,
    ShardFile,
    ShardSource,
    TransferProgress,
    slots_text,
    to_json,
)
from ctl.backup.plan.restore import CONFLICTS_KEPT, RestorePlan, RestoreResult
from ctl.backup.plan.series import SavedBackup, ScheduleResult
from ctl.core.render.cluster import print_fitting
from ctl.core.render.console import stderr
from ctl.core.render.formatting import duration, memory, plural, rate
from ctl.core.render.json_output import Json
from ctl.core.render.progress import bar
from ctl.core.render.terminal import warn
from ctl.inspection import user_digest
from ctl.snapshot import FEW_NODES
from ctl.text import name_of, one_line, quoted, span

SHOWN_CONFLICTS = 10


@contextmanager
def transfer_progress(*, quiet: bool) -> Iterator[Callable[[TransferProgress], None]]:
    """One updating line on a terminal; nothing otherwise."""
    console = stderr()
    if quiet or not console.is_terminal:
        yield lambda _: None
        return
    with console.status("") as status:
        yield lambda event: status.update(Text(transfer_line(event), style="default"))


def transfer_line(event: TransferProgress) -> str:
    """Formats progress: `━━━━━━────  3 shards · 88.0M of 210M · 41.0 MB/s · 402,112 keys · 3 s left`."""
    parts = [event.title]
    done = event.size_bytes
    line = ""
    if event.size_total:
        line = bar(done / event.size_total) + "  "
        parts.append(f"{memory(done)} of {memory(event.size_total)}")
    elif done:
        parts.append(memory(done))
    if done and event.elapsed_s > 0:
        parts.append(rate(done, event.elapsed_s))
    if event.keys and event.keys_total:
        total = max(event.keys, event.keys_total)
        line = bar(event.keys / total) + "  "
        parts.append(f"{event.keys:,} of {plural(total, 'key')}")
        parts.append(f"{event.elapsed_s * (total - event.keys) / event.keys:.0f} s left")
    elif event.keys:
        parts.append(plural(event.keys, "key"))
    if event.size_total and done:
        parts.append(f"{max(0.0, event.elapsed_s * (event.size_total - done) / done):.0f} s left")
    return line + " · ".join(parts)


def print_sources(console: Console, sources: tuple[ShardSource, ...], directory: Path) -> None:
    """Prints which node would provide which slots."""
    console.print(Text(f"back up {plural(len(sources), 'shard')} to {directory}", style="bold"))
    for source in sources:
        view = source.giver.view
        heading = f"  {source.address}  slots {slots_text(source.primary.line.slots)}"
        line = Text(heading)
        if source.giver is not source.primary:
            line.append(f", a replica of {source.primary.name}")
        line.append(f"  {plural(view.key_count if view else 0, 'key')}", style="dim")
        console.print(line)


def print_manifest(console: Console, manifest: Manifest, directory: Path) -> None:
    keys, took_s = plural(manifest.keys, "key"), max(manifest.took_ms, 1) / 1000
    shards = plural(len(manifest.shards), "shard")
    console.print(
        f"{directory}: {keys} of {shards}, {memory(manifest.size_bytes)} in {duration(manifest.took_ms)} "
        f"({rate(manifest.size_bytes, took_s)}), snapshots within {manifest.cut_within_ms} ms, "
        f"{manifest.made_at}"
    )
    lines = [_shard_line(shard) for shard in manifest.shards]
    if len(manifest.nodes) > FEW_NODES:
        largest = max(manifest.shards, key=lambda shard: shard.size_bytes)
        slowest = max(manifest.shards, key=lambda shard: shard.took_ms)
        lines = [
            f"largest: {_shard_line(largest)}",
            f"slowest: {slowest.file} from {slowest.source_address}, {duration(slowest.took_ms)}",
        ]
    for line in lines:
        console.print(Text(f"  {line}", style="dim"))
    for note in manifest.notes:
        warn(console, note)


def _shard_line(shard: ShardFile) -> str:
    functions = f", {plural(shard.functions, 'function library')}" if shard.functions else ""
    return (
        f"{shard.file}  {memory(shard.size_bytes)}  {plural(shard.keys, 'key')}{functions}"
        f"  slots {shard.slots}  "
        f"from {shard.source_role} {shard.source_address} ({shard.server}) at offset {shard.offset}"
    )


def tested_line(compared: int) -> str:
    return f"test restore: {plural(compared, 'key')} identical"


def print_added(console: Console, added: ScheduleResult, folder: Path) -> None:
    print_manifest(console, added.manifest, folder / added.name)
    if added.compared is not None:
        console.print(tested_line(added.compared))
    if added.removed:
        console.print(f"removed {', '.join(added.removed)}")
    console.print(f"{plural(added.kept, 'backup')} in {folder}")
    for note in added.notes:
        warn(console, note)


def added_document(added: ScheduleResult, folder: Path) -> dict[str, Json]:
    return {
        "done": True,
        "name": added.name,
        "tested_keys": added.compared,
        "removed": added.removed,
        "kept": added.kept,
        **manifest_document(added.manifest, folder / added.name),
        "notes": [*added.manifest.notes, *added.notes],
    }


def print_series(
    console: Console, backups: Sequence[SavedBackup], wrong: Sequence[str], now_s: float
) -> None:
    """One line per backup, the latest last."""
    rows = [
        [
            Text(each.name),
            Text(span(now_s - each.manifest.started_ms / 1000)),
            Text(f"{each.manifest.keys:,}"),
            Text(memory(each.manifest.size_bytes)),
            Text(state_of_backup(each), style="red" if each.record.failure else ""),
        ]
        for each in backups
    ]
    if rows:
        print_fitting(console, ("Backup", "Age", "Keys", "Size", "State"), rows)
    for each in wrong:
        warn(console, each)


def state_of_backup(taken: SavedBackup) -> str:
    """Returns `complete`, `tested`, or the failure; and whether the backup's files are in a store."""
    record = taken.record
    status = f"damaged: {record.failure}" if record.failure else "tested" if record.tested_at else "complete"
    return f"{status}, in the store" if record.stored else status


def series_document(backups: Sequence[SavedBackup], wrong: Sequence[str]) -> dict[str, Json]:
    return {
        "backups": [
            {
                "name": each.name,
                "made_at": each.manifest.made_at,
                "keys": each.manifest.keys,
                "size_bytes": each.manifest.size_bytes,
                "good": not each.record.failure,
                **asdict(each.record),
            }
            for each in backups
        ],
        "damaged": list(wrong),
    }


def manifest_document(manifest: Manifest, directory: Path) -> dict[str, Json]:
    public = {name: value for name, value in to_json(manifest).items() if name != "settings"}  # has hashes
    users = Settings.decode(manifest.settings).users
    public["users"] = {name: user_digest(rules) for name, rules in users.items()}
    return {"directory": str(directory), **public}


def sources_document(sources: tuple[ShardSource, ...], directory: Path) -> dict[str, Json]:
    return {
        "directory": str(directory),
        "done": False,
        "risks": [],
        "shards": [
            {
                "primary": source.primary.node_id,
                "source": source.giver.node_id,
                "source_address": str(source.address),
                "slots": slots_text(source.primary.line.slots),
                "keys": source.giver.view.key_count if source.giver.view else None,
            }
            for source in sources
        ],
    }


def print_restore(console: Console, plan: RestorePlan) -> None:
    console.print(Text(plan.title, style="bold"))
    for line in plan.lines:
        console.print(f"  {line}")
    for risk in plan.risks:
        warn(console, risk)


def restore_document(plan: RestorePlan) -> dict[str, Json]:
    return {
        "title": plan.title,
        "plan": list(plan.lines),
        "risks": list(plan.risks),
        "done": False,
        **_moment(plan.time_ms),
    }


def _moment(time_ms: int | None) -> dict[str, Json]:
    return {} if time_ms is None else {"at": format_time(time_ms)}


def existing_document(outcome: RestoreResult) -> dict[str, Json]:
    return {
        "skipped_existing": outcome.existing,
        "existing_keys": [
            {"db": db, "key": key.decode(errors="backslashreplace")}
            for db, key in sorted(outcome.existing_keys)
        ],
    }


def written_again(outcome: RestoreResult) -> list[str]:
    """Notes on the keys that were kept when a flush was undone.

    They name every recorded key, since a later run cannot tell them from those that this one has restored.
    """
    if not outcome.existing:
        return []
    notes = [
        f"Kept in database {db}: " + " ".join(quoted(key.decode(errors="surrogateescape")) for _, key in keys)
        for db, keys in groupby(sorted(outcome.existing_keys), key=itemgetter(0))
    ]
    if more := outcome.existing - len(outcome.existing_keys):
        notes.append(
            f"{plural(more, 'kept key')} not named. Before a restore, narrow a dry run with --match."
        )
    return [
        *notes,
        "A counter or collection that clients have written since the flush lacks its earlier content. To "
        "merge it yourself, repeat this restore into a spare database: --match KEY --db N:SPARE. With "
        "--replace, the newer writes would be lost. Do not merge keys that an earlier restore has written.",
    ]


def outcome_document(outcome: RestoreResult) -> dict[str, Json]:
    return {
        "done": True,
        "keys": outcome.restored,
        "bytes": outcome.size_bytes,
        **existing_document(outcome),
        "conflicts": [key.decode(errors="backslashreplace") for key in outcome.conflicts],
        "conflict_count": outcome.conflict_count,
        "refused": {key.decode(errors="backslashreplace"): why for key, why in _first(outcome.refused)},
        "refused_count": len(outcome.refused),
        "refused_libraries": dict(outcome.libraries),
        "refused_definitions": dict(outcome.definitions),
        "skipped": dict(outcome.skipped),
        "filtered": outcome.filtered,
        "users": [*sorted(outcome.users)],
        "settings": [*outcome.directives],
        "resyncs": outcome.resyncs,
        "paused_ms": outcome.paused_ms,
        "torn": outcome.torn or None,
        "expired": outcome.expired,
        "foreign": outcome.foreign,
        "functions": outcome.functions,
        "indexes": outcome.indexes,
        "keys_in_cluster": outcome.keys_in_cluster,
        "verified": outcome.verified,
        "commands": outcome.commands,
        "refuse_writes": [str(node) for node in outcome.closed],
        "notes": list(outcome.notes),
        "took_ms": outcome.took_ms,
        **_moment(outcome.time_ms),
    }


def print_outcome(console: Console, outcome: RestoreResult) -> None:
    took_s = max(outcome.took_ms, 1) / 1000
    phrases = [f"{plural(outcome.restored, 'key')} written"]
    if outcome.size_bytes:
        phrases.append(f"{memory(outcome.size_bytes)} ({rate(outcome.size_bytes, took_s)})")
    if outcome.functions:
        phrases.append(f"{plural(outcome.functions, 'function library')} loaded")
    if outcome.indexes:
        phrases.append(f"{outcome.indexes:,} search {'index' if outcome.indexes == 1 else 'indexes'} created")
    if outcome.users:
        phrases.append(f"{plural(len(outcome.users), 'ACL user')} copied")
    if outcome.directives:
        phrases.append(f"{plural(len(outcome.directives), 'setting')} changed")
    if outcome.commands:
        phrases.append(f"{plural(outcome.commands, 'command')} followed")
    console.print(f"{', '.join(phrases)} in {duration(outcome.took_ms)}")
    if outcome.existing:
        console.print(f"{plural(outcome.existing, 'key')} skipped: already in the cluster")
    if outcome.expired:
        console.print(f"{plural(outcome.expired, 'key')} left out: already expired")
    if outcome.filtered:
        console.print(f"{plural(outcome.filtered, 'key')} left out by --match or --exclude")
    if outcome.foreign:
        console.print(
            f"{plural(outcome.foreign, 'key')} left out, found on a shard that does not own the slot"
        )
    if outcome.verified:
        console.print(f"verified: {plural(outcome.keys_in_cluster, 'key')} in the cluster, as expected")
    if outcome.paused_ms is not None:
        console.print(f"the source's writes were paused for {outcome.paused_ms:,} ms")
    for note in outcome.notes:
        warn(console, note)


def left_out_lines(outcome: RestoreResult) -> list[str]:
    """Lists what was not written: keys that exist on both sides, then rejected keys and libraries with the
    reason. Only the first few of each are named.
    """
    lines = []
    for names, total in (
        ([name_of(key) for key in outcome.conflicts], outcome.conflict_count),
        ([f"{name_of(key)}: {why}" for key, why in _first(outcome.refused)], len(outcome.refused)),
        ([f"library {name}: {why}" for name, why in outcome.libraries.items()], len(outcome.libraries)),
        ([f"{what}: {why}" for what, why in outcome.definitions.items()], len(outcome.definitions)),
        ([f"{what}: {why}" for what, why in outcome.skipped.items()], len(outcome.skipped)),
    ):
        lines += [f"  {one_line(name)}" for name in names[:SHOWN_CONFLICTS]]
        if total > SHOWN_CONFLICTS:
            lines.append(f"  and {total - SHOWN_CONFLICTS:,} more")
    return lines


def left_out(outcome: RestoreResult) -> tuple[str, str]:
    """A one-line summary of `left_out_lines`, and a hint."""
    parts, hints = [], []
    if count := outcome.conflict_count:
        parts.append(f"{plural(count, 'key')} {'was' if count == 1 else 'were'} already there and kept")
    if count := len(outcome.refused):
        parts.append(f"{plural(count, 'key')} {'was' if count == 1 else 'were'} refused and left out")
        if not all(why.startswith("too large") for why in outcome.refused.values()):
            hints.append("The cluster may be older than the source, or lack a module.")
    if count := len(outcome.libraries):
        parts.append(f"{plural(count, 'function library')} {'was' if count == 1 else 'were'} left out")
    if count := len(outcome.definitions):
        parts.append(f"{plural(count, 'search definition')} {'was' if count == 1 else 'were'} left out")
    if outcome.skipped:
        parts.append("not everything was copied")
    if outcome.torn:
        parts.append(outcome.torn)
    if outcome.conflict_count or outcome.libraries:
        hints.append("Choose the value to keep: --replace or --skip-existing.")
    return "; ".join(parts), " ".join(hints)


def _first(refused: Mapping[bytes, str]) -> list[tuple[bytes, str]]:
    return list(islice(refused.items(), CONFLICTS_KEPT))
