"""The log of `ctl cluster archive`: one line per event, as text or as JSON."""

from pathlib import Path

from ctl.backup.plan.archive.events import Archiving, Event, Following, Problem, Resynced, Stopped
from ctl.backup.plan.archive.times import Gap, format_time
from ctl.backup.plan.series import ScheduleResult
from ctl.backup.render.report import added_document
from ctl.text import count, json_text, listed, one_line


def event_line(event: Event, now_ms: int, folder: Path, *, as_json: bool) -> str:
    kind, message, fields = _describe(event, folder)
    if as_json:
        return json_text({"time": format_time(now_ms), "event": kind, "message": message, **fields})
    return f"{format_time(now_ms)}  {kind:<9}  {one_line(message)}"


def _describe(event: Event, folder: Path) -> tuple[str, str, dict[str, object]]:
    match event:
        case Following(node, offset, has_slots):
            reason = "" if has_slots else " as well, in case it gets slots"
            return "following", f"{node} from offset {offset}{reason}", {"node": node, "offset": offset}
        case Resynced(shard):
            node = shard.source_address
            return "snapshot", f"{count(shard.keys, 'key')} of {node}", {"node": node, "keys": shard.keys}
        case Archiving(since_ms):
            since = format_time(since_ms)
            return "archiving", f"times from {since} on can be restored", {"since": since}
        case Gap(before_ms, after_ms, reason):
            start, end = format_time(before_ms), format_time(after_ms)
            message = f"times between {start} and {end} cannot be restored: {reason}"
            return "gap", message, {"from": start, "to": end, "reason": reason}
        case Problem(text, hint):
            return "warning", f"{text}. {hint}" if hint else text, {}
        case Stopped(until_ms):
            until = None if until_ms is None else format_time(until_ms)
            message = f"the archive ends at {until}" if until else "nothing can be restored yet"
            return "stopped", message, {"until": until}
        case ScheduleResult():
            return "backup", _backup_message(event), {**added_document(event, folder)}


def _backup_message(added: ScheduleResult) -> str:
    parts = [f"{added.name} has {count(added.manifest.keys, 'key')}"]
    if added.compared is not None:
        parts.append("passed its restore test")
    if added.removed:
        parts.append(f"removed {listed(added.removed)}")
    notes = " ".join([*added.manifest.notes, *added.notes])
    return "; ".join(parts) + (f". {notes}" if notes else "")
