"""Exits the process without Python's own cleanup.

At exit, Python scans all objects for garbage and frees each one, which writes to pages still shared after a
fork. That takes ten times as long as the rest of the exit, and nothing needs it.
"""

import atexit
import os
import sys
import threading
from collections.abc import Callable
from typing import NoReturn


def run_to_the_end(program: Callable[[], object]) -> NoReturn:
    """Runs a program that may end with `sys.exit`, then exits the process.

    Runs the `atexit` handlers and flushes printed output. Python handles an exit that carries more than a
    status or has to wait for threads.
    """
    status = 0
    try:
        program()
    except SystemExit as end:
        if not isinstance(end.code, int | None):
            raise
        status = end.code or 0
    if any(not thread.daemon for thread in threading.enumerate() if thread is not threading.main_thread()):
        sys.exit(status)
    atexit._run_exitfuncs()
    try:
        for stream in (sys.stdout, sys.stderr):
            if stream is not None:
                stream.flush()
    except OSError:
        sys.exit(status)  # Python flushes again and reports the error
    os._exit(status)
