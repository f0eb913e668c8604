"""Translates modules from Cython to C, each in a process of its own.

More than half of Cython's time went to declarations (.pxd), which each module read anew. Here one process
reads them all, once, and each translation begins in a copy of it (fork), which it may change as Cython likes.
That uses private parts of Cython, so pyproject.toml pins its version.
"""

from __future__ import annotations

import gc
import json
import sys
from collections.abc import Iterable
from contextlib import redirect_stderr
from functools import partial, partialmethod
from io import StringIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from Cython.Compiler import Code, Main, Pipeline
from Cython.Compiler.Main import CompilationOptions, Context, default_options
from Cython.Compiler.ModuleNode import ModuleNode
from Cython.Compiler.StringEncoding import EncodedString
from Cython.Compiler.Symtab import Scope
from Cython.Compiler.Visitor import TreeVisitor
from Cython.Utils import file_generated_by_this_cython
from effort import Translation, library, marked
from import_tables import ImportTables
from sources import DIRECTIVES, module_name, used_by

# The C of Cython's helpers, which modules share. It is translated from a sample that needs the common ones.
HELPERS = Path("build/cython/helpers.c")
SAMPLE = {
    "declared.pxd": """
cdef long variable
cdef long function() noexcept
cdef class Base:
    cdef long method(self) noexcept
""",
    "helpers.pxd": "cdef object exported(object pairs)\n",
    "helpers.pyx": """# cython: language_level=3
from declared cimport Base, function, variable
from os import sep

sep(sep | sep, first=sep, **sep)

cdef class Sample(Base):
    cdef public long total

    def __init__(self, Base base, int first=0, **more):
        self.total = base.method() + function() + variable + first

    def convert(self, bytes text, long number, bint flag):
        return text

    def each(self, size_t count):
        yield from range(count)

    cdef long method(self) noexcept:
        return self.each()

cdef object exported(object pairs):
    try:
        return [value(key, **pairs) for key, value in pairs.items()]
    except (KeyError, TypeError) as error:
        raise ValueError([error, f"{sep | sep}"])
""",
}
# Each walks the whole tree, only to optimise or diagnose a feature that no module uses.
SKIPPED_STAGES = {"TrackNumpyAttributes", "ConsolidateOverflowCheck", "FindInvalidUseOfFusedTypes"}
# Declarations of Cython that many modules read.
COMMON = ("libc.math", "libc.stdio", "libc.stdlib", "libc.errno", "cpython.bytes", "cpython.object")


class Names(TreeVisitor):  # type: ignore[misc]
    """Collects the C names of the functions and variables that the visited code refers to."""

    def __init__(self) -> None:
        super().__init__()
        self.found: set[str] = set()

    def visit_Node(self, node: Any) -> None:  # noqa: N802
        if entry := getattr(node, "entry", None):
            self.found.add(entry.final_func_cname or entry.cname)
        self.visitchildren(node)


def _add_used_declarations(context: Context, module: Any) -> Any:
    """Replaces the stage that adds every inline function of every .pxd file that Cython has read.

    A module gets the inline functions that it calls, directly or not, and imports only what these need.
    To import what only other modules use might go in a circle.
    """
    scopes: list[Any] = []
    module.find_referenced_modules(module.scope, scopes, {})
    pxds = [pxd for _, pxd in sorted(context.pxds.items()) if pxd[1] in scopes]
    unused = {function.entry.func_cname: function for tree, _ in pxds for function in tree.stats}
    names = Names()
    names.visit(module)
    for tree, scope in pxds:
        if scope is module.scope:  # the tables of its classes name their inline methods
            names.found.update(function.entry.func_cname for function in tree.stats)
    while called := names.found & unused.keys():
        for name in called:
            names.visit(unused.pop(name))

    for tree, scope in pxds:
        tree.stats = [function for function in tree.stats if function.entry.func_cname not in unused]
        for entry in scope.cfunc_entries:
            if scope is not module.scope or entry.inline_func_in_pxd:
                entry.used = entry.cname in names.found  # Cython declares and imports only these
        for class_entry in scope.c_class_entries:
            for method in class_entry.type.scope.cfunc_entries:
                if method.final_func_cname in unused:
                    method.final_func_cname = None  # else it gets a prototype
        module.merge_in(tree, scope, stage="pxd")
    return module


def _needed_stages(all_stages: Any, *arguments: Any, **options: Any) -> list[Any]:
    return [each for each in all_stages(*arguments, **options) if type(each).__name__ not in SKIPPED_STAGES]


def _preamble(module: Any, write: Any, *arguments: Any) -> None:
    """Names the helpers' strings first. Cython numbers similar strings, which would make helpers differ."""
    for text in (".", "?", "__name__", "__module__"):
        arguments[-1].globalstate.get_py_string_const(EncodedString(text))
    write(module, *arguments)


def is_of_another_cython(target: Path) -> bool:
    """What different versions have made does not work together."""
    return target.exists() and not file_generated_by_this_cython(target)


def is_translated(source: Path, target: Path) -> bool:
    """Whether the C file is there, of this Cython, and newer than all that it is made of."""
    if not file_generated_by_this_cython(target) or not HELPERS.exists():
        return False
    made = target.stat().st_mtime_ns
    return all(file.stat().st_mtime_ns <= made for file in [*used_by(source), HELPERS])


class Translator:
    """Translates any one of `sources`, in a fork of the process that made it. Also writes `HELPERS`."""

    def __init__(self, sources: Iterable[Path]) -> None:
        gc.disable()  # it took a quarter of the time, and each translation ends with its process
        Pipeline.inject_pxd_code_stage_factory = lambda context: partial(_add_used_declarations, context)
        Scope.find_shared_usages_of_type = lambda *_: (
            False
        )  # a slow search for cython.pymutex, which is not used
        Code.compression_algorithms.clear()  # else each module compiles a decompressor for its strings
        Pipeline.create_pipeline = partial(_needed_stages, Pipeline.create_pipeline)
        ModuleNode.generate_module_preamble = partialmethod(_preamble, ModuleNode.generate_module_preamble)
        ImportTables().install()
        self._sample = _translate_sample()
        self._context = Context.from_options(_options())
        used = {file for source in sources for file in used_by(source)}
        ours = sorted(module_name(file) for file in used if file.suffix == ".pxd")
        for name in (*ours, *COMMON) if ours else ():
            self._context.find_module(name)
        gc.freeze()

    def translate(self, source: Path, target: Path) -> bool:
        """Writes a module's C. False when there are errors, which are shown.

        Cython's warnings become warnings of the C compiler, so that every build of this C shows them.
        """
        with redirect_stderr(StringIO()) as messages:
            code = _run_cython(source, module_name(source), self._context)
        if code is None:
            print(messages.getvalue(), end="", file=sys.stderr)
            return False
        warnings = [f"#warning {json.dumps(line)}\n" for line in messages.getvalue().splitlines() if line]
        _update(target, marked(code, self._sample) + "".join(warnings))
        return True


def _translate_sample() -> Translation:
    """This also fills Cython's caches, which each fork would otherwise do again."""
    with TemporaryDirectory() as folder:
        for name, text in SAMPLE.items():
            Path(folder, name).write_text(text)
        code = _run_cython(Path(folder, "helpers.pyx"), "helpers", Context.from_options(_options()))
    assert code is not None
    sample = Translation(code)
    _update(HELPERS, library(code, sample))
    return sample


def _options(**more: Any) -> CompilationOptions:
    return CompilationOptions(default_options, compiler_directives=DIRECTIVES, include_path=["."], **more)


def _run_cython(source: Path, name: str, context: Context) -> str | None:
    """The C, or None after errors."""
    with TemporaryDirectory() as folder:
        written = Path(folder, "module.c")
        result = Main.compile_single(str(source), _options(output_file=str(written)), name, context=context)
        return None if result.num_errors else written.read_text()


def _update(target: Path, code: str) -> None:
    """Leaves a file alone that has this code already, so that nobody compiles it again."""
    if not target.exists() or _lines(target.read_text()) != _lines(code):
        target.parent.mkdir(parents=True, exist_ok=True)
        written = target.with_suffix(".new.c")
        written.write_text(code)
        written.replace(target)


def _lines(code: str) -> list[str]:
    """But for the headers of the system, which come in any order."""
    return [line for line in code.splitlines() if not line.startswith("#include <")]
