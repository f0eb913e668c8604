"""ACL users in the syntax of several servers."""

import pytest

from ctl.access.plan.users import (
    arguments_of,
    is_changed,
    limited_by_database,
    parse_users,
    renumbered,
    shared,
    understood,
)

RULES = "on #aa ~a* resetchannels alldbs -@all +get (~c resetchannels alldbs -@all +set) (+ping alldbs)"


def test_a_selector_is_one_argument() -> None:
    users = parse_users(["user bob on ~a (~b +get) (~c)", "# no user", "", "user eve"])
    assert users == {"bob": "on ~a (~b +get) (~c)", "eve": ""}
    assert arguments_of(users["bob"]) == ["on", "~a", "(~b +get)", "(~c)"]


def test_only_valkey_since_9_1_has_database_rules() -> None:
    assert understood(RULES, "valkey 9.1.0") == RULES
    for other in ("valkey 9.0.3", "redis 8.8.0", "shoal 0.1.0", ""):
        assert "alldbs" not in understood(RULES, other)
        assert understood(RULES, other).endswith("(~c resetchannels -@all +set) (+ping )")
    assert understood("on ~alldbs +get", "redis 8.8.0") == "on ~alldbs +get"
    assert limited_by_database({"a": RULES, "b": "on db=0 +get", "c": "on (~x resetdbs)"}) == ["b", "c"]


def test_users_shared_by_all_nodes() -> None:
    one = {"bob": "on #aa ~a ~b +get", "eve": "on", "al": "off"}
    other = {"bob": "on ~b ~a #aa alldbs +get", "eve": "off"}
    assert shared([one, other]) == ({"bob": one["bob"]}, ["al", "eve"])
    assert shared([]) == ({}, [])


def test_equivalent_rules_of_different_versions_compare_equal() -> None:
    assert not is_changed("on #aa ~a +@read -@dangerous", "on ~a #aa sanitize-payload +@read -sort_ro -keys")
    assert is_changed("on #aa ~a +@read", "on #bb ~a +@read")


SWAPPED = {0: 1, 1: 0}


@pytest.mark.parametrize(
    ("rules", "targets", "expected"),
    [
        ("on db=1 +@all", {}, "on db=1 +@all"),
        ("on alldbs +@all", SWAPPED, "on alldbs +@all"),
        ("on ~db=1 db=1 +@all", SWAPPED, "on ~db=1 db=0 +@all"),
        ("on db=0,1,2 +@all", {1: 7, 2: 3}, "on db=3,7 +@all"),
        ("on db=1 +@all", {0: 1}, "on resetdbs +@all"),
        ("on db=0,1 +@all (~a db=1 -@all +get)", SWAPPED, "on db=0,1 +@all (~a db=0 -@all +get)"),
        ("on db=0 +@all (~a alldbs -@all +get)", SWAPPED, "on db=1 +@all (~a db=1 -@all +get)"),
        ("on +@all -select +select|1 +select|2", {0: 0, 1: 2}, "on +@all -select +select|2"),
        ("on +@all -select +select|1", SWAPPED, "on +@all -select +select|0 +select|1"),
        ("on -@all +@read", {0: 0}, "on -@all +@read"),
        ("on -@all +@read", {0: 1}, "on db=1 -@all +@read +select|1"),
        ("on -@all +@read", {3: 0}, "on resetdbs -@all +@read"),
        ("on -@all +@read (+@connection)", {3: 0}, "on -@all +@read (+@connection)"),
    ],
)
def test_a_user_reaches_the_same_data_in_renumbered_databases(
    rules: str, targets: dict[int, int], expected: str
) -> None:
    assert renumbered(rules, targets) == expected
