"""What verbs show before and after a change; `ctl.core.render.progress` covers the time in between."""

from dataclasses import replace

from rich.console import Console
from rich.text import Text

from ctl.access.plan.passwords import PasswordStep
from ctl.changes.plan.change import Change, Configure, Move, Step
from ctl.changes.plan.change_file import to_json
from ctl.changes.plan.step_titles import shown_value, step_title
from ctl.core.render.formatting import duration, memory, plural, rate
from ctl.core.render.json_output import Json
from ctl.core.render.terminal import warn
from ctl.text import shortened

MANY_STEPS = 30
FIRST_STEPS = 10
_PAST_TENSE = {
    "add": "added",
    "change": "changed",
    "remove": "removed",
    "repair": "repaired",
    "set": "applied",
}


def print_plan(console: Console, change: Change, *, brief: bool = False) -> None:
    """Prints the steps with their costs, and the risks. `brief` shows only the first of very many steps."""
    shown = change.steps[:FIRST_STEPS] if brief and len(change.steps) > MANY_STEPS else change.steps
    console.print(Text(change.title, style="bold"))
    for number, step in enumerate(shown, start=1):
        line = Text(f"{number:>3}  {step_title(step, change.roster)}")
        if isinstance(step, Move):
            line.append(f"  {shortened(step.slots, 4)}", style="dim")
            line.append(f"  {cost(step.keys, step.size_bytes)}", style="dim")
        console.print(line)
    if hidden := len(change.steps) - len(shown):
        console.print(Text(f"     … and {plural(hidden, 'more step')}; --dry-run lists all", style="dim"))
    if len(change.moves) > 1:
        slots = f"{change.slot_count:,} slots"
        console.print(Text(f"     in all {slots}, {cost(change.keys, change.size_bytes)}"))
    for risk in change.risks:
        warn(console, risk)


def cost(keys: int | None, size_bytes: int | None) -> str:
    """Formats the cost of a move: `24,412 keys, about 3.2M`."""
    if keys is None:
        return "keys not counted"
    text = plural(keys, "key")
    return text if size_bytes is None else f"{text}, about {memory(size_bytes)}"


def plan_document(change: Change) -> dict[str, Json]:
    """For --json: the plan as --out writes it, plus a title for each step, with passwords masked."""
    masked = tuple(map(_masked, change.steps))
    document: dict[str, Json] = dict(to_json(replace(change, steps=masked)))
    del document["checksum"]
    return {**document, "plan": [step_title(step, change.roster) for step in change.steps]}


def _masked(step: Step) -> Step:
    if isinstance(step, PasswordStep):
        return replace(step, former="***" if step.former else "")
    if not isinstance(step, Configure):
        return step
    before = {
        node: {name: shown_value(name, value) for name, value in values.items()}
        for node, values in step.before.items()
    }
    return Configure(
        {name: shown_value(name, value) for name, value in step.values.items()}, before, step.rewrite
    )


def done_line(change: Change) -> str:
    """The imperative title in the past tense: `removed 10.0.0.1:7000`."""
    verb, _, rest = change.title.partition(" ")
    return f"{_PAST_TENSE[verb]} {rest}" if verb in _PAST_TENSE else f"done: {change.title}"


def outcome_line(
    *, slots: int, keys: int, size_bytes: int, atomic_slots: int, pause_ms: float | None, took_ms: int
) -> str:
    """What a run moved, in one line."""
    phrases = [f"{plural(slots, 'slot')} moved", plural(keys, "key")]
    if size_bytes:
        phrases.append(f"{memory(size_bytes)} ({rate(size_bytes, max(took_ms, 1) / 1000)})")
    line = f"{', '.join(phrases)} in {duration(took_ms)}"
    if 0 < atomic_slots < slots:
        line += f", {plural(slots - atomic_slots, 'slot')} key by key"
    elif atomic_slots:
        line += ", in one step for clients"
    if pause_ms is not None:
        line += f" (longest pause {pause_ms:.0f} ms)"
    return line
