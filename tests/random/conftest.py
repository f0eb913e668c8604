"""Servers for a test, and a count of the random commands sent, which is printed at the end of the run."""

from collections.abc import Callable, Iterator

import pytest

from random_commands.nodes import Servers

_PROPERTY = "random commands"


@pytest.fixture
def servers() -> Iterator[Servers]:
    with Servers() as servers:
        yield servers


@pytest.fixture
def report_count(record_property: Callable[[str, object], None]) -> Iterator[Callable[[int], None]]:
    """Adds to the number of commands that this test has sent."""
    counts: list[int] = []
    yield counts.append
    record_property(_PROPERTY, sum(counts))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    teardowns = terminalreporter.stats.get("", [])
    total = sum(value for each in teardowns for name, value in each.user_properties if name == _PROPERTY)
    if total:
        terminalreporter.write_line(f"{total:,} random commands sent")
