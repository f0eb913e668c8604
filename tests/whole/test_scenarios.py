"""A cluster that changes and suffers behaves as one server does; see README.md."""

import os
import shutil
import time
from collections import Counter
from itertools import count
from pathlib import Path

import pytest

from whole_cluster.choosing import scenario_of
from whole_cluster.probes import PROBES
from whole_cluster.run import Outcome, play
from whole_cluster.scenario import Client, Event, Scenario, Setup
from whole_cluster.shrinking import shrunk
from whole_cluster.workloads import WORKLOADS

FIRST_SEED = int(os.environ.get("SHOAL_SEED", "1"))
SOAK_S = float(os.environ.get("SHOAL_SOAK_S", "60"))
SHRINK_S = float(os.environ.get("SHOAL_SHRINK_S", "120"))
IN_MEMORY = "/dev/shm"


def clients(parity: int) -> list[Client]:
    """Every second workload, and mirrors on both kinds of port."""
    names = [*sorted(WORKLOADS)[parity::2], "mirror", "mirror"]
    return [Client(name, at % 2 == 0, at % 3 == parity, 2 + parity, at) for at, name in enumerate(names)]


MARKS = {
    "rankings and transfers while the slots of a cache move": pytest.mark.quick,
    "transfers between shards": pytest.mark.slow,
    "a cache loses a write": pytest.mark.slow,
    "restores across planned changes": pytest.mark.slow,
    "restores across faults": pytest.mark.slow,
    "an import by notifications follows a reshard and a failover": pytest.mark.slow,
}
SCENARIOS = {
    "planned changes": Scenario(
        Setup(tls=True, restricted=True, limits=True, slow_snapshots=True),
        clients(0),
        [[Event("reshard")], [Event("failover"), Event("save")], [Event("reshard-by-key", shard=1)]],
    ),
    "faults": Scenario(
        Setup(workers=3, slow_snapshots=True, compression=True, idle_times=True),
        [*clients(1), Client("registers")],
        [[Event("reshard"), Event("kill-replica", for_s=1)], [Event("kill-ahead")], [Event("kill-shard")]],
    ),
    "users change while a replica is down, and it takes over": Scenario(
        Setup(shards=2, tls=True, restricted=True, workers=3),
        [Client("registers", proxy=True)],
        [
            [Event("kill-replica", for_s=2), Event("change-users", after_s=0.3, seed=1)],
            [Event("failover"), Event("rotate-password"), Event("change-users")],
        ],
    ),
    "transfers between shards": Scenario(
        Setup(),
        [Client("spread-bank"), Client("spread-bank", protocol=3, seed=1)],
        [
            [Event("reshard"), Event("failover", shard=2)],
            [Event("reshard-by-key", shard=1)],
            [Event("failover"), Event("failover", shard=1)],
        ],
    ),
    "rankings and transfers while the slots of a cache move": Scenario(
        Setup(cache=True),
        [Client("search"), Client("spread-bank")],
        [[Event("reshard"), Event("failover", shard=2)], [Event("reshard-by-key", shard=1)]],
    ),
    "a cache loses a write": Scenario(
        Setup(cache=True, limits=True, indexes=2),
        [Client("waiter"), Client("waiter", unsharded=True)],
        [[Event("kill-ahead")]],
        tuple(sorted(PROBES)),
    ),
    "a cache with a witness changes its voters, fails over, and becomes durable": Scenario(
        Setup(shards=2, cache=True, renamed=("HSET",), witness=True),
        [Client("registers"), Client("spread-bank")],
        [
            [Event("unset-and-set-voters", seed=1)],
            [Event("kill-primary", for_s=0.1)],
            [Event("convert")],
            [Event("kill-shard")],
        ],
    ),
    "the autopilot replaces the primary of a single shard": Scenario(
        Setup(shards=1, replicas=2, autopilot=True),
        [Client("registers"), Client("queue", proxy=True, unsharded=True)],
        [[Event("destroy-primary")]],
    ),
    "plain reads stay linearizable while a shard is cut and killed": Scenario(
        Setup(shards=1, replicas=2, workers=3),
        [Client("registers"), Client("bank", proxy=True)],
        [[Event("partition", for_s=5, seed=1)], [Event("kill-ahead")], [Event("kill-shard")]],
    ),
    "survivors write on through a kill, also during a join or a reshard": Scenario(
        Setup(shards=2, full_coverage=False),
        [
            *(Client("registers"), Client("bank", proxy=True), Client("spread-bank")),
            Client("cache", proxy=True, unsharded=True),
        ],
        [
            [Event("kill-during-reshard", for_s=1, seed=1)],
            [Event("kill-during-join", shard=1, for_s=1)],
            [Event("set-minimum", seed=1), Event("kill-replica", after_s=1, for_s=1)],
        ],
    ),
    "one shard takes any keys through failovers, and is restored from its archive": Scenario(
        Setup(shards=1, replicas=2, workers=3, one_shard=True, archive="1d"),
        [
            *(Client("mirror", proxy=seed > 0, seed=seed) for seed in range(3)),
            *(Client("spread-bank"), Client("bank"), Client("queue", proxy=True)),
        ],
        [[Event("failover")], [Event("kill-primary", for_s=0.3)], [Event("kill-ahead")]],
    ),
    "restores across planned changes": Scenario(
        Setup(shards=2, tls=True, restricted=True, indexes=2, archive="1d"),
        [Client("mirror", proxy=True), Client("mirror", unsharded=True, seed=1), Client("spread-bank")],
        [
            [Event("reshard")],
            [Event("failover")],
            [Event("reshard-by-key", shard=1), Event("kill-archiver", after_s=0.3)],
            [Event("add-shard")],
        ],
    ),
    "an import by notifications follows a reshard and a failover": Scenario(
        Setup(shards=2, live_import="notifications"),
        [Client("registers"), Client("queue", proxy=True, unsharded=True), Client("spread-bank")],
        [[Event("reshard")], [Event("failover")]],
    ),
    "restores across faults": Scenario(
        Setup(workers=3, minimum_copies=2, archive="10s"),
        [Client("mirror"), Client("registers"), Client("queue", proxy=True, unsharded=True)],
        [[Event("kill-ahead")], [Event("kill-shard", shard=1), Event("kill-archiver", for_s=1)]],
    ),
}


class Player:
    def __init__(self, certificates: Path, directory: Path) -> None:
        self._certificates = certificates
        self._directories = (directory / f"run-{number}" for number in count())

    def play(self, scenario: Scenario) -> Outcome:
        return play(scenario, self._certificates, next(self._directories))

    def check(self, scenario: Scenario, title: str) -> Outcome:
        """After a failure it shrinks the scenario, for SHOAL_SHRINK_S seconds at most."""
        outcome = self.play(scenario)
        if failures := outcome.failures:
            end_s = time.monotonic() + SHRINK_S

            def fails(smaller: Scenario) -> bool:
                return time.monotonic() < end_s and failures[0].check in dict(self.play(smaller).failures)

            lines = [f"{title}, round {outcome.rounds}; the logs are in {outcome.directory}"]
            lines += [f"{check}: {text}" for check, text in failures]
            lines.append(f"It fails with: {shrunk(scenario, outcome.rounds, fails)}")
            pytest.fail("\n".join(lines), pytrace=False)
        return outcome


@pytest.fixture
def player(certificates: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Player:
    """The nodes' files are in memory if there is room, since a busy disk would be an unplanned fault."""
    if os.access(IN_MEMORY, os.W_OK) and shutil.disk_usage(IN_MEMORY).free > 2 << 30:
        monkeypatch.setenv("TMPDIR", IN_MEMORY)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return Player(certificates, tmp_path)


@pytest.mark.parametrize("title", [pytest.param(title, marks=MARKS.get(title, ())) for title in SCENARIOS])
def test_scenario(player: Player, title: str) -> None:
    outcome = player.check(SCENARIOS[title], title)
    assert outcome.events.total() == sum(map(len, SCENARIOS[title].rounds))


@pytest.mark.slow
def test_seeds(player: Player) -> None:
    events, requests, end_s = Counter(), 0, time.monotonic() + SOAK_S
    for seed in count(FIRST_SEED):
        outcome = player.check(scenario_of(seed), f"SHOAL_SEED={seed}")
        events, requests = events + outcome.events, requests + outcome.requests
        print(f"seeds {FIRST_SEED} to {seed}: {events.total()} events, {requests} requests", flush=True)
        if time.monotonic() > end_s:
            break
    print(dict(events.most_common()))
