"""README.md is run as it is typed: a stranger copies its lines, and each must work."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A folder in which `make up` finds Shoal installed: there is no index to install it from in there."""
    for name in ("Makefile", "pyproject.toml", "constraints.txt", "setup.py"):
        shutil.copy(ROOT / name, tmp_path)
        os.utime(tmp_path / name, (0, 0))
    (tmp_path / ".venv").symlink_to(Path(sys.prefix))
    return tmp_path


def test_every_line_works_as_typed(
    typed: Callable[..., str], run_typed: Callable[..., str], clone: Path, private_network: list[str]
) -> None:
    """README names ports, so the session has a network of its own. Tests are not run by a test, only looked
    up.
    """
    script = f"ip link set lo up\n{typed('README.md')}"
    assert script.count("make test ") == 1
    assert "redis-cli" not in script
    script = script.replace("make test ", "make --dry-run test ")
    reported = run_typed(script, clone, private_network)
    assert re.search(r"owned by 127\.0\.0\.1:7002\b", reported)
    assert re.search(r"^hello$", reported, re.MULTILINE)
    assert re.search(r"^127\.0\.0\.1:7002 .* failed: ", reported, re.MULTILINE)
    assert "b'hello from Python'" in reported


def test_make_leaves_the_cluster_in_shoal_dir_alone(
    run_typed: Callable[..., str], clone: Path, private_network: list[str]
) -> None:
    script = """
        ip link set lo up
        make up NODES=2
        export SHOAL_DIR=other
        ctl cluster create --nodes 1 --replicas 0
        make down
        test ! -e data/shoal/cluster.json
        make up NODES=2
        make down
        ctl cluster destroy --yes
    """
    run_typed(script, clone, private_network)
