"""A node whose compiled modules are not all there, or of another Python, says so in one line."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


def remove(module: Path) -> None:
    module.unlink()


def truncate(module: Path) -> None:
    """As a build that was interrupted leaves it."""
    module.unlink()
    module.touch()


def rename(module: Path) -> None:
    """As that of another Python is called."""
    module.rename(module.with_name(f"{module.name.partition('.')[0]}.cpython-39-x86_64-linux-gnu.so"))


@pytest.mark.costly
@pytest.mark.parametrize(
    ("damage", "name", "reason"),
    [
        (remove, "engine/core/lazyfree", "node.engine"),
        (remove, "engine/core/table", "No module named 'node.engine.core.table'"),
        (truncate, "engine/strings/bits", "file too short"),
        (rename, "engine/zsets/value", "No module named 'node.engine.zsets.value'"),
    ],
)
def test_a_missing_module(damage: Callable[[Path], None], name: str, reason: str, tmp_path: Path) -> None:
    for package in ("node", "gossip"):
        shutil.copytree(ROOT / package, tmp_path / package, copy_function=os.symlink)
    [module] = (tmp_path / "node").glob(f"{name}.*.so")
    damage(module)
    ended = subprocess.run(
        [sys.executable, "-P", "-m", "node", "--port", "0"],
        env={**os.environ, "PYTHONPATH": str(tmp_path)}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert ended.returncode == 1
    [line] = ended.stderr.splitlines()
    assert line.startswith("Shoal cannot run: ")
    assert reason in line
    assert line.endswith("Install Shoal again (in a clone: make clean up)")


@pytest.mark.costly
@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (
            "import trio; del trio._core._run",
            "is not supported (module 'trio._core' has no attribute '_run')",
        ),
        ("lua51.__file__ = _xxhash.__file__", "lupa does not export lua_gettop"),
        ("_xxhash.__file__ = lua51.__file__", "xxhash does not export XXH3_64bits"),
        ("import lz4.block; lz4.block._block.__file__ = lua51.__file__", "with PYLZ4_USE_SYSTEM_LZ4=0"),
        ("import sys; sys.modules['Stemmer'] = None", "No module named 'Stemmer'"),
    ],
    ids=["trio", "lupa", "xxhash", "lz4", "Stemmer"],
)
def test_a_dependency_that_is_missing_or_lacks_a_private_part(
    damage: str, reason: str, tmp_path: Path
) -> None:
    imports = "from lupa import lua51; from xxhash import _xxhash; from node.__main__ import main"
    code = f"{imports}; {damage}; main()"
    command = [sys.executable, "-c", code, "--port", "0"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stdout) == (1, "")
    [line] = ended.stderr.splitlines()
    assert line.startswith("Shoal cannot run: ")
    assert reason in line
