"""The sanitizer build catches what it is for, so that a green `make sanitize` means something."""

import re
import signal
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from sanitized import ROOT, Allocator, Sanitized
from waiting import wait_until

pytestmark = pytest.mark.slow

MODULES = ["node.engine.core.memory", "node.engine.core.records"]

# Calls C functions of records.pyx. The record has 4 + 1 + 4 bytes, in a block of 12.
PROLOGUE = """
from ctypes import *
from node.engine.core import records

def call(name, *arguments):
    capsule = py_object(records.__pyx_capi__[name])
    pythonapi.PyCapsule_GetName.restype, pythonapi.PyCapsule_GetPointer.restype = c_char_p, c_void_p
    address = pythonapi.PyCapsule_GetPointer(capsule, pythonapi.PyCapsule_GetName(capsule))
    return PYFUNCTYPE(c_void_p, *[c_void_p] * len(arguments))(address)(*arguments)

record = call("new_record", b"k", 1, 0, b"four", 4, 0, None)
"""
GROW = 'assert call("stretched_record", record, 4, 0, 2) == record'
SHRINK = 'assert call("stretched_record", record, 4, 2, 0) == record'


@pytest.fixture
def reports(tmp_path: Path) -> Callable[..., str]:
    """Runs code that has `record`, in a child of the instrumented Python; any report must end the child."""

    def run(code: str, allocator: Allocator = "malloc") -> str:
        sanitized = Sanitized(tmp_path, "address", MODULES, allocator)
        parent = "import subprocess, sys; print(subprocess.call([sys.executable, '-c', sys.argv[1]]))"
        status = int(subprocess.check_output([sanitized.python, "-c", parent, PROLOGUE + code], cwd=ROOT))
        assert status == (-signal.SIGABRT if sanitized.reports() else 0)
        return sanitized.reports()

    return run


@pytest.mark.parametrize("allocator", ["malloc", "pages"])
def test_all_bytes_of_a_record_may_be_used(reports: Callable[..., str], allocator: Allocator) -> None:
    assert reports(f"memset(record + 4, 0, 5); {GROW}; memset(record + 4, 0, 7)", allocator) == ""


@pytest.mark.parametrize(
    "code",
    [
        "memset(record + 9, 0, 1)",
        f"{GROW}; memset(record + 11, 0, 1)",
        f"{GROW}; {SHRINK}; memset(record + 9, 0, 1)",
    ],
    ids=["new", "grown in place", "shrunk in place"],
)
def test_an_overrun_by_one_byte_is_caught(reports: Callable[..., str], code: str) -> None:
    assert "WRITE of size 1" in reports(code)


def test_the_engine_is_caught_reading_a_freed_record(reports: Callable[..., str]) -> None:
    report = reports('call("free_record", record); call("record_bytes", record)')
    assert "heap-use-after-free" in report
    assert "record_bytes" in report


def test_undefined_behaviour_is_caught(reports: Callable[..., str]) -> None:
    assert "runtime error: load of null pointer" in reports('call("record_bytes", None)')


def test_a_crash_gets_both_the_nodes_report_and_the_sanitizers(
    tmp_path: Path, free_port: Callable[[], int]
) -> None:
    sanitized = Sanitized(tmp_path, "address", [*MODULES, "node.base.crash"])
    port, log = free_port(), tmp_path / "log"
    with log.open("wb") as output:
        arguments = ["--port", str(port), "--bind", "127.0.0.1", "--enable-debug-command", "yes"]
        node = sanitized.start_node(arguments, output=output.fileno(), directory=tmp_path)
    try:
        wait_until(lambda: "Ready to accept connections" in log.read_text())
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(b"DEBUG SEGFAULT\r\n")
            node.wait(60)
    finally:
        node.kill()
        node.wait()
    assert log.read_text().count("CRASH REPORT ENDS") == 1
    assert re.search(r"AddressSanitizer: SEGV .*#0 \S+ in crash_segfault", sanitized.reports(), re.DOTALL)
