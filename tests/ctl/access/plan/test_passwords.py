"""ctl.access.plan.passwords: whose password can be changed, and what is said of clients."""

from dataclasses import replace
from typing import Any

import pytest

from ctl.access.plan.passwords import (
    ClientIdentity,
    PasswordUse,
    UserState,
    hash_of,
    is_before,
    named_clients,
    parse_user_state,
    plan_rotation,
    risks_of_rotation,
)
from ctl.changes.plan.change import Change, Roster
from ctl.changes.plan.change_file import parse, to_json
from ctl.core.plan.steps import PlanError
from ctl.text import json_text

OLD, NEW = hash_of("old"), hash_of("new")
HOLDING = UserState((OLD,), False, "default", "old", "old", ())
TERMS = {"quiet_s": 5.0, "wait_s": None, "since_s": 1e9}
LINE = "id=3 addr=10.0.0.5:4{0} name=billing age={1} flags={2} user=app lib-name=redis-py"


def holdings(clusters: Any, **of: UserState) -> dict[str, UserState]:
    return {clusters.node_id(name): holding for name, holding in of.items()}


def test_a_nodes_reply_about_a_user_is_parsed() -> None:
    logins = [
        b"password",
        OLD.encode(),
        b"clients",
        [3, 4],
        b"last-login",
        1_000_500,
        b"last-client",
        b"id=4",
    ]
    user = [b"flags", [b"on"], b"passwords", [OLD.encode()], b"logins", [logins]]
    own = [[b"masteruser", b""], [b"masterauth", b"old"], [b"requirepass", b"old"]]
    parsed = parse_user_state(user, *own, [b"1002", b"500000"])
    assert parsed == replace(HOLDING, logins=(PasswordUse(OLD, (3, 4), 2.0, "id=4"),))
    assert [parsed.logins[0].was_within(seconds) for seconds in (1.9, 2.1)] == [False, True]  # type: ignore[index]
    assert parse_user_state(user[:4], *own, [b"1002", b"500000"]).logins is None
    assert parse_user_state(None, *own, [b"1002", b"500000"]).passwords is None


def test_a_plan_holds_no_password_unless_no_node_would_keep_it(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards()[:2])
    alike = holdings(clusters, a=HOLDING, b=HOLDING)
    steps = plan_rotation(snapshot, "default", NEW, alike, **TERMS)
    assert [step.kind for step in steps] == ["add-password", "await-logins", "drop-passwords"]
    assert steps[0].former == ""
    change = Change("rotate-password", "", Roster.of(snapshot), steps)
    written = json_text(to_json(change))
    assert json_text(to_json(parse(written))) == written
    only_there = holdings(clusters, a=replace(HOLDING, requirepass=""), b=replace(HOLDING, requirepass=""))
    assert plan_rotation(snapshot, "default", NEW, only_there, **TERMS)[0].former == "old"
    changed = replace(HOLDING, passwords=(NEW,))
    assert plan_rotation(snapshot, "default", NEW, holdings(clusters, a=changed, b=changed), **TERMS) == ()
    assert plan_rotation(snapshot, "default", NEW, holdings(clusters, a=changed), **TERMS), (
        "b may not have it"
    )


def test_users_whose_password_cannot_be_rotated(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards()[:2])
    without, unlocked = replace(HOLDING, passwords=None), replace(HOLDING, open=True, passwords=())
    for found, text in (
        ({}, "no node answers"),
        ({"a": without, "b": without}, "the cluster has no user of that name"),
        ({"a": HOLDING, "b": without}, "10.0.0.2:7001 has no user bob"),
        ({"a": HOLDING, "b": unlocked}, "bob needs no password at 10.0.0.2:7001"),
    ):
        with pytest.raises(PlanError, match=text):
            plan_rotation(snapshot, "bob", NEW, holdings(clusters, **found), **TERMS)


def test_risks_are_named(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards()[:2])
    assert risks_of_rotation(snapshot, holdings(clusters, a=HOLDING, b=HOLDING), 5) == []
    silent, foreign = risks_of_rotation(snapshot, holdings(clusters, a=replace(HOLDING, logins=None)), 5)
    assert silent.startswith("10.0.0.2:7001 does not answer.")
    assert "within 5 s" in foreign


def test_clients_are_listed_by_name_and_address() -> None:
    lines = [LINE.format(port, 1, "N") for port in (1, 2)] + ["addr=10.0.0.6:77 name= lib-name=jedis"]
    assert named_clients(lines) == "billing at 10.0.0.5 (2 connections), jedis at 10.0.0.6:77"
    assert named_clients(lines[:1]) == "billing at 10.0.0.5:41"
    assert named_clients(f"addr=h{n}:1" for n in range(10)).endswith(" and 2 others")
    assert ClientIdentity.of("addr=[::1]:5") == ("a client", "[::1]")


def test_replicas_and_later_connections_are_not_old_clients() -> None:
    assert is_before(LINE.format(1, 9, "N"), 4, 9.9, "app")
    assert not is_before(LINE.format(1, 9, "N"), 4, 10.1, "app")
    assert not is_before(LINE.format(1, 9, "N"), 2, 9.9, "app"), "it has come later in the same second"
    assert not is_before(LINE.format(1, 9, "S"), 4, 9.9, "app")
    assert not is_before(LINE.format(1, 9, "N"), 4, 9.9, "default")
