"""The shape that the autopilot maintains, as its file declares it."""

from dataclasses import dataclass
from typing import Literal

from ctl.snapshot import Address


@dataclass(frozen=True, slots=True)
class Spec:
    """The declared shape. Where a field is None, the cluster keeps what it has.

    `replicas` is per shard. `nodes` is the pool of members and spares, in order of preference; a DNS name
    stands for all its addresses. `witnesses` vote and hold no data. A member that has been failed for
    `grace_period_s` is replaced.
    """

    shards: int | None = None
    replicas: int | None = None
    nodes: tuple[Address, ...] = ()
    witnesses: tuple[Address, ...] = ()
    grace_period_s: float = 60.0
    rebalance: Literal["off", "load", "memory"] = "off"
    has_empty_pool: bool = False  # `nodes` is there, but lists none
