"""The planner under seeded faults. The model checks the invariants at every step."""

from dataclasses import replace
from random import Random

import pytest

from ctl.autopilot.plan.decision import Blocked, Settled
from ctl.autopilot.plan.history import History
from ctl.autopilot.plan.spec import Spec
from ctl.simulate.execute.run import simulate
from ctl.simulate.plan.scenario import SimulationOptions, plan_scenario
from gossip.slots import SLOT_COUNT, SlotSet
from tests.support.autopilot_model import address, formed
from tests.support.seeded import slow_after

pytestmark = pytest.mark.costly


def lose_some(cluster, rng):
    """Kills a node or a zone, if the cluster can survive that without an operator."""
    nodes = [rng.choice(cluster.live)]
    if rng.random() < 0.3:
        nodes = [node for node in cluster.infos if cluster.zones([node]) == cluster.zones(nodes)]
    is_open = any(line.migrating or line.importing for line in cluster.lines.values())
    is_known = all(set(cluster.live) - {node} <= cluster.known[node] for node in cluster.live)
    survive = all({owner, *cluster.replicas_of(owner)} - set(nodes) for owner in cluster.owners)
    if survive and is_known and not is_open and cluster.has_majority(without=nodes):
        cluster.kill(*nodes)


def disturb(cluster, rng, shapes=()):
    """Mixes faults, changes of the file and kills of the autopilot. In the end all machines run again."""

    def bring_back(node):
        # Without a file, a member that returns after its replacement has joined stays as an extra replica.
        may_be_extra = (
            not shapes and node in cluster.members and any(node not in cluster.known[n] for n in cluster.live)
        )
        (cluster.empty if rng.random() < 0.5 or may_be_extra else cluster.revive)(node)

    for _ in range(rng.randint(1, 8)):
        draw = rng.random()
        if draw < 0.25 and shapes:
            shards, replicas = rng.choice(shapes)
            cluster.declare(shards=shards, replicas=replicas)
        elif draw < 0.5 and cluster.down:
            bring_back(rng.choice(list(cluster.down)))
        else:
            lose_some(cluster, rng)
        for _ in range(rng.randint(1, 12)):
            cluster.tick(rng if shapes and rng.random() < 0.15 else None)
    for node in list(cluster.down):
        bring_back(node)


def assert_settles(cluster, shards, replicas):
    decision = cluster.settle()
    assert isinstance(decision, Settled), decision
    assert cluster.sizes == [replicas + 1] * shards
    assert len(cluster.members) == shards * (replicas + 1) + len(cluster.base.witnesses)
    assert set(cluster.voters) <= cluster.members == set(cluster.live)
    for owner in cluster.owners:
        assert len(cluster.lines[owner].slots) == pytest.approx(SLOT_COUNT / shards, rel=0.021)
    cluster.history = History()
    for _ in range(2):
        assert cluster.decide() == decision
        cluster.now_s += 1000


def declared_shape(rng):
    zones = rng.choice(["abc" * 6, "ab" * 8 + "w", "-" * 16, "".join(rng.choices("abc", k=17))])
    durable = rng.random() < 0.5
    shapes = [(s, r) for s in range(1, 6) for r in range(durable, 3) if (s, r) != (1, 0) or "w" not in zones]
    server = "shoal" if "w" in zones else rng.choice(["shoal", "shoal", "redis"])
    cluster = formed(zones, *rng.choice(shapes), durable=durable, server=server)
    cluster.migrates_replicas = rng.random() < 0.7
    disturb(cluster, rng, shapes)
    assert_settles(cluster, cluster.spec.shards, cluster.spec.replicas)
    if server == "shoal" and cluster.spec.shards < 3 <= len(cluster.members):
        assert cluster.voters


def present_shape(rng):
    shards, replicas = rng.choice([(1, 2), (2, 1), (3, 1), (3, 2), (5, 1)])
    cluster = formed(("abc" * 5)[: shards * (replicas + 1) + rng.randint(0, 3)], shards, replicas)
    cluster.spec = Spec()
    if rng.random() < 0.5:
        disturb(cluster, rng)
    else:
        lose_some(cluster, rng)
        cluster.history = History()
        for node in list(cluster.down):
            cluster.empty(node)
        for _ in range(8):
            cluster.tick(rng)
    assert_settles(cluster, shards, replicas)


def resized_pool(rng):
    """As in a StatefulSet, which has no spares and can only drop its last nodes."""
    shapes = [(shards, replicas) for shards in range(1, 6) for replicas in range(3)]
    before, (shards, replicas) = rng.sample(shapes, 2)
    size = shards * (replicas + 1)
    cluster = formed(
        rng.choice(["abc" * 5, "ab" * 8, "-" * 15])[: max(size, before[0] * (before[1] + 1))], *before
    )
    cluster.migrates_replicas = rng.random() < 0.7
    cluster.declare(shards=shards, replicas=replicas)
    for _ in range(rng.randint(0, 12)):
        cluster.tick(rng)
    if before[0] > shards and before[1] < replicas and isinstance(blocked := cluster.settle(), Blocked):
        # The drained nodes have followed primaries in their own zones, and are their only replicas.
        assert "needs a temporary one" in blocked.reason
        cluster.boot(address(99), "a")
    assert_settles(cluster, shards, replicas)
    assert cluster.members == {cluster[at] for at in range(size)}


@pytest.mark.parametrize("scenario", [declared_shape, present_shape, resized_pool])
@pytest.mark.parametrize(
    "seeds", slow_after(1, [range(8), range(8, 250), range(250, 500), range(500, 750)]), ids=str
)
def test_the_cluster_converges_and_then_rests(scenario, seeds):
    for seed in seeds:
        try:
            scenario(Random(seed))
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise


@pytest.mark.slow
@pytest.mark.parametrize("seed", slow_after(2, range(40)))
def test_the_final_layout_survives_the_loss_of_any_zone(seed):
    rng = Random(seed)
    zones, shapes = "abc" * 4, [(1, 2), (2, 1), (3, 1), (3, 2), (5, 1)]
    if seed % 2:
        zones, shapes = "ab" * 4 + "w", [(1, 1), (2, 1), (3, 1)]
    cluster = formed(zones, *rng.choice(shapes))
    disturb(cluster, rng, shapes)
    assert_settles(cluster, cluster.spec.shards, cluster.spec.replicas)
    for zone in cluster.zones(cluster.live):
        options = SimulationOptions((("power-off", f"zone:{zone}"),), {}, None, 1, seed)
        scenario = plan_scenario(cluster.observation(0).inspection, options)
        assert simulate(scenario, lambda _: None).recovers, zone


@pytest.mark.parametrize("seed", slow_after(1, range(20)))
def test_with_one_hot_slot_no_slot_moves_twice(seed):
    rng = Random(seed)
    cluster = formed("-" * 5, rng.randint(2, 5), 0)
    cluster.declare(rebalance="load")
    loads = dict.fromkeys(range(0, SLOT_COUNT, 16), 10.0)
    loads[rng.randrange(SLOT_COUNT)] = rng.choice([5e3, 1e4, 1e6])
    for _ in range(20):
        noisy = {slot: load * rng.uniform(0.8, 1.2) for slot, load in loads.items()}
        cluster.base = replace(cluster.base, loads=noisy)
        cluster.tick()
        cluster.now_s += 1000
    moves = [move.slots for act in cluster.acts for move in act.change.moves]
    assert len(SlotSet(slot for slots in moves for slot in slots)) == sum(map(len, moves))
