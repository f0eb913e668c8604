"""The `Finding` type, and wording shared by all findings."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, Protocol

from ctl.snapshot import Member
from ctl.text import count as count
from ctl.text import listed
from gossip.slots import SlotSet

if TYPE_CHECKING:
    from ctl.inspection import Inspection

Severity = Literal["error", "warning", "info"]
SEVERITIES: tuple[Severity, ...] = ("error", "warning", "info")
NO_SLOTS = SlotSet()
FIX = "ctl cluster fix"
ADD_NODE = "ctl cluster add-node HOST:PORT"


@dataclass(frozen=True, slots=True)
class Finding:
    """One result of `check` or `doctor`.

    `code` is stable, for scripts. `text` states the problem, and `explanation` why it matters. `action` is
    a command, or a sentence if no single command will do; it is empty if there is nothing to do.

    `nodes` (ids) and `slots` are the affected ones.
    """

    severity: Severity
    code: str
    text: str
    explanation: str
    nodes: tuple[str, ...] = ()
    action: str = ""
    slots: SlotSet = NO_SLOTS

    @property
    def is_problem(self) -> bool:
        return self.severity != "info"


class Check(Protocol):
    def __call__(self, inspection: Inspection, /) -> Iterator[Finding]: ...


def role(member: Member) -> str:
    return "primary" if member.is_primary else "replica"


def names(members: Iterable[Member], verb: str = "", limit: int = 6) -> str:
    """Like `ctl.text.listed`, for the members' names."""
    return listed([member.name for member in members], verb, limit)


def a(noun: str) -> str:
    """The noun with its indefinite article: `a reshard`, `an upgrade`."""
    return f"{'an' if noun[0] in 'aeiou' else 'a'} {noun}"


def a_change(verb: str) -> str:
    """What a sentence calls a change that this verb makes."""
    return a({"voters": "change of the voters", "autopilot": "change by the autopilot"}.get(verb, verb))
