"""The autopilot's log and its plan, as text and as JSON."""

from collections.abc import Iterable
from datetime import UTC, datetime

from rich.console import Console
from rich.text import Text

from ctl.autopilot.plan.decision import Act, Blocked, Decision, Form, Settled, Wait
from ctl.autopilot.plan.log import Entry
from ctl.changes.plan.step_titles import step_title
from ctl.core.render.cluster import print_layout
from ctl.core.render.json_output import Json
from ctl.core.render.program_name import as_typed
from ctl.core.render.terminal import warn
from ctl.text import one_line

KIND_WIDTH = 9
STYLES = {
    "settled": "green",
    "done": "green",
    "acting": "bold",
    "waiting": "yellow",
    "paused": "yellow",
    "stopped": "yellow",
    "blocked": "red",
    "failed": "red",
}


def print_entry(console: Console, entry: Entry, at_s: float) -> None:
    """Prints one line of the log."""
    time = f"{datetime.fromtimestamp(at_s, UTC).astimezone():%Y-%m-%d %H:%M:%S}  "
    console.print(Text.assemble((time, "dim"), _line(entry, entry.kind)), soft_wrap=True)


def entry_document(entry: Entry) -> dict[str, Json]:
    return {
        "kind": entry.kind,
        "text": entry.text,
        "reason": entry.reason or None,
        "hint": entry.hint or None,
    }


def print_decisions(console: Console, decisions: Iterable[Decision]) -> None:
    """Prints a plan: each action with its reason and its steps, and the waits between them."""
    for decision in decisions:
        entry = _entry_of(decision)
        label = {"acting": "action", "waiting": "wait"}.get(entry.kind, entry.kind)
        console.print(_line(entry, label), soft_wrap=True)
        if isinstance(decision, Form):
            print_layout(console, decision.layout)
        elif isinstance(decision, Act):
            for number, step in enumerate(_steps(decision), start=1):
                console.print(Text(f"{number:>{KIND_WIDTH + 3}}  {step}", style="dim"), soft_wrap=True)
            for risk in decision.change.risks:
                warn(console, risk)


def decision_document(decision: Decision) -> dict[str, Json]:
    return {**entry_document(_entry_of(decision)), "steps": [*_steps(decision)]}


def _line(entry: Entry, label: str) -> Text:
    text = (
        entry.text + (f": {entry.reason}" if entry.reason else "") + (f". {entry.hint}" if entry.hint else "")
    )
    return Text.assemble((label.ljust(KIND_WIDTH), STYLES.get(entry.kind, "")), one_line(as_typed(text)))


def _entry_of(decision: Decision) -> Entry:
    match decision:
        case Form():
            return Entry("acting", decision.title, decision.reason)
        case Act():
            return Entry("acting", decision.change.title, decision.reason)
        case Wait():
            return Entry("waiting", decision.reason)
        case Blocked():
            return Entry("blocked", decision.reason, hint=decision.hint)
        case Settled():
            return Entry("settled", decision.summary)


def _steps(decision: Decision) -> list[str]:
    if isinstance(decision, Act):
        return [step_title(step, decision.change.roster) for step in decision.change.steps]
    steps = []
    for shard in decision.layout.shards if isinstance(decision, Form) else ():
        steps.append(f"give {shard.primary.address} slots {shard.slots[0]}-{shard.slots[1]}")
        steps += [f"make {each.address} a replica of {shard.primary.address}" for each in shard.replicas]
    return steps
