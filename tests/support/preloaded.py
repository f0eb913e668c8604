"""Small C libraries that a test preloads into a node, to stand in for another kernel or a failing one."""

from __future__ import annotations

import subprocess
from pathlib import Path

from programs import program


def preloaded(source: str, directory: Path) -> str:
    """Compiles the library; returns its path, for LD_PRELOAD."""
    library = directory / "preloaded.so"
    command = [program("gcc"), "-shared", "-fPIC", "-D_GNU_SOURCE", "-x", "c", "-", "-o", library, "-ldl"]
    subprocess.run(command, input=source, text=True, check=True)
    return str(library)
