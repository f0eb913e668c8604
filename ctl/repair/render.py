"""What `ctl cluster fix` is about to do, what it leaves alone, and which keys are on two nodes."""

from rich.console import Console
from rich.text import Text

from ctl.changes.plan.change_file import step_to_json
from ctl.changes.plan.step_titles import step_title
from ctl.core.render.formatting import memory
from ctl.core.render.json_output import Json, ranges
from ctl.core.render.terminal import verbatim
from ctl.repair.plan.fix import Diagnosis, DuplicateKey, KeyVersion
from ctl.repair.plan.repairs import AssignSlots, BumpEpoch
from ctl.snapshot import ClusterSnapshot, owners
from ctl.text import count, name_of, one_line

SHOWN_COLLISIONS = 20


def print_diagnosis(console: Console, diagnosis: Diagnosis, snapshot: ClusterSnapshot) -> None:
    """Prints the steps in order, then risks, duplicated keys, and what is not repaired."""
    change = diagnosis.change
    for number, step in enumerate(change.steps, start=1):
        console.print(Text(f"{number:>3}  {step_title(step, change.roster)}"))
        if isinstance(step, AssignSlots | BumpEpoch):
            console.print(Text(f"     {step.reason}", style="dim"))
    for risk in change.risks:
        console.print(Text("risk ", style="bold yellow").append(one_line(risk), style="not bold default"))
    for collision in diagnosis.collisions[:SHOWN_COLLISIONS]:
        _print_collision(console, collision, snapshot)
    if (more := len(diagnosis.collisions) - SHOWN_COLLISIONS) > 0:
        console.print(Text(f"and {count(more, 'more key')} on two nodes; --json lists all", style="dim"))
    print_left(console, diagnosis)


def print_left(console: Console, diagnosis: Diagnosis) -> None:
    for left in diagnosis.left:
        console.print(Text("left ", style="bold red").append(one_line(left.text), style="not bold default"))
        if left.action:
            console.print(Text("  → ", style="dim").append(one_line(left.action), style="not dim"))


def _print_collision(console: Console, collision: DuplicateKey, snapshot: ClusterSnapshot) -> None:
    label = "the same" if collision.same else "two values"
    name = name_of(collision.key)
    where = f"slot {collision.slot}" + (f", database {collision.db}," if collision.db else "")
    console.print(verbatim(f"key {name} of {where} is on {len(collision.copies)} nodes, {label}:"))
    owned = {} if collision.same else owners(snapshot)
    for copy in collision.copies:
        member = snapshot.member(copy.node)
        line = Text(f"     {member.name if member else copy.node[:8]}  {_copy(copy)}", style="dim")
        if collision.slot in owned.get(copy.node, ()):  # a migrating owner still serves the keys that it has
            line.append("; clients see this one", style="not dim")
        console.print(line)


def _copy(copy: KeyVersion) -> str:
    if copy.kind is None:
        return "not readable while the slot is closed there"
    parts = [copy.kind]
    if copy.digest is not None:
        parts = [f"{copy.kind} of {memory(copy.size_bytes)}", f"digest {copy.digest}"]
    if copy.ttl_ms is not None:
        parts.append(f"expires in {copy.ttl_ms / 1000:.0f} s")
    if copy.idle_s is not None:
        parts.append(f"last used {copy.idle_s} s ago")
    return ", ".join(parts)


def document(diagnosis: Diagnosis) -> dict[str, Json]:
    """The --json form of what is to be done and what is left."""
    change = diagnosis.change
    steps: list[Json] = [
        {"text": step_title(step, change.roster), **step_to_json(step)} for step in change.steps
    ]
    return {
        "steps": steps,
        "risks": change.risks,
        "left": [
            {
                "code": left.code,
                "text": left.text,
                "action": left.action or None,
                "slots": ranges(left.slots),
            }
            for left in diagnosis.left
        ],
        "collisions": [_collision(collision) for collision in diagnosis.collisions],
    }


def _collision(collision: DuplicateKey) -> dict[str, Json]:
    return {
        "key": collision.key.decode(errors="backslashreplace"),
        "slot": collision.slot,
        "db": collision.db,
        "same": collision.same,
        "copies": [
            {
                "node": copy.node,
                "type": copy.kind,
                "digest": copy.digest,
                "bytes": copy.size_bytes,
                "ttl_ms": copy.ttl_ms,
                "idle_s": copy.idle_s,
            }
            for copy in collision.copies
        ],
    }
