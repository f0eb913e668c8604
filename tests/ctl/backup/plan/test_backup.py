"""ctl.backup.plan.backup and ctl.backup.plan.restore: sources, the map before and after, the manifest."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ctl.backup.plan.backup import (
    BackupError,
    Manifest,
    OwnedKeyFilter,
    ShardFile,
    changed,
    choose_sources,
    from_json,
    slots_text,
    to_json,
)
from ctl.backup.plan.restore import CONFLICTS_KEPT, DatabaseMap, RestoreResult, backup_source, plan_restore
from ctl.backup.plan.selection import EVERYTHING
from ctl.backup.render.report import outcome_document, written_again
from ctl.core.plan.steps import PlanError
from ctl.snapshot import slots_of
from gossip.slots import key_slot


def shard(**overrides: Any) -> ShardFile:
    return ShardFile(
        **{
            "file": "shard-00.rdb",
            "primary": "a",
            "slots": "0-16383",
            "source": "a",
            "source_address": "h:1",
            "source_role": "primary",
            "server": "redis 7.0.15",
            "replication_id": "i",
            "offset": 7,
            "rdb_version": 10,
            "size_bytes": 9,
            "sha256": "s",
            "keys": 3,
            "expiring": 1,
            "foreign": 0,
            "databases": {"0": 3},
            "functions": 0,
            "took_ms": 1,
            "settings": {},
            **overrides,
        }
    )


def manifest(**overrides: Any) -> Manifest:
    return Manifest("2026-01-01", 1, 2, 3, "c", 6, (shard(**overrides),), ("a note",))


def refusal(call: Callable[[], object]) -> str:
    with pytest.raises((PlanError, BackupError)) as caught:
        call()
    return caught.value.text


def test_the_source_is_the_primary_or_its_most_advanced_replica(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs.insert(1, clusters.node("x2", "10.0.0.9", primary="a", info={"slave_repl_offset": "99"}))
    snapshot = clusters.build(*specs)
    assert [s.giver.node_id for s in choose_sources(snapshot, replicas=False)] == [
        clusters.node_id(name) for name in "abc"
    ]
    assert [s.giver.node_id for s in choose_sources(snapshot, replicas=True)] == [
        clusters.node_id(name) for name in ("x2", "y", "z")
    ]


def test_a_replica_that_has_skipped_commands_is_no_source(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[3].info = {"unexpected_error_replies": "1"}
    assert "has no replica in sync" in refusal(lambda: choose_sources(clusters.build(*specs), replicas=True))
    specs[3].info["server_name"] = "shoal"  # it has done a full sync since
    assert len(choose_sources(clusters.build(*specs), replicas=True)) == 3


def test_a_backup_that_would_be_incomplete_is_refused(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[1].answers = False
    assert "does not answer" in refusal(lambda: choose_sources(clusters.build(*specs), replicas=False))
    assert len(choose_sources(clusters.build(*specs), replicas=True)) == 3
    specs = clusters.three_shards()
    specs[0].slots = "0-5000"
    assert "have no owner" in refusal(lambda: choose_sources(clusters.build(*specs), replicas=False))
    specs = clusters.three_shards()[:3]
    assert "has no replica" in refusal(lambda: choose_sources(clusters.build(*specs), replicas=True))
    moving = {("a", "a"): {"migrating": {7: clusters.node_id("b")}}}
    snapshot = clusters.build(*clusters.three_shards(), edit=moving)
    assert "slot 7 is being moved" in refusal(lambda: choose_sources(snapshot, replicas=False))


def test_a_map_that_changed_meanwhile_is_noticed(clusters: Any) -> None:
    before = clusters.build(*clusters.three_shards())
    assert changed(before, clusters.build(*clusters.three_shards())) is None
    moved = clusters.three_shards()
    moved[0].slots, moved[1].slots = "0-5459", "5460-10922"
    assert "slots of 10.0.0.1:7000 have changed" in str(changed(before, clusters.build(*moved)))
    back = clusters.three_shards()
    back[2].epoch = 9  # a slot went away and came back
    assert "epoch" in str(changed(before, clusters.build(*back)))
    promoted = clusters.three_shards()
    promoted[3].slots, promoted[3].primary, promoted[0].slots, promoted[0].primary = "0-5460", None, "", "x"
    assert "own" in str(changed(before, clusters.build(*promoted)))


def test_slots_as_text_and_as_a_table() -> None:
    slots = slots_of("0-3,7,100-101")
    assert slots_text(slots) == "0-3,7,100-101"
    keys = {key_slot(key): key for number in range(150_000) if key_slot(key := b"%d" % number) < 103}
    owned = OwnedKeyFilter(slots, has_unsharded=False)
    assert [slot for slot in range(103) if owned.has(0, keys[slot])] == [0, 1, 2, 3, 7, 100, 101]


def test_a_manifest_is_read_back_as_it_was_written() -> None:
    text = json.dumps(to_json(manifest()))
    assert from_json(text) == manifest()


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"format": 3}, "format 3, this ctl reads up to 2"),
        ({"kind": "else"}, "not the manifest of a backup"),
        ({"keys": 4}, "was changed"),
        ({"checksum": "0"}, "was changed"),
        ({"notes": []}, "was changed"),
    ],
)
def test_a_newer_modified_or_missing_manifest_is_rejected(changes: dict[str, Any], said: str) -> None:
    text = json.dumps({**to_json(manifest()), **changes})
    assert said in refusal(lambda: from_json(text))


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"kind": "shoal-backup", "format": 1}'])
def test_a_malformed_manifest_is_rejected(text: str) -> None:
    assert refusal(lambda: from_json(text))


def test_a_file_outside_of_the_directory_is_refused() -> None:
    text = json.dumps(to_json(manifest(file="../passwd")))
    assert "passwd" in refusal(lambda: from_json(text))


def test_a_nonempty_cluster_needs_a_conflict_policy(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].info["db0"] = "keys=5,expires=0,avg_ttl=0"
    snapshot = clusters.build(*specs)
    assert "it has 4 keys" in refusal(
        lambda: plan_restore(
            backup_source(Path(), manifest()), snapshot, "refuse", 1, DatabaseMap(EVERYTHING)
        )
    )
    assert plan_restore(
        backup_source(Path(), manifest()), snapshot, "refuse", 5, DatabaseMap(EVERYTHING)
    ).risks == ("a note",)
    assert (
        "replaced"
        in plan_restore(
            backup_source(Path(), manifest()), snapshot, "replace", 0, DatabaseMap(EVERYTHING)
        ).risks[-1]
    )
    assert (
        "are kept"
        in plan_restore(
            backup_source(Path(), manifest()), snapshot, "skip", 0, DatabaseMap(EVERYTHING)
        ).risks[-1]
    )


def test_other_databases_are_refused(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())
    said = refusal(
        lambda: plan_restore(
            backup_source(Path(), manifest(databases={"0": 1, "3": 2})),
            snapshot,
            "refuse",
            0,
            DatabaseMap(EVERYTHING),
        )
    )
    assert "database 3, and a cluster has only database 0" in said
    there = manifest(databases={"0": 1, "3": 2})
    assert plan_restore(
        backup_source(Path(), there), snapshot, "replace", 0, DatabaseMap(EVERYTHING, 4)
    ).risks
    said = refusal(
        lambda: plan_restore(backup_source(Path(), there), snapshot, "replace", 0, DatabaseMap(EVERYTHING, 3))
    )
    assert "database 3, and the cluster has 3" in said


def test_an_unhealthy_cluster_is_refused(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[2].answers = False
    assert "does not answer" in refusal(
        lambda: plan_restore(
            backup_source(Path(), manifest()), clusters.build(*specs), "refuse", 0, DatabaseMap(EVERYTHING)
        )
    )


def test_conflicts_are_counted_and_the_first_are_kept() -> None:
    outcome = RestoreResult()
    for number in range(CONFLICTS_KEPT + 5):
        outcome.conflict(b"%d" % number)
    assert outcome.conflict_count == CONFLICTS_KEPT + 5
    assert len(outcome.conflicts) == CONFLICTS_KEPT


def test_the_first_kept_keys_are_named_with_their_databases() -> None:
    outcome = RestoreResult()
    assert written_again(outcome) == []
    outcome.record_existing(1, b"a\n\x1b\xff")
    assert outcome_document(outcome)["existing_keys"] == [{"db": 1, "key": "a\n\x1b\\xff"}]
    for number in range(CONFLICTS_KEPT + 10):
        outcome.record_existing(2, b"%d" % number)
    assert len(outcome.existing_keys) == CONFLICTS_KEPT
    first, second, rest, _advice = written_again(outcome)
    assert first == r"Kept in database 1: $'a\n\x1b\xff'"
    assert sorted(map(int, second.removeprefix("Kept in database 2: ").split())) == [
        *range(CONFLICTS_KEPT - 1)
    ]
    assert rest.startswith("11 kept keys not named.")
