"""ACL users in the syntax of several servers."""

from __future__ import annotations

from ctl.plan.users import (
    arguments_of,
    is_changed,
    limited_by_database,
    parse_users,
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
