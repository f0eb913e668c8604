"""Costs are measured, and decide which tests a run has."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from suite import costs
from suite.metering import CpuClock

METERING = ("-p", "suite.metering")
NAMES = [f"test_costly[{number}]" for number in range(8)]
TESTS = """
import os, pytest
def test_unmeasured(): pass
def test_extended(): pass
@pytest.mark.quick
def test_kept(): pass
@pytest.mark.parametrize("number", range(8))
def test_costly(number): pass
@pytest.mark.slow
def test_slow(): pass
"""
# The orphan is nobody's child, like a node. Its output closes when it ends.
BURNING = """
import subprocess, sys, pytest
def burn():
    code = "import os, time\\nos.fork() and os._exit(0)\\nwhile time.process_time() < 0.4: pass"
    subprocess.run([sys.executable, "-S", "-c", code], capture_output=True)
@pytest.fixture(scope="module")
def shared(): burn()
def test_alone(): burn()
def test_first(shared): pass
def test_second(shared): pass
def test_quick(): pass
"""


def passed(root: Path, *arguments: str, status: int = 0) -> list[str]:
    (root / "pytest.ini").write_text("[pytest]\nmarkers = extended\n quick\n slow\n threaded")
    command = [sys.executable, "-m", "pytest", "-qrp", "--disable-plugin-autoload", "-p", "suite.selection"]
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1]), "SHOAL_WORKER_THREADS": "1"}
    ended = subprocess.run([*command, *arguments], cwd=root, env=environment, capture_output=True, text=True)
    assert ended.returncode == status, ended.stdout + ended.stderr
    return [line.partition("::")[2] for line in ended.stdout.splitlines() if line.startswith("PASSED")]


@pytest.fixture
def root(tmp_path: Path) -> Path:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_a.py").write_text(TESTS)
    extended = {"test_extended": costs.EXTENDED_S, "test_kept": 9.0} | dict.fromkeys(NAMES, costs.COSTLY_S)
    costs.write(tmp_path, {"tests/test_a.py": costs.FileCosts(0, extended)})
    return tmp_path


def test_make_test_has_the_unmeasured_tests_and_those_marked_quick(root: Path) -> None:
    assert passed(root, "-m", "not slow and not extended") == ["test_unmeasured", "test_kept"]


def test_each_costly_test_is_in_one_share_and_a_cheap_one_in_all(root: Path) -> None:
    shares = [passed(root, f"--share={number}/2") for number in (1, 2)]
    cheap = ["test_unmeasured", "test_extended", "test_kept"]
    assert sorted(shares[0] + shares[1]) == sorted([*cheap, *cheap, *NAMES, "test_slow"])


def test_a_changed_file_runs_in_full(root: Path) -> None:
    assert len(passed(root, "--share=1/16", "--changed=tests/test_b.py,tests/test_a.py")) == 12


def test_a_threaded_file_has_workers_in_one_half(root: Path) -> None:
    (root / "tests/integration/sentinel").mkdir(parents=True)
    source = "import os\ndef test_{}(): assert os.environ['SHOAL_WORKER_THREADS'] == '4'"
    for name in (
        "integration/test_b",
        "integration/test_c",
        "integration/test_d",
        "integration/sentinel/test_e",
    ):
        (root / f"tests/{name}.py").write_text(source.format(name[-1]))
    halves = [passed(root, f"--threaded={half}/2", "tests/integration", status=1) for half in (1, 2)]
    assert sorted(halves[0] + halves[1]) == ["test_b", "test_c", "test_d"]


@pytest.fixture
def cpu_clock() -> None:
    try:
        CpuClock()
    except pytest.UsageError as error:
        pytest.skip(str(error))


@pytest.mark.usefixtures("cpu_clock")
def test_a_cost_includes_orphans_and_a_part_of_shared_fixtures(root: Path) -> None:
    (root / "tests/test_b.py").write_text(BURNING)
    passed(root, "-p", "xdist.plugin", "--numprocesses=1", *METERING, "tests/test_b.py")
    table = costs.read(root)
    measured = table["tests/test_b.py"].extended
    assert measured.keys() == {"test_alone", "test_first", "test_second"}
    assert measured["test_alone"] >= 0.39
    assert 0.19 <= measured["test_second"] < measured["test_alone"]
    assert "test_extended" in table["tests/test_a.py"].extended


@pytest.mark.usefixtures("cpu_clock")
def test_a_file_is_measured_until_it_passes_and_again_when_it_changes(root: Path) -> None:
    (root / "tests/test_b.py").write_text("def test_b(): assert False")
    assert len(passed(root, *METERING, status=1)) == 12
    (root / "tests/test_b.py").write_text("def test_b(): pass")
    assert passed(root, *METERING) == ["test_b"]
    assert passed(root, *METERING) == []
    (root / "tests/test_a.py").write_text("def test_a(): pass")
    assert passed(root, *METERING) == ["test_a"]
    passed(root, *METERING, "tests/test_a.py::test_a", status=pytest.ExitCode.USAGE_ERROR)
