"""The default build: compiles the Cython modules with the shortcuts of translate.py and effort.py.

A module that does not compile ends the installation; a warning does not.

`build_ext --sanitize address` (or `thread`) builds the same C with gcc's sanitizers, into build/sanitized.
There a warning is an error. tests/support/sanitized.py runs what it has built.
"""

from __future__ import annotations

import multiprocessing
import os
import shutil
import subprocess
import sys
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any

from base_build import SAME_RESULTS, BaseBuild
from compiler import CORES, IS_FOR_MACOS
from progress import Progress
from setuptools import Extension
from setuptools.errors import CCompilerError
from setuptools.modified import newer, newer_group
from sources import headers_of, used_by
from translate import HELPERS, Translator, is_of_another_cython, is_translated

# What a debugger wants to know takes a quarter of the time and most of the space; nobody reads generated C.
# One level for all modules: gcc takes that of the precompiled header. effort.py lowers it by function.
FLAGS = ["-O3", "-g0", *([] if IS_FOR_MACOS else ["-fno-plt"])]
# Positions inside of macros only add notes to messages, and take a twentieth of the time. clang lacks this.
GCC_SHORTCUTS = ["-ftrack-macro-expansion=0"]
WARNINGS = [
    "-Wall",
    "-Wextra",
    "-Wno-misleading-indentation",  # gcc reads the file again for it, which took a twentieth of its time
    "-Wno-missing-field-initializers",  # Cython leaves out the last field of Python 3.15's types, so it is 0
    # What effort.py causes: it writes the attributes of both gcc and clang, adds `inline` even where it
    # is there already, and leaves the parentheses of the branch hints that it removes.
    "-Wno-attributes",
    "-Wno-duplicate-decl-specifier",
    "-Wno-parentheses-equality",
]
SANITIZERS = {
    # Python's own flags let signed integers wrap, which hides overflows. CFLAGS may replace those flags.
    "address": ["-fsanitize=address,undefined", "-fno-wrapv"],
    "thread": ["-fsanitize=thread"],
}
# Unoptimised code builds fastest, and makes every access that its source has. The macros rewrite the
# attributes of effort.py: nothing is optimised, and code that only imports a module is not instrumented.
# That halves the time.
SANITIZED_FLAGS = [
    "-O0",
    "-g1",
    "-Werror",
    "-fstrict-aliasing",  # for its warnings
    "-Doptimize(level)=",
    '-Doptnone=no_sanitize("address", "undefined")',
]
# What runs once, when a module is imported, took a sixth of gcc's time to optimise; clang ignores this.
ONCE = ("CYTHON_SMALL_CODE", '__attribute__((cold, optimize("O0")))')
# The linker copies into a module only those of Cython's helpers that the module calls.
HELPER_FLAGS = ["-ffunction-sections", "-fdata-sections", "-fvisibility=hidden"]
LINK_FLAGS = ["-Wl,-dead_strip" if IS_FOR_MACOS else "-Wl,--gc-sections"]
FAILED = "{} does not compile, for the reason above (on Debian: apt-get install gcc libc6-dev python3-dev)"


class FastBuild(BaseBuild):
    """Builds each stale module in a process of its own, from Cython to the linker."""

    user_options = [
        *BaseBuild.user_options,
        ("sanitize=", None, f"build with a sanitizer: {' or '.join(SANITIZERS)}"),
        ("unoptimised", None, "build quickly, only to see that everything compiles and links"),
    ]

    def initialize_options(self) -> None:
        super().initialize_options()
        self.sanitize = self.unoptimised = None

    def finalize_options(self) -> None:
        super().finalize_options()
        self.flags = [*FLAGS, *WARNINGS]
        if self.unoptimised:
            self.flags = ["-O0", "-g0", *WARNINGS]
        if self.sanitize:
            self.flags = [*SANITIZED_FLAGS, *SANITIZERS[self.sanitize], *WARNINGS]
            self.build_lib = f"build/sanitized/{self.sanitize}"
            self.build_temp = f"{self.build_lib}/temp"
        self.flags += SAME_RESULTS

    def run(self) -> None:
        for file in Path("build/cython").glob("**/*.h"):  # copies that builds before left, found first
            if file.relative_to("build/cython").exists():
                file.unlink()
        super().run()

    def build_extensions(self) -> None:
        stale = [extension for extension in self.extensions if not self._is_built(extension)]
        if not stale:
            return
        with Progress(len(stale), sys.stdout) as progress:
            if not (self.sanitize or self.unoptimised) and self._accepts(GCC_SHORTCUTS):
                self.flags += GCC_SHORTCUTS
            self._precompile_header()
            translator = Translator(
                source for source in map(_source, stale) if not is_translated(source, _c_file(source))
            )
            self._compile_helpers()
            self._build_all(stale, translator, progress)

    def _build_all(self, stale: list[Extension], translator: Translator, progress: Progress) -> None:
        """Runs a process on each core, and shows its messages when it ends."""
        fork = multiprocessing.get_context("fork")
        running: dict[Any, tuple[Extension, BaseProcess, IO[bytes]]] = {}
        try:
            while stale or running:
                while stale and len(running) < CORES:
                    extension, output = stale.pop(0), TemporaryFile()  # noqa: SIM115  closed below
                    process = fork.Process(target=self._build_alone, args=(extension, translator, output))
                    process.start()
                    running[process.sentinel] = extension, process, output
                for ended in wait(running):
                    extension, process, output = running.pop(ended)
                    process.join()
                    with output:
                        output.seek(0)
                        if messages := output.read().decode(errors="replace"):
                            progress.end_line()
                            print(messages, end="", file=sys.stderr, flush=True)
                    if process.exitcode:
                        raise CCompilerError(FAILED.format(extension.name))
                    progress.advance()
        finally:
            for _, process, output in running.values():
                process.terminate()
                process.join()
                output.close()

    def _accepts(self, flags: list[str]) -> bool:
        command = [*self.compiler.compiler_so, *flags, "-Werror", "-E", "-x", "c", os.devnull]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def _precompile_header(self) -> None:
        """Python.h is most of what gcc reads for a module, and gcc takes Python.h.gch for it where that fits.

        Other compilers read the header as ever. What is wrong with a compiler shows with the first module.
        """
        header = Path(self.build_temp, "precompiled", "Python.h")
        self.mkpath(str(header.parent))
        header.write_text("#include_next <Python.h>\n")
        made = header.with_suffix(".h.gch")
        folders = [f"-I{folder}" for folder in self.compiler.include_dirs]
        flags = [flag for flag in self.flags if flag != "-Werror"]  # gcc warns of include_next here
        as_modules_do = [*self.compiler.compiler_so, *folders, *flags, "-DPY_SSIZE_T_CLEAN="]
        command = [*as_modules_do, "-x", "c-header", "-c", header, "-o", made]
        if subprocess.run(command, capture_output=True, check=False).returncode:
            made.unlink(missing_ok=True)
        self.compiler.compiler_so.append(f"-I{header.parent}")

    def _compile_helpers(self) -> None:
        """What modules have in common is compiled once, and linked into each."""
        made = Path(self.build_temp, f"helpers.{sys.implementation.cache_tag}.o")
        if newer(HELPERS, made):
            flags = [*self.flags, *HELPER_FLAGS]
            try:
                [compiled] = self.compiler.compile([str(HELPERS)], self.build_temp, extra_postargs=flags)
            except CCompilerError:
                raise CCompilerError(FAILED.format(HELPERS)) from None
            os.replace(compiled, made)
        self.compiler.add_link_object(str(made))

    def _is_built(self, extension: Extension) -> bool:
        """Also when pip asks, for an editable installation, for what `build_ext --inplace` has made."""
        made = Path(self.get_ext_fullpath(extension.name))
        in_place = Path(self.get_ext_filename(extension.name))
        source = _source(extension)
        if is_of_another_cython(_c_file(source)):
            return False
        files = [str(file) for file in used_by(source)]
        if self.editable_mode and not newer_group(files, in_place):
            self.mkpath(str(made.parent))
            self.copy_file(in_place, made)
        return not newer_group(files, made)

    def _build_alone(self, extension: Extension, translator: Translator, output: IO[bytes]) -> None:
        """Builds one module in a child process. Writes messages to `output`, and exits with 1 on errors."""
        for stream in (sys.stdout, sys.stderr):
            os.dup2(output.fileno(), stream.fileno())
        source, c_file = _source(extension), _c_file(_source(extension))
        try:
            if not is_translated(source, c_file) and not translator.translate(source, c_file):
                sys.exit(1)
            self._compile(extension)
        except (CCompilerError, KeyboardInterrupt):
            sys.exit(1)

    def _compile(self, extension: Extension) -> None:
        """What is there is whole, whenever this is interrupted."""
        made = Path(self.get_ext_fullpath(extension.name))
        c_file = _c_file(_source(extension))
        if not newer_group([c_file, *headers_of(_source(extension))], made):
            made.touch()  # declarations have changed, but nothing that it uses
            return
        extension.sources, extension.extra_compile_args = [str(c_file)], self.flags
        extension.define_macros, extension.extra_link_args = [ONCE], LINK_FLAGS
        self.build_lib = str(Path(self.build_temp, "linked"))
        self.force = True  # what is there may be half of one
        self.build_extension(extension)
        self.mkpath(str(made.parent))
        os.replace(self.get_ext_fullpath(extension.name), made)

    def copy_file(self, infile: Any, outfile: Any, *_: Any, **__: Any) -> tuple[str, bool]:
        """All of the file or nothing, if it is newer."""
        if is_newer := newer(infile, outfile):
            shutil.copy2(infile, f"{outfile}.new")
            os.replace(f"{outfile}.new", outfile)
        return str(outfile), is_newer


def _source(extension: Extension) -> Path:
    return Path(extension.sources[0])


def _c_file(source: Path) -> Path:
    return Path("build/cython", source).with_suffix(".c")
