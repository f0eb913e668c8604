"""The moment that a restore rebuilds: how far each stream is replayed, and which slots are taken from it."""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from operator import or_

from ctl.backup.plan.archive.flushes import GROUP_WITHIN_MS, Flush
from ctl.backup.plan.archive.index import GAP_MS, ArchiveIndex
from ctl.backup.plan.archive.records import Checkpoint, ShardState
from ctl.backup.plan.archive.times import WRONG_CLOCK, TimeRange, format_time, gaps_in, restorable_range
from ctl.backup.plan.backup import CLOCK_OF, Manifest, slots_text
from ctl.errors import CtlError
from ctl.snapshot import slots_of
from ctl.text import count, listed, span
from gossip.slots import SlotSet

NEARBY_FLUSHES_MS = 600_000
_OTHER_DATABASES = -1  # those that no FLUSHDB names


@dataclass(frozen=True, slots=True)
class Moment:
    """`time_ms` is that of a checkpoint at or before all positions. `lines` and `notes` go into the plan.

    If there are `databases`, the others are left out.
    """

    time_ms: int
    shards: tuple[ShardState, ...]
    lines: tuple[str, ...]
    notes: tuple[str, ...] = ()
    databases: tuple[int, ...] = ()


def moment_at(checkpoint: Checkpoint, notes: tuple[str, ...]) -> Moment:
    line = f"as of {format_time(checkpoint.time_ms)}, all shards within {max(checkpoint.within_ms, 1):,} ms"
    return Moment(checkpoint.time_ms, checkpoint.shards, (line,), notes)


def clock_notes(index: ArchiveIndex, time_ms: int, checkpoint: Checkpoint, next_ms: int) -> tuple[str, ...]:
    """Where a clock was wrong, only a checkpoint's own time is unambiguous. Raises CtlError for others.

    `next_ms` is the first checkpoint at or after `time_ms`. If that is misdated, it may really be earlier.
    """
    was_skipped = next_ms - checkpoint.time_ms > GAP_MS and index.is_ambiguous(next_ms)
    if not (was_skipped or index.is_ambiguous(time_ms)):
        return ()
    if checkpoint.time_ms != time_ms:
        raise CtlError(
            f"{format_time(time_ms)} is ambiguous, because {WRONG_CLOCK}",
            "Use --at latest, or a time that `ctl cluster history --key` or --flushes lists. The archive's "
            f"last checkpoint before that time is {format_time(checkpoint.time_ms)}.",
        )
    return (f"This time may differ from the real one, because {WRONG_CLOCK}.",)


def skew_notes(manifest: Manifest) -> list[str]:
    """Repeats what the starting backup says about the clocks."""
    return [
        f"Times in this archive follow the clock of the ctl that wrote it. {note}"
        for note in manifest.notes
        if note.startswith(CLOCK_OF)
    ]


def combined(
    flushes: Sequence[Flush], databases: Collection[int], *, only_flushed: bool
) -> tuple[Flush, list[str]]:
    """One flush for those of the same time that concern `databases`, if any are given, and notes on it.

    Their order is known only within a shard, so each shard is cut at its own first one. With
    `only_flushed`, raises CtlError if that flush would cover more than they do.
    """
    chosen = [
        each for each in flushes if not (databases and each.databases) or set(databases) & set(each.databases)
    ]
    if len(chosen) < 2:
        return (chosen or flushes)[0], []
    if only_flushed and not empty_the_same_databases(chosen, databases):
        raise CtlError(
            f"at {format_time(chosen[0].before_ms)}, different databases were flushed on different shards",
            "Undo them one database at a time, with --db N:N.",
        )
    cuts, notes = {}, []
    for shard in chosen[0].before.shards:
        own = [each.cuts.get(shard.node_id) for each in chosen if each.slots & slots_of(shard.slots)]
        known = [cut for cut in own if cut is not None]
        if len(known) == len(own) and len({cut.replication_id for cut in known}) == 1:
            cuts[shard.node_id] = min(known, key=lambda cut: cut.offset)
        if len(set(own)) > 1:
            notes = [
                f"{len(chosen)} flushes have this time, and writes between them are not restored. With --db, "
                "only the flushes of those databases count; without --at, only the latest one."
            ]
    has_all = not all(each.databases for each in chosen)
    flush = Flush(
        "FLUSHALL" if has_all else "FLUSHDB",
        () if has_all else tuple(sorted({db for each in chosen for db in each.databases})),
        chosen[0].before,
        max(chosen, key=lambda each: each.after_ms or math.inf).after,
        reduce(or_, (each.slots for each in chosen)),
        shards={shard for each in chosen for shard in each.shards},
        lost={shard for each in chosen for shard in each.lost},
        cuts=cuts,
        moved=reduce(or_, (each.moved for each in chosen)),
    )
    return flush, notes


def empty_the_same_databases(flushes: Sequence[Flush], databases: Collection[int] = ()) -> bool:
    """Whether they do so on each of their shards. Only `databases` count, if any are given."""
    selected = set(databases) or {_OTHER_DATABASES, *(db for each in flushes for db in each.databases)}
    by_shard = defaultdict[str, set[int]](set)
    for flush in flushes:
        for shard in flush.shards:
            by_shard[shard] |= selected.intersection(flush.databases or selected)
    return len(set(map(frozenset, by_shard.values()))) <= 1


def moment_before(flush: Flush, nearby: Sequence[Flush], now_ms: int, *, only_flushed: bool) -> Moment:
    """Each flushed shard right up to its flush, and all other slots at the checkpoint before.

    Shards flush at different times, so a moving key may be on neither side of those cuts. Slots that were
    moving therefore come from the checkpoint too. `only_flushed` leaves out what the flush did not touch.
    """
    before, time = flush.before, format_time(flush.before.time_ms)
    moving = flush.moved | open_slots((*before.shards, *(flush.after or before).shards))
    exact = [
        replace(each, position=flush.cuts[each.node_id], slots=slots_text(slots), importing="")
        for each in before.shards
        if each.node_id in flush.cuts and (slots := slots_of(each.slots) - moving)
    ]
    flushed = flush.slots | open_slots(each for each in before.shards if each.node_id in flush.cuts)
    covered = SlotSet.joined(slots_of(each.slots) for each in exact)
    rest = (flushed if only_flushed else SlotSet.all()) - covered
    others = [_limited(each, rest) for each in before.shards]
    lines = [f"just before {_described(flush)}, {span(max(now_ms - before.time_ms, 0) / 1000)} ago"]
    if only_flushed and (flush.databases or flushed != SlotSet.all()):
        lines.append("only the flushed shards and databases")
    elif flushed != SlotSet.all():
        lines.append(f"the other shards as of {time}")
    notes = _other_flushes(flush, nearby)
    if flush.lost:
        notes.append(f"A failover has already undone this flush on {count(len(flush.lost), 'shard')}.")
    if inexact := flushed - covered:
        notes.append(
            f"{count(len(inexact), 'slot')} changed nodes meanwhile: writes after {time} are missing."
        )
    shards = (*exact, *(each for each in others if each.slots or each.importing))
    return Moment(before.time_ms, shards, tuple(lines), tuple(notes), flush.databases if only_flushed else ())


def open_slots(shards: Iterable[ShardState]) -> SlotSet:
    """The slots that these shards were receiving key by key."""
    return SlotSet(slot for each in shards for slot in slots_of(each.importing))


def _limited(shard: ShardState, slots: SlotSet) -> ShardState:
    owned, importing = (slots_text(slots_of(text) & slots) for text in (shard.slots, shard.importing))
    return replace(shard, slots=owned, importing=importing)


def _described(flush: Flush) -> str:
    names = listed([f"database {db}" for db in flush.databases])
    database = f" of {names}" if flush.databases else ""
    shards = f"{len(flush.shards)} of {count(flush.cluster_shard_count, 'shard')}"
    return f"the {flush.command}{database} at {format_time(flush.before_ms)} ({shards})"


def blind_spots(flush: Flush, index: ArchiveIndex, after_ms: int | None, now_ms: int) -> list[str]:
    """Says where the archive may lack a part of `flush`, or the flush that the user means: the first one
    after `after_ms`, or else the latest.
    """
    margin_ms = GROUP_WITHIN_MS if len(flush.shards) < flush.cluster_shard_count else 0
    since_ms, until_ms = flush.before_ms - margin_ms, now_ms
    if after_ms is not None:
        since_ms, until_ms = min(since_ms, after_ms), min((flush.after_ms or now_ms) + margin_ms, now_ms)
    notes = [
        f"The archive has a gap from {format_time(gap.before_ms)} to {format_time(gap.after_ms)}, and may "
        "lack a flush of that time. To undo one, give the gap's start with --at, without --before-flush."
        for gap in gaps_in(index, TimeRange(since_ms, until_ms))[-1:]
    ]
    if (last_ms := restorable_range(index)[1]) < until_ms:
        notes.append(f"The archive ends at {format_time(last_ms)}, and may lack later flushes and writes.")
    return notes


def _other_flushes(flush: Flush, nearby: Sequence[Flush]) -> list[str]:
    """After two flushes in a row, the data before the second is rarely what the user wants."""

    def is_undone(other: Flush) -> bool:
        is_covered = not flush.databases or set() < set(other.databases) <= set(flush.databases)
        is_covered &= not other.slots - flush.slots and not other.precedes(flush)
        return is_covered and other.shares_a_cut(flush)

    others = [each for each in nearby if each.empties_databases and not each.is_lost and not is_undone(each)]
    earlier = [each for each in others if each.before.time_ms <= flush.before.time_ms]
    later = others[len(earlier) :]
    named = (*earlier[-1:], *later[:1])
    notes = [
        f"There is also {_described(each)}. "
        + (
            "That time in --at undoes both, unless --db leaves one out."
            if each.before_ms == flush.before_ms
            else "To undo that one, give its time with --at."
        )
        for each in named
    ]
    if len(others) > len(named):
        notes.append(
            "There are more flushes near that time; `ctl cluster history FOLDER --flushes` lists them."
        )
    return notes
