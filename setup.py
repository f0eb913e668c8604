"""Compiles the Cython modules of `node`.

A module that does not compile ends the installation; a warning does not.

`build_ext --sanitize address` (or `thread`) builds the same C with gcc's sanitizers, into build/sanitized.
There a warning is an error. tests/support/sanitized.py runs what it has built.
"""

from __future__ import annotations

import multiprocessing
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
from importlib.util import find_spec
from multiprocessing.connection import wait
from pathlib import Path
from typing import Any

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.errors import CCompilerError
from setuptools.modified import newer, newer_group

sys.path.insert(0, str(Path(__file__).parent / "tools/build"))
from translate import HELPERS, Translator, is_of_another_cython, is_translated, used_by

IS_FOR_MACOS = sysconfig.get_platform().startswith("macosx")
# The longest first, so that no core is without work at the end.
SOURCES = sorted(Path("node").glob("**/*.pyx"), key=lambda path: (-path.stat().st_size, path))
# What a debugger wants to know takes a quarter of the time and most of the space; nobody reads generated C.
# One level for all modules: gcc takes that of the precompiled header. tools/build/effort.py lowers it by function.
FLAGS = ["-O3", "-g0", *([] if IS_FOR_MACOS else ["-fno-plt"])]
WARNINGS = [
    "-Wall",
    "-Wextra",
    "-Wno-misleading-indentation",  # gcc reads the file again for it, which took a twentieth of its time
    # What tools/build/effort.py causes: it writes the attributes of both gcc and clang, adds `inline` even where it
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
# attributes of tools/build/effort.py: nothing is optimised, and code that only imports a module is not instrumented.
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
# On macOS the linker must be told that Python's own functions are found at the import.
ZIG_LINK_FLAGS = " -shared -undefined dynamic_lookup" if IS_FOR_MACOS else " -shared"
AT_ONCE = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1
FAILED = "{} does not compile, for the reason above (on Debian: apt-get install gcc libc6-dev python3-dev)"


class BuildAndTell(build_ext):
    """Names each module that was compiled, since all of them take a while.

    Each has a process of its own, from Cython to the linker.
    """

    user_options = [
        *build_ext.user_options,
        ("sanitize=", None, f"build with a sanitizer: {' or '.join(SANITIZERS)}"),
        ("only=", None, "build only these modules, separated by commas"),
        ("unoptimised", None, "build quickly, only to see that everything compiles and links"),
    ]

    def initialize_options(self) -> None:
        super().initialize_options()
        self.sanitize = self.only = self.unoptimised = None

    def finalize_options(self) -> None:
        super().finalize_options()
        self.flags = [*FLAGS, *WARNINGS]
        if self.unoptimised:
            self.flags = ["-O0", "-g0", *WARNINGS]
        if self.sanitize:
            self.flags = [*SANITIZED_FLAGS, *SANITIZERS[self.sanitize], *WARNINGS]
            self.build_lib = f"build/sanitized/{self.sanitize}"
            self.build_temp = f"{self.build_lib}/temp"
        if self.only:
            by_name = {extension.name: extension for extension in self.extensions}
            self.extensions = [by_name[name] for name in self.only.split(",")]

    def run(self) -> None:
        for file in Path("node").glob("**/*.so"):  # of modules that are gone, which would still be imported
            if not file.with_name(file.name.partition(".")[0] + ".pyx").exists():
                file.unlink()
        for file in Path("build/cython").glob("**/*.h"):  # copies that builds before left, found first
            if file.relative_to("build/cython").exists():
                file.unlink()
        super().run()

    def build_extensions(self) -> None:
        stale = [extension for extension in self.extensions if not self._is_built(extension)]
        if not stale:
            return
        self._precompile_header(stale[0].include_dirs)
        translator = Translator(
            source for source in map(_source, stale) if not is_translated(source, _c_file(source))
        )
        self._compile_helpers(stale[0].include_dirs)
        fork = multiprocessing.get_context("fork")
        running: dict[Any, tuple[Extension, Any]] = {}
        try:
            while stale or running:
                while stale and len(running) < AT_ONCE:
                    extension = stale.pop(0)
                    process = fork.Process(target=self._build_alone, args=(extension, translator))
                    process.start()
                    running[process.sentinel] = extension, process
                for ended in wait(running):
                    extension, process = running.pop(ended)
                    process.join()
                    if process.exitcode:
                        raise CCompilerError(FAILED.format(extension.name))
        finally:
            for _, process in running.values():
                process.terminate()
                process.join()

    def _precompile_header(self, include: list[str]) -> None:
        """Python.h is most of what gcc reads for a module, and gcc takes Python.h.gch for it where that fits.

        Other compilers read the header as ever. What is wrong with a compiler shows with the first module.
        """
        header = Path(self.build_temp, "precompiled", "Python.h")
        self.mkpath(str(header.parent))
        header.write_text("#include_next <Python.h>\n")
        made = header.with_suffix(".h.gch")
        folders = [f"-I{folder}" for folder in [*include, *self.compiler.include_dirs]]
        flags = [flag for flag in self.flags if flag != "-Werror"]  # gcc warns of include_next here
        as_modules_do = [*self.compiler.compiler_so, *folders, *flags, "-DPY_SSIZE_T_CLEAN="]
        command = [*as_modules_do, "-x", "c-header", "-c", header, "-o", made]
        if subprocess.run(command, capture_output=True, check=False).returncode:
            made.unlink(missing_ok=True)
        self.compiler.compiler_so.append(f"-I{header.parent}")

    def _compile_helpers(self, include: list[str]) -> None:
        """What modules have in common is compiled once, and linked into each."""
        made = Path(self.build_temp, f"helpers.{sys.implementation.cache_tag}.o")
        if newer(HELPERS, made):
            flags = [*self.flags, *HELPER_FLAGS]
            try:
                [compiled] = self.compiler.compile(
                    [str(HELPERS)], self.build_temp, include_dirs=include, extra_postargs=flags
                )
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

    def _build_alone(self, extension: Extension, translator: Translator) -> None:
        """Ends the process with 1 where the module has errors, which were shown."""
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
        headers = [file for file in used_by(_source(extension)) if file.suffix == ".h"]
        if not newer_group([c_file, *headers], made):
            made.touch()  # declarations have changed, but nothing that it uses
            return
        extension.sources, extension.extra_compile_args = [str(c_file)], self.flags
        self.build_lib = str(Path(self.build_temp, "linked"))
        self.force = True  # what is there may be half of one
        self.build_extension(extension)
        self.mkpath(str(made.parent))
        os.replace(self.get_ext_fullpath(extension.name), made)
        print(f"  {extension.name}")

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


def choose_compiler() -> None:
    """That of the machine, or `ziglang`, which tools/build/backend.py and `make up` install where there is none."""
    command = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    if shutil.which(command[0]):
        return
    if find_spec("ziglang") is None:
        sys.exit(
            f"error: there is no C compiler ({command[0]}): install one "
            "(on Debian: apt-get install gcc libc6-dev), or ziglang from PyPI"
        )
    os.environ["CC"] = shlex.join([sys.executable, "-m", "ziglang", "cc"])
    os.environ["LDSHARED"] = os.environ["CC"] + ZIG_LINK_FLAGS


def headers() -> list[str]:
    """Where Python's are, if not where Python looks itself: tools/build/headers unpacks them into the environment."""
    if Path(sysconfig.get_path("include"), "Python.h").exists():
        return []
    unpacked = Path(sys.prefix, "headers", "usr", "include")
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    if not (unpacked / version / "Python.h").exists():
        sys.exit("error: Python's headers are missing (Python.h): on Debian, apt-get install python3-dev")
    return [str(unpacked / version), str(unpacked)]


def modules() -> list[Extension]:
    choose_compiler()
    include = headers()
    return [
        Extension(
            ".".join(path.with_suffix("").parts),
            [str(path)],
            [*include, *{str(file.parent) for file in used_by(path) if file.suffix == ".h"}],
            define_macros=[ONCE],
            extra_link_args=LINK_FLAGS,
        )
        for path in SOURCES
    ]


if __name__ == "__main__":
    # The Makefile compiles in place while pip makes the editable installation.
    is_apart = "SHOAL_COMPILED_APART" in os.environ
    setup(ext_modules=[] if is_apart else modules(), cmdclass={"build_ext": BuildAndTell})
