"""The sanitizers end a process only for a fault of the program."""

import subprocess
from pathlib import Path

import pytest

from sanitized import ROOT, Sanitized

# A thread gets a module's thread-local variables from malloc at their first use. This frees a block
# 16 bytes into a page for them, behind bytes that would be an absurd size.
FIRST_USE = """
from ctypes import *
from threading import Thread
from node.base.unit_time import thaw_time

libc = CDLL(None)
libc.malloc.restype, libc.free.argtypes = c_void_p, [c_void_p]

def use():
    blocks = [libc.malloc(16) for _ in range(2048)]
    for block in blocks:
        (c_uint64 * 2).from_address(block)[:] = block, 3 << 32
    libc.free(next(block for block in blocks if block % 4096 == 16 and block - 16 in blocks))
    thaw_time()
    print("alive")

Thread(target=use).start()
"""


@pytest.mark.slow
def test_thread_local_variables_may_lie_anywhere(tmp_path: Path) -> None:
    sanitized = Sanitized(tmp_path, "thread", ["node.base.unit_time"], allocator="pages")
    output = subprocess.check_output([sanitized.python, "-c", FIRST_USE], cwd=ROOT)
    assert (output, sanitized.reports()) == (b"alive\n", "")
