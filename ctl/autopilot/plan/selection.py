"""Chooses which nodes of a pool hold data: the first ones, unless later ones survive more failures."""

from collections import Counter
from collections.abc import Iterable
from functools import lru_cache

from ctl.membership.plan.placement import cost
from gossip.placement import VOTERS_MIN, Location, choose_voters


@lru_cache(maxsize=16)  # a settled cluster asks the same at every observation
def select_nodes(
    nodes: tuple[Location, ...],
    shard_count: int,
    shard_size: int,
    witnesses: tuple[Location, ...] | None,
    fixed: int = 0,
) -> tuple[int, ...]:
    """The indexes of the nodes for these shards. They include the first `fixed`.

    `witnesses` is None if the primaries vote.
    """

    def exposure(indexes: Iterable[int]) -> tuple[int, ...]:
        """The cost of the best layout. Dealing sorted nodes spreads each domain evenly over the shards."""
        dealt = sorted((nodes[at] for at in indexes), key=lambda node: (node.zone, node.host))
        able = [*(witnesses or ()), *dealt]
        voters = choose_voters(able, shard_count if witnesses is None else VOTERS_MIN)
        total = cost([dealt[at::shard_count] for at in range(shard_count)], [able[at] for at in voters])
        return (*total.confined_shards, *total.colocated_nodes, *total.excess_voters)

    def distinct(indexes: Iterable[int]) -> Iterable[int]:
        """The first of each group of interchangeable nodes: in one zone, on hosts that are equally used."""
        used = Counter(node.host for node in (*(nodes[at] for at in chosen), *(witnesses or ())))
        first: dict[tuple[str, int], int] = {}
        for at in indexes:
            first.setdefault((nodes[at].zone, used[nodes[at].host]), at)
        return first.values()

    chosen = frozenset(range(shard_count * shard_size))
    while len(chosen) < len(nodes) and any(present := exposure(chosen)):
        options = (
            chosen - {old} | {new}
            for new in distinct(at for at in range(len(nodes)) if at not in chosen)
            for old in distinct(at for at in sorted(chosen, reverse=True) if at >= fixed)
        )
        best = min(options, key=exposure, default=chosen)
        if exposure(best) >= present:
            break
        chosen = best
    return tuple(sorted(chosen))
