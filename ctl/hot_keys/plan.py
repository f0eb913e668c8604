"""Ranks tracked keys by CPU time or traffic."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from gossip.slots import slot_in


@dataclass(frozen=True, slots=True)
class CostlyKey:
    """A tracked key's cost: its share of a core, and the bytes of its requests and replies. A figure is None
    if the node did not report it because other keys cost more. `db` is the unsharded database that has the
    key, 0 for a sharded one, and None if that is not known.
    """

    node_id: str
    name: bytes
    cpu_percent: float | None
    bytes_per_s: float | None
    db: int | None = 0

    @property
    def slot(self) -> int | None:
        return None if self.db is None else slot_in(self.db, self.name, has_unsharded=True)


def costliest(
    tracked: Mapping[str, Iterable[CostlyKey]], most: int, *, by_traffic: bool = False
) -> tuple[CostlyKey, ...]:
    """The keys, across all nodes, with the most CPU time or the most traffic."""
    keys = [key for found in tracked.values() for key in found]

    def rank(key: CostlyKey) -> tuple[float, float, bytes]:
        cpu, traffic = -(key.cpu_percent or 0), -(key.bytes_per_s or 0)
        return (traffic, cpu, key.name) if by_traffic else (cpu, traffic, key.name)

    return tuple(sorted(keys, key=rank)[:most])
