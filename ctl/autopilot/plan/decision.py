"""What the autopilot's planner is given, and what it returns."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ctl.changes.plan.change import Change
from ctl.inspection import Inspection
from ctl.membership.plan.create import Layout
from ctl.snapshot import Address, NodeView
from ctl.text import count


@dataclass(frozen=True, slots=True)
class Observation:
    """The cluster and its pool at `now_s` on a monotonic clock.

    `inspection` is None while no node of the pool is in a cluster. `outsiders` are the nodes of the pool and
    the witnesses that answer and are not members, whether empty or not; `silent` are those that do not
    answer. `pool` and `witnesses` have the resolved addresses, in order of preference. `loads` is by slot,
    and empty unless a rebalance is wanted.

    For a local cluster, `own` are the nodes that ctl has created, `stopped` those of them that can be
    started again from their files, and `free` are addresses for new nodes.
    """

    now_s: float
    inspection: Inspection | None
    outsiders: tuple[NodeView, ...] = ()
    silent: tuple[Address, ...] = ()
    pool: tuple[Address, ...] = ()
    witnesses: tuple[Address, ...] = ()
    loads: Mapping[int, float] = field(default_factory=dict)
    own: tuple[Address, ...] = ()
    stopped: tuple[Address, ...] = ()
    free: tuple[Address, ...] = ()


@dataclass(frozen=True, slots=True)
class Form:
    """Creates the cluster from empty nodes."""

    layout: Layout
    reason: str

    @property
    def title(self) -> str:
        return f"form a cluster of {count(len(self.layout.nodes), 'node')}"


@dataclass(frozen=True, slots=True)
class Act:
    """Makes one change."""

    change: Change
    reason: str


@dataclass(frozen=True, slots=True)
class Wait:
    """Something is amiss, and time may settle it or allow a change.

    With `is_timed`, it only takes the grace period to pass, or replicas to receive the latest writes.
    """

    reason: str
    is_timed: bool = False


@dataclass(frozen=True, slots=True)
class Blocked:
    """Something is amiss that needs an operator. `hint` says what to do."""

    reason: str
    hint: str


@dataclass(frozen=True, slots=True)
class Settled:
    """The cluster has the declared shape, which `summary` describes."""

    summary: str


type Proposal = Act | Wait | Blocked
"""A rule's proposal for one problem."""
type Decision = Form | Proposal | Settled
