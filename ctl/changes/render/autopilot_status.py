"""The autopilot's state and recent actions, for `status` and the dashboard."""

from dataclasses import asdict

from rich.console import Console
from rich.text import Text

from ctl.changes.plan.autopilot_status import AutopilotStatus, utc_time
from ctl.core.render.json_output import Json

RESUME = "ctl cluster autopilot --resume"
STYLES = {
    "settled": "green", "acting": "cyan", "waiting": "yellow", "paused": "yellow", "blocked": "red",
    "running": "cyan", "done": "green", "failed": "red",
}  # fmt: skip


def print_autopilot(console: Console, status: AutopilotStatus) -> None:
    """Prints the autopilots' state and latest actions; nothing if none is running or paused."""
    if status.pause:
        absent = "" if status.reports else " · not running"
        console.print(Text.assemble("autopilot ", (str(status.pause), STYLES["paused"]), absent))
        console.print(Text.assemble(("  → ", "dim"), RESUME))
    for report in status.reports:
        if status.pause and report.state == "paused":
            continue
        state = (report.state, f"bold {STYLES[report.state]}")
        console.print(Text.assemble("autopilot ", state, f" · {report.reason}", (f" · {report.who}", "dim")))
        if report.hint:
            console.print(Text.assemble(("  → ", "dim"), report.hint))
    for action in status.actions:
        outcome = (f"{action.outcome:7}", STYLES[action.outcome])
        console.print(Text.assemble((f"  {utc_time(action.at_s)}  ", "dim"), outcome, f"  {action.title}"))
        console.print(Text(f"    reason: {action.reason}", style="dim"))
        if action.error:
            console.print(Text(f"    error: {action.error}", style="red"))


def autopilot_fields(status: AutopilotStatus) -> dict[str, Json]:
    """The JSON field `autopilot`; no field if none is running or paused."""
    if not status:
        return {}
    return {
        "autopilot": {
            "pause": {"who": status.pause.who, "at_s": status.pause.at_s} if status.pause else None,
            "running": [
                {"who": each.who, "state": each.state, "reason": each.reason, "hint": each.hint or None}
                for each in status.reports
            ],
            "actions": [{**asdict(each), "error": each.error or None} for each in status.actions],
        }
    }
