"""The lock assertions are live in sanitized builds, so that a green `make sanitize` means something."""

import signal
import subprocess
from pathlib import Path
from typing import Literal

import pytest

from sanitized import ROOT, Sanitized

pytestmark = pytest.mark.slow

MODULES = ["node.base.timetable", "node.engine.keyspace.slots"]

# Makes the process worker 1 among running workers. It holds slot 1, and worker 2 holds slot 2.
PROLOGUE = """
from ctypes import *
from node.base import parallel, timetable
from node.engine.keyspace import slots

def address(module, name):
    capsule = py_object(module.__pyx_capi__[name])
    pythonapi.PyCapsule_GetName.restype, pythonapi.PyCapsule_GetPointer.restype = c_char_p, c_void_p
    return pythonapi.PyCapsule_GetPointer(capsule, pythonapi.PyCapsule_GetName(capsule))

timers, tables = timetable.Timetable(), slots.Slots()
PYFUNCTYPE(None, c_int)(address(parallel, "become_worker"))(1)
memmove(address(slots, "slot_owners"), bytes([0, 1, 2]), 3)
c_int.from_address(address(parallel, "is_parallel")).value = True

tables[1]
parallel.with_node_lock(timers.at, 1, print)
print("passed with the locks", flush=True)
"""


@pytest.mark.parametrize("sanitizer", ["address", "thread"])
@pytest.mark.parametrize(("code", "lock"), [("tables[2]", "slot"), ("timers.at(1, print)", "node")])
def test_a_missing_lock_is_reported(
    tmp_path: Path, sanitizer: Literal["address", "thread"], code: str, lock: str
) -> None:
    sanitized = Sanitized(tmp_path, sanitizer, MODULES)
    ended = subprocess.run(
        [sanitized.python, "-c", PROLOGUE + code], cwd=ROOT, stdout=subprocess.PIPE, check=False
    )
    assert (ended.stdout, ended.returncode) == (b"passed with the locks\n", -signal.SIGABRT)
    assert f"Lock assertion failed: the thread does not hold the {lock}'s lock" in sanitized.reports()
