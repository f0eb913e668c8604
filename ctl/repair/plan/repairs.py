"""The repair steps, which complement the steps of other changes.

Like all steps of a change, they refer to nodes by id, are idempotent, and describe the desired state rather
than commands to send. The executor inspects the cluster again before it does anything.
"""

from dataclasses import dataclass
from typing import ClassVar, Literal

from gossip.slots import SlotSet

Keep = Literal["", "source", "target", "newer"]


@dataclass(frozen=True, slots=True)
class AssignSlots:
    """Gives `slots` to `owner`, closes them on all nodes, and moves their keys from all reachable primaries
    to `owner`. `keys` is the number of keys to move, as counted when the plan was made.

    `keep` says which copy survives if a key has different values on two nodes: the source's, `owner`'s, or
    the one used last. If it is empty, both stay where they are.
    """

    kind: ClassVar[str] = "settle"
    owner: str
    slots: SlotSet
    keys: int
    keep: Keep
    reason: str


@dataclass(frozen=True, slots=True)
class BumpEpoch:
    """`node` takes a new, highest config epoch, so that all nodes accept its claims."""

    kind: ClassVar[str] = "bump"
    node: str
    reason: str


@dataclass(frozen=True, slots=True)
class Meet:
    """Introduces `node` to `other`."""

    kind: ClassVar[str] = "introduce"
    node: str
    other: str


@dataclass(frozen=True, slots=True)
class Rejoin:
    """Makes the new addresses of `nodes` known to all members, including themselves."""

    kind: ClassVar[str] = "rejoin"
    nodes: tuple[str, ...]


Repair = AssignSlots | BumpEpoch | Meet | Rejoin
