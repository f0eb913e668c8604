"""The table of directives against what two real servers reported (tests/node/config/data)."""

import ast
import json
import re
from functools import cache
from pathlib import Path

import pytest

from node.config import ignored, redis_modules, table
from node.config.__main__ import document
from node.config.config import Config
from node.config.directive import Directive
from node.config.table import BY_NAME, TABLE

DATA = Path(__file__).parent / "data"
PACKAGE = Path(table.__file__).parents[1]
DECLARED = {Path(module.__file__) for module in (table, ignored, *table.SECTIONS)}

# What is reported (INFO, a warning) of directives that change nothing yet, or never.
REPORTED_ONLY = {"HZ"}

# Where the recorded servers were started with options, or later ones chose another default than Redis 7.2.
STARTED_WITH = {"daemonize", "enable-debug-command", "save"}
NEWEST_STARTED_WITH = {"dir", "port", "save"}
REDIS_CHANGED = {
    "lazyfree-lazy-eviction",
    "lazyfree-lazy-expire",
    "lazyfree-lazy-server-del",
    "lazyfree-lazy-user-del",
    "lazyfree-lazy-user-flush",
    "replica-lazy-flush",
    "slave-lazy-flush",
}
VALKEY_CHANGED = {"repl-backlog-size", "syslog-ident"}
# Defragmentation is on by default, and starts earlier.
OUR_DEFAULTS = {
    "activedefrag",
    "active-defrag-ignore-bytes",
    "active-defrag-threshold-lower",
    "active-defrag-threshold-upper",
}


@pytest.mark.parametrize(
    ("recording", "changed"),
    [
        ("config-redis-7.0.15.json", STARTED_WITH | REDIS_CHANGED),
        ("config-valkey.json", STARTED_WITH | VALKEY_CHANGED),
        ("config-redis-8.8.json", NEWEST_STARTED_WITH | REDIS_CHANGED | {"hide-user-data-from-log"}),
        ("config-valkey-9.1.json", NEWEST_STARTED_WITH | VALKEY_CHANGED),
    ],
)
def test_every_recorded_directive_is_known_with_its_default(recording: str, changed: set[str]) -> None:
    recorded: dict[str, str] = json.loads((DATA / recording).read_text())
    assert len(recorded) > 180
    ours = {
        name: BY_NAME[name.encode()].format(BY_NAME[name.encode()].default).decode("latin-1")
        for name in recorded
    }
    differing = {name for name in recorded if ours[name] != recorded[name]}
    assert differing == changed | OUR_DEFAULTS


def test_the_table_has_every_section() -> None:
    files = set(PACKAGE.glob("config/sections/[a-z]*.py"))
    assert {Path(module.__file__) for module in table.SECTIONS} == files


def test_names_are_unique_and_constants_are_named_after_them() -> None:
    assert len(BY_NAME) == len(TABLE) + sum(bool(directive.alias) for directive in TABLE)
    for directive in {*TABLE} - {*redis_modules.TABLE}:
        module = ignored if directive in ignored.TABLE else table
        assert getattr(module, directive.name.upper().replace("-", "_")) is directive


@pytest.mark.parametrize("directive", [d for d in TABLE if d.name != "dir"], ids=lambda d: d.name)
def test_defaults_are_read_back_as_they_are_shown(directive: Directive[object]) -> None:
    shown = directive.format(directive.default)
    if directive.name == "replicaof":
        assert shown == b""
    else:
        args = shown.split(b" ") if directive.kind.multi_arg else [shown]
        assert directive.parse(args) == directive.default


def test_values_have_the_type_of_their_directive() -> None:
    config = Config()
    assert config[table.MAXCLIENTS] + 1 == 10001
    assert config[table.CLIENT_OUTPUT_BUFFER_LIMIT].replica.soft_seconds == 60
    assert config[table.BIND] == ("*", "-::*")


def test_the_documentation_lists_every_directive_that_is_not_hidden() -> None:
    rows = [line.split("`")[1] for line in document().splitlines() if line.startswith("| `")]
    assert sorted(rows) == sorted(directive.name for directive in TABLE if not directive.hidden)


@cache
def constants_read() -> frozenset[str]:
    """Names that the package uses outside of the tables."""
    found: set[str] = set()
    for path in PACKAGE.rglob("*.py"):
        source = path.read_bytes()
        if path not in DECLARED and b"node.config" in source:
            nodes = list(ast.walk(ast.parse(source)))
            found |= {node.id for node in nodes if isinstance(node, ast.Name)}
            found |= {node.attr for node in nodes if isinstance(node, ast.Attribute)}
    for path in PACKAGE.rglob("*.pyx"):
        found |= set(re.findall(r"\bdirectives\.(\w+)", path.read_text()))
        for names in re.findall(r"^from node\.config\.table import (.+)", path.read_text(), re.M):
            found |= set(names.split(", "))
    return frozenset(found)


@pytest.mark.parametrize("directive", TABLE, ids=lambda d: d.name)
def test_a_directive_is_heeded_or_says_why_not(directive: Directive[object]) -> None:
    """None is accepted in silence: there is a reader or a marker, and the marker goes when a reader comes."""
    constant = directive.name.upper().replace("-", "_")
    if constant in REPORTED_ONLY:
        assert directive.ignored or directive.later
    else:
        marked = bool(directive.ignored or directive.later)
        assert (constant in constants_read()) != marked, f"{constant} has {'both' if marked else 'neither'}"
    assert not (directive.ignored and directive.later)


def test_setting_a_directive_without_effect_is_reported() -> None:
    config = Config()
    reported: list[str] = []
    config.warn = reported.append
    assert not config.without_effect
    config.set_many([(b"tls-session-cache-size", b"2"), (b"timeout", b"1")], is_loading=False)
    assert reported == [
        "Directive tls-session-cache-size is accepted but not supported yet: "
        "Python's ssl module leaves it to OpenSSL"
    ]
    assert list(config.without_effect) == ["tls-session-cache-size"]


def test_to_do_without_is_no_demand() -> None:
    """`save ""` turns off what there is none of."""
    config = Config()
    reported: list[str] = []
    config.warn = reported.append
    config.set_many(
        [(b"save", b""), (b"latency-tracking", b"no"), (b"slowlog-max-len", b"0")], is_loading=False
    )
    assert reported == []
    assert not config.without_effect
