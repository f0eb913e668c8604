"""Tests that need a program which is not there are skipped, with a word on how to get it."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import programs
from waiting import wait_until


def test_a_program_is_looked_up_on_the_path() -> None:
    assert Path(programs.program("sh")).name == "sh"


@pytest.mark.parametrize(
    ("name", "how"),
    [
        ("redis-cli", "redis-cli is not installed (Debian: apt-get install redis-tools)"),
        ("redis-server", "redis-server is not installed (Debian: apt-get install redis-server)"),
        ("valkey-9/valkey-server", "valkey-9/valkey-server is not installed (make peers)"),
    ],
)
def test_a_missing_one_skips_the_test(
    name: str, how: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(programs, "PEERS", tmp_path)
    with pytest.raises(pytest.skip.Exception) as skipped:
        programs.program(name)
    assert str(skipped.value) == how


def test_a_mark_does_the_same(request: pytest.FixtureRequest) -> None:
    conftest = request.config.pluginmanager.get_plugin(str(Path(__file__).parents[1] / "conftest.py"))
    assert conftest is not None
    request.node.add_marker(pytest.mark.needs("sh", "no-such-program"))
    with pytest.raises(pytest.skip.Exception, match="no-such-program is not installed"):
        conftest.pytest_runtest_setup(request.node)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("required", "status", "summary"), [("", 0, "2 skipped"), ("yes", 1, "1 failed, 1 skipped")]
)
def test_in_ci_a_missing_one_fails_the_run(required: str, status: int, summary: str, tmp_path: Path) -> None:
    tests = Path(__file__).parents[1]
    (tmp_path / "test_needs.py").write_text(
        "import programs, pytest\n"
        "def test_program(): programs.program('no-such-program')\n"
        "def test_other_reason(): pytest.skip('not root')\n"
    )
    environment = {
        **os.environ,
        "PYTHONPATH": f"{tests}:{tests / 'support'}",
        "SHOAL_REQUIRE_PROGRAMS": required,
    }
    command = [sys.executable, "-m", "pytest", "-p", "conftest"]
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert (run.returncode, summary in run.stdout) == (status, True), run.stdout


def test_the_summary_tells_what_to_install() -> None:
    """Other reasons to skip a test are not its business."""
    wanted = [
        "redis-cli is not installed (x)",
        "ip is not installed (y)",
        "ip is not installed (y)",
        "not root",
    ]
    reports = [
        SimpleNamespace(skipped=True, longrepr=("file.py", 1, f"Skipped: {reason}")) for reason in wanted
    ]
    assert list(programs.skipped_for(reports)) == [
        "skipped 2 tests: ip is not installed (y)",
        "skipped 1 test: redis-cli is not installed (x)",
    ]


@pytest.mark.parametrize("name", ["redis-8/redis-server", "valkey-9/valkey-server"])
def test_the_newest_servers_start(name: str, start_peer: Callable[..., Any]) -> None:
    server = start_peer(name)
    wait_until(lambda: "Ready to accept connections" in server.log, "the server says so")
