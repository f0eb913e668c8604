"""Command lines that were written for the last release of ctl still work."""

import json
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from ctl.cli import cli
from ctl.core.commands.option_names import REMOVED_OPTIONS
from releases import RELEASES, json_fields, offered, recorded, verbs

CHANGELOG = Path(__file__).parents[4] / "CHANGELOG.md"

pytestmark = [pytest.mark.costly, pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)]


@pytest.fixture(scope="module")
def ports(shared_ctl: Any, free_run: Callable[[int], int]) -> range:
    first = free_run(3)
    shared_ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(first), "--timeout", "120")
    return range(first, first + 3)


def test_its_verbs_and_flags_exist(release: Path) -> None:
    """A flag that was removed names its replacement, and has an entry in the changelog."""
    now = dict(verbs(cli))
    for verb, flags in offered(release)["ctl"].items():
        for flag in set(flags.split()) - set(now[verb]):
            refusal = CliRunner().invoke(cli, [*verb.split()[1:], flag])
            assert (refusal.exit_code, REMOVED_OPTIONS[flag] in refusal.stderr) == (2, True), verb
            assert f"`{flag}`" in CHANGELOG.read_text()


def test_its_command_lines_give_the_same_status_and_fields(
    release: Path, shared_ctl: Any, ports: range, tmp_path: Path
) -> None:
    for line, result in recorded(release / "ctl.txt"):
        status, *fields = result.split()
        output = shared_ctl(*shlex.split(line.format(*ports, dir=tmp_path)), status=int(status))
        if fields:
            document, _ = json.JSONDecoder().raw_decode(output)
            assert set(fields) <= set(json_fields(document)), line
    shared_ctl("set-config", "maxmemory-samples", "5", "--yes")
