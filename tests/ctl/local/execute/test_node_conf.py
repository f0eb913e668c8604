"""ctl.local.execute.node_conf"""

from pathlib import Path

import pytest

from ctl.errors import UsageError
from ctl.local.execute.node_conf import (
    parse_options,
    quoted,
    reconciled,
    relocated,
    render,
    shifted,
    without_usual_user,
)
from ctl.snapshot import Address


def test_options_and_arguments_become_directives() -> None:
    assert parse_options(
        ["maxmemory=100mb", "save=3600 1 300 100"], ["--save", "", "--Bind-Source", "1.1.1.1"]
    ) == [
        ("maxmemory", "100mb"),
        ("save", "3600 1 300 100"),
        ("save", '""'),
        ("bind-source", "1.1.1.1"),
    ]


@pytest.mark.parametrize(
    ("options", "arguments", "said"),
    [
        (["maxmemory"], [], "not name=value"),
        ([], ["maxmemory"], "not a directive"),
        (["port=1"], [], "Use --base-port"),
        ([], ["--cluster-enabled", "no"], "Leave it out"),
    ],
)
def test_invalid_directives_are_rejected(options: list[str], arguments: list[str], said: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_options(options, arguments)
    assert said in f"{caught.value.text} {caught.value.hint}"


def test_the_file_quotes_paths_and_has_no_masterauth() -> None:
    text = render("127.0.0.1", 7000, Path('/tmp/a "b"/7000'), [("requirepass", "secret")])
    lines = text.splitlines()
    assert r'dir "/tmp/a \"b\"/7000"' in lines
    assert "requirepass secret" in lines
    assert "masterauth secret" not in lines


def test_a_directive_given_replaces_the_one_of_create() -> None:
    text = render("127.0.0.1", 7000, Path("/tmp/7000"), [("repl-diskless-sync-delay", "5")])
    assert [line for line in text.splitlines() if "delay" in line] == ["repl-diskless-sync-delay 5"]


def test_each_node_has_ports_of_its_own() -> None:
    given = [("metrics-port", "9121"), ("cluster-announce-port", "0"), ("maxclients", "10")]
    assert shifted(given, 2) == [("metrics-port", "9123"), *given[1:]]


def test_an_empty_value_is_an_empty_argument() -> None:
    assert 'save ""' in render("127.0.0.1", 7000, Path("/tmp/7000"), [("save", "")]).splitlines()


@pytest.mark.parametrize(
    ("given", "written"),
    [
        ("secret", '"secret"'),
        ("two words", '"two words"'),
        ("a\"b'c\\d", '"a\\"b\'c\\\\d"'),
        ('"quoted \\"already\\""', '"quoted \\"already\\""'),
        ("# no comment", '"# no comment"'),
    ],
)
def test_a_password_is_always_a_single_argument(given: str, written: str) -> None:
    expected = [("requirepass", written)]
    assert parse_options([f"requirepass={given}"], []) == expected
    assert parse_options([], ["--requirepass", given]) == expected


def test_manual_edits_are_merged_with_rewritten_directives() -> None:
    edited = (
        "port 7000\nmaxmemory 2gb\nsave 60 1\nsave 9 9\nuser bob on +get\nuser carl on\nreplicaof a 1\n"
        "timeout 5\n"
    )
    rewritten = (
        "port 7000\nmaxmemory 100mb\nsave 60 1 9 9\nuser bob off +get\nreplicaof b 2\n\ntimeout 5\n"
        "maxclients 9\nuser eve on\n"
    )
    text, names = reconciled(edited, rewritten, {"maxmemory", "user carl", "replicaof", "timeout"})
    assert names == ["maxmemory", "user carl"]
    assert text.splitlines() == [
        "port 7000",
        "maxmemory 2gb",
        "save 60 1 9 9",
        "user bob off +get",
        "replicaof b 2",
        "",
        "timeout 5",
        "maxclients 9",
        "user eve on",
        "user carl on",
    ]


def test_sizes_in_different_units_compare_equal() -> None:
    assert reconciled("maxmemory 1048576\n", "maxmemory 1mb\n", {"maxmemory"})[1] == []


def test_the_default_user_is_written_only_if_customized() -> None:
    usual = "user default on nopass sanitize-payload ~* &* alldbs +@all"
    assert without_usual_user("port 1\n", f"port 1\n{usual}\nuser bob on\n") == "port 1\nuser bob on\n"
    for before, line in (("", "user default on #aa ~* &* +@all"), (f"{usual}\n", usual)):
        assert without_usual_user(before, f"{line}\n") == f"{line}\n"


@pytest.mark.parametrize("home", ["/srv/a", '/srv/a "b"'])
def test_the_config_of_a_copied_node_refers_only_to_the_copy(home: str) -> None:
    announced, acl = ("cluster-announce-hostname", "one.example"), quoted(f"{home}/users.acl")
    text = render("127.0.0.2", 7000, Path(home, "7000"), [announced, ("aclfile", acl)])
    old, new = Address("127.0.0.2", 7000), Address("127.0.0.1", 7100)
    copy = Path("/srv/copy/7100")
    expected = render("127.0.0.1", 7100, copy, [("aclfile", '"/srv/copy/users.acl"')])
    assert relocated(text, old, new, copy, {}) == expected
