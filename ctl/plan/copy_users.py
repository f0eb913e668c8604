"""What a joining node gets from the existing members: their ACL users.

If the members already differ, only the operator knows which is right, so the difference is reported and not
copied. A node that ctl did not start keeps its own settings, except those of the durable mode. Important
differences are reported too.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from ctl.inspection import Inspection, NodeFacts
from ctl.plan.durable import inherited_directives
from ctl.plan.findings.drift import SECRET, config_drift, function_drift, user_drift
from ctl.snapshot import Member

EMPTY = '""'
SHARED = re.compile(
    r"""maxmemory(-policy)? | cluster-(node-timeout|require-full-coverage|allow-.*) | append(only|fsync)
    | min-replicas-.* | requirepass | masterauth | masteruser""",
    re.VERBOSE,
)
WHERE = "`ctl cluster check` says where"


@dataclass(frozen=True, slots=True)
class UsersToCopy:
    """The ACL users for a joining node.

    `users` are to be copied to the node; `added` are those that it lacks entirely. `unsure` are the users
    that differ between members. `risks` are sentences.
    """

    users: tuple[str, ...]
    added: tuple[str, ...]
    unsure: tuple[str, ...]
    risks: tuple[str, ...]


def plan_user_copy(inspection: Inspection, newcomer: str | None) -> UsersToCopy:
    """Chooses the users to copy to a joining node.

    `newcomer` is the id of the joining node within `inspection`; None if the node is yet to be started.
    """
    members = [member for member in inspection.snapshot.members if member.node_id != newcomer]
    same, unsure = _compared(inspection, members, lambda facts: facts.users)
    facts = inspection.facts.get(newcomer or "")
    has = (facts.users if facts else None) or {}
    primaries = [m for m in members if m.is_primary and m not in inspection.snapshot.witnesses]
    _, libraries = _compared(inspection, primaries, lambda facts: facts.functions)
    own = sorted(has.keys() - same.keys() - {*unsure})
    risks = [
        f"ACL users that differ between nodes are not copied: {_list(unsure)}; {WHERE}.",
        f"Function libraries that differ between primaries are not copied: {_list(libraries)}; {WHERE}.",
        f"It has ACL users that the others lack: {_list(own)}.",
    ]
    present = [risk for risk, names in zip(risks, (unsure, libraries, own), strict=True) if names]
    others = [inspection.facts_of(member).config or {} for member in members]
    drift = (
        [*_other_settings(others, facts.config or {})]
        if facts
        else [found.text for found in config_drift(inspection) if found.is_problem]
    )
    return UsersToCopy(
        users=tuple(name for name, digest in same.items() if has.get(name) != digest),
        added=tuple(name for name in same if name not in has),
        unsure=tuple(unsure),
        risks=(*present, *(f"{text}." for text in drift)),
    )


def differences(inspection: Inspection) -> list[str]:
    """Sentences about users, functions and important settings that differ between nodes."""
    found = (*user_drift(inspection), *function_drift(inspection), *config_drift(inspection))
    return [f"{each.text}." for each in found if each.is_problem]


def _other_settings(others: Sequence[Mapping[str, str]], own: Mapping[str, str]) -> Iterator[str]:
    """Settings on which all members agree but the node differs, among those that all servers share."""
    inherited = inherited_directives(others, own)
    for name, value in sorted(own.items()):
        theirs = {each.get(name, value) for each in others}
        if SHARED.fullmatch(name) and name not in inherited and len(theirs) == 1 and value not in theirs:
            [common] = theirs
            yield (
                f"{name} differs from the other nodes"
                if SECRET.fullmatch(name)
                else f"{name} is {value or EMPTY} there, and {common or EMPTY} on the others"
            )


def _compared(
    inspection: Inspection, members: Iterable[Member], pick: Callable[[NodeFacts], Mapping[str, str] | None]
) -> tuple[dict[str, str], list[str]]:
    """The digests, by name, on which all reporting members agree, and the names on which they differ."""
    reported = [named for member in members if (named := pick(inspection.facts_of(member))) is not None]
    names = sorted({name for named in reported for name in named})
    same = {name: reported[0][name] for name in names if len({named.get(name) for named in reported}) == 1}
    return same, [name for name in names if name not in same]


def _list(names: Iterable[str]) -> str:
    return ", ".join(names)
