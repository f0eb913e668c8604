"""The files and modules that pages and docstrings name exist. `make docs` checks the links."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from programs import program

ROOT = Path(__file__).parents[2]
MODULE = re.compile(r"`((?:node|gossip|ctl|shoal)(?:\.\w+)+)`")
FILE = re.compile(r"`((?:[\w.-]+/)*[\w-]+\.pyx?)\b[^`]*`")
FILES_OF_A_NODE = {"node.conf", "node.log", "node.py"}  # these look like modules


def sources(*endings: str) -> list[Path]:
    listed = subprocess.run(
        [program("git"), "ls-files"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if listed.returncode:
        pytest.skip("this is not a clone")
    paths = (ROOT / name for name in listed.stdout.splitlines() if name.endswith(endings))
    return [path for path in paths if path.exists()]


def is_there(name: str) -> bool:
    """Whether a dotted name is a module, or a name that stands in one."""
    parts = name.split(".")
    for length in range(len(parts), 1, -1):
        path = ROOT.joinpath(*parts[:length])
        for module in (
            *(path.with_suffix(suffix) for suffix in (".py", ".pyx", ".pxd")),
            path / "__init__.py",
        ):
            if module.exists():
                return all(re.search(rf"\b{part}\b", module.read_text()) for part in parts[length:])
    return False


def test_modules_that_are_named_are_there() -> None:
    missing = {
        f"{path.relative_to(ROOT)}: {name}"
        for path in sources(".md", ".py", ".pyx", ".pxd")
        if "tests" not in path.relative_to(ROOT).parts  # where such a name may be a fixture's
        for name in MODULE.findall(path.read_text())
        if name not in FILES_OF_A_NODE and not is_there(name)
    }
    assert missing == set()


def test_files_that_pages_name_are_there() -> None:
    """Those without a folder may be in any."""
    paths = [f"/{path.relative_to(ROOT)}" for path in sources(".py", ".pyx")]
    missing = {
        f"{page.relative_to(ROOT)}: {name}"
        for page in sources(".md")
        for name in FILE.findall(page.read_text())
        if not any(path.endswith(f"/{name}") for path in paths)
    }
    assert missing == set()


def unmapped(page: Path, maps: list[Path]) -> Iterator[str]:
    """A folder with a map of its own is not looked into."""
    text = page.read_text()
    for file in sorted(page.parent.rglob("*.py")):
        nearest = next(above / "README.md" for above in file.parents if above / "README.md" in maps)
        folder = file.relative_to(page.parent).parts[0]
        names = (file.name, f"{file.parent.name}/*.py`", f"`{folder}/`")
        if nearest == page and file.name != "__init__.py" and not any(name in text for name in names):
            yield str(file.relative_to(ROOT))


def test_the_map_of_a_package_has_every_file() -> None:
    """By its name, or with its folder."""
    maps = [path for path in sources("README.md") if (path.parent / "__init__.py").exists()]
    assert [file for page in maps for file in unmapped(page, maps)] == []
