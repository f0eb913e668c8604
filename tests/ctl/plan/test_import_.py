"""ctl.plan.import_: commands of a server without slots, split for a cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ctl.plan.import_ import (
    Contents,
    Keys,
    Origin,
    Part,
    command_table,
    databases,
    plan_import,
    positions,
    positions_of,
    split,
    written,
)
from ctl.plan.restore import Databases
from ctl.plan.steps import PlanError
from gossip.slots import key_slot

A, B = b"a", b"b"
SLOT_A, SLOT_B = key_slot(A), key_slot(B)


def test_the_key_table_is_parsed_from_the_command_reply() -> None:
    rows = [
        [b"GET", 2, [b"readonly"], 1, 1, 1, []],
        [b"sort", -2, [b"write", b"movablekeys"], 1, 1, 1],
        [b"zunionstore", -4, [b"write"], 1, 1, 1],
        b"nonsense",
    ]
    assert command_table(rows) == {
        b"get": Keys(1, 1, 1, movable=False),
        b"sort": Keys(1, 1, 1, movable=True),
        b"zunionstore": Keys(1, 1, 1, movable=True),
    }


@pytest.mark.parametrize(
    ("command_line", "keys", "indexes"),
    [
        (b"GET a", Keys(1, 1, 1, movable=False), [1]),
        (b"MSET a 1 b 2", Keys(1, -1, 2, movable=False), [1, 3]),
        (b"BLPOP a b 0", Keys(1, -2, 1, movable=False), [1, 2]),
        (b"PING", Keys(0, 0, 0, movable=False), []),
    ],
)
def test_key_positions_follow_the_table(command_line: bytes, keys: Keys, indexes: list[int]) -> None:
    assert positions(command_line.split(), keys) == indexes


@pytest.mark.parametrize(
    ("command_line", "found", "indexes"),
    [
        (b"SORT a BY nosort STORE b", [A, B], [1, 5]),
        (b"ZUNIONSTORE a 2 2 b", [A, b"2", B], [1, 3, 4]),
        (b"GEORADIUS b 1 2 3 m STORE a", [B, A], [1, 7]),
        (b"X b a", [A, B], [2, 1]),
    ],
)
def test_keys_that_the_server_named_are_found(
    command_line: bytes, found: list[bytes], indexes: list[int]
) -> None:
    assert positions_of(command_line.split(), found) == indexes


@pytest.mark.parametrize(
    ("command_line", "indexes", "parts"),
    [
        (b"SET a 1", [1], [(SLOT_A, b"SET a 1")]),
        (b"MSET a 1 b 2", [1, 3], [(SLOT_A, b"SET a 1"), (SLOT_B, b"SET b 2")]),
        (b"DEL a b a", [1, 2, 3], [(SLOT_A, b"DEL a"), (SLOT_B, b"DEL b"), (SLOT_A, b"DEL a")]),
        (b"MSET {x}1 1 {x}2 2", [1, 3], [(key_slot(b"x"), b"MSET {x}1 1 {x}2 2")]),
        (b"RESTORE-ASKING a 0 p", [1], [(SLOT_A, b"RESTORE a 0 p")]),
    ],
)
def test_multi_key_commands_are_split_by_slot(
    command_line: bytes, indexes: list[int], parts: list[tuple[int, bytes]]
) -> None:
    done = split(command_line.split(), indexes)
    assert not done.crossing
    assert [(slot, b" ".join(argv)) for slot, argv in done.parts] == parts


def test_other_commands_with_keys_in_several_slots_are_not_split() -> None:
    assert split([b"RENAME", A, B], [1, 2]).crossing


@pytest.mark.parametrize(
    ("command_line", "touched"),
    [
        (b"SET a 1", {3}),
        (b"MOVE a 0", {3, 0}),
        (b"COPY a b DB 1 REPLACE", {3, 1}),
        (b"COPY a db", {3}),
        (b"SWAPDB 1 2", {1, 2}),
    ],
)
def test_a_command_may_touch_other_databases(command_line: bytes, touched: set[int]) -> None:
    assert databases(command_line.split(), 3) == touched


@pytest.mark.parametrize(
    ("command_line", "indexes", "keys"),
    [
        (b"SUNIONSTORE a b c", [1, 2, 3], b"a"),
        (b"BITOP AND a b", [2, 3], b"a"),
        (b"SORT a STORE b", [1, 3], b"b"),
        (b"RENAME a b", [1, 2], b"a b"),
        (b"LMOVE a b LEFT RIGHT", [1, 2], b"a b"),
    ],
)
def test_keys_that_a_command_changes(command_line: bytes, indexes: list[int], keys: bytes) -> None:
    assert written(command_line.split(), indexes) == keys.split()


def planned(clusters: Any, origin: Origin, db: int | None = None, mode: Any = "copy", **table: Keys) -> Any:
    snapshot = clusters.build(*clusters.three_shards())
    known = {name.encode(): keys for name, keys in table.items()}
    return plan_import(snapshot, origin, "refuse", Databases(db), mode, known)


def test_other_databases_have_to_be_chosen(clusters: Any) -> None:
    origin = Origin("there", keys=5, databases=frozenset({0, 3}))
    with pytest.raises(PlanError, match="database 3"):
        planned(clusters, origin)
    assert [Databases(None, 4).goal(db) for db in (-1, 0, 3, 4)] == [None, 0, 3, None]
    assert [Databases(3, 4).goal(db) for db in (0, 3)] == [None, 0]
    plan = planned(clusters, origin, 3)
    assert "5 keys" in plan.lines[0]
    assert plan.risks == ("Left out: 1 other database (0).",)


def test_commands_of_files_have_to_be_known(clusters: Any) -> None:
    one = Keys(1, 1, 1, movable=False)

    def origin(**commands: int) -> Origin:
        counted = {name.encode(): number for name, number in commands.items()}
        part = Part(Path("a.aof"), 0, 10, 0)
        return Origin("there", keys=0, contents=Contents((part,), counted, 0, ""))

    assert planned(clusters, origin(set=2), set=one).lines[0] == "2 commands, from 1 file"
    with pytest.raises(PlanError, match=r"has GET2 \(3 times\), which the cluster does not know"):
        planned(clusters, origin(set=2, get2=3), set=one)
    with pytest.raises(PlanError, match=r"has MOVE \(1 time\), which cannot be imported"):
        planned(clusters, origin(move=1), move=one)


def test_a_pause_long_enough_for_a_sentinel_failover_gives_a_warning(clusters: Any) -> None:
    def risks(mode: Any, *, watched: bool) -> str:
        origin = Origin("there", keys=5, databases=frozenset({0}), watched=watched)
        return " ".join(planned(clusters, origin, mode=mode).risks)

    assert "Give a shorter --pause" in risks("cutover", watched=True)
    assert "down-after" not in risks("copy", watched=True) + risks("cutover", watched=False)
