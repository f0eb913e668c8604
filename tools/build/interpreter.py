"""Stops a build on a Python that cannot run Shoal, with one sentence.

The Makefile runs this file before it creates an environment, so its syntax must suit Python 3.6.
"""

import platform
import subprocess
import sys
import sysconfig
from pathlib import Path
from tempfile import TemporaryDirectory

OLDEST = (3, 14)
NEWEST_TESTED = (3, 15)
# Classes, generators and tracebacks use most of the interpreter's private parts.
PROBE = """
cdef class Probe:
    def numbers(self):
        try:
            raise KeyError
        except KeyError:
            yield 1

assert list(Probe().numbers()) == [1]
"""


def _refuse(reason: str) -> None:
    versions = "{}.{} or {}.{}".format(*OLDEST, *NEWEST_TESTED)
    sys.exit(f"error: {reason}; use CPython {versions} (make clean; make up PYTHON=/path/to/python3)")


def check_python() -> None:
    if platform.python_implementation() != "CPython":
        _refuse(f"Shoal cannot run on {platform.python_implementation()}")
    if sys.version_info < OLDEST:
        _refuse(f"Python {platform.python_version()} is too old for Shoal")
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        _refuse("Shoal needs the GIL, and this Python is a free-threaded build")


def check_cython(environment: "dict[str, str]") -> None:
    """Accepts a Python that is newer than the tested ones if Cython can build a module that runs on it."""
    if sys.version_info[:2] <= NEWEST_TESTED:
        return
    from importlib.metadata import version  # Python 3.6 lacks it

    with TemporaryDirectory() as folder:
        Path(folder, "probe.pyx").write_text(PROBE)
        for args in (["-m", "Cython.Build.Cythonize", "--inplace", "probe.pyx"], ["-c", "import probe"]):
            ended = subprocess.run([sys.executable, *args], cwd=folder, env=environment, capture_output=True)
            if ended.returncode:
                _refuse(f"Python {platform.python_version()} is too new for Cython {version('cython')}")


if __name__ == "__main__":
    check_python()
