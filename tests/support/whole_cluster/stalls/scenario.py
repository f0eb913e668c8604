"""What a run does, and the scenario of a seed."""

import math
from random import Random
from typing import Literal, NamedTuple

SHORTEST_S, LONGEST_S = 0.2, 9.0
_PLANNED_S = 12.0
"""A seed gets events until they take about so long."""
_SETTLING_S = 3.0


class Setup(NamedTuple):
    shards: int = 3
    replicas: int = 1
    cache: bool = False
    appendonly: bool = True  # only a cache may do without
    minimum_copies: int = 0  # of a durable write; 0 follows the shard's size


class Restart(NamedTuple):
    """`victim` is the event's node, another node of its shard, or the next shard's primary."""

    victim: Literal["same", "partner", "other"]
    how: Literal["SIGTERM", "SIGKILL"]
    after_s: float  # from the start of the trouble; negative if the restart comes first
    down_s: float


class Event(NamedTuple):
    """One node has a `trouble`:

        SIGSTOP, SLEEP  it stalls
        pause           all its packets vanish
        partition       only those to and from the other nodes do
        unlink          it is a replica, and its primary refuses to sync any replica

    Shards are numbered by their first primaries' node IDs, since reservations are made in that order.
    """

    trouble: Literal["SIGSTOP", "SLEEP", "pause", "partition", "unlink"]
    role: Literal["primary", "replica"]
    shard: int
    for_s: float
    restart: Restart | None = None
    is_loaded: bool = False  # meanwhile the shard gets a large value, and the node a crowd of connections


class Scenario(NamedTuple):
    """`seed` chooses the clients' nodes and requests."""

    setup: Setup
    events: list[Event]
    seed: int = 0


_SETUPS = {
    Setup(): 9,
    Setup(replicas=0): 1,
    Setup(shards=1, replicas=2): 2,
    Setup(minimum_copies=2): 1,
    Setup(cache=True): 3,
    Setup(cache=True, appendonly=False): 2,
    Setup(cache=True, replicas=0): 1,
    Setup(cache=True, shards=1, replicas=2): 1,
}


def scenario_of(seed: int) -> Scenario:
    rng = Random(seed)
    [setup] = rng.choices(list(_SETUPS), list(_SETUPS.values()))
    events: list[Event] = []
    while sum(event.for_s + _SETTLING_S for event in events) < _PLANNED_S:
        events.append(_event(rng, setup))
    return Scenario(setup, events, seed)


def _event(rng: Random, setup: Setup) -> Event:
    trouble = rng.choice(
        ["SIGSTOP", "SIGSTOP", "SLEEP", "pause", "partition", "unlink"][: 5 + bool(setup.replicas)]
    )
    is_replica = trouble == "unlink" or (setup.replicas and rng.random() < 0.35)
    if rng.random() < 0.3:
        for_s = math.exp(rng.uniform(math.log(SHORTEST_S), math.log(LONGEST_S)))
    else:
        for_s = rng.uniform(SHORTEST_S, LONGEST_S)
    role, shard = "replica" if is_replica else "primary", rng.randrange(setup.shards)
    event = Event(trouble, role, shard, round(for_s, 1), is_loaded=rng.random() < 0.25)
    is_crossed = trouble == "unlink" or rng.random() < 0.6
    return event._replace(restart=_restart(rng, setup, event)) if is_crossed else event


def _restart(rng: Random, setup: Setup, event: Event) -> Restart:
    victims = ["same"] + ["other"] * (setup.shards > 1) + ["partner"] * 3 * bool(setup.replicas)
    victim = "partner" if event.trouble == "unlink" else rng.choice(victims)
    after_s, down_s = rng.uniform(0, event.for_s), rng.choice([0, rng.uniform(0, 2.5), rng.uniform(0, 2.5)])
    if victim == "partner" and event.role == "replica":  # the primary goes just before the lag ends
        after_s = max(event.for_s - 0.3, 0.1)
    elif victim == "partner" and rng.random() < 0.7:  # the replica is down throughout
        after_s = -rng.uniform(0.2, 2)
        down_s = event.for_s - after_s + 0.3
    return Restart(victim, rng.choice(["SIGTERM", "SIGKILL"]), round(after_s, 1), round(down_s, 1))
