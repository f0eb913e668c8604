"""Command lines that were written for the last release of ctl still work."""

import json
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ctl.cli import cli
from releases import RELEASES, json_fields, offered, recorded, verbs

pytestmark = [pytest.mark.costly, pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)]


@pytest.fixture(scope="module")
def ports(shared_ctl: Any, free_run: Callable[[int], int]) -> range:
    first = free_run(3)
    shared_ctl("create", "--nodes", "3", "--replicas", "0", "--base-port", str(first), "--timeout", "120")
    return range(first, first + 3)


def test_its_verbs_and_flags_exist(release: Path) -> None:
    now = dict(verbs(cli))
    for verb, flags in offered(release)["ctl"].items():
        assert set(flags.split()) <= set(now[verb]), verb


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
