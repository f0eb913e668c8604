"""Processes that end as fast as they may, and as others do for all that can be seen."""

import subprocess
import sys
from pathlib import Path

import pytest

BEGIN = """
import atexit, sys, threading
from node.base.process_exit import run_to_the_end

class Freed:
    def __del__(self):
        print("freed")

kept = Freed()
"""


def run(program: str, stdout: int = subprocess.PIPE) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", BEGIN + program], stdout=stdout, stderr=subprocess.PIPE, text=True, check=False
    )


@pytest.mark.parametrize(("end", "status"), [("None", 0), ("0", 0), ("3", 3), ("True", 1), ("-1", 255)])
def test_the_status_is_that_of_the_program(end: str, status: int) -> None:
    ended = run(f"atexit.register(print, 'last')\nrun_to_the_end(lambda: print('first') or sys.exit({end}))")
    assert (ended.returncode, ended.stdout, ended.stderr) == (status, "first\nlast\n", "")


def test_a_program_may_just_return() -> None:
    ended = run("run_to_the_end(lambda: print('first'))")
    assert (ended.returncode, ended.stdout) == (0, "first\n")


def test_a_message_is_reported() -> None:
    ended = run("run_to_the_end(lambda: sys.exit('no such file'))")
    assert (ended.returncode, ended.stderr) == (1, "no such file\n")


def test_an_exception_is_reported() -> None:
    ended = run("run_to_the_end(lambda: 1 / 0)")
    assert ended.returncode == 1
    assert "ZeroDivisionError" in ended.stderr


def test_a_thread_that_works_is_waited_for() -> None:
    ended = run("""
go_on = threading.Event()
threading.Thread(target=lambda: go_on.wait() and print("done")).start()
atexit.register(print, "last")
run_to_the_end(go_on.set)
""")
    assert (ended.returncode, ended.stdout.split()[:2]) == (0, ["done", "last"])


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="there is no /dev/full here")
def test_output_that_cannot_be_written_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    with open("/dev/full", "wb") as full:
        ended = run("run_to_the_end(lambda: print('first'))", full.fileno())
    assert ended.returncode == 120
    assert "No space left on device" in ended.stderr
