"""With fixed shares, every test still runs once, and a crash fails the run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

RECORDING = """
import os
def record(event):
    with open("events", "a") as file:
        print(event, __name__, os.getpid(), file=file)
record("imported")
def test_it():
    record("ran")
"""


def run(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", "-q", "--disable-plugin-autoload", "-p", "xdist.plugin"]
    command += ["-p", "suite.scheduling", "--numprocesses", "2", "--fixed-shares", *arguments]
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1])}
    return subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )


def test_each_test_runs_once_and_only_named_files_are_imported_twice(tmp_path: Path) -> None:
    found = [f"test_{letter}" for letter in "abcdefgh"]
    (tmp_path / "folder").mkdir()
    for path in ("test_named", *(f"folder/{name}" for name in found)):
        (tmp_path / f"{path}.py").write_text(RECORDING)
    ended = run(tmp_path, "folder", "test_named.py")
    assert (ended.returncode, "[100%]\n9 passed" in ended.stdout) == (0, True), ended.stdout
    events = sorted(line.split() for line in (tmp_path / "events").read_text().splitlines())
    assert [name for event, name, _ in events if event == "ran"] == [*found, "test_named"]
    assert [name for event, name, _ in events if event == "imported"] == [*found, "test_named", "test_named"]
    assert len({process for event, _, process in events if event == "ran"}) == 2


@pytest.mark.parametrize(
    "source",
    ["import os\ndef test_crash(): os._exit(0)\ndef test_next(): pass\n", "import no_such_module\n"],
    ids=["crash", "import"],
)
def test_an_error_in_one_process_fails_the_run(source: str, tmp_path: Path) -> None:
    (tmp_path / "test_bad.py").write_text(source)
    (tmp_path / "test_good.py").write_text(RECORDING)
    ended = run(tmp_path)
    assert (ended.returncode, "test_bad.py" in ended.stdout) == (1, True), ended.stdout
