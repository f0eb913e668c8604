"""The input of `ctl cluster doctor`: an inspection, plus each node's load figures and a sample of its keys.

Pure data, built by `ctl.doctor.execute`. A fact that a node does not report is None, or missing from its INFO
and configuration, and leads to no finding. Source of the fields: the page of INFO.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from ctl.health.plan.findings.finding import names
from ctl.inspection import Inspection
from ctl.memory.plan import MemoryScan
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed


@dataclass(frozen=True, slots=True)
class SlowCommand:
    """An entry of the slow log: the command's name, without its arguments, which may be secrets."""

    name: str
    took_us: int
    age_s: int


@dataclass(frozen=True, slots=True)
class LargeCommand:
    """An entry of the log of large requests (`is_reply` False) or of large replies."""

    name: str
    size_bytes: int
    is_reply: bool
    age_s: int


@dataclass(frozen=True, slots=True)
class NodeVitals:
    """What doctor reads from a node beyond an inspection.

    `open_default_user`: whether a client that gives no password may run commands.
    `written_bytes_per_s`: how fast the replication stream grew while the node was examined.
    `threads`: the fields of INFO threads.
    `commands_per_s`: how many commands a primary ran while it was examined.
    `tls`: the fields of INFO tls.
    """

    open_default_user: bool | None = None
    slow: tuple[SlowCommand, ...] | None = None
    large: tuple[LargeCommand, ...] = ()
    written_bytes_per_s: float | None = None
    threads: Mapping[str, str] = field(default_factory=dict)
    commands_per_s: float | None = None
    tls: Mapping[str, str] = field(default_factory=dict)


NO_VITALS = NodeVitals()


@dataclass(frozen=True)
class Examination:
    """An inspection with vitals by node id, and a sample of the keys."""

    inspection: Inspection
    vitals: Mapping[str, NodeVitals] = field(default_factory=dict)
    scan: MemoryScan = field(default_factory=MemoryScan)
    busy_slots: Mapping[int, float] = field(default_factory=dict)
    """The current load by slot of a primary that is much busier than the others, if it counts that."""
    full_slots: Mapping[int, float] = field(default_factory=dict)
    """The bytes by slot of a primary that is much fuller than the others."""

    @property
    def snapshot(self) -> ClusterSnapshot:
        return self.inspection.snapshot

    def answering(self) -> Iterator[Member]:
        return (member for member in self.snapshot.members if member.view is not None)

    def where(self, holds: Callable[[Member], bool]) -> list[Member]:
        """The reachable members for which `holds` is true."""
        return [member for member in self.answering() if holds(member)]

    def vitals_of(self, member: Member) -> NodeVitals:
        return self.vitals.get(member.node_id, NO_VITALS)

    def directive(self, member: Member, name: str) -> str | None:
        return (self.inspection.facts_of(member).config or {}).get(name)


def info(member: Member, field_name: str) -> str | None:
    return member.view.info.get(field_name) if member.view else None


def number(member: Member, field_name: str) -> float | None:
    """A numeric INFO field; None if the node does not report it."""
    try:
        return float(info(member, field_name) or "")
    except ValueError:
        return None


def ids(members: list[Member]) -> tuple[str, ...]:
    return tuple(member.node_id for member in members)


def per_node(values: Mapping[Member, str]) -> str:
    """Lists nodes with their values: `10.0.0.1:7000 (91 %), 10.0.0.2:7001 (85 %) and 2 more`."""
    return listed([f"{member.name} ({value})" for member, value in values.items()], limit=4)


def everywhere(examination: Examination, members: list[Member]) -> str:
    """Returns `all nodes`, or their names."""
    if len(members) > 1 and len(members) == len(list(examination.answering())):
        return "all nodes"
    return names(members, limit=4)
