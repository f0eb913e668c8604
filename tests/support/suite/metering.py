"""The plugin of `make costs`: measures test files, and replaces the costs of those that pass.

Without arguments, it takes the files that have changed since they were measured.

Nodes are forks of another process, or daemons, so the times of a process's children would miss them. A
counter of Linux's perf events is inherited by every descendant.
"""

import ctypes
import os
import platform
import struct
import time
from collections import Counter, defaultdict
from collections.abc import Generator, Iterable
from pathlib import Path
from typing import Any, TypedDict

import pytest

from suite import costs

WAITING_SHARE = 0.1
"""A test that mostly waits still occupies a process. It costs at least this share of its duration."""

_COMPLETE = (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.NO_TESTS_COLLECTED)
_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_SOFTWARE, _TASK_CLOCK, _CLOSE_ON_EXEC = 1, 1, 8
_INHERIT, _UNPRIVILEGED = 1 << 1, 3 << 5  # the task clock counts the kernel's time all the same


class Measured(TypedDict):
    test: str
    own_s: float
    shared_s: dict[str, float]
    """Its fixtures, with the cost of those that were set up for several tests."""
    slow: bool
    quick: bool


class CpuClock:
    """Counts for this thread, and for all threads and processes that descend from it from now on."""

    def __init__(self) -> None:
        event = struct.pack("II4QQ80x", _SOFTWARE, 128, _TASK_CLOCK, 0, 0, 0, _INHERIT | _UNPRIVILEGED)
        call = ctypes.CDLL(None, use_errno=True).syscall
        self._counter = call(_PERF_EVENT_OPEN[platform.machine()], event, 0, -1, -1, _CLOSE_ON_EXEC)
        if self._counter < 0:
            reason = os.strerror(ctypes.get_errno())
            raise pytest.UsageError(f"Cannot count CPU time: {reason}; see kernel.perf_event_paranoid")

    def read_s(self) -> float:
        return struct.unpack("Q", os.read(self._counter, 8))[0] / 1e9


class Meter:
    """Measures in the process that runs a test, and collects in the one that reports."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._table = costs.read(root)
        self._failed_files: set[str] = set()
        self._clock = CpuClock()
        self._shared_s: dict[str, float] = {}
        self._began = (0.0, 0.0)
        self._measured: list[Measured] = []

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        known = self._table.get(os.path.relpath(collection_path, self._root))
        if config.option.file_or_dir or not known:
            return None
        return known.checksum == costs.checksum_of(collection_path) or None

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Function) -> None:
        self._shared_s = dict.fromkeys(item.fixturenames, 0.0)
        self._began = (self._clock.read_s(), time.monotonic())

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any]) -> Generator[None, Any, Any]:
        began_s = self._own_s()
        value = yield
        if fixturedef.scope != "function":
            self._shared_s[fixturedef.argname] = self._own_s() - began_s
        return value

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
        if call.when == "teardown":
            measured = Measured(
                test=item.nodeid,
                own_s=max(self._own_s(), (time.monotonic() - self._began[1]) * WAITING_SHARE),
                shared_s=self._shared_s,
                slow=bool(item.get_closest_marker("slow")),
                quick=bool(item.get_closest_marker("quick")),
            )
            item.user_properties.append(("cost", measured))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._measured += (value for name, value in report.user_properties if name == "cost")
        if report.failed:
            self._failed_files.add(report.nodeid.partition("::")[0])

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        if hasattr(session.config, "workerinput") or exitstatus not in _COMPLETE:
            return
        for path, file in by_file(self._measured).items():
            if path not in self._failed_files:
                file.checksum = costs.checksum_of(self._root / path)
                self._table[path] = file
        costs.write(self._root, self._table)
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def _own_s(self) -> float:
        return self._clock.read_s() - self._began[0] - sum(self._shared_s.values())


def by_file(measured: Iterable[Measured]) -> dict[str, costs.FileCosts]:
    """The tests of a file that use a fixture divide its cost among them."""
    files: defaultdict[str, list[Measured]] = defaultdict(list)
    for each in measured:
        files[each["test"].partition("::")[0]].append(each)
    table = {}
    for path, tests in files.items():
        users = Counter(name for each in tests for name in each["shared_s"])
        part_s = {name: sum(each["shared_s"].get(name, 0) for each in tests) / users[name] for name in users}
        table[path] = costs.FileCosts()
        for each in tests:
            cost_s = each["own_s"] + sum(part_s[name] for name in each["shared_s"])
            table[path].add(each["test"].partition("::")[2], cost_s, slow=each["slow"], quick=each["quick"])
    return table


def pytest_configure(config: pytest.Config) -> None:
    options = config.option
    if options.keyword or options.markexpr or options.maxfail or "::" in "".join(options.file_or_dir):
        raise pytest.UsageError("Costs are measured for whole files")
    config.pluginmanager.register(Meter(config.rootpath))
