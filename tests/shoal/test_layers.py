""".ci/layers holds compiled modules to the contracts of pyproject.toml."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

LAYERS = Path(__file__).parents[2] / ".ci" / "layers"
CONTRACT = """
[tool.importlinter]
root_packages = ["house"]

[[tool.importlinter.contracts]]
name = "floors"
type = "layers"
layers = ["house.high", "house.low"]
"""


def check(root: Path, name: str, source: str) -> subprocess.CompletedProcess[str]:
    """Checks a package in which `high.roof` cimports `low.floor`, and `low` has this file too."""
    files = {"__init__.py": "", "high/__init__.py": "", "low/__init__.py": "", "low/floor.pxd": ""}
    files |= {"high/roof.pyx": "from house.low.floor cimport Tile\n", f"low/{name}": source}
    for path, text in files.items():
        (root / "house" / path).parent.mkdir(exist_ok=True)
        (root / "house" / path).write_text(text)
    (root / "pyproject.toml").write_text(CONTRACT)
    return subprocess.run([sys.executable, LAYERS], cwd=root, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("name", "statement"),
    [
        ("cellar.pyx", "from house.high.roof cimport Beam"),
        ("cellar.pxd", "from house.high cimport (\n    roof as top,  # (a comment)\n)"),
        ("cellar.pyx", "cimport cython, house.high.roof"),
        ("cellar.pyx", "def late(): pass\n    from ..high.roof import Beam"),
        ("cellar.py", "from house.high.roof import Beam"),
    ],
)
def test_an_upward_import_fails_the_check(tmp_path: Path, name: str, statement: str) -> None:
    result = check(tmp_path, name, statement + "\n")
    assert result.returncode == 1
    assert "house.low.cellar -> house.high.roof" in result.stdout


def test_downward_cimports_comments_and_docstrings_pass(tmp_path: Path) -> None:
    source = '"""Never\nfrom house.high.roof cimport Beam\n"""\n# cimport house.high.roof\n'
    result = check(tmp_path, "cellar.pyx", source)
    assert result.returncode == 0, result.stdout


@pytest.mark.parametrize(("suffix", "verb"), [("py", "import"), ("pyx", "import"), ("pxd", "cimport")])
def test_a_cycle_within_a_layer_fails_the_check(tmp_path: Path, suffix: str, verb: str) -> None:
    (tmp_path / "house/low").mkdir(parents=True)
    (tmp_path / f"house/low/stairs.{suffix}").write_text(f"from house.low {verb} cellar\n")
    result = check(tmp_path, f"cellar.{suffix}", f"from house.low.stairs {verb} Step\n")
    assert result.returncode == 1
    assert f"house/low/cellar.{suffix} -> house/low/stairs.{suffix}" in result.stderr
