"""A plugin that fails a test when a node had an internal error during it.

A node survives a bug in serving a client, so a test might not notice one. Every node therefore appends its
reports to a file that the environment names, whether it runs in this process, as a fork, as a command, or
under ctl. A test that gives a node an environment of its own passes `reporting()` on. Tests that inject bugs
are marked `internal_errors`.
"""

import os
import tempfile
from collections.abc import Generator
from pathlib import Path

import pytest

VARIABLE = "SHOAL_ERROR_REPORTS"


def reporting() -> dict[str, str]:
    """The part of the environment that makes a node report to this test run."""
    return {VARIABLE: os.environ[VARIABLE]}


class InternalErrorCheck:
    """One for each process that runs tests."""

    def __init__(self) -> None:
        descriptor, name = tempfile.mkstemp(prefix="shoal-errors-")
        os.fchmod(descriptor, 0o622)  # some tests run nodes as another user
        self._file = os.fdopen(descriptor, "rb", buffering=0)
        self._path = Path(name)
        os.environ[VARIABLE] = name

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        errors = self._file.read().decode(errors="replace")
        if errors and not item.get_closest_marker("internal_errors"):
            if report.failed:
                report.sections.append(("Internal errors of nodes", errors))
            else:
                report.outcome, report.longrepr = "failed", f"A node had an internal error:\n{errors}"
        return report

    def pytest_unconfigure(self) -> None:
        self._file.close()
        self._path.unlink()
