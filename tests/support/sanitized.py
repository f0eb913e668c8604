"""The compiled data plane built with one of gcc's sanitizers, which report what C allows and nobody means.

sanitized = Sanitized(tmp_path, "thread", ["io_threads", "plane"])
process = sanitized.start_node(["--port", "10000"], output=log.fileno(), directory=tmp_path)
...
assert sanitized.reports() == ""
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Literal

import pytest

from programs import program

ROOT = Path(__file__).parents[2]
COMPILED = Path("node/compiled")

LIBRARIES = {"thread": "libtsan.so", "address": "libasan.so"}
OPTIONS = {
    "thread": ("TSAN_OPTIONS", "report_signal_unsafe=0 exitcode=0"),
    # Python frees little at its end, and a node means to try more memory than there is.
    "address": ("ASAN_OPTIONS", "detect_leaks=0 allocator_may_return_null=1"),
}


class Sanitized:
    """The packages in `directory`, with some modules compiled anew.

    `thread` finds memory that two threads use at once, `address` what is read or written outside of its
    bounds or after it was freed.
    """

    def __init__(
        self, directory: Path, sanitizer: Literal["thread", "address"], modules: Iterable[str]
    ) -> None:
        self._packages = directory / "packages"
        self._sanitizer = sanitizer
        self._library = _output(program("gcc"), f"-print-file-name={LIBRARIES[sanitizer]}")
        if not os.path.isabs(self._library):
            pytest.skip(f"gcc's {sanitizer} sanitizer is not there")
        for package in ("node", "gossip"):
            ignored = shutil.ignore_patterns("__pycache__")
            shutil.copytree(ROOT / package, self._packages / package, ignore=ignored)
        for name in modules:
            self._compile(name)

    def _compile(self, name: str) -> None:
        source = self._packages / COMPILED / f"{name}.c"
        library = self._packages / COMPILED / (name + sysconfig.get_config_var("EXT_SUFFIX"))
        _output(sys.executable, "-m", "cython", str(COMPILED / f"{name}.pyx"), "-o", str(source))
        flags = ["-shared", "-fPIC", "-O1", "-g", "-w", f"-fsanitize={self._sanitizer}"]
        _output(program("gcc"), *flags, "-I", sysconfig.get_path("include"), str(source), "-o", str(library))

    def start_node(self, words: Sequence[str], *, output: int, directory: Path) -> subprocess.Popen[bytes]:
        return self.start("-m", "node", *words, stdout=output, stderr=output, cwd=directory)

    def start(self, *words: str, **how: Any) -> subprocess.Popen[bytes]:
        """Runs Python with these words. The sanitizers need addresses that are not random."""
        variable, options = OPTIONS[self._sanitizer]
        environment = {
            **os.environ,
            "PYTHONPATH": str(self._packages),
            "PYTHONMALLOC": "malloc",  # each piece of memory for itself, so that it has bounds
            "LD_PRELOAD": self._library,
            variable: f"log_path={self._packages / 'report'} {options}",
        }
        command = [program("setarch"), "--addr-no-randomize", sys.executable, "-P", *words]
        return subprocess.Popen(command, env=environment, **how)

    def reports(self) -> str:
        return "\n".join(path.read_text() for path in self._packages.glob("report*"))


def _output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout.strip()
