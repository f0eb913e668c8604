""".ci/removals fails once code has outlived the upgrade that needed it."""

import subprocess
import sys
from pathlib import Path

import pytest

REMOVALS = Path(__file__).parents[2] / ".ci" / "removals"


@pytest.mark.parametrize(("version", "is_due"), [("0.9", True), ("0.15", True), ("0.16", False)])
def test_a_mark_is_due_from_its_version_on(tmp_path: Path, version: str, is_due: bool) -> None:
    (tmp_path / "node/base").mkdir(parents=True)
    (tmp_path / "node/base/version.py").write_text('SHOAL_VERSION = "0.15.1"')
    (tmp_path / "node/shim.pyx").write_text(f"\nOLD = 1  # Remove in {version}, with its callers.\n")
    done = subprocess.run([sys.executable, REMOVALS], cwd=tmp_path, capture_output=True, check=False)
    assert (done.returncode, b"node/shim.pyx:2: " in done.stderr) == (is_due, is_due)
