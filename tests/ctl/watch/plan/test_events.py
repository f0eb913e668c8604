"""ctl.watch.plan.events: what happened between two looks."""

from typing import Any

from ctl.inspection import SlotMigration
from ctl.snapshot import ClusterSnapshot, lag_bytes
from ctl.watch.plan.events import OpenMove, Sample, events, ops_per_s
from gossip.slots import SlotSet


def at(second: float, snapshot: ClusterSnapshot, **more: Any) -> Sample:
    return Sample(1_700_000_000 + second, second, snapshot, **more)


def events_between(before: ClusterSnapshot, now: ClusterSnapshot) -> list[tuple[str, str]]:
    return [(each.kind, each.text) for each in events(at(0, before), at(1, now))]


def test_nothing_happens_in_a_quiet_cluster(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    assert events_between(snapshot, snapshot) == []


def test_a_node_that_dies_and_is_replaced(clusters: Any) -> None:
    healthy = clusters.build(*clusters.three_shards())
    specs = clusters.three_shards()
    specs[0].answers = False
    suspected = clusters.build(*specs, edit={(viewer, "a"): {"flags": {"fail?"}} for viewer in "bc"})
    assert events_between(healthy, suspected) == [
        ("unreachable", "10.0.0.1:7000 does not answer: connection refused"),
        ("suspected", "10.0.0.1:7000 is PFAIL according to 10.0.0.2:7001, 10.0.0.3:7002"),
    ]
    specs[0].slots, specs[3].slots, specs[3].primary, specs[3].epoch = "", "0-5460", None, 10
    failed = clusters.build(*specs, edit={(viewer, "a"): {"flags": {"fail"}} for viewer in "bcxyz"})
    assert events_between(suspected, failed) == [
        ("role", "10.0.0.4:7003 is a primary now"),
        ("epoch", "10.0.0.4:7003 has a new config epoch: 1 → 10"),
        ("failed", "10.0.0.1:7000 is FAIL according to 5 nodes"),
        (
            "slots",
            "10.0.0.4:7003 took over from its primary 10.0.0.1:7000 and serves its 5,461 slots: 0-5460",
        ),
    ]


def test_a_move_in_the_middle_of_a_sample_names_its_source(clusters: Any) -> None:
    specs = clusters.three_shards()
    old = clusters.build(*specs)
    specs[0].slots, specs[1].slots = "0-5560", "5561-10922"
    new = clusters.build(*specs)
    torn = ClusterSnapshot((old.views[0], *new.views[1:]))
    assert events_between(torn, new) == [
        ("slots", "100 slots moved from 10.0.0.2:7001 to 10.0.0.1:7000: 5461-5560")
    ]


def test_stale_claims_of_a_returning_node_are_ignored(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].answers = False
    specs[0].slots, specs[3].slots, specs[3].primary, specs[3].epoch = "", "0-5460", None, 10
    before = clusters.build(*specs)
    specs[0].answers, specs[0].slots = True, "0-5460"
    assert events_between(before, clusters.build(*specs)) == [("reachable", "10.0.0.1:7000 answers again")]


def test_joins_and_departures_are_reported(clusters: Any) -> None:
    specs = clusters.three_shards()
    six, five = clusters.build(*specs), clusters.build(*specs[:5])
    assert events_between(five, six) == [("joined", "10.0.0.6:7005 joined as a replica")]
    assert events_between(six, five) == [("left", "10.0.0.6:7005 is no longer a member")]


def test_links_states_and_restarts(clusters: Any) -> None:
    before = clusters.build(*clusters.three_shards())
    specs = clusters.three_shards()
    specs[3].info = {"master_link_status": "down", "run_id": "2"}
    specs[0].info = {"cluster_state": "fail"}
    assert events_between(before, clusters.build(*specs)) == [
        ("state", "cluster_state is fail now"),
        ("restarted", "10.0.0.4:7003 was restarted"),
        ("link", "10.0.0.4:7003's link to its primary is down"),
    ]


def test_moves_begin_and_end(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    a, b = clusters.node_id("a"), clusters.node_id("b")
    moving = (OpenMove(a, b, SlotSet([7, 8]), 3, 1),)
    [begun] = events(at(0, snapshot), at(1, snapshot, moving=moving))
    assert (begun.kind, begun.text) == ("move", "2 slots open, 10.0.0.1:7000 → 10.0.0.2:7001: 7-8")
    [ended] = events(at(0, snapshot, moving=moving), at(1, snapshot))
    assert ended.text == "no slot is open any more, 10.0.0.1:7000 → 10.0.0.2:7001"
    job = SlotMigration("j", "export", "0-9", a, b, "snapshotting", "")
    [state] = events(at(0, snapshot), at(1, snapshot, migrations=(job,)))
    assert state.text == "migration of slots 0-9, 10.0.0.1:7000 → 10.0.0.2:7001: snapshotting"


def test_an_unresponsive_node_is_reported_once(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    silent = at(1, snapshot, silent="none of 6 nodes answers")
    assert [each.kind for each in events(at(0, snapshot), silent)] == ["unreachable"]
    assert events(silent, silent) == []
    assert [each.text for each in events(silent, at(3, snapshot))] == ["nodes answer again"]


def test_rates_need_two_samples_of_one_process(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].info = {"total_commands_processed": "100", "run_id": "1"}
    before = at(10, clusters.build(*specs))
    specs[0].info = {"total_commands_processed": "400", "run_id": "1"}
    now = at(12, clusters.build(*specs))
    member = now.snapshot.member(clusters.node_id("a"))
    assert ops_per_s(before, now, member) == 150
    assert ops_per_s(None, now, member) is None
    specs[0].info = {"total_commands_processed": "5", "run_id": "2"}
    again = at(13, clusters.build(*specs))
    assert ops_per_s(now, again, again.snapshot.member(clusters.node_id("a"))) is None


def test_lag_is_never_negative(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].info = {"master_repl_offset": "5"}
    specs[1].info = {"master_repl_offset": "30"}
    snapshot = clusters.build(*specs)
    assert lag_bytes(snapshot, snapshot.member(clusters.node_id("x"))) == 0
    assert lag_bytes(snapshot, snapshot.member(clusters.node_id("y"))) == 20
