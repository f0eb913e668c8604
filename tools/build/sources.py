"""Finds the Cython modules, the files that each is made of, and build products whose source is gone."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

PACKAGES = ("node", "gossip", "ctl", "shoal")
# Compiled functions are not asked for signatures, nor is anything pickled: that took a quarter of gcc's time.
# Nobody reads generated C.
DIRECTIVES = {"binding": False, "auto_pickle": False, "emit_code_comments": False}
NAMED = re.compile(r"^\s*(?:from\s+([\w.]+)\s+)?cimport\s+(\([^)]*\)|[^#\n]*)", re.MULTILINE)
HEADER = re.compile(r'^\s*cdef extern from "([^"<]+)"', re.MULTILINE)


def all_sources() -> list[Path]:
    """Lists the .pyx files, the longest first, so that no core is without work at the end of a build."""
    return sorted(Path("node").rglob("*.pyx"), key=lambda path: (-path.stat().st_size, path))


@cache
def _named(path: Path) -> tuple[frozenset[Path], frozenset[Path]]:
    """The declarations and the headers of ours that a file names itself."""
    text = path.read_text()
    declarations = set()
    for package, names in NAMED.findall(text):
        each = [name.split()[0] for name in names.strip("()").split(",") if name.strip()]
        modules = [package, *(f"{package}.{name}" for name in each)] if package else each
        declarations |= {Path(*module.split(".")).with_suffix(".pxd") for module in modules}
    headers = {path.parent / name for name in HEADER.findall(text)}
    return frozenset(filter(Path.exists, declarations)), frozenset(filter(Path.exists, headers))


def used_by(source: Path) -> set[Path]:
    """The files that a module is made of: itself, all declarations, the headers."""
    found = {source}
    left = [source, *filter(Path.exists, [source.with_suffix(".pxd")])]
    while left:
        path = left.pop()
        found.add(path)
        declarations, headers = _named(path)
        found |= headers
        left += declarations - found
    return found


def module_name(path: Path) -> str:
    return ".".join(path.with_suffix("").parts)


def headers_of(source: Path) -> list[Path]:
    return sorted(file for file in used_by(source) if file.suffix == ".h")


def remove_orphans(build_lib: str) -> None:
    """Removes what earlier builds made of files that have since been moved or deleted.

    Python would still import such a module, and a wheel gets everything that is in `build_lib`.
    """
    built = {file: file for file in Path("node").rglob("*.so")}
    for package in PACKAGES:
        built |= {file: file.relative_to(build_lib) for file in Path(build_lib, package).rglob("*")}
    for file, source in built.items():
        if file.suffix == ".so":
            source = source.with_name(source.name.partition(".")[0] + ".pyx")
        if file.is_file() and not source.exists():
            file.unlink()
