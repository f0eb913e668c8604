"""The output of `ctl cluster history`. Events are printed as they are found, also as JSON."""

import re
from collections import deque
from collections.abc import Sequence

from ctl.backup.plan.archive.flushes import Flush
from ctl.backup.plan.archive.index import ArchiveIndex, Period
from ctl.backup.plan.archive.intervals import KEYLESS
from ctl.backup.plan.archive.key_changes import KeyChange
from ctl.backup.plan.archive.times import WRONG_CLOCK, Gap, TimeRange, format_time, split_ambiguous
from ctl.backup.plan.stream import title_of
from ctl.core.render import json_output
from ctl.core.render.console import say
from ctl.core.render.json_output import Json
from ctl.core.render.program_name import as_typed
from ctl.text import count, json_text, name_of, one_line, slots_named, span

type Event = Flush | KeyChange

_SHOWN_ARGUMENTS = 8
_SHOWN_CHARACTERS = 40
_TIME_WIDTH = len(format_time(0))
_HIDDEN_FLUSHES = (
    "A renamed flush needs --rename-command. Before Shoal 0.11, a slot flush shows only with --key."
)
_HIDDEN_COMPACTIONS = "What a compaction rule writes to a time series is listed only under the rule's source."
_FOR_ANY_TYPE = KEYLESS | {b"del", b"unlink", b"restore", b"rename", b"pexpireat", b"persist"}
_is_bare = re.compile(r'[^\s"\'\\(]+').fullmatch


def periods_document(index: ArchiveIndex, periods: Sequence[Period], gaps: Sequence[Gap]) -> dict[str, Json]:
    listed = [_range_document(each.first_ms, each.last_ms) for each in periods]
    ambiguous = [_range_document(each.first_ms, each.last_ms) for each in split_ambiguous(index, periods)[1]]
    return {"periods": listed, "ambiguous": ambiguous, "gaps": _gaps_document(gaps)}


def periods_text(index: ArchiveIndex, periods: Sequence[Period], gaps: Sequence[Gap]) -> str:
    certain, ambiguous = split_ambiguous(index, periods)
    rows = [(each.first_ms, each.last_ms, "restorable") for each in certain]
    rows += [(each.first_ms, each.last_ms, f"ambiguous: {WRONG_CLOCK}") for each in ambiguous]
    rows += [(each.before_ms, each.after_ms, f"gap: {one_line(each.reason)}") for each in gaps]
    lines = [f"{'FROM':{_TIME_WIDTH}}  {'TO':{_TIME_WIDTH}}  {'LENGTH':>8}  STATE"]
    for first_ms, last_ms, state in sorted(rows):
        length = span((last_ms - first_ms) / 1000)
        lines.append(f"{format_time(first_ms)}  {format_time(last_ms)}  {length:>8}  {state}")
    return "\n".join(lines)


def print_periods(
    index: ArchiveIndex, periods: Sequence[Period], gaps: Sequence[Gap], restore: str, *, as_json: bool
) -> None:
    if as_json:
        say(json_output.text({**periods_document(index, periods, gaps), "restore": restore}))
    else:
        say(periods_text(index, periods, gaps))
        _print_restore("To restore the last of these times:", restore)


class EventPrinter:
    """Prints the changes to `key`, or the flushes if that is None, with the gaps between them."""

    def __init__(self, times: TimeRange, gaps: Sequence[Gap], key: bytes | None, *, as_json: bool) -> None:
        self._times = times
        self._gaps = deque(gaps)
        self._key = key
        self._as_json = as_json
        self._noun, self._plural = ("flush", "flushes") if key is None else ("change", "changes")
        self._count = 0
        self._names: set[bytes] = set()
        self._last_ms = 0
        self._count_at_last = 0
        self._held = f'{{\n  "{self._plural}": ['  # the last line of JSON, which may still need a comma

    def add(self, events: Sequence[Event]) -> None:
        lines = [] if self._count or self._as_json else [f"{'JUST BEFORE':{_TIME_WIDTH}}  COMMAND"]
        for event in events:
            if self._as_json:
                lines.append(self._held + ("," if self._count else ""))
                self._held = f"    {json_text(self._document(event))}"
            else:
                while self._gaps and self._gaps[0].before_ms <= event.before_ms:
                    lines.append(_gap_line(self._gaps.popleft()))
                lines.append(f"{format_time(event.before_ms)}  {self._text(event)}")
            if isinstance(event, KeyChange):
                self._names.add(event.command.name)
            self._count += 1
            self._count_at_last = self._count_at_last + 1 if event.before_ms == self._last_ms else 1
            self._last_ms = event.before_ms
        say("\n".join(lines))

    def finish(self, restore: str | None) -> None:
        if self._as_json:
            rest = {**_range_document(*self._times), "gaps": _gaps_document(self._gaps), "restore": restore}
            rest["notes"] = self._omissions()
            say(f"{self._held}\n  ],{json_output.text(rest).removeprefix('{')}")
            return
        for gap in self._gaps:
            say(_gap_line(gap))
        found = f"{self._count:,} {self._noun if self._count == 1 else self._plural}"
        say(f"{found} from {format_time(self._times.since_ms)} to {format_time(self._times.until_ms)}")
        for note in self._omissions():
            say(note)
        if restore:
            together = f"{self._count_at_last:,} {self._plural}, which have the same time"
            last = self._noun if self._count_at_last == 1 else together
            _print_restore(f"To bring back what existed before the last {last}:", restore)

    def _omissions(self) -> list[str]:
        if self._key is None:
            return [] if self._count else [_HIDDEN_FLUSHES]
        may_be_series = self._names <= _FOR_ANY_TYPE
        is_series = any(name.startswith(b"ts.") for name in self._names)
        return [_HIDDEN_COMPACTIONS] if may_be_series or is_series else []

    def _text(self, event: Event) -> str:
        if isinstance(event, Flush):
            return _flush_text(event)
        arguments = (each if _is_bare(each) else _in_quotes(each) for each in self._arguments(event))
        notes = ["in a transaction"] * event.command.in_transaction
        notes += ["lost in a failover"] * event.command.is_lost
        return " ".join([title_of(event.command.name), *arguments]) + (
            f"  ({', '.join(notes)})" if notes else ""
        )

    def _arguments(self, change: KeyChange) -> list[str]:
        """The first few, or those from the key on. An ellipsis stands for whatever is left out."""
        args = change.command.argv[1:]
        is_key_hidden = len(args) > _SHOWN_ARGUMENTS and self._key not in args[: _SHOWN_ARGUMENTS - 1]
        first = args.index(self._key) if is_key_hidden and self._key in args else 0
        end = first + _SHOWN_ARGUMENTS
        shown = [_escaped(each) if each == self._key else _shortened(each) for each in args[first:end]]
        return ["…"] * bool(first) + shown + ["…"] * (end < len(args))

    def _document(self, event: Event) -> Json:
        after = None if event.after_ms is None else format_time(event.after_ms)
        times: dict[str, Json] = {"before": format_time(event.before_ms), "after": after}
        if isinstance(event, Flush):
            return times | {
                "command": event.command,
                "databases": list(event.databases) or None,
                "slots": str(event.slots),
                "shards": len(event.shards),
                "cluster_shards": event.cluster_shard_count,
                "lost_shards": len(event.lost),
            }
        return times | {
            "command": title_of(event.command.name),
            "arguments": self._arguments(event),
            "in_transaction": event.command.in_transaction,
            "lost": event.command.is_lost,
        }


def _flush_text(flush: Flush) -> str:
    databases = " and ".join(map(str, flush.databases))
    subject = {
        "FLUSHDB": f" of database {databases}",
        "SWAPDB": f" of databases {databases}",
        "FLUSHSLOT": f" of {slots_named(flush.slots)}",
    }.get(flush.command, "")
    lost = f"  (lost in a failover on {count(len(flush.lost), 'shard')})" if flush.lost else ""
    shards = f"{len(flush.shards)} of {count(flush.cluster_shard_count, 'shard')}"
    return f"{flush.command}{subject} on {shards}{lost}"


def _escaped(argument: bytes) -> str:
    return name_of(argument.replace(b"\\", b"\\\\"))


def _shortened(argument: bytes) -> str:
    head = argument.decode(errors="surrogateescape")[:_SHOWN_CHARACTERS].encode(errors="surrogateescape")
    return _escaped(head) + ("" if head == argument else "…")


def _in_quotes(text: str) -> str:
    return '"' + text.replace('"', '\\"') + '"'


def _gap_line(gap: Gap) -> str:
    return (
        f"{format_time(gap.before_ms)}  (gap until {format_time(gap.after_ms)}, "
        f"commands may be missing: {one_line(gap.reason)})"
    )


def _range_document(first_ms: int, last_ms: int) -> dict[str, Json]:
    return {"from": format_time(first_ms), "to": format_time(last_ms)}


def _gaps_document(gaps: Sequence[Gap]) -> Json:
    return [{**_range_document(each.before_ms, each.after_ms), "reason": each.reason} for each in gaps]


def _print_restore(title: str, restore: str) -> None:
    say(f"\n{title}\n  {as_typed(restore)}")
