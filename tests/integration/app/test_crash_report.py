"""A node that crashes says where in its log, and dies by the signal."""

import ctypes
import os
import re
import resource
import signal
from pathlib import Path

import hiredis
import psutil
import pytest

from node.base.platform import IS_LINUX
from node.base.version import SHOAL_VERSION
from waiting import wait_until

DEBUG = ("--enable-debug-command", "yes")
SHOWN = ("--hide-user-data-from-log", "no")
END = "=== CRASH REPORT ENDS ==="
ENDLESS = "redis.log(redis.LOG_WARNING, 'looping') while true do end"
RECURSIVE = (
    "local filler = ('x'):rep(8000) "
    "local function again(letter) return letter == 'a' and filler or string.gsub('ab', '.', again) end "
    "again()"
)
"""Each level fills a buffer of 8 KB on the C stack, since an untouched one could span the guard page.

It takes few steps: a long script calls into Python, and 3.14 aborts near the end of the stack.
"""

MODULE = '''
import ctypes, os, resource, sys, threading, trio
from lupa import lua51
from node.engine.core import records
from node.modules.api import OK, command

threading.stack_size(1 << 19)

@command(b"OVERFLOW", arity=1, group="module", since="1.0.0")
def overflow(call, argv):
    """Recurses in C, on a stack that may not grow."""
    nested = []
    for _ in range(100_000):
        nested = [nested]
    sys.setrecursionlimit(1_000_000)
    resource.setrlimit(resource.RLIMIT_STACK, (4096, 4096))
    repr(nested)

@command(b"OVERFLOWPOOL", arity=2, group="module", since="1.0.0")
def overflow_pool(call, argv):
    """Runs Lua in one of the threads that sync files. Newer Pythons stop their own recursion in time."""
    trio.lowlevel.start_thread_soon(lambda: lua51.LuaRuntime().execute(argv[1]), print)
    threading.Event().wait()

@command(b"NULLRECORD", arity=1, group="module", since="1.0.0")
def null_record(call, argv):
    """Has the engine read a record at address 0."""
    capsule, api = ctypes.py_object(records.__pyx_capi__["record_bytes"]), ctypes.pythonapi
    api.PyCapsule_GetName.restype, api.PyCapsule_GetPointer.restype = ctypes.c_char_p, ctypes.c_void_p
    function = api.PyCapsule_GetPointer(capsule, api.PyCapsule_GetName(capsule))
    ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_void_p)(function)(None)

@command(b"ABORTON", arity=2, group="module", since="1.0.0")
def abort_on(call, argv):
    """Aborts at the next call of a function in this file of node."""
    def trace(frame, *_):
        if frame.f_code.co_filename.endswith(f"node/{argv[1].decode()}.py"):
            os.abort()
    sys.settrace(trace)
    return OK
'''


@pytest.fixture
def node_with(ready_node, tmp_path):
    """Starts a node that has the commands of MODULE and DEBUG, and leaves no core file."""
    module = tmp_path / "crashing.py"
    module.write_text(MODULE)

    def start(*arguments):
        node = ready_node(*DEBUG, "--loadmodule", str(module), *arguments)
        resource.prlimit(node.process.pid, resource.RLIMIT_CORE, (0, 0))
        return node

    return start


def crashed_by(node, *request, number=signal.SIGSEGV):
    with pytest.raises(EOFError):
        node.connect().call(*request)
    assert node.exit_status() == -number
    return node.logged()


def section(report, title):
    return report.partition(f"\n{title}:\n")[2].partition("\n\n")[0]


def in_endless_script(node, *arguments):
    client = node.connect()
    digest = client.call("SCRIPT", "LOAD", ENDLESS)
    assert client.call("PING") == b"PONG"
    client.send(hiredis.pack_command(("EVALSHA", digest, 0, *arguments)))
    node.wait_for_log("looping")
    return digest.decode()


def test_the_report_has_signal_version_command_and_stacks(node_with):
    node = node_with()
    report = crashed_by(node, "DEBUG", "SEGFAULT")
    assert f"Version: Shoal {SHOAL_VERSION}, Python 3." in report
    assert f"Process: {node.process.pid}, main thread" in report
    assert re.search(r"^Signal: SIGSEGV, code \d+, fault address 0x[0-9a-f]{4,}$", report, re.MULTILINE)
    assert section(report, "Commands being run") == "  DEBUG (arguments not shown: 1)"
    assert re.search(r'debug\.py", line \d+ in _segfault', report)
    assert "/crash." in section(report, "C stack")
    assert report.endswith(END + "\n")


@pytest.mark.linux
def test_the_c_stack_begins_where_the_fault_is(node_with):
    report = crashed_by(node_with(), "DEBUG", "SEGFAULT")
    assert re.match(r"  \S*segfault\S* in \S*/crash\.\S*so\+0x", section(report, "C stack"))


@pytest.mark.linux
def test_the_c_stack_names_the_function_of_the_engine(node_with):
    report = crashed_by(node_with(), "NULLRECORD")
    assert "fault address 0x0\n" in report
    assert re.match(r"  __pyx_f_\w+engine_4core_7records_", section(report, "C stack"))


@pytest.mark.parametrize("name", ["SIGSEGV", "SIGBUS", "SIGFPE", "SIGILL", "SIGABRT"])
def test_each_fatal_signal_is_reported_and_ends_the_node(node_with, name):
    node = node_with()
    node.process.send_signal(signal.Signals[name])
    assert node.exit_status() == -signal.Signals[name]
    assert f"Signal: {name}, sent by process {os.getpid()}\n\nCommands being run:\n\nPython" in node.logged()
    assert END in node.logged()


def test_a_stack_overflow_is_reported(node_with):
    report = crashed_by(node_with(), "OVERFLOW")
    assert section(report, "Commands being run") == "  OVERFLOW"
    assert " in overflow\n" in report
    assert END in report


@pytest.mark.parametrize(
    "line", [("EVAL", RECURSIVE, 1, "key"), ("OVERFLOWPOOL", RECURSIVE)], ids=["worker", "pool"]
)
def test_a_stack_overflow_in_another_thread_is_reported(node_with, line):
    node = node_with("--worker-threads", "2")
    node.connect().call("SCRIPT", "LOAD", RECURSIVE)
    client = node.connect()
    with pytest.raises(EOFError):  # a busy main thread stands in for the workers, and has enough stack
        wait_until(lambda: "stack overflow" not in str(client.call(*line)), "another thread runs it")
    assert node.exit_status() == -signal.SIGSEGV
    report = node.logged()
    assert f"Process: {node.process.pid}, thread " in report
    assert END in report


def test_arguments_are_hidden_by_default(node_with):
    node = node_with()
    in_endless_script(node, "private")
    node.process.send_signal(signal.SIGSEGV)
    node.exit_status()
    assert section(node.logged(), "Commands being run") == "  EVALSHA (arguments not shown: 3)"
    assert "private" not in node.logged()


def test_arguments_are_escaped_and_cut_when_they_may_be_shown(node_with):
    node = node_with()
    node.connect().call("CONFIG", "SET", "hide-user-data-from-log", "no")
    digest = in_endless_script(node, b'a"\n\xff', "x" * 1000, *["y"] * 30)
    node.process.send_signal(signal.SIGSEGV)
    node.exit_status()
    shown = rf'"{digest}" "0" "a\"\n\xff" "{"x" * 128}"... (1000 bytes)' + ' "y"' * 27
    assert section(node.logged(), "Commands being run") == f"  EVALSHA {shown} (arguments not shown: 3)"


@pytest.mark.parametrize(
    ("file", "request_", "line"),
    [
        ("commands/config", ("CONFIG", "GET", "port"), 'CONFIG|GET "port"'),
        (
            "commands/config",
            ("CONFIG", "SET", "requirepass", "hunter2"),
            "CONFIG|SET (arguments not shown: 2)",
        ),
        ("commands/acl", ("ACL", "SETUSER", "bob", ">hunter2"), "ACL|SETUSER (arguments not shown: 2)"),
        ("acl/service", ("AUTH", "bob", "hunter2"), "AUTH (arguments not shown: 2)"),
    ],
)
def test_passwords_are_never_shown(node_with, file, request_, line):
    node = node_with("--worker-threads", "1", *SHOWN)  # ABORTON traces one thread
    assert node.connect().call("ABORTON", file) == b"OK"
    report = crashed_by(node, *request_, number=signal.SIGABRT)
    assert section(report, "Commands being run") == f"  {line}"
    assert "hunter2" not in report


def test_a_transaction_shows_exec_and_its_current_command(node_with):
    node = node_with(*SHOWN)
    node.connect().lines(b"MULTI\r\nSET a 1\r\nDEBUG SEGFAULT\r\nEXEC\r\n")
    node.exit_status()
    assert section(node.logged(), "Commands being run") == '  EXEC\n  DEBUG "SEGFAULT"'


@pytest.mark.linux  # it lowers a running node's limit on open files below what poll(2) needs
def test_it_goes_to_the_log_file_after_a_rotation_and_without_a_free_descriptor(starter, tmp_path):
    log = tmp_path / "node.log"
    node = starter.start(*DEBUG, "--logfile", str(log))
    client = node.connect_when_up()
    wait_until(lambda: client.call("PING") == b"PONG")
    log.rename(tmp_path / "node.log.1")
    resource.prlimit(node.process.pid, resource.RLIMIT_CORE, (0, 0))
    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, 3))
    client.lines(b"DEBUG SEGFAULT\r\n")
    assert node.exit_status() == -signal.SIGSEGV
    assert " in _segfault\n" in log.read_text()
    assert END in log.read_text()
    assert "CRASH" not in node.logged()


def test_crash_log_enabled_turns_it_off(node_with):
    assert "CRASH" not in crashed_by(node_with("--crash-log-enabled", "no"), "DEBUG", "SEGFAULT")
    node = node_with()
    node.connect().call("CONFIG", "SET", "crash-log-enabled", "no")
    assert "CRASH" not in crashed_by(node, "DEBUG", "SEGFAULT")


def test_a_crash_in_a_worker_thread_is_reported(node_with):
    node = node_with("--worker-threads", "2")
    pid = node.process.pid

    def workers():
        """They alone block SIGTERM, and all but the fatal signals once they run."""
        for task in Path(f"/proc/{pid}/task").iterdir():
            blocked = int(re.search(r"SigBlk:\s*(\w+)", (task / "status").read_text())[1], 16)
            if blocked >> signal.SIGTERM - 1 & 1 and not blocked >> signal.SIGSEGV - 1 & 1:
                yield int(task.name)

    thread = wait_until(lambda: next(workers(), None), "a worker runs", not_yet=OSError)
    assert ctypes.CDLL(None).tgkill(pid, thread, signal.SIGSEGV) == 0
    assert node.exit_status() == -signal.SIGSEGV
    shown = thread if IS_LINUX else r"\d+"  # only Linux has such ids
    assert re.search(rf"Process: {pid}, thread {shown}\n", node.logged())
    assert "/net/worker_loops." in node.logged().partition("C stack")[2]


def test_a_crash_in_a_debugging_session_is_reported_and_the_node_continues(node_with):
    node = node_with()
    client = node.connect()
    client.call("SCRIPT", "DEBUG", "YES")
    client.call("EVAL", "return 1", 0)
    [child] = psutil.Process(node.process.pid).children()
    child.send_signal(signal.SIGSEGV)
    assert f"Process: {child.pid}, main thread" in node.wait_for_log(END)
    assert node.connect().call("PING") == b"PONG"
