"""The scenario of a seed. It fixes what happens and in which order, but not how the processes interleave."""

from dataclasses import replace
from random import Random

from whole_cluster.deployment import copies_for
from whole_cluster.events import EVENTS
from whole_cluster.probes import PROBES
from whole_cluster.scenario import Client, Event, Scenario, Setup
from whole_cluster.workloads import WORKLOADS

_RENAMEABLE = (
    *("BLPOP", "DBSIZE", "FLUSHDB", "FT.SEARCH", "HSET", "KEYS", "MGET", "MSET", "PSUBSCRIBE", "PUBLISH"),
    *("RPUSH", "SCAN", "SSUBSCRIBE", "UNLINK", "UNWATCH", "WATCH"),
)
"""Not the commands that ctl needs."""
_SHAPES = (*[(3, 1)] * 5, (3, 2), (4, 1), (3, 0), (2, 1), (2, 2), (1, 2), (1, 2), (1, 3))
_BESIDE_DESTRUCTION = (
    *("backup", "cut-bus", "failover", "kill-autopilot", "partition", "pause", "reshard", "reshard-by-key"),
    *("save", "set-voters", "slow-disk"),
)
"""Together with the loss of a node for good, other events could cost a shard's data or the majority."""


def scenario_of(seed: int, rounds: int = 8) -> Scenario:
    rng = Random(seed)
    setup = replace(
        _setup(rng),
        slow_snapshots=seed % 3 == 1,
        full_coverage=seed % 7 < 3,
        compression=seed % 11 < 5,
        idle_times=seed % 13 < 6,
    )
    if seed % 4 == 0:
        setup = _self_healing(rng, setup)
    setup = _with_mode(rng, setup)
    setup = replace(setup, one_shard=setup.shards == 1 and seed % 17 < 9)
    clients = [_client(rng, name) for name in ("mirror", "registers", *rng.sample(sorted(WORKLOADS), 6))]
    probes = (rng.choice(sorted(PROBES)),)  # one that fails would disturb the next
    scenario = Scenario(setup, clients, [_round(rng, setup) for _ in range(rounds)], probes)
    return _archived(rng, scenario) if seed % 5 else _imported(scenario, scans=seed % 15 > 0)


def _imported(scenario: Scenario, *, scans: bool) -> Scenario:
    """A scan copies no indexes, and needs more keyspace events than the `key-events` client expects."""
    setup = scenario.setup
    if setup.tls or setup.restricted or setup.renamed:
        return scenario
    if scans and not setup.indexes:
        clients = [each for each in scenario.clients if each.workload not in ("key-events", "search")]
        return replace(scenario, setup=replace(setup, live_import="notifications"), clients=clients)
    return replace(scenario, setup=replace(setup, live_import="replication"))


def _archived(rng: Random, scenario: Scenario) -> Scenario:
    """It draws last, so that the rest of a seed's scenario is the same with and without an archiver."""

    def kill() -> Event:
        return Event("kill-archiver", after_s=round(rng.random(), 2), for_s=rng.choice((0, 0, 1, 3)))

    return replace(
        scenario,
        setup=replace(scenario.setup, archive=rng.choice(("1d", "10s"))),
        rounds=[[*events, kill()] if rng.random() < 0.3 else events for events in scenario.rounds],
    )


def _setup(rng: Random) -> Setup:
    shards, replicas = rng.choice(_SHAPES)
    return Setup(
        shards=shards,
        replicas=replicas,
        workers=rng.choice((1, 1, 3)),
        tls=rng.random() < 0.25,
        restricted=rng.random() < 0.4,
        renamed=tuple(rng.sample(_RENAMEABLE, rng.choice((0, 0, 0, 5)))),
        limits=rng.random() < 0.5,
        indexes=rng.choice((0, 0, 0, 0, 2, 2, 150)),
        replica_migration=rng.random() < 0.6,
    )


def _self_healing(rng: Random, setup: Setup) -> Setup:
    shards, replicas = rng.choice(((1, 1), (1, 2), (1, 2), (2, 1), (2, 1), (3, 1), (3, 1), (3, 1)))
    voters = shards < 3 or rng.random() < 0.3
    return replace(
        setup,
        shards=shards,
        replicas=replicas,
        voters=voters,
        witness=voters and (shards == replicas == 1 or rng.random() < 0.3),
        autopilot=not voters or rng.random() < 0.5,
    )


def _with_mode(rng: Random, setup: Setup) -> Setup:
    [mode] = rng.choices(("default", "cache", "fixed minimum"), (60, 25, 15))
    if mode == "cache":  # it creates its indexes again after each loss
        aof = rng.choice(("", "", "everysec", "always"))
        return replace(setup, cache=True, aof=aof, indexes=min(setup.indexes, 2))
    if mode == "fixed minimum" and setup.replicas:
        return replace(setup, minimum_copies=rng.choice((1, 2, 2, max(setup.replicas, 2))))
    return setup


def _client(rng: Random, workload: str) -> Client:
    return Client(workload, rng.random() < 0.6, rng.random() < 0.4, rng.choice((2, 3)), rng.randrange(10_000))


def _round(rng: Random, setup: Setup) -> list[Event]:
    """Most events of a round concern one shard, because that is where they get in each other's way."""
    has_faults, focus = rng.random() < 0.65, rng.randrange(setup.shards)
    weights = {
        name: kind.weight
        for name, kind in EVENTS.items()
        if kind.suits(setup) and (has_faults or not kind.effects.is_fault)
    }
    kinds = rng.choices(list(weights), list(weights.values()), k=rng.choice((1, 1, 2, 2, 3, 4)))
    if "kill-and-reshard" in kinds:  # it is an overlap in itself
        kinds = ["kill-and-reshard"]
    if first := next((at + 1 for at, kind in enumerate(kinds) if kind.startswith("destroy-")), 0):
        # Any other event could leave the node with the only copy, if it may write alone.
        beside = _BESIDE_DESTRUCTION if copies_for(setup.minimum_copies, 1 + setup.replicas) > 1 else ()
        kinds = [kind for at, kind in enumerate(kinds, 1) if at == first or kind in beside]
    return [
        Event(
            kind,
            shard=focus if rng.random() < 0.7 else rng.randrange(setup.shards),
            after_s=round(rng.random() ** 2, 2) if position else 0,
            for_s=rng.choice((0, 0.3, 1, 2, 5)) if EVENTS[kind].effects.is_fault else 0,
            seed=rng.randrange(100),
        )
        for position, kind in enumerate(kinds)
    ]
