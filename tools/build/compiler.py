"""Finds a C compiler and Python's headers. Where there is no compiler, `ziglang` from PyPI is one."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path

ZIG = "ziglang==0.16.0"
IS_FOR_MACOS = sysconfig.get_platform().startswith("macosx")
# On macOS the linker must be told that Python's own functions are found at the import.
ZIG_LINK_FLAGS = " -shared -undefined dynamic_lookup" if IS_FOR_MACOS else " -shared"
CORES = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1


def _command() -> str:
    return shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")[0]


def missing_compiler() -> list[str]:
    """Returns the package to install, or nothing where there is a compiler."""
    return [] if shutil.which(_command()) else [ZIG]


def choose_compiler() -> None:
    """Falls back on `ziglang`, which backend.py and `make up` install where there is no compiler."""
    if not missing_compiler():
        return
    ziglang = find_spec("ziglang")
    if ziglang is None:
        sys.exit(
            f"error: there is no C compiler ({_command()}): install one "
            "(on Debian: apt-get install gcc libc6-dev), or ziglang from PyPI"
        )
    # Not `python -m ziglang`: the isolated build of a dependency cannot import it.
    os.environ["CC"] = shlex.join([str(Path(str(ziglang.origin)).with_name("zig")), "cc"])
    os.environ["LDSHARED"] = os.environ["CC"] + ZIG_LINK_FLAGS


def python_headers() -> list[str]:
    """Returns the folders into which the script `headers` has unpacked them; none if they are installed."""
    if Path(sysconfig.get_path("include"), "Python.h").exists():
        return []
    unpacked = Path(sys.prefix, "headers", "usr", "include")
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    if not (unpacked / version / "Python.h").exists():
        sys.exit("error: Python's headers are missing (Python.h): on Debian, apt-get install python3-dev")
    return [str(unpacked / version), str(unpacked)]


def build_environment() -> dict[str, str]:
    """Returns the variables with which a build in another process uses the same compiler and headers."""
    choose_compiler()
    environment = dict(os.environ)
    if folders := python_headers():
        flags = shlex.join(f"-I{folder}" for folder in folders)
        environment["CPPFLAGS"] = f"{environment.get('CPPFLAGS', '')} {flags}"
    return environment
