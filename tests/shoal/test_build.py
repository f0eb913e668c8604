"""setup.py builds the compiled modules on whichever Python there is, and says why when it cannot."""

import io
import os
import platform
import re
import runpy
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from collections.abc import Callable
from importlib.metadata import version
from pathlib import Path

import pytest

from sanitized import library

ROOT = Path(__file__).parents[2]
SO = sysconfig.get_config_var("EXT_SUFFIX")
GOOD = "def answer():\n    return 42\n"
NO_HEADER = 'cdef extern from "no_such_header.h":\n    int answer()\n'
NO_CYTHON = "def answer(:\n"

pytestmark = [pytest.mark.costly, pytest.mark.needs("gcc")]

Build = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def build(tmp_path: Path) -> Build:
    """Builds a package that has these modules alone."""
    path = tmp_path / "node" / "sample"
    path.mkdir(parents=True)
    shutil.copytree(
        ROOT / "tools/build", tmp_path / "tools/build", ignore=shutil.ignore_patterns("__pycache__")
    )
    shutil.copy(ROOT / "setup.py", tmp_path)

    def run(sources: dict[str, str], *options: str, **environment: str) -> subprocess.CompletedProcess[str]:
        for name, source in sources.items():
            (path / (name if "." in name else f"{name}.pyx")).write_text(source)
        command = [sys.executable, "setup.py", "--quiet", "build_ext", *(options or ["--inplace"])]
        return subprocess.run(
            command, cwd=tmp_path, env={**os.environ, **environment},
            capture_output=True, text=True, check=False, start_new_session=True,
        )  # fmt: skip

    return run


def made(directory: Path) -> set[str]:
    return {path.name.partition(".")[0] for path in (directory / "node" / "sample").glob("*.so")}


def take_compiled(directory: Path) -> set[str]:
    """Returns the modules that the C compiler has compiled since the last call."""
    objects = list(directory.glob("build/**/sample/*.o"))
    for file in objects:
        file.unlink()
    return {file.stem for file in objects}


@pytest.mark.slow
def test_what_a_change_concerns_is_compiled_anew(build: Build, tmp_path: Path) -> None:
    sources = {
        "base": "cdef int twice(int n) noexcept nogil:\n    return 2 * n\n",
        "base.pxd": "cdef int twice(int n) noexcept nogil\n",
        "user": "from node.sample.base cimport twice\n\ndef answer():\n    return twice(21)\n",
        "other": GOOD,
    }
    ended = build(sources)
    assert (ended.returncode, ended.stderr) == (0, "")
    assert ended.stdout == "Compiling 3 Cython modules ... 33% 66% 100%\n"
    assert take_compiled(tmp_path) == {"base", "user", "other"}
    assert build({}).stdout == ""
    assert build({"base.pxd": "# of anything\n" + sources["base.pxd"]}).returncode == 0
    assert take_compiled(tmp_path) == set()
    assert build({}).stdout == ""
    inline = "cdef inline int twice(int n) noexcept nogil:\n    return n + n\n"
    assert build({"base.pxd": inline, "base": ""}).returncode == 0
    assert take_compiled(tmp_path) == {"base", "user"}


def test_a_terminal_shows_the_count_on_one_line() -> None:
    class Terminal(io.StringIO):
        def isatty(self) -> bool:
            return True

    terminal = Terminal()
    with runpy.run_path(str(ROOT / "tools/build/progress.py"))["Progress"](2, terminal) as progress:
        progress.advance()
        progress.advance()
    assert terminal.getvalue() == "".join(f"\rCompiling 2 Cython modules ... {n}/2" for n in range(3)) + "\n"


def touch(directory: Path, *names: str) -> None:
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).touch()


def test_what_was_built_from_a_removed_source_is_removed(build: Build, tmp_path: Path) -> None:
    """A wheel gets all that is in the build's folder."""
    kept = [
        "node/sample/one.pyx",
        f"node/sample/one{SO}",
        f"lib/node/sample/one{SO}",
        "ctl/a.py",
        "lib/ctl/a.py",
    ]
    gone = [f"node/old/one{SO}", f"lib/node/old/one{SO}", "lib/node/sample/one.py", "lib/ctl/b.py"]
    touch(tmp_path, *kept, *gone)
    assert build({}, "--build-lib", "lib").returncode == 0
    assert [name for name in kept + gone if (tmp_path / name).exists()] == kept


def test_make_builds_when_a_source_was_only_removed(tmp_path: Path) -> None:
    touch(tmp_path, "pyproject.toml", "constraints.txt", "setup.py", "node/one.pyx", f"node/one{SO}")
    touch(tmp_path, ".venv/bin/python", ".venv/installed")
    command = ["make", "--file", ROOT / "Makefile", "--dry-run", "VENV=.venv", ".venv/installed"]
    assert "build_ext" not in subprocess.check_output(command, cwd=tmp_path, text=True)
    (tmp_path / "node/one.pyx").unlink()
    assert "build_ext" in subprocess.check_output(command, cwd=tmp_path, text=True)


CALLERS = """
cdef long rest(long n, long by) except? -1:
    return n % by

def once(long n, long by):
    return rest(n, by)

def often(long n):
    cdef long total = 0, by
    for by in range(1, n):
        total += n // by
    return total
"""


@pytest.mark.slow
def test_a_function_is_optimised_according_to_who_calls_it(build: Build, tmp_path: Path) -> None:
    """It fails with a Cython whose C is other than tools/build/effort.py expects."""
    assert build({"one": CALLERS}).returncode == 0
    code = (tmp_path / "build/cython/node/sample/one.c").read_text()

    def level(name: str) -> str:
        heads = re.findall(rf"^.*static .*\b{name}\([^;{{]*\{{", code, re.MULTILINE)
        if not heads:
            assert re.search(rf"\b{name}\(", code), name
            return "declared"
        return next((level for level in ("O0", "O1") if f'"{level}"' in heads[0]), "full")

    for name in (r"__pyx_f_\w+rest", "__Pyx_mod_long", r"__pyx_pf_\w+often", "__Pyx_div_long"):
        assert level(name) == "full", name
    for name in (r"__pyx_pf_\w+once", r"__pyx_pw_\w+once"):
        assert level(name) == "O1", name
    for name in ("__Pyx_InitConstants", "__Pyx_InitGlobals"):
        assert level(name) == "O0", name
    for name in ("__Pyx_AddTraceback", "__pyx_pymod_create", "__Pyx_ParseKeywords", "__Pyx_PyLong_As_int"):
        assert level(name) == "declared", name


ARITHMETIC = """
cdef double hot(double a, double b, double c) noexcept:
    return a * b + c

def fully(double a, double b, double c):
    return hot(a, b, c)

def lightly(double a, double b, double c):
    return a * b + c

def as_char(int number):
    return <int> <char> number
"""


@pytest.mark.slow
@pytest.mark.parametrize("plain", ["", "yes"], ids=["fast", "plain"])
def test_arithmetic_does_not_depend_on_the_processor(build: Build, tmp_path: Path, plain: str) -> None:
    """With these flags x86 behaves like ARM Linux. A fused multiply-add would give 2 ** -54."""
    has_fma = sys.platform == "linux" and "fma" in Path("/proc/cpuinfo").read_text().split()
    flags = "-O2 -funsigned-char" + (" -mfma" if has_fma else "")
    assert build({"one": ARITHMETIC}, CFLAGS=flags, SHOAL_PLAIN_BUILD=plain).returncode == 0
    script = "from one import *; print(fully(0.1, 10, -1), lightly(0.1, 10, -1), as_char(255))"
    printed = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path / "node/sample", text=True)
    assert printed == "0.0 0.0 -1\n"


@pytest.mark.slow
def test_shared_helpers_work_and_use_no_state_of_the_sample(build: Build, tmp_path: Path) -> None:
    """Nobody imports the sample, so its strings and other constants do not exist."""
    assert build({"one": CALLERS}).returncode == 0
    [helpers] = tmp_path.glob("build/temp*/helpers.*.o")
    assert b"__Pyx_ParseKeywordsTuple" in helpers.read_bytes()
    assert b"__pyx_mstate" not in helpers.read_bytes()
    command = [sys.executable, "-c", "from one import once; print(once(7, by=4)); once(by=0, n=7)"]
    ended = subprocess.run(command, cwd=tmp_path / "node/sample", capture_output=True, text=True, check=False)
    assert ended.stdout == "3\n"
    assert re.search(r'one\.pyx", line 3, in [\w.]*rest\n', ended.stderr)
    assert ended.stderr.splitlines()[-1].startswith("ZeroDivisionError")


INLINE = """
cdef int twice(int n) noexcept
cdef int not_needed() noexcept

cdef inline int four_times(int n) noexcept:
    return twice(twice(n))

cdef class Number:
    cdef int value

    cdef inline int scaled(self) noexcept:
        return four_times(self.value + 1)

    cdef inline int not_called(self) noexcept:
        return not_needed()
"""
IMPLEMENTED = """
cdef int twice(int n) noexcept:
    return 2 * n

cdef int not_needed() noexcept:
    return 0

cdef class Number:
    pass
"""


@pytest.mark.slow
def test_a_module_gets_only_the_inline_functions_that_it_calls(build: Build, tmp_path: Path) -> None:
    user = "from node.sample.base cimport Number\n\ndef answer():\n    return Number().scaled()\n"
    ended = build(
        {"base.pxd": INLINE, "base": IMPLEMENTED, "user": user, "__init__.py": "", "../__init__.py": ""}
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    command = [sys.executable, "-c", "from node.sample.user import answer; print(answer())"]
    assert subprocess.check_output(command, cwd=tmp_path, text=True) == "4\n"
    assert "not_needed" not in (tmp_path / "build/cython/node/sample/user.c").read_text()
    changed = INLINE.replace("return not_needed()", "return not_needed() + 1")
    assert take_compiled(tmp_path) == {"base", "user"}
    assert build({"base.pxd": changed}).returncode == 0
    assert take_compiled(tmp_path) == {"base"}


@pytest.mark.slow
def test_a_module_built_from_other_declarations_is_not_imported(build: Build, tmp_path: Path) -> None:
    user = "from node.sample.base cimport twice\n\ntwice(1)\n"
    sources = {"base.pxd": INLINE, "base": IMPLEMENTED}
    assert build({**sources, "user": user, "__init__.py": "", "../__init__.py": ""}).returncode == 0
    assert "__Pyx_ImportTable(rows)" in (tmp_path / "build/cython/node/sample/user.c").read_text()
    for old, new, message in (
        ("twice(int n)", "twice(long n)", "twice has wrong signature"),
        ("cdef int value", "cdef int value, second, third", "Number size changed"),
    ):
        changed = {name: text.replace(old, new) for name, text in sources.items()}
        assert build(changed, "--inplace", "--only", "node.sample.base").returncode == 0
        command = [sys.executable, "-W", "error", "-c", "import node.sample.user"]
        ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert (ended.returncode, message in ended.stderr) == (1, True), ended.stderr


@pytest.mark.slow
def test_gcc_takes_the_precompiled_header(build: Build) -> None:
    """It reads the text without a word where the flags do not fit. -H lists what it has taken."""
    ended = build({"one": GOOD}, CC="gcc -H")
    assert ended.returncode == 0
    assert re.search(r"^! .*/Python\.h\.gch$", ended.stderr, re.MULTILINE)


STOPPED = """#!/bin/sh
# A compiler that is interrupted, with all who wait for it, when half of a module is written.
for word; do
    if [ "$before" = -o ]; then made=$word; fi
    before=$word
done
case "$made" in *.so) echo half > "$made"; kill -INT 0; sleep 60;; esac
exec gcc "$@"
"""


@pytest.mark.slow
def test_an_interrupted_build_leaves_no_partial_files(build: Build, tmp_path: Path) -> None:
    compiler = tmp_path / "stopped"
    compiler.write_text(STOPPED)
    compiler.chmod(0o755)
    ended = build({"one": GOOD}, CC=str(compiler), LDSHARED=f"{compiler} -shared")
    assert ended.returncode != 0
    assert made(tmp_path) == set()
    assert build({}).returncode == 0
    command = [sys.executable, "-c", "from one import answer; print(answer())"]
    assert subprocess.check_output(command, cwd=tmp_path / "node" / "sample", text=True) == "42\n"


ALONE = """
import sys
from pathlib import Path
sys.path.insert(0, "tools/build")
from translate import Translator
source, target, *others = map(Path, sys.argv[1:])
Translator(others).translate(source, target)
"""


@pytest.mark.slow
def test_declarations_that_were_read_for_others_change_nothing(tmp_path: Path) -> None:
    """The C is the same as when the module reads them itself, but for its order. One that imported what only
    others use might import itself.
    """

    def translated(*others: str) -> list[str]:
        target = tmp_path / f"{len(others)}.c"
        command = [sys.executable, "-c", ALONE, "node/engine/popping.pyx", str(target), *others]
        subprocess.run(command, cwd=ROOT, check=True)
        return sorted(line for line in target.read_text().splitlines() if not line.startswith("#include <"))

    assert translated() == translated("node/dispatch/dispatcher.pyx", "node/engine/streams/commands.pyx")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "reason"),
    [(NO_HEADER, "no_such_header.h: No such file"), (NO_CYTHON, "Expected ')'")],
    ids=["C", "Cython"],
)
def test_a_module_that_does_not_compile_ends_the_build(
    build: Build, tmp_path: Path, source: str, reason: str
) -> None:
    """A partial build is of no use."""
    ended = build({"good": GOOD, "bad": source})
    assert ended.returncode == 1
    assert reason in ended.stderr
    last = ended.stderr.splitlines()[-1]
    assert "bad" in last
    assert "does not compile, for the reason above" in last
    assert made(tmp_path) == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "warning"),
    [
        ("def less(int one, size_t other):\n    return one < other\n", "sign-compare"),
        ("def answer():\n    return 42\n    print()\n", "Unreachable code"),
    ],
    ids=["C", "Cython"],
)
def test_a_warning_is_shown_and_fails_only_the_sanitizer_build(
    build: Build, source: str, warning: str
) -> None:
    library("libasan.so")
    ordinary = build({"one": source})
    assert (ordinary.returncode, warning in ordinary.stderr) == (0, True)
    sanitized = build({}, "--sanitize", "address")
    assert (sanitized.returncode, warning in sanitized.stderr) == (1, True)


@pytest.mark.slow
def test_the_sanitizer_build_reuses_the_c_and_leaves_the_ordinary_build_alone(
    build: Build, tmp_path: Path
) -> None:
    library("libasan.so")
    assert build({"one": GOOD}).returncode == 0
    before = {file: file.stat().st_mtime_ns for file in tmp_path.glob("**/one.*")}
    ended = build({}, "--sanitize", "address")
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "Compiling 1 Cython module ... 100%\n", "")
    assert {file: file.stat().st_mtime_ns for file in before} == before
    [module] = tmp_path.glob("build/sanitized/address/node/sample/one.*.so")
    assert b"__asan_report_load" in module.read_bytes()
    assert b"__ubsan_handle" in module.read_bytes()
    assert build({}, "--sanitize", "address").stdout == ""


def test_cython_is_pinned_to_the_version_that_is_tested() -> None:
    """tools/build/translate.py uses its private classes."""
    pin = f"cython=={version('cython')}"
    assert pin in tomllib.loads((ROOT / "pyproject.toml").read_text())["build-system"]["requires"]
    assert pin in (ROOT / "constraints.txt").read_text().lower().splitlines()


def test_without_a_compiler_the_last_line_says_what_to_install(build: Build, tmp_path: Path) -> None:
    """Installations bring one: tools/build/compiler.py."""
    ended = build({"good": GOOD}, CC="no-such-compiler")
    assert ended.returncode == 1
    assert ended.stderr.splitlines()[-1] == (
        "error: there is no C compiler (no-such-compiler): install one "
        "(on Debian: apt-get install gcc libc6-dev), or ziglang from PyPI"
    )
    assert made(tmp_path) == set()


@pytest.mark.usefixtures("build")
def test_without_a_compiler_pip_is_asked_for_one(tmp_path: Path) -> None:
    touch(tmp_path, "node/sample/one.pyx")
    command = [sys.executable, "-c", "import backend; print(*backend.get_requires_for_build_wheel())"]
    environment = {**os.environ, "CC": "no-such-compiler", "PYTHONPATH": "tools/build"}
    printed = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
    assert printed.split()[-1].startswith("ziglang==")


@pytest.mark.slow
def test_a_newer_python_is_refused_only_if_cython_cannot_build_for_it(build: Build, tmp_path: Path) -> None:
    script = tmp_path / "tools/build/interpreter.py"
    script.write_text(script.read_text() + "NEWEST_TESTED = (3, 10)\n")
    ended = build({"good": GOOD}, CFLAGS="-include removed_from_python.h")
    assert ended.returncode == 1
    [sentence] = ended.stderr.splitlines()
    assert f"Python {platform.python_version()} is too new for Cython {version('cython')}; use " in sentence
    assert not (tmp_path / "build").exists()
    assert build({}, CFLAGS="-O0").returncode == 0
    assert made(tmp_path) == {"good"}
