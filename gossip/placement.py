"""Chooses voters so that the loss of one availability zone or host leaves a majority."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Literal, NamedTuple

Level = Literal["zone", "host"]
LEVELS: tuple[Level, ...] = ("zone", "host")
SIZES = (3, 5, 7)
VOTERS_MIN = SIZES[0]
"""Of two voters, the survivor of a failure is not a majority."""
PREFERRED_SIZE = 5


class Location(NamedTuple):
    """Where a node runs. An empty host or zone is unknown, and counts as shared with no other node."""

    host: str
    zone: str = ""

    def domain(self, level: Level) -> str:
        return self.zone if level == "zone" else self.host


def critical_domains(voters: Sequence[Location], level: Level) -> list[str]:
    """The zones or hosts whose loss leaves no majority of the voters, those with the most voters first."""
    return [name for name, held in census(voters, level).most_common() if held > tolerated(len(voters))]


def select(
    candidates: Sequence[Location], witness_count: int, keep: Collection[int] = (), size: int = PREFERRED_SIZE
) -> list[int]:
    """The indexes of the voters among `candidates`, which begin with the witnesses; none if they are too few.

    There are `size` voters, unless only another number survives the loss of any zone or host.
    """

    def rank(chosen: list[int]) -> tuple[int, ...]:
        locations = [candidates[at] for at in chosen]
        return (*(bool(critical_domains(locations, level)) for level in LEVELS), abs(len(chosen) - size))

    sizes = (each for each in SIZES if min(witness_count, SIZES[-1]) <= each <= len(candidates))
    choices = (choose_voters(candidates, each, keep, required=range(witness_count)) for each in sizes)
    return min(choices, key=rank, default=[])


def choose_voters(
    candidates: Sequence[Location], count: int, keep: Collection[int] = (), *, required: Collection[int] = ()
) -> list[int]:
    """Chooses `count` candidates, or all if there are fewer, spread evenly over zones and hosts.

    Those in `keep`, such as the present voters, are passed over only to protect the majority. Those in
    `required`, such as witnesses, are chosen first.
    """
    count = min(count, len(candidates))
    most = tolerated(count)
    zones = {node.zone: 0 for node in candidates}
    hosts = {node.host: 0 for node in candidates}

    def rank(at: int) -> tuple[int, ...]:
        host, zone = candidates[at]
        in_zone, on_host = zones[zone], hosts[host]
        return (
            at not in required,
            in_zone >= most,
            on_host >= most,
            at not in keep,
            in_zone,
            on_host,
        )

    left, chosen = list(range(len(candidates))), []
    for _ in range(count):
        best = min(left, key=rank)
        left.remove(best)
        chosen.append(best)
        host, zone = candidates[best]
        zones[zone] += bool(zone)
        hosts[host] += bool(host)
    return sorted(chosen)


def census(nodes: Iterable[Location], level: Level) -> Counter[str]:
    """The number of nodes in each known domain."""
    return Counter(name for node in nodes if (name := node.domain(level)))


def tolerated(voter_count: int) -> int:
    """How many of the voters may fail."""
    return (voter_count - 1) // 2
