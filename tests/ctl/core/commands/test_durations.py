"""Every option that takes a duration reads it in the same way."""

import re

import click
import pytest
from click.testing import CliRunner

from ctl.cli import cli
from ctl.core.commands.durations import Duration
from tools.docs.verbs import verb_contexts

PLAIN_NUMBERS = re.compile(
    "count|db|depth|elements|hosts|keep_(last|daily|weekly|monthly)|keys|lines|max_errors|max_lost|nodes"
    r"|\w*port|quorum|rate|replicas|shards|sample|seed|sentinels|slot|threshold|zones"
)
"""The numeric options that are not durations."""


@pytest.fixture(scope="module")
def options() -> list[click.Parameter]:
    root = click.Context(cli, **cli.context_settings)  # each verb caches its first help option
    return [each for ctx in verb_contexts(root) for each in ctx.command.params]


def test_no_duration_is_a_plain_number(options: list[click.Parameter]) -> None:
    numeric = {str(each.name) for each in options if each.type.name.startswith(("integer", "float"))}
    assert "nodes" in numeric
    assert {name for name in numeric if not PLAIN_NUMBERS.fullmatch(name)} == set()


def test_every_duration_takes_a_unit_and_keeps_that_of_bare_numbers(options: list[click.Parameter]) -> None:
    in_ms = {
        "--client-timeout-ms",
        "--delay-ms",
        "--down-after",
        "--latency",
        "--max-unavailable-ms",
        "--node-timeout",
    }
    durations = [(each.opts[0], each.type) for each in options if isinstance(each.type, Duration)]
    assert {name for name, _ in durations} > in_ms
    for name, kind in durations:
        second = 1000 if name in in_ms else 1
        assert kind("1s") == kind("1000ms") == second, name
        assert kind.needs_unit or kind(str(second)) == second, name


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("500ms", 0.5),
        ("90s", 90),
        (".5m", 30),
        ("1h30m", 5400),
        ("2 days", 172_800),
        ("1w", 604_800),
        ("0", 0),
        ("1e3", 1000),
        ("inf", float("inf")),
    ],
)
def test_forms(text: str, seconds: float) -> None:
    assert Duration()(text) == seconds


@pytest.mark.parametrize("kind", [Duration(0, 60), Duration(whole=True), Duration(needs_unit=True)])
def test_inf_is_only_for_unlimited_numbers(kind: Duration) -> None:
    with pytest.raises(click.BadParameter):
        kind("inf")


def test_whole_milliseconds_are_exact_integers() -> None:
    assert repr(Duration(unit="ms", whole=True)("1.001s")) == "1001"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        *((text, "is not a duration") for text in ("nan", "inf", "1e999", "", "5M", "1h30", "1 month")),
        ("-1", "cannot be negative"),
        ("-5s", "cannot be negative"),
        ("0", "the minimum is 1s"),
        ("61m", "the maximum is 1h"),
        ("1500ms", "not a whole number of seconds"),
    ],
)
def test_errors_name_the_option_and_the_mistake(text: str, error: str) -> None:
    result = CliRunner().invoke(cli, ["cluster", "hot-keys", "--dir", "/nonexistent", "--seconds", text])
    assert result.exit_code == 2
    assert result.stderr.startswith("ctl: --seconds: ")
    assert error in result.stderr
