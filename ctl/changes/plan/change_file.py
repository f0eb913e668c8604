"""A plan as a file: JSON with a format number, a checksum, and everything needed to run it later, anywhere.

Only a complete, unmodified file is accepted, so the plan that runs is the plan that was reviewed.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace

from ctl.access.plan.passwords import AddPassword, AwaitLogins, DropPasswords
from ctl.changes.plan.change import (
    Attach,
    Change,
    Configure,
    CopyUsers,
    Failover,
    Join,
    Leave,
    Move,
    Pause,
    PlannedNode,
    Restart,
    Roster,
    SetVoters,
    Start,
    Step,
    Stop,
    TrialStart,
)
from ctl.core.plan.steps import PlanError
from ctl.repair.plan.repairs import AssignSlots, BumpEpoch, Meet, Rejoin
from ctl.snapshot import Address
from gossip.slots import SlotSet

FORMAT = 1
type Json = str | int | float | bool | list[Json] | Mapping[str, Json] | None


def to_json(change: Change) -> dict[str, Json]:
    """The plan as a JSON document. `checksum` covers all other fields."""
    document: dict[str, Json] = {
        "format": FORMAT,
        "verb": change.verb,
        "title": change.title,
        "fingerprint": change.roster.fingerprint,
        "slots": change.slot_count,
        "keys": change.keys,
        "bytes": change.size_bytes,
        "risks": list(change.risks),
        "steps": [step_to_json(step) for step in change.steps],
        "roster": [
            {"node": s.node, "address": s.address, "primary": s.primary, "slots": _ranges(s.slots)}
            for s in change.roster.seats
        ],
    }
    if change.roster.voters:
        document["voters"] = list(change.roster.voters)
    if not change.atomic:
        document["atomic"] = False
    return {**document, "checksum": checksum_of(document)}


def checksum_of(document: Mapping[str, Json]) -> str:
    body = {name: value for name, value in document.items() if name != "checksum"}
    text = json.dumps(body, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return hashlib.sha256(text.encode()).hexdigest()


def _ranges(slots: SlotSet) -> list[Json]:
    return [[first, last] for first, last in slots.ranges()]


def step_to_json(step: Step) -> dict[str, Json]:
    document: dict[str, Json] = {"kind": step.kind}
    for name in step.__dataclass_fields__:
        value = getattr(step, name)
        if name == "kind" or (name == "passwords" and not value):
            continue
        if isinstance(value, SlotSet):
            value = _ranges(value)
        elif isinstance(value, Address):
            value = str(value)
        document[name] = value
    return document


def parse(text: str) -> Change:
    """Parses a file written by `--out`. Raises PlanError if it is damaged or has another format version."""
    try:
        document = json.loads(text)
    except ValueError as error:
        raise damaged(f"it is not valid JSON: {error}") from error
    return change_of(document)


def change_of(document: object) -> Change:
    """The inverse of `to_json`. Raises PlanError as `parse` does."""
    if not isinstance(document, dict) or "format" not in document:
        raise damaged("it is not a ctl plan")
    if document["format"] != FORMAT:
        raise PlanError(
            f"the plan has format {document['format']!r}, but this ctl reads format {FORMAT}",
            "Run it with the ctl that made it, or make a new one.",
        )
    if document.get("checksum") != checksum_of(document):
        raise damaged("its checksum does not match")
    try:
        seats = [
            PlannedNode(seat["node"], seat["address"], seat["primary"], _slots(seat["slots"]))
            for seat in document["roster"]
        ]
        steps = _with_newcomers([parse_step(step) for step in document["steps"]])
        roster = Roster(tuple(seats), tuple(document.get("voters", ())))
        risks, atomic = tuple(document["risks"]), document.get("atomic", True)
        return Change(document["verb"], document["title"], roster, steps, risks, atomic)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise damaged(repr(error)) from error


def _with_newcomers(steps: Sequence[Step]) -> tuple[Step, ...]:
    """Ties each CopyUsers to the joining node's ID, so that no other node at its address gets the users."""
    ids = {step.address: step.node for step in steps if isinstance(step, Join) and step.node}
    return tuple(
        replace(step, address=step.address.of_node(ids[step.address]))
        if isinstance(step, CopyUsers) and step.address in ids
        else step
        for step in steps
    )


def damaged(why: str) -> PlanError:
    return PlanError(f"the plan is damaged: {why}", "Make it again with --out.")


def _slots(ranges: list[list[int]]) -> SlotSet:
    return SlotSet.from_ranges([(first, last) for first, last in ranges])


def _address(text: str | None) -> Address | None:
    return Address.parse(text) if text is not None else None


def parse_step(document: Mapping[str, object]) -> Step:
    """Parses one step. Raises KeyError, TypeError or ValueError if `document` is not a valid step."""
    fields = {name: tuple(value) if isinstance(value, list) else value for name, value in document.items()}
    kind = fields.pop("kind")
    others: tuple[type[Step], ...] = (AssignSlots, BumpEpoch, Meet, AddPassword, AwaitLogins, DropPasswords)
    types: dict[object, type[Step]] = {
        each.kind: each
        for each in (
            Move,
            Start,
            Stop,
            CopyUsers,
            Join,
            Leave,
            Attach,
            Failover,
            SetVoters,
            Configure,
            Pause,
            TrialStart,
            Restart,
            Rejoin,
            *others,
        )
    }
    if "slots" in fields:
        fields["slots"] = _slots(fields["slots"])  # type: ignore[arg-type]
    if "address" in fields:
        fields["address"] = _address(fields["address"])  # type: ignore[arg-type]
    return types[kind](**fields)  # type: ignore[arg-type]
