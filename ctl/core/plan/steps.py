"""The parts of a plan, and the events of a running one.

A Plan is a list of stages, each of which starts when the previous one is done. The steps of a stage are
independent and may run concurrently. A step is one command for one node (Send), a condition that the whole
cluster must reach (Await), or one that each node must reach once (AwaitEach). Plans are plain data: they can
be shown, compared in tests, and thrown away.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from ctl.core.plan.bus_contact import BusWatch
from ctl.errors import EXIT_UNREACHABLE, EXIT_USAGE, CtlError
from ctl.snapshot import Address, ClusterSnapshot, NodeView


@dataclass(frozen=True, slots=True)
class Send:
    """One command for one node. Sent again while its error reply starts with `retry_on`."""

    node: Address
    command: tuple[str | int, ...]
    retry_on: str | None = None

    def __str__(self) -> str:
        return f"{self.node}  {' '.join(map(str, self.command))}"


@dataclass(frozen=True, slots=True)
class Await:
    """A condition on the cluster. `unmet` returns what is still missing, a phrase, or None when it is met.
    It has to stay met for `steady_s`.
    """

    title: str
    nodes: tuple[Address, ...]
    unmet: Callable[[ClusterSnapshot], str | None]
    steady_s: float = 0.0

    def __str__(self) -> str:
        return f"wait until {self.title}"


@dataclass(frozen=True, slots=True)
class UnmetCondition:
    """What one node has yet to learn: a phrase, the number of missing facts, and commands that would help."""

    text: str
    count: int = 1
    remedies: tuple[Send, ...] = ()


@dataclass(frozen=True, slots=True)
class AwaitEach:
    """A condition on each node's own view; a node that has met it is not asked again. The remedies are sent
    only when gossip makes little progress by itself. Without `info_sections`, views have INFO's default ones.
    """

    title: str
    nodes: tuple[Address, ...]
    lack: Callable[[NodeView], UnmetCondition | None]
    info_sections: tuple[str, ...] = ("replication",)

    def __str__(self) -> str:
        return f"wait until {self.title}"


type Step = Send | Await | AwaitEach


@dataclass(frozen=True, slots=True)
class Stage:
    """Steps that may run at the same time."""

    title: str
    steps: tuple[Step, ...]


@dataclass(frozen=True, slots=True)
class Plan:
    """Stages in order. `notes` are sentences for the reader: compromises that the plan had to make.

    A plan that introduces nodes has a `bus`, which is shown every view that its steps read.
    """

    title: str
    stages: tuple[Stage, ...]
    notes: tuple[str, ...] = ()
    bus: BusWatch | None = field(default=None, compare=False)


class PlanError(CtlError):
    """The request cannot be planned."""


class ArgumentError(PlanError):
    """An invalid argument: an unknown node, an invalid slot, or something named twice."""

    def __init__(self, text: str, hint: str = "") -> None:
        super().__init__(text, hint, status=EXIT_USAGE)


class NoAnswerError(PlanError):
    """A node that the plan needs does not answer."""

    def __init__(self, text: str, hint: str = "") -> None:
        super().__init__(text, hint, status=EXIT_UNREACHABLE)


@dataclass(frozen=True, slots=True)
class StageStarted:
    title: str


@dataclass(frozen=True, slots=True)
class Waiting:
    """A step is still waiting; sent whenever `missing` changes. With `may_last`, the wait may take hours and
    `missing` may have several lines.
    """

    missing: str
    may_last: bool = False


@dataclass(frozen=True, slots=True)
class StageDone:
    title: str
    took_ms: int


@dataclass(frozen=True, slots=True)
class Note:
    """A sentence that the user should see."""

    text: str


type Event = StageStarted | Waiting | StageDone | Note
type OnEvent = Callable[[Event], None]


def first_unmet(conditions: Sequence[str | None]) -> str | None:
    """The message of the first unmet condition; None if all are met."""
    return next((missing for missing in conditions if missing), None)
