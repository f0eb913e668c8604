"""One rule of the planner at a time, on a model cluster."""

from dataclasses import replace

import pytest

from ctl.autopilot.plan.decision import Act, Blocked, Form, Settled, Wait
from ctl.autopilot.plan.forecast import forecast
from ctl.autopilot.plan.history import History
from ctl.autopilot.plan.reconcile import reconcile
from ctl.autopilot.plan.spec import Spec
from ctl.changes.plan.change import Attach, Failover, Join, Leave, Move, Start, Stop
from ctl.inspection import Inspection, NodeFacts
from ctl.repair.plan.repairs import Meet
from ctl.snapshot import ClusterSnapshot
from gossip.slots import SlotSet
from tests.support.autopilot_model import KEYS, ModelCluster, address, formed


def steps(cluster, kind=object):
    return [step for act in cluster.acts for step in act.change.steps if isinstance(step, kind)]


def assert_blocked(cluster, text):
    decision = cluster.settle()
    assert isinstance(decision, Blocked)
    assert text in decision.reason


def local(*shape):
    cluster = formed(*shape)
    own = cluster.base.pool + cluster.base.witnesses
    cluster.spec = Spec()
    cluster.base = replace(cluster.base, own=own, witnesses=(), free=(address(50),))
    cluster.tick()
    return cluster


def test_no_cluster_is_formed_while_a_node_of_the_pool_is_silent():
    cluster = ModelCluster("----", 3, 0)
    cluster.kill(node := cluster[3])
    assert_blocked(cluster, "may hold an existing cluster")
    cluster.revive(node)
    assert isinstance(cluster.tick(), Form)


def test_two_autopilots_form_the_same_layout_over_all_zones():
    one, other = ModelCluster("aaabbbccc", 3, 1), ModelCluster("aaabbbccc", 3, 1)
    other.infos = dict(reversed(other.infos.items()))
    assert one.tick() == other.tick()
    assert len(one.zones(one.owners)) == 3


def test_a_lost_node_is_replaced_after_the_grace_period_and_then_forgotten():
    cluster = formed("-" * 7, 3, 1, durable=True)
    cluster.kill(cluster[0])
    assert [type(cluster.tick()) for _ in range(6)] == [Wait, Wait, Wait, Act, Act, Settled]
    assert [step.kind for step in steps(cluster)] == ["join", "attach", "leave"]
    assert cluster.acts[0].reason == (
        "192.0.2.1:6379 has been down for longer than the grace period, "
        "so the shard of 192.0.2.4:6379 has 0 of 1 replica"
    )


@pytest.mark.parametrize("by_name", [False, True])
def test_an_emptied_node_is_taken_back_at_once(by_name):
    cluster = formed("-" * 7, 3, 1)
    cluster.kill(old := cluster[4])
    new = cluster.boot(address(20)) if by_name else cluster.empty(old)
    for node in (old, new) if by_name else ():
        cluster.update(node, hostname="shoal-4")
    assert [type(cluster.tick()) for _ in range(3)] == [Act, Act, Settled]
    assert new in cluster.members


def test_a_lost_replica_stays_until_its_replacement_has_caught_up():
    cluster = formed("-" * 7, 3, 1)
    cluster.kill(old := cluster[3])
    new = cluster.empty(old)
    cluster.tick()
    for written, received, expected in [(100, 50, Wait), (200, 99, Wait), (300, 200, Act)]:
        observation = cluster.observation(cluster.now_s)
        member = observation.inspection.snapshot.member
        member(cluster[0]).view.info["master_repl_offset"] = str(written)
        member(new).view.info["slave_repl_offset"] = str(received)
        cluster.history = cluster.history.observed(observation)
        assert isinstance(reconcile(cluster.spec, observation, cluster.history), expected)


def drop_out(cluster, node, how):
    """One short outage, which the autopilot sees begin and end."""
    if how == "down":
        cluster.kill(node)
        cluster.tick()
        cluster.revive(node)
    elif how == "link":
        cluster.infos[node]["master_link_status"] = "down"
        cluster.tick()
        cluster.infos[node]["master_link_status"] = "up"
    else:
        cluster.infos[node]["run_id"] = str(cluster.now_s)
    cluster.tick()


@pytest.mark.parametrize("how", ["down", "link", "restart"])
@pytest.mark.parametrize("replicas", [1, None])
def test_a_flapping_replica_is_replaced_and_then_the_last_spare(how, replicas):
    cluster = formed("-" * 8, 3, 1)
    cluster.declare(replicas=replicas)
    flapping = cluster[4]
    for _ in range(5):
        assert not cluster.acts
        drop_out(cluster, flapping, how)
    assert isinstance(cluster.settle(), Settled)
    assert cluster.acts[0].reason.startswith("192.0.2.5:6379 keeps dropping out")
    assert cluster.sizes == [2, 2, 2]
    assert flapping not in cluster.members
    cluster.kill(cluster[5])
    cluster.settle()
    assert cluster[7] in cluster.members


def test_a_replica_is_not_blamed_for_rare_outages_or_those_of_its_primary():
    cluster = formed("-" * 7, 3, 1)
    replica = cluster[4]
    for _ in range(6):
        drop_out(cluster, replica, "down")
        cluster.now_s += 500
    for _ in range(6):
        cluster.infos[cluster.lines[replica].primary_id]["run_id"] = str(cluster.now_s)
        drop_out(cluster, replica, "link")
    assert not cluster.acts


def test_nodes_with_keys_or_of_another_cluster_are_not_used():
    cluster = formed("-" * 9, 3, 1)
    cluster.infos[cluster[6]] |= KEYS
    cluster.apply(Meet(cluster[7], cluster[8]))
    cluster.kill(cluster[5])
    assert_blocked(cluster, "no spare node: 192.0.2.7:6379 holds 5 keys, 192.0.2.8:6379 is already in a")
    assert not cluster.acts


def test_a_node_that_only_the_autopilot_cannot_reach_is_not_replaced():
    cluster = formed("-" * 7, 3, 1)
    del cluster.infos[cluster[5]]
    assert_blocked(cluster, "the cluster has not marked it as failed")
    assert not cluster.acts


def test_the_grace_period_includes_the_node_timeout():
    cluster = formed("-" * 7, 3, 1)
    del cluster.infos[node := cluster[5]]
    assert [type(cluster.tick()) for _ in range(3)] == [Wait] * 3
    cluster.update(node, flags=frozenset({"slave", "fail"}))
    assert isinstance(cluster.tick(), Act)


def test_nothing_changes_without_a_majority():
    cluster = formed("-" * 9, 3, 1)
    cluster.kill(cluster[0], cluster[1], cluster[5])
    assert_blocked(cluster, "not a majority")
    assert not cluster.acts


def test_nothing_changes_while_the_nodes_disagree_on_the_slots():
    observation = formed("-" * 6, 3, 0).observation(0)
    first, *others = observation.inspection.snapshot.views
    stale = replace(first, lines=(*first.lines[:2], replace(first.lines[2], slots=SlotSet())))
    observation = replace(observation, inspection=Inspection(ClusterSnapshot((stale, *others))))
    [decision] = forecast(Spec(3, 1), observation)
    assert "disagree on the slot map" in decision.reason


def test_a_lost_shard_is_left_to_the_operator_while_others_are_repaired():
    cluster = formed("-" * 9, 3, 1)
    cluster.kill(cluster[0], cluster[3], replica := cluster[5])
    assert_blocked(cluster, "no replica has taken over")
    assert [step.node for step in steps(cluster)] == [cluster[6], cluster[6], replica]


@pytest.mark.parametrize("fault", ["fails", "small", "never syncs"])
def test_a_bad_spare_is_passed_over(fault):
    cluster = formed("-" * 8, 3, 1)
    cluster.kill(cluster[3])
    if fault == "fails":
        cluster.broken.add(address(6))
    elif fault == "small":
        cluster.infos[cluster[0]]["used_memory"], cluster.infos[cluster[6]]["maxmemory"] = "2000", "1000"
    else:
        while not cluster.acts:
            cluster.tick()
        cluster.infos[cluster[6]]["master_link_status"] = "down"
    assert isinstance(cluster.settle(), Settled)
    assert cluster.replicas_of(cluster[0]) == [cluster[7]]


def test_only_two_full_syncs_run_at_once():
    cluster = formed("-" * 6, 3, 0)
    cluster.declare(replicas=1)
    for _ in range(2):
        node = cluster.tick().change.steps[-1].node
        cluster.infos[node] |= {"master_link_status": "down", "master_sync_in_progress": "1"}
    assert "still synchronising" in cluster.tick().reason


def test_a_durable_cluster_keeps_the_replicas_that_its_writes_need():
    cluster = formed("-" * 6, 3, 1, durable=True)
    cluster.declare(replicas=0)
    assert_blocked(cluster, "writes need 1 replica")
    assert not cluster.acts


def test_a_slot_is_not_moved_to_a_node_with_stale_keys():
    cluster = formed("---", 3, 0)
    cluster.update(cluster[1], importing={7: cluster[0]})
    cluster.facts[cluster[1]] = NodeFacts(slot_keys={7: 1})
    assert_blocked(cluster, "may be stale")


def test_without_a_file_an_operators_changes_stay():
    cluster = formed("-" * 9, 3, 1)
    cluster.spec = Spec()
    for step in (
        Join(cluster[6], address(6)),
        Attach(cluster[6], address(6), cluster[0], None),
        Leave(cluster[5], address(5)),
        Join(cluster[7], address(7)),
        Move(cluster[0], cluster[1], SlotSet(range(5000))),
    ):
        cluster.apply(step)
        assert isinstance(cluster.tick(), Settled)
    cluster.kill(cluster[6])
    cluster.history = History()
    assert isinstance(cluster.settle(), Settled)
    assert cluster.sizes == [1, 2, 3]


def test_a_primary_returns_to_its_zone_after_the_grace_period():
    cluster = formed("abcabc", 3, 1)
    cluster.apply(Failover(*cluster.replicas_of(cluster[0])))
    assert [type(cluster.tick()) for _ in range(5)] == [Wait, Wait, Wait, Act, Settled]
    assert steps(cluster) == [Failover(cluster[0])]


def test_sole_replicas_are_exchanged_only_with_a_spare():
    cluster = formed("-" * 6, 3, 1)
    for at, zone in enumerate("abcabc"):
        cluster.infos[cluster[at]]["availability_zone"] = zone
    assert_blocked(cluster, "needs a temporary one")
    spare = cluster.boot(address(6), "a")
    assert isinstance(cluster.settle(), Settled)
    assert all(len(cluster.zones([owner, *cluster.replicas_of(owner)])) == 2 for owner in cluster.owners)
    assert spare not in cluster.members


def test_a_stopped_local_node_is_started_again():
    cluster = local("-" * 6, 3, 1)
    cluster.kill(cluster[0])
    cluster.base = replace(cluster.base, stopped=(address(0),))
    assert isinstance(forecast(cluster.spec, cluster.observation(0))[-1], Settled)
    assert isinstance(cluster.settle(), Settled)
    assert steps(cluster) == [Start(address(0))]


@pytest.mark.parametrize(("zones", "replicas", "zone"), [("abc", 2, "c"), ("abw", 1, "witness")])
def test_a_destroyed_local_node_is_replaced_by_a_new_one(zones, replicas, zone):
    cluster = local(zones, 1, replicas)
    cluster.kill(cluster[2])
    assert isinstance(cluster.settle(), Settled)
    assert steps(cluster, Start | Stop) == [Start(address(50), (), zone), Stop(address(2), remove=True)]
    assert cluster[50] in cluster.voters
    assert cluster.sizes == [replicas + 1]


def test_a_witness_is_exchanged_when_the_file_names_another():
    cluster = formed("abw", 1, 1)
    new = cluster.boot(address(9), "x")
    cluster.base = replace(cluster.base, witnesses=(address(9),))
    assert isinstance(cluster.settle(), Settled)
    assert cluster.members == set(cluster.voters) == {cluster[0], cluster[1], new}


def test_only_a_lasting_imbalance_moves_slots():
    cluster = formed("---", 3, 0)
    cluster.declare(rebalance="load")
    cluster.base = replace(cluster.base, loads=dict.fromkeys(range(300), 10.0))
    assert [type(cluster.tick()) for _ in range(5)] == [Wait, Wait, Wait, Act, Settled]


@pytest.mark.parametrize("shape", [(3, 1), (5, 2), (1, 2)])
@pytest.mark.parametrize("make", [formed, local])
def test_the_forecast_lists_the_changes_that_follow(make, shape):
    cluster = make("abc" * (5 if make is formed else 2), 3, 1)
    cluster.kill(cluster[0])
    cluster.declare(shards=shape[0], replicas=shape[1])
    *expected, last = forecast(cluster.spec, cluster.observation(0))
    assert cluster.settle() == last
    assert [a.change.title for a in cluster.acts] == [d.change.title for d in expected if isinstance(d, Act)]


def test_drained_nodes_become_the_further_replicas():
    cluster = formed("-" * 9, 3, 1)
    cluster.declare(shards=2, replicas=2)
    assert isinstance(cluster.settle(), Settled)
    assert not steps(cluster, Join | Leave)


def test_a_forgotten_node_that_returns_becomes_a_spare():
    cluster = formed("-" * 8, 3, 1)
    cluster.kill(returning := cluster[0])
    cluster.settle()
    cluster.revive(returning)
    assert "spare: 192.0.2.1:6379" in cluster.settle().summary


@pytest.mark.parametrize(
    ("server", "aof", "starts"), [("redis", "0", 0), ("redis", "1", 1), ("shoal", "0", 1)]
)
def test_a_primary_is_not_restarted_if_its_replica_would_lose_keys(server, aof, starts):
    cluster = formed("---", 1, 2, server=server)
    cluster.spec, cluster.voters = Spec(), ()
    cluster.infos[cluster[1]] |= KEYS | {"aof_enabled": aof}
    cluster.kill(cluster[0])
    cluster.base = replace(cluster.base, stopped=(address(0),))
    assert isinstance(cluster.settle(), Settled if starts else Blocked)
    assert len(steps(cluster)) == starts


def test_the_lost_target_of_a_move_is_not_forgotten():
    cluster = formed("----", 3, 0)
    cluster.apply(Join(target := cluster[3], address(3)))
    cluster.update(cluster[0], migrating={7: target})
    cluster.kill(target)
    assert_blocked(cluster, "slot 7 is open")
    assert not cluster.acts


@pytest.mark.parametrize("fault", ["cannot join", "cannot sync"])
def test_local_nodes_are_not_created_without_end(fault):
    cluster = local("-" * 6, 3, 1)
    cluster.kill(cluster[3])
    for _ in range(40):
        cluster.now_s += 400
        if not isinstance(decision := cluster.decide(), Act):
            continue
        for step in decision.change.steps:
            if fault == "cannot sync" or isinstance(step, Start):
                cluster.apply(step)
        for node in cluster.replicas_of(cluster[0]):
            cluster.infos[node]["master_link_status"] = "down"
        cluster.history = cluster.history.acted(decision.change, cluster.now_s, failed=True)
    assert len(cluster.base.own) <= 9
