"""Named voters in virtual time: failover times, lost zones, faults during changes, and broken cores."""

from collections.abc import Callable
from statistics import median

import pytest

from gossip.context import Context
from gossip.health import Health
from gossip.messages import VoterStep
from gossip.settings import Settings
from gossip.slots import SlotSet
from gossip.state import ClusterState
from gossip.testing.checkers import InvariantError
from gossip.testing.voter_chaos import Mode, play
from gossip.testing.voter_checkers import CheckedCluster
from gossip.voting.voter_change import VoterChange
from seeded import slow_after

TIMEOUT_MS = 1_000


def formed(
    shards: int, replicas: int, voters: list[int], *, witnesses: int = 0, seed: int = 0
) -> CheckedCluster:
    settings = Settings(node_timeout_ms=TIMEOUT_MS)
    cluster = CheckedCluster(seed, shards * (1 + replicas) + witnesses, settings)
    cluster.form(replicas, witnesses=witnesses, voters=voters)
    cluster.is_fenced = True
    cluster.advance(2_200)
    return cluster


def serves_all(cluster: CheckedCluster, away: list[int]) -> bool:
    """Whether the other nodes serve every slot."""
    lives = [node.life for node in cluster.nodes if node.life and node.number not in away]
    serving = [life for life in lives if life.core.ok]
    return SlotSet.joined(life.core.state.me.slots for life in serving) == SlotSet.all()


# --- measures ----------------------------------------------------------------------------------------------


def failover_ms(shards: int, replicas: int, voters: list[int], witnesses: int) -> float:
    """The median time from the kill of a primary until its slots take writes again."""

    def once(seed: int) -> int:
        cluster = formed(shards, replicas, voters, witnesses=witnesses, seed=seed)
        killed_ms = cluster.agenda.now_ms
        cluster.crash(1)
        assert cluster.advance_until(lambda: serves_all(cluster, [1]), TIMEOUT_MS, 1)
        return cluster.agenda.now_ms - killed_ms

    return median(map(once, range(3)))


@pytest.mark.guarantee
@pytest.mark.parametrize(("replicas", "witnesses"), [(1, 1), (2, 0)])
def test_one_and_two_shards_fail_over_as_fast_as_three(replicas: int, witnesses: int) -> None:
    three_ms = failover_ms(3, replicas, [], 0)
    assert failover_ms(1, replicas, [1, 2, 3], witnesses) <= 1.1 * three_ms
    assert failover_ms(2, replicas, [1, 2, 3], 0) <= 1.1 * three_ms


LAYOUTS = {  # shards, replicas, witnesses, voters, and the nodes of each zone
    "one shard in three zones": (1, 2, 0, [1, 2, 3], [[1], [2], [3]]),
    "two shards in three zones": (2, 2, 0, [1, 2, 5], [[1, 4], [2, 3], [5, 6]]),
    "three shards in three zones": (3, 1, 0, [], [[1, 6], [2, 4], [3, 5]]),
    "three primaries in one of three zones": (3, 1, 0, [1, 4, 6], [[1, 2, 3], [4, 5], [6]]),
    "one shard and a witness": (1, 1, 1, [1, 2, 3], [[1], [2], [3]]),
    "two shards and a witness": (2, 1, 1, [1, 2, 5], [[1, 4], [2, 3], [5]]),
    "three shards and a witness": (3, 1, 1, [1, 2, 7], [[1, 3, 5], [2, 4, 6], [7]]),
}


@pytest.mark.guarantee
@pytest.mark.parametrize("fault", ["partition", "power"])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_any_one_zone_may_be_lost(layout: str, fault: str) -> None:
    shards, replicas, witnesses, voters, zones = LAYOUTS[layout]

    def lose(zone: list[int]) -> None:
        cluster = formed(shards, replicas, voters, witnesses=witnesses)
        if fault == "partition":
            cluster.partition([zone])
        else:
            for number in zone:
                cluster.power_off(number)
        cluster.advance(2 * TIMEOUT_MS)
        assert cluster.advance_until(lambda: serves_all(cluster, zone), TIMEOUT_MS)
        assert cluster.settle(20_000) is None

    for zone in zones:
        lose(zone)


def test_a_rebooted_primary_that_was_accepted_is_no_copy_after_a_partition() -> None:
    """Its peers first refuse it, because their links to the old process look alive. Nobody can replace it."""
    cluster = formed(2, 1, [])
    cluster.power_off(1)
    cluster.advance(1)
    cluster.start(1)
    cluster.advance(400)
    assert cluster.core(1).copies.disputed
    cluster.partition([[1]])
    cluster.advance(3 * TIMEOUT_MS)
    assert cluster.settle(20_000) is None


# --- faults during changes ---------------------------------------------------------------------------------


@pytest.mark.guarantee
@pytest.mark.parametrize("seed", slow_after(7, range(140)), ids="seed-{}".format)
def test_random_faults_while_the_voters_change(seed: int) -> None:
    play(seed)


def primary_keeps_the_old_voters() -> None:
    """The new voters have long missed the primary, which is cut off from the old ones at the change."""
    cluster = formed(1, 1, [1, 3, 4], witnesses=4)
    cluster.silence(1, [2, 5, 6])
    cluster.advance(3 * TIMEOUT_MS)
    assert cluster.core(1).ok
    cluster.partition([[1]])
    assert cluster.try_set_voters(3, [2])
    assert cluster.advance_until(lambda: serves_all(cluster, [1]), 5 * TIMEOUT_MS)


def test_new_voters_respect_what_the_old_ones_granted() -> None:
    primary_keeps_the_old_voters()


# --- the checkers catch a core that lacks a rule -----------------------------------------------------------


def play_seeds() -> None:
    """Play the seeds of `Mode.FENCED`, which are the shortest."""
    for seed in range(list(Mode).index(Mode.FENCED), 2_000, len(Mode)):
        play(seed)


def test_new_voters_that_do_not_wait_for_leases_are_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    is_complete = VoterChange._is_complete
    monkeypatch.setattr(
        VoterChange,
        "_is_complete",
        lambda self, round_: round_.request.step is VoterStep.RELEASE or is_complete(self, round_),
    )
    with pytest.raises(InvariantError, match="both serve"):
        primary_keeps_the_old_voters()


def without_joint_majorities(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        ClusterState, "is_majority", lambda self, ids: self.is_majority_of(self.voter_set.sets[-1], ids)
    )


def without_paxos(patch: pytest.MonkeyPatch) -> None:
    is_complete = VoterChange._is_complete
    patch.setattr(
        VoterChange,
        "_is_complete",
        lambda self, round_: round_.request.step <= VoterStep.ACCEPT or is_complete(self, round_),
    )


def without_fencing(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Health, "_is_minority", lambda _: False)


def without_fsync(patch: pytest.MonkeyPatch) -> None:
    save = Context.save
    patch.setattr(Context, "save", lambda self, **_: save(self))


@pytest.mark.parametrize(
    ("mutate", "complaint"),
    [
        pytest.param(without_joint_majorities, "without a majority|both", marks=pytest.mark.slow),
        (without_paxos, "other voters in version"),
        (without_fencing, "both serve"),
        (without_fsync, "is on disk"),
    ],
)
def test_random_faults_catch_a_broken_core(
    monkeypatch: pytest.MonkeyPatch, mutate: Callable[[pytest.MonkeyPatch], None], complaint: str
) -> None:
    mutate(monkeypatch)
    with pytest.raises(InvariantError, match=complaint):
        play_seeds()
