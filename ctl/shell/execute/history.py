"""The history file: one command a line, readable only by its owner. Several shells may share it."""

import fcntl
import os
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from ctl.changes.execute.journal.journal import state_directory

VARIABLE = "SHOAL_HISTORY"
LINES_MAX = 1000
LINE_BYTES_MAX = 16 * 1024


def history_path() -> Path | None:
    """None if the user wants no file."""
    chosen = os.environ.get(VARIABLE)
    path = state_directory() / "shell-history" if chosen is None else Path(chosen)
    is_special = os.path.exists(path) and not (path.is_file() or path.is_dir())
    return None if chosen == "" or is_special else path


def load(path: Path) -> list[bytes]:
    """Returns the latest lines, and drops older ones from the file. Raises OSError."""
    with _opened(path) as file:
        file.seek(0)
        lines = deque(file, LINES_MAX)
        if sum(map(len, lines)) < file.tell():
            file.truncate(0)
            file.writelines(lines)
    return [line.rstrip(b"\n") for line in lines]


def append(path: Path, line: bytes) -> None:
    """Raises OSError."""
    if len(line) <= LINE_BYTES_MAX:
        with _opened(path) as file:
            file.write(line + b"\n")


@contextmanager
def _opened(path: Path) -> Iterator[BinaryIO]:
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open(path, "a+b", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        os.fchmod(file.fileno(), 0o600)
        fcntl.flock(file, fcntl.LOCK_EX)
        yield file
