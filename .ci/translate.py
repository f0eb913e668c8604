"""Translates modules from Cython to C, each in a process of its own.

More than half of Cython's time went to declarations (.pxd), which each module read anew. Here one process
reads them all, once, and each translation begins in a copy of it (fork), which it may change as Cython likes.
That uses private parts of Cython, so pyproject.toml pins its version.
"""

from __future__ import annotations

import gc
import json
import re
import sys
from collections import defaultdict
from collections.abc import Iterable
from contextlib import redirect_stderr
from functools import cache
from io import StringIO
from pathlib import Path
from typing import Any

from Cython.Compiler import Main
from Cython.Compiler.Main import CompilationOptions, Context, default_options
from Cython.Utils import file_generated_by_this_cython
from effort import marked

# Compiled functions are not asked for signatures, nor is anything pickled: that took a quarter of gcc's time.
# Nobody reads generated C.
DIRECTIVES = {"binding": False, "auto_pickle": False, "emit_code_comments": False}
NAMED = re.compile(r"^\s*(?:from\s+([\w.]+)\s+)?cimport\s+(\([^)]*\)|[^#\n]*)", re.MULTILINE)
HEADER = re.compile(r'^\s*cdef extern from "([^"<]+)"', re.MULTILINE)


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


def _name(path: Path) -> str:
    return ".".join(path.with_suffix("").parts)


class Declarations(Context):  # type: ignore[misc]
    """What Cython knows of declarations, with the names that each file of them uses of others.

    A module imports all names marked as used, and to import one that it does not need may go in a circle.
    """

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._scopes: list[Any] = []
        self._uses: defaultdict[str, list[Any]] = defaultdict(list)
        self._reading = [""]

    def read(self, files: Iterable[Path]) -> None:
        for name in sorted(map(_name, files)):
            self.find_module(name)

    def process_pxd(self, source_desc: Any, scope: Any, module_name: str) -> Any:
        self._note_uses()
        self._reading.append(module_name)
        self._scopes.append(scope)
        try:
            return super().process_pxd(source_desc, scope, module_name)
        finally:
            self._note_uses()
            self._reading.pop()

    def _note_uses(self) -> None:
        for scope in self._scopes:
            for entry in scope.entries.values():
                if entry.used:
                    self._uses[self._reading[-1]].append(entry)
                    entry.used = False

    def keep(self, files: Iterable[Path]) -> None:
        """Forgets the others of ours."""
        names = set(map(_name, files))
        self.pxds = {
            name: known
            for name, known in sorted(self.pxds.items())
            if name in names or not Path(*name.split(".")).with_suffix(".pxd").exists()
        }
        for name in self.pxds:
            for entry in self._uses[name]:
                entry.used = True
        self._scopes = []


def is_of_another_cython(target: Path) -> bool:
    """What different versions have made does not work together."""
    return target.exists() and not file_generated_by_this_cython(target)


def is_translated(source: Path, target: Path) -> bool:
    """Whether the C file is there, of this Cython, and newer than all that it is made of."""
    if not file_generated_by_this_cython(target):
        return False
    made = target.stat().st_mtime_ns
    return all(file.stat().st_mtime_ns <= made for file in used_by(source))


def prepare(sources: Iterable[Path]) -> Declarations:
    """What `translate` needs for any of these modules. The process shall make copies of itself afterwards."""
    gc.disable()  # it took a quarter of the time, and each translation ends with its process
    context = Declarations.from_options(_options())
    context.read({file for source in sources for file in used_by(source) if file.suffix == ".pxd"})
    gc.freeze()
    return context


def _options(**more: Any) -> CompilationOptions:
    return CompilationOptions(default_options, compiler_directives=DIRECTIVES, include_path=["."], **more)


def translate(source: Path, target: Path, context: Declarations) -> bool:
    """Writes a module's C, unless it is what it was: then nobody has to compile it again.

    False when there are errors, which are shown. Cython's warnings become warnings of the C compiler, so that
    every build of this C shows them. The context is used up.
    """
    target.parent.mkdir(parents=True, exist_ok=True)
    written = target.with_suffix(".new.c")
    context.keep(used_by(source))
    with redirect_stderr(StringIO()) as messages:
        result = Main.compile_single(
            str(source), _options(output_file=str(written)), _name(source), context=context
        )
    if result.num_errors:
        print(messages.getvalue(), end="", file=sys.stderr)
        return False
    warnings = [f"#warning {json.dumps(line)}\n" for line in messages.getvalue().splitlines() if line]
    written.write_text(marked(written.read_text()) + "".join(warnings))
    if target.exists() and _code(written) == _code(target):
        written.unlink()
    else:
        written.replace(target)
    return True


def _code(file: Path) -> list[str]:
    """But for the headers of the system, which come in any order."""
    return [line for line in file.read_text().splitlines() if not line.startswith("#include <")]
