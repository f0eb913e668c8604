"""Every test is in exactly one suite."""

import os
import subprocess
import sys
from pathlib import Path

from suite.gate import ROOT
from suite.suites import FOLDERS, SUITES

TESTS = """
import pytest

{file_mark}

def test_plain(): pass

@pytest.mark.quick
@pytest.mark.parametrize("case", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_marked(case): pass
"""
FILES = {
    "tests/node/test_a.py": "",
    "tests/ctl/test_b.py": "pytestmark = pytest.mark.guarantee",
    "tests/integration/proxy/test_c.py": "",
    "tests/integration/proxy/test_d.py": "pytestmark = pytest.mark.costly",
    "tests/integration/search/test_e.py": "",
    "tests/whole/test_f.py": "pytestmark = pytest.mark.slow",
}


def test_marks_and_then_folders_decide(tmp_path: Path) -> None:
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n " + "\n ".join(SUITES))
    for path, file_mark in FILES.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(TESTS.format(file_mark=file_mark))

    def selected(suite: str) -> str:
        command = [
            sys.executable,
            "-m",
            "pytest",
            "-p",
            "suite.suites",
            "--collect-only",
            "-q",
            "--suite",
            suite,
        ]
        variables = {"PYTHONPATH": str(ROOT / "tests/support"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        lines = subprocess.check_output(command, cwd=tmp_path, env=os.environ | variables, text=True).split()
        tests = (line.partition("test_")[2].replace(".py::test_", ":") for line in lines if "::" in line)
        return " ".join(sorted(tests))

    assert {suite: selected(suite) for suite in SUITES} == {
        "quick": "a:marked[1] a:plain b:marked[1] c:marked[1] d:marked[1] e:marked[1]",
        "guarantee": "b:plain c:plain",
        "costly": "d:plain e:plain",
        "slow": "a:marked[2] b:marked[2] c:marked[2] d:marked[2] e:marked[2] f:marked[1] f:marked[2] f:plain",
    }


def test_the_folders_of_the_suites_exist() -> None:
    """Else the tests of a renamed folder would silently leave the guarantees."""
    assert [folder for folder in FOLDERS if not any((ROOT / folder).rglob("test_*.py"))] == []
