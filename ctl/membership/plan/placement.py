"""Places nodes so that the loss of one availability zone or host does the least harm.

Zones and hosts are failure domains. A layout is a list of shards, each given as the locations of its nodes
with the primary first. `cost` ranks layouts, and the other functions search for a lower cost. They return
indexes into their arguments, and break ties by the order of those. So they are deterministic, and propose no
change that gains nothing.

Which nodes form a shard and which of them is the primary are nearly independent. Exchanging replicas improves
the first, and failovers improve the second. Both are local searches, which stay fast for 1,000 nodes.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from ctl.snapshot import Member, NodeView
from gossip.placement import LEVELS, Level, Location, census, choose_voters, tolerated


def location_of(node: Member | NodeView) -> Location:
    """The location that a node reports. The zone of a member that did not answer is unknown."""
    if isinstance(node, Member):
        return location_of(node.view) if node.view else Location(node.host)
    return Location(node.address.host, node.info.get("availability_zone", ""))


Shard = Sequence[Location]
Score = tuple[int, ...]


class Position(NamedTuple):
    """A node of a layout: `shards[shard][node]`."""

    shard: int
    node: int


@dataclass(frozen=True, order=True, slots=True)
class Cost:
    """The weaknesses of a layout, worst first. Each is counted for zones, then for hosts."""

    confined_shards: Score
    """Shards that lie within one domain."""
    colocated_nodes: Score
    """Pairs of a shard's nodes that share a domain. A durable shard needs most of its nodes to survive."""
    excess_voters: Score
    """Voters beyond the number that a domain may take down while a majority remains."""
    colocated_primaries: Score
    """Pairs of primaries that share a domain; lowest when they are spread evenly."""
    replicas_beside_primary: Score


def cost(shards: Sequence[Shard], voters: Sequence[Location] | None = None) -> Cost:
    """The cost of a layout. Without `voters`, the primaries vote."""
    primaries = [shard[0] for shard in shards]
    total = _shards_score(*shards)
    excess = _excess(primaries if voters is None else voters)
    spread = tuple(_pairs(census(primaries, level).values()) for level in LEVELS)
    return Cost(total[:2], total[2:4], excess, spread, total[4:])


def confining_domain(shard: Shard, level: Level) -> str:
    """The zone or host that has all nodes of the shard; empty if there is none."""
    domains = {node.domain(level) for node in shard}
    return domains.pop() if len(domains) == 1 else ""


def lay_out(nodes: Sequence[Location], shard_count: int) -> list[list[int]]:
    """Divides new nodes into shards whose sizes differ by at most one. Each lists its primary first.

    Where locations make no difference, the first nodes are the primaries, and get the others in turn.
    """
    zones, hosts = (census(nodes, level) for level in LEVELS)
    order = sorted(range(len(nodes)), key=lambda at: (-zones[nodes[at].zone], -hosts[nodes[at].host]))
    primaries = sorted(order[at] for at in choose_voters([nodes[at] for at in order], shard_count))
    replicas = sorted(set(order) - set(primaries))
    groups = [[primary, *replicas[at::shard_count]] for at, primary in enumerate(primaries)]
    _exchange_until_settled(nodes, groups)
    while failovers := best_failovers([[nodes[at] for at in group] for group in groups]):
        for shard, node in failovers:
            groups[shard].insert(0, groups[shard].pop(node))
        _exchange_until_settled(nodes, groups)
    return sorted([group[0], *sorted(group[1:])] for group in groups)


def best_replica(shards: Sequence[Shard], candidates: Sequence[Location]) -> tuple[int, int]:
    """Chooses one more replica for one of the smallest shards. Returns (candidate, shard).

    Among equals, the candidate that suits the fewest of these shards goes first, while it still has a choice.
    Next comes the one whose zone and host have the fewest nodes. Neither argument may be empty.
    """
    size = min(map(len, shards))
    smallest = [at for at, shard in enumerate(shards) if len(shard) == size]
    waiting = {level: census((node for at in smallest for node in shards[at]), level) for level in LEVELS}
    present = {level: census((node for shard in shards for node in shard), level) for level in LEVELS}

    def urgency(at: int) -> Score:
        return (
            *(-waiting[level][candidates[at].domain(level)] for level in LEVELS),
            *(present[level][candidates[at].domain(level)] for level in LEVELS),
        )

    def change(pair: tuple[int, int]) -> Score:
        shard = tuple(shards[pair[1]])
        return _minus(_shard_score((*shard, candidates[pair[0]])), _shard_score(shard))

    order = sorted(range(len(candidates)), key=urgency)
    return min(((candidate, shard) for candidate in order for shard in smallest), key=change)


def best_exchange(shards: Sequence[Shard]) -> tuple[Position, Position] | None:
    """Two replicas that lower the cost by trading shards: the best pair for the worst shard that has one.

    An exchange takes two full syncs, which `replicas_beside_primary` alone does not justify.
    """
    levels = _varied([node for shard in shards for node in shard])
    for shard in sorted(range(len(shards)), key=lambda at: _shards_score(shards[at]), reverse=True):
        best = min(_exchanges(shards, shard, levels, may_move=False), default=None)
        if best and any(best[0][:4]):
            return best[1:]
    return None


def best_failovers(
    shards: Sequence[Shard], voters: Sequence[Location] | None = None, *, barred: Collection[Position] = ()
) -> tuple[Position, ...]:
    """The replicas to promote next, in order, to lower the cost; none of them is in `barred`.

    This is usually one. If a crowded domain has no replica in an empty one, it is a chain through other
    domains, which lowers the cost only as a whole. Without `voters`, the primaries vote.
    """
    held = {level: census((shard[0] for shard in shards), level) for level in LEVELS}
    most = tolerated(len(shards)) if voters is None else len(shards)

    def change(chain: tuple[Position, ...]) -> Score:
        excess, spread = [], []
        for level in LEVELS:
            gained = census((shards[shard][node] for shard, node in chain), level)
            gained.subtract(census((shards[shard][0] for shard, _ in chain), level))
            before = [held[level][name] for name in gained]
            after = [held[level][name] + number for name, number in gained.items()]
            excess.append(_beyond(most, after) - _beyond(most, before))
            spread.append(_pairs(after) - _pairs(before))
        promoted = _shards_score(*((*shards[shard][node:], *shards[shard][:node]) for shard, node in chain))
        return (*excess, *spread, *_minus(promoted, _shards_score(*(shards[shard] for shard, _ in chain))))

    replicas = [Position(at, node) for at, shard in enumerate(shards) for node in range(1, len(shard))]
    replicas = [replica for replica in replicas if replica not in barred]
    chains = [(), *((replica,) for replica in replicas)]
    longer = (chain for level in LEVELS for chain in _chains(shards, replicas, level, held[level]))
    return min((*chains, *longer), key=lambda chain: (change(chain), len(chain)))


def _chains(
    shards: Sequence[Shard], replicas: Sequence[Position], level: Level, held: Mapping[str, int]
) -> Iterator[tuple[Position, ...]]:
    """The shortest series of failovers that shift a primary to a domain with at least two fewer."""
    exits: defaultdict[str, list[Position]] = defaultdict(list)
    for replica in replicas:
        exits[shards[replica.shard][0].domain(level)].append(replica)
    for source in (name for name, number in held.items() if number > 1):
        paths: dict[str, tuple[Position, ...]] = {source: ()}
        queue = [source]
        for domain in queue:
            for replica in exits[domain]:
                target = shards[replica.shard][replica.node].domain(level)
                path = (replica, *paths[domain])  # a domain gives up a primary before it gets one
                if held[target] < held[source] - 1:
                    yield path
                elif held[target] < held[source] and target not in paths:
                    paths[target] = path
                    queue.append(target)


def _exchange_until_settled(nodes: Sequence[Location], groups: list[list[int]]) -> None:
    """Exchanges and moves replicas between `groups`, in place, as long as that lowers the cost."""
    shards = [[nodes[at] for at in group] for group in groups]
    levels, settled = _varied(nodes), False
    while not settled:
        settled = True
        for shard in range(len(shards)):
            while found := next(_exchanges(shards, shard, levels, may_move=True), None):
                _, (one, i), (other, j) = found
                ours, theirs = groups[one], groups[other]
                ours[i : i + 1], theirs[j : j + 1] = theirs[j : j + 1], ours[i : i + 1]
                shards[one], shards[other] = [nodes[at] for at in ours], [nodes[at] for at in theirs]
                settled = False


def _exchanges(
    shards: Sequence[Shard], one: int, levels: Sequence[Level], *, may_move: bool
) -> Iterator[tuple[Score, Position, Position]]:
    """The exchanges that lower the cost by thinning out a domain of shard `one`, with the change in cost.

    With `may_move`, a replica may also go to the vacant position after the last node of a smaller shard.
    """
    ours = shards[one]
    for level in levels:
        for domain, held in census(ours, level).items():
            if held < 2:
                continue
            leaving = {ours[i]: i for i in range(1, len(ours)) if ours[i].domain(level) == domain}
            for other in (*range(one + 1, len(shards)), *range(one)):
                theirs = shards[other]
                outside = [j for j, node in enumerate(theirs) if node.domain(level) != domain]
                relief = held - 1 - (len(theirs) - len(outside))
                frees_shard = held == len(ours) and len(outside) > 1
                frees_primary = relief == 0 and ours[0].domain(level) == domain and 0 in outside
                if not (relief > 0 or frees_shard or frees_primary):
                    continue
                if may_move and len(theirs) < len(ours):
                    outside.append(len(theirs))
                for i, j in ((i, j) for i in leaving.values() for j in outside if j):
                    before = _shards_score(ours, theirs)
                    after = _shards_score(
                        (*ours[:i], *theirs[j : j + 1], *ours[i + 1 :]),
                        (*theirs[:j], ours[i], *theirs[j + 1 :]),
                    )
                    if after < before:
                        yield _minus(after, before), Position(one, i), Position(other, j)


def _varied(nodes: Sequence[Location]) -> list[Level]:
    """The levels at which there is a choice of domains."""
    return [level for level in LEVELS if not confining_domain(nodes, level)]


@lru_cache(maxsize=4096)
def _shard_score(shard: tuple[Location, ...]) -> Score:
    """One shard's part of `confined_shards`, `colocated_nodes` and `replicas_beside_primary`."""
    held = {level: census(shard, level) for level in LEVELS}
    return (
        *(bool(confining_domain(shard, level)) for level in LEVELS),
        *(_pairs(held[level].values()) for level in LEVELS),
        *(held[level].get(shard[0].domain(level), 1) - 1 for level in LEVELS),
    )


def _shards_score(*shards: Shard) -> Score:
    return tuple(map(sum, zip((0,) * 6, *(_shard_score(tuple(shard)) for shard in shards), strict=True)))


def _minus(one: Score, other: Score) -> Score:
    return tuple(a - b for a, b in zip(one, other, strict=True))


def _pairs(sizes: Iterable[int]) -> int:
    return sum(size * (size - 1) // 2 for size in sizes)


def _beyond(limit: int, sizes: Iterable[int]) -> int:
    return sum(max(0, size - limit) for size in sizes)


def _excess(voters: Sequence[Location]) -> Score:
    return tuple(_beyond(tolerated(len(voters)), census(voters, level).values()) for level in LEVELS)
