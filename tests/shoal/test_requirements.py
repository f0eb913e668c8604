"""make installs what Shoal requires, or says in one sentence what cannot work, before it compiles anything.

The real Makefile and scripts install a sample project, from a folder of sample packages.
"""

import os
import runpy
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import venv
from collections.abc import Callable
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[2]
STATED = tomllib.loads((ROOT / "pyproject.toml").read_text())
INTERPRETER = runpy.run_path(str(ROOT / "tools/build/interpreter.py"))
PYTHON = f"Python {sysconfig.get_python_version()} on {sysconfig.get_platform()}"
NO_BUILD = f"sample has no wheel for {PYTHON}, and its source does not build"

PYPROJECT = """
[build-system]
requires = ["{tool}"]
build-backend = "backend"
backend-path = ["."]

[project]
dependencies = ["sample>=1"]
"""
WRITE_WHEEL = """
from zipfile import ZipFile, ZipInfo

def write_wheel(folder, name, files, version="1"):
    wheel, info = f"{name}-{version}-py3-none-any.whl", f"{name}-{version}.dist-info"
    metadata = {
        f"{info}/METADATA": f"Metadata-Version: 2.1\\nName: {name}\\nVersion: {version}\\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n",
        f"{info}/RECORD": "",
    }
    with ZipFile(f"{folder}/{wheel}", "w") as archive:
        for path, text in (files | metadata).items():
            entry = ZipInfo(path)
            entry.external_attr = 0o100755 << 16
            archive.writestr(entry, text)
    return wheel
"""
OUR_BACKEND = """
def build_editable(folder, *_):
    return write_wheel(folder, "project", {})
"""
# Like lz4, it needs a tool of its own. The package that it builds records what the build saw.
SAMPLE_BACKEND = """
import os, subprocess
import its_tool

def build_wheel(folder, *_):
    compiler = subprocess.check_output(os.environ["CC"], shell=True, text=True).strip()
    return write_wheel(folder, "sample", {"built.txt": f"{compiler}, {os.environ['PYLZ4_USE_SYSTEM_LZ4']}"})
"""
FAILING_COMPILATION = """
def prepare_metadata_for_build_wheel(folder, *_):
    ZipFile(write_wheel(".", "sample", {})).extractall(folder)
    return "sample-1.dist-info"

def build_wheel(*_):
    raise SystemExit("the details")
"""
FAILING_SETUP = 'raise SystemExit("the details")'


class Project:
    def __init__(self, folder: Path) -> None:
        self.folder, self._packages = folder, folder / "packages"
        self._packages.mkdir()
        (folder / "node").mkdir()
        shutil.copy(ROOT / "Makefile", folder)
        shutil.copytree(ROOT / "tools/build", folder / "tools/build")
        (folder / "pyproject.toml").write_text(PYPROJECT.format(tool="our-tool"))
        (folder / "backend.py").write_text(WRITE_WHEEL + OUR_BACKEND)
        (folder / "setup.py").write_text("open('compiled', 'w').close()")
        (folder / "constraints.txt").touch()
        self._write_wheel = runpy.run_path(str(folder / "backend.py"))["write_wheel"]
        self.offer_wheel("our_tool", {})
        self.offer_wheel("its_tool", {"its_tool.py": ""})

    def offer_wheel(self, name: str, files: dict[str, str], version: str = "1") -> None:
        self._write_wheel(self._packages, name, files, version)

    def offer_source(self, backend: str) -> None:
        source = self.folder / "sample-1"
        source.mkdir()
        (source / "pyproject.toml").write_text(PYPROJECT.format(tool="its-tool"))
        (source / "backend.py").write_text(WRITE_WHEEL + backend)
        shutil.make_archive(str(self._packages / source.name), "gztar", self.folder, source.name)

    def create_environment(self) -> Path:
        """It borrows our pip, which saves seconds. Returns its folder of packages."""
        venv.create(self.folder / ".venv", symlinks=True)
        [packages] = self.folder.glob(".venv/lib/*/site-packages")
        (packages / "pip").symlink_to(Path(sysconfig.get_path("purelib"), "pip"))
        return packages

    def run(self, *command: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = {
            "PATH": os.environ["PATH"],
            "PYTHON": sys.executable,
            "CC": "sh -c 'echo the installed compiler'",
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_NO_INDEX": "1",
            "PIP_NO_CACHE_DIR": "1",
            "PIP_FIND_LINKS": str(self._packages),
        }
        return subprocess.run(
            command, cwd=self.folder, env=environment | variables, capture_output=True, text=True, check=False
        )

    def refusal(self, **variables: str) -> str:
        """The only line of errors, apart from make's own."""
        ended = self.run("make", ".venv/installed", **variables)
        assert ended.returncode
        assert not (self.folder / "compiled").exists()
        [sentence] = [line for line in ended.stderr.splitlines() if not line.startswith("make: ***")]
        return sentence


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


@pytest.mark.slow
def test_a_dependency_without_a_wheel_is_built_in_isolation(project: Project) -> None:
    packages = project.create_environment()
    project.offer_source(SAMPLE_BACKEND)
    ended = project.run("make", ".venv/installed")
    assert ended.returncode == 0, ended.stderr
    assert (packages / "built.txt").read_text() == "the installed compiler, 0"
    assert not (packages / "its_tool.py").exists()
    assert (project.folder / "compiled").exists()


@pytest.mark.slow
def test_without_a_compiler_a_dependency_is_built_with_ziglang(project: Project) -> None:
    packages = project.create_environment()
    project.offer_source(SAMPLE_BACKEND)
    version = runpy.run_path(str(ROOT / "tools/build/compiler.py"))["ZIG"].partition("==")[2]
    files = {"ziglang/__init__.py": "", "ziglang/zig": "#!/bin/sh\necho zig $1"}
    project.offer_wheel("ziglang", files, version)
    ended = project.run("make", ".venv/installed", CC="no-such-compiler")
    assert ended.returncode == 0, ended.stderr
    assert (packages / "built.txt").read_text() == "zig cc, 0"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "constraint", "reason", "logged"),
    [
        pytest.param(FAILING_COMPILATION, "", NO_BUILD, "the details", id="compilation"),
        pytest.param(FAILING_SETUP, "", NO_BUILD, "the details", id="setup"),
        pytest.param("", "", f"pip cannot find or download sample>=1 for {PYTHON}", "ERROR", id="missing"),
        pytest.param("", "sample==2", f"no allowed version of sample>=1 can be installed for {PYTHON}",
                     "ResolutionImpossible", id="pinned"),
    ],
)  # fmt: skip
def test_a_dependency_that_cannot_be_installed_is_named(
    project: Project, backend: str, constraint: str, reason: str, logged: str
) -> None:
    project.create_environment()
    if backend:
        project.offer_source(backend)
    (project.folder / "constraints.txt").write_text(constraint)
    log = project.folder / ".venv/pip.log"
    assert project.refusal() == f"error: {reason} (pip's output is in {log})"
    assert logged in log.read_text()


@pytest.mark.slow
def test_an_index_that_does_not_answer_is_not_blamed_on_a_version(
    project: Project, free_port: Callable[[], int]
) -> None:
    project.create_environment()
    (project.folder / "constraints.txt").write_text("sample==2")
    index = {"PIP_NO_INDEX": "0", "PIP_INDEX_URL": f"http://127.0.0.1:{free_port()}/", "PIP_RETRIES": "1"}
    assert project.refusal(**index).startswith("error: pip cannot reach the package index (")


@pytest.mark.parametrize(
    ("disguise", "reason"),
    [
        ("sys.version_info = (3, 13, 0)", "is too old for Shoal"),
        ("platform.python_implementation = lambda: 'PyPy'", "Shoal cannot run on PyPy"),
        ("sysconfig.get_config_vars()['Py_GIL_DISABLED'] = 1", "this Python is a free-threaded build"),
    ],
    ids=["old", "pypy", "free-threaded"],
)
def test_make_and_pip_refuse_an_unsuitable_python(project: Project, disguise: str, reason: str) -> None:
    (project.folder / "sitecustomize.py").write_text(f"import platform, sys, sysconfig\n{disguise}")
    sentence = project.refusal(PYTHONPATH=".")
    assert f"{reason}; use CPython 3.14 or 3.15 " in sentence
    assert not (project.folder / ".venv").exists(), "the next attempt would keep its Python"
    ended = project.run(sys.executable, ROOT / "setup.py", "--version", PYTHONPATH=".")
    assert (ended.returncode, ended.stderr.strip()) == (1, sentence)


def test_make_names_a_missing_python(project: Project) -> None:
    assert project.refusal(PYTHON="no-python").startswith("error: no-python is missing or too old; ")


def test_the_metadata_names_the_tested_pythons() -> None:
    minors = [str(minor) for minor in range(INTERPRETER["OLDEST"][1], INTERPRETER["NEWEST_TESTED"][1] + 1)]
    classified = [line.partition(":: Python :: 3.")[2] for line in STATED["project"]["classifiers"]]
    assert list(filter(None, classified)) == minors
    assert STATED["project"]["requires-python"] == f">=3.{minors[0]}"
    assert STATED["tool"]["cibuildwheel"]["build"] == f"cp3{{{','.join(minors)}}}-manylinux_*"


def test_no_dependency_may_be_older_than_the_tested_version() -> None:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    tested = dict(line.split("==") for line in lines if not line.startswith("#"))
    tested["python-dateutil"] = "2.9.0.post0"  # which test_installation.py runs beside Celery
    lowest = dict(need.partition(",")[0].split(">=") for need in STATED["project"]["dependencies"])
    assert lowest == {name: tested[name] for name in lowest}
