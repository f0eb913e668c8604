"""The program itself: help that is quick, statuses, errors of one line."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ctl.cli import CLUSTER_VERBS, DRILL_VERBS, NODE_VERBS, OTHER_NAMES, SENTINEL_VERBS, cli
from releases import verbs

VERBS = [("cluster", verb) for verb in CLUSTER_VERBS] + [("sentinel", verb) for verb in SENTINEL_VERBS]


def ctl(*arguments: str) -> Result:
    return CliRunner().invoke(cli, arguments, env={"SHOAL_DIR": "/nonexistent/shoal"})


@pytest.mark.parametrize("arguments", [["--help"], ["cluster", "--help"], ["--version"]])
def test_help_loads_neither_trio_nor_rich_nor_a_verb(arguments: list[str]) -> None:
    program = (
        "import sys; from ctl.cli import cli\n"
        f"try: cli({arguments!r})\n"
        "finally: print(sorted({'trio', 'rich', 'hiredis'} & set(sys.modules)), file=sys.stderr)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout
    assert done.stderr.strip() == "[]"


@pytest.mark.parametrize(("group", "verb"), VERBS)
def test_the_summary_of_a_verb_is_the_first_line_of_its_help(group: str, verb: str) -> None:
    result = ctl(group, verb, "--help")
    assert result.exit_code == 0
    assert (CLUSTER_VERBS if group == "cluster" else SENTINEL_VERBS)[verb] in result.output
    assert "Exit status:" in result.output
    assert "--json" in result.output


@pytest.mark.parametrize("verb", DRILL_VERBS)
def test_the_summary_of_a_drill_is_the_first_line_of_its_help(verb: str) -> None:
    result = ctl("drill", verb, "--help")
    assert result.exit_code == 0
    assert DRILL_VERBS[verb] in result.output
    assert "Exit status:" in result.output
    assert "--json" in result.output


@pytest.mark.parametrize("group", ["cluster", "sentinel"])
def test_help_groups_the_verbs_under_headings(group: str) -> None:
    output = ctl(group, "--help").output
    assert "\nCreate and run:\n  create " in output
    assert "\nInspect:\n  status " in output


def test_backup_and_archive_each_show_only_their_own_options() -> None:
    backup, archive = (ctl("cluster", verb, "--help").output for verb in ("backup", "archive"))
    options = ["--keep-changes", "--store-every", "--keep-daily", "--max-lag", "--dry-run", "--html"]
    assert [each for each in options if each in archive] == options[:3]
    assert [each for each in options if each in backup] == options[2:]


def test_help_lists_every_verb_and_the_statuses() -> None:
    output = ctl("cluster", "--help").output
    assert all(verb in output for verb in CLUSTER_VERBS)
    assert "interrupted by Ctrl-C" in output
    assert all(verb in ctl("node", "--help").output for verb in NODE_VERBS)


@pytest.mark.parametrize("verb", ["status", "nodes", "check", "stop", "start", "destroy", "logs"])
def test_without_a_cluster_there_is_a_hint(verb: str) -> None:
    result = ctl("cluster", verb)
    assert result.exit_code == 2
    assert result.stderr.splitlines()[0] == "ctl: no cluster in /nonexistent/shoal"
    assert "ctl cluster create" in result.stderr


def test_an_error_as_json_is_one_document_on_stdout() -> None:
    result = ctl("cluster", "status", "--json")
    assert json.loads(result.stdout) == {
        "error": "no cluster in /nonexistent/shoal",
        "hint": "`ctl cluster create` makes one; use --addr host:port or --dir to select another.",
        "status": 2,
    }
    assert result.stderr == ""


@pytest.mark.parametrize("address", ["99999", "host", "host:99999", "10.0.0.1:7000,host"])
def test_a_bad_address_is_a_usage_error(address: str) -> None:
    result = ctl("cluster", "status", "--addr", address)
    assert result.exit_code == 2
    assert "is not an address like" in result.stderr


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (["clustr"], "No such command 'clustr'"),
        (["--jsn"], "No such option '--jsn'"),
        (["cluster", "frobnicate"], "No such command 'frobnicate'"),
        (["cluster", "status", "--jsn"], "No such option '--jsn'"),
        (["cluster", "create", "--nodes", "x"], "--nodes needs a whole number from 1 to 1000"),
        (["cluster", "failover"], "Missing argument 'NODE'"),
        (["cluster", "status", "localhost"], "'localhost' is not an address like 127.0.0.1:7000"),
        (["cluster", "check", "--fail-on", "x"], "--fail-on: 'x' is not one of 'warning', 'error'"),
    ],
)
def test_mistyped_arguments_are_reported_in_one_line_with_a_hint(args: list[str], said: str) -> None:
    result = ctl(*args)
    assert (result.exit_code, result.stdout) == (2, "")
    line, hint = result.stderr.splitlines()
    assert line.startswith(f"ctl: {said}")
    assert "--help` shows" in hint


@pytest.mark.parametrize(
    ("args", "typed"),
    [
        (["cluster", "failover"], "For example: `ctl cluster failover 7003`."),
        (["sentinel", "remove"], "For example: `ctl sentinel remove 6381`."),
        (["cluster", "--addr", "7000", "status"], "Options follow the verb: `cli cluster VERB --addr …`."),
    ],
)
def test_the_hint_says_what_to_type(args: list[str], typed: str) -> None:
    assert ctl(*args).stderr.splitlines()[1].strip().startswith(typed)


def test_mistyped_arguments_as_json() -> None:
    result = ctl("cluster", "status", "--json", "--bogus")
    document = json.loads(result.stdout)
    assert (document["status"], result.exit_code, result.stderr) == (2, 2, "")
    assert document["error"].startswith("No such option '--bogus'")


@pytest.mark.parametrize(("group", "verb"), VERBS)
def test_every_verb_takes_yes(group: str, verb: str) -> None:
    """One that never asks takes it too, so that a script may give it to all."""
    assert "No such option '--yes'" not in ctl(group, verb, "--yes", "--bogus").stderr
    assert "--yes" in ctl(group, verb, "--help").output


def test_a_server_that_does_not_exist(tmp_path: Path) -> None:
    result = ctl("cluster", "create", "--server", "no-such-server", "--dir", str(tmp_path / "c"))
    assert result.exit_code == 2
    assert "no such program" in result.stderr
    assert not (tmp_path / "c").exists()


def test_a_wildcard_address_cannot_be_announced() -> None:
    result = ctl("cluster", "create", "--host", "0.0.0.0")
    assert result.exit_code == 2
    assert "is not an address that others can use" in result.stderr


def test_nodes_that_others_can_reach_need_a_password_or_a_decision() -> None:
    result = ctl("cluster", "create", "--host", "192.0.2.1")
    assert result.exit_code == 2
    assert "protected mode" in result.stderr
    result = ctl("cluster", "create", "--host", "192.0.2.1", "--node-option", "protected-mode=no")
    assert "192.0.2.1 is not an address of this machine" in result.stderr


@pytest.mark.parametrize(
    ("args", "meant"),
    [
        (["status"], "`ctl cluster status`"),
        (["clustr"], "`ctl cluster`"),
        (["cluster", "del-node"], "`ctl cluster remove-node`"),
        (["cluster", "info"], "`ctl cluster status`"),
        (["cluster", "rebalence"], "`ctl cluster rebalance`"),
        (["drill", "kil"], "`ctl drill kill`"),
        (["sentinel", "promote"], "`ctl sentinel failover`"),
        (["sentinel", "remove-node"], "`ctl sentinel remove`"),
    ],
)
def test_what_a_mistyped_command_may_have_meant(args: list[str], meant: str) -> None:
    result = CliRunner().invoke(cli, args, prog_name="ctl")
    assert f"Did you mean {meant}?" in result.stderr


@pytest.mark.parametrize(
    ("args", "hint"),
    [
        (["status", "--port", "7000"], "Did you mean --addr PORT?"),
        (["status", "-p", "7000"], "Did you mean --addr PORT?"),
        (["nodes", "--host", "h"], "Did you mean --addr HOST:PORT?"),
        (["reshard", "--cluster-slots", "5"], "Did you mean --slots?"),
        (["rebalance", "--treshold", "5"], "Did you mean --threshold?"),
        (["status", "--frobnicate"], "`ctl cluster status --help` shows"),
    ],
)
def test_what_a_mistyped_option_may_have_meant(args: list[str], hint: str) -> None:
    said, hint_line = CliRunner().invoke(cli, ["cluster", *args], prog_name="ctl").stderr.splitlines()
    assert said.startswith("ctl: No such option")
    assert "--cert" not in said
    assert hint_line.strip().startswith(hint)


def test_every_alias_maps_to_a_verb() -> None:
    assert set(OTHER_NAMES.values()) <= set(CLUSTER_VERBS)
    assert not set(OTHER_NAMES) & set(CLUSTER_VERBS)


def test_version() -> None:
    assert ctl("version").output.startswith("ctl ") or ctl("version").output.startswith("cli ")
    assert set(json.loads(ctl("version", "--json").output)) == {"version", "python"}


def complete(command_line: str) -> list[str]:
    """What a shell is offered for the last word."""
    program = (
        "import sys; from ctl.cli import cli\n"
        "try: cli(prog_name='ctl')\n"
        "finally: print(sorted({'trio', 'rich', 'hiredis'} & set(sys.modules)), file=sys.stderr)"
    )
    env = {
        "COMP_WORDS": command_line,
        "COMP_CWORD": str(command_line.count(" ")),
        "_CTL_COMPLETE": "bash_complete",
    }
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, env=env
    )
    assert "-" in command_line or done.stderr.strip() == "[]", "it has to be quick"
    return [line.partition(",")[2] for line in done.stdout.splitlines()]


@pytest.mark.costly
def test_completion() -> None:
    assert "_ctl_completion" in CliRunner().invoke(cli, ["completion", "bash"], prog_name="ctl").output
    assert complete("ctl cl") == ["cluster"]
    assert complete("ctl cluster rem") == ["remove-shard", "remove-node"]
    assert complete("ctl cluster status --ad") == ["--addr"]


@pytest.mark.parametrize(("group", "verb"), VERBS)
def test_help_has_an_example_and_the_verbs_own_options_first(group: str, verb: str) -> None:
    output = ctl(group, verb, "--help").output
    assert f"Example:\n    ctl {group} {verb}" in output
    own, _, shared = output.partition("Common options:")
    assert "--json" in shared
    assert "--json" not in own.partition("Options:")[2]


def test_help_explains_few_options_and_help_all_explains_each() -> None:
    for path, flags in verbs(cli):
        if "--help-all" in flags:
            short, full = (ctl(*path.split()[1:], flag).output for flag in ("--help", "--help-all"))
            names = {flag for flag in flags if re.fullmatch(r"--[a-z-]+", flag)}
            explained = re.search(r"(?s)\nOptions:(.*?)\n\n", short)
            assert not explained or explained[1].count("\n  -") <= 9, path
            assert names <= set(re.findall(r"--[a-z-]+", short)), path
            assert names <= set(re.findall(r"(?m)(?:^  (?:-\w, )?| / )(--[a-z-]+)", full)), path
            assert "TLS." in full or "--tls" not in names, path


def test_help_all_needs_no_arguments_and_runs_nothing() -> None:
    short, full = (ctl("cluster", "import", flag) for flag in ("--help", "--help-all"))
    assert (short.exit_code, full.exit_code) == (0, 0)
    assert ["Client certificate for the source" in each.output for each in (short, full)] == [False, True]
