"""A plugin that puts each test into one suite, and selects suites with `--suite`. tests/README.md has them.

A test that is marked `slow` is in that suite. For any other, the closest mark decides: that of its function,
then its class, then its file. Without a mark its folder decides, and outside of `FOLDERS` it is quick.
"""

import pytest

SUITES = ("quick", "guarantee", "costly", "slow")
FOLDERS = {
    "tests/integration/acl/": "guarantee",
    "tests/integration/cluster/": "guarantee",
    "tests/integration/key_migration/": "guarantee",
    "tests/integration/persistence/": "guarantee",
    "tests/integration/proxy/": "guarantee",
    "tests/integration/replication/": "guarantee",
    "tests/integration/sentinel/": "guarantee",
    "tests/integration/shared_settings/": "guarantee",
    "tests/integration/slot_migration/": "guarantee",
    "tests/integration/tls/": "guarantee",
    "tests/integration/": "costly",
    "tests/whole/": "guarantee",
}
"""The first that matches counts."""


def suite_of(item: pytest.Item) -> str:
    marks = [mark.name for mark in item.iter_markers() if mark.name in SUITES]
    if marks:
        return "slow" if "slow" in marks else marks[0]
    return next((suite for folder, suite in FOLDERS.items() if item.nodeid.startswith(folder)), "quick")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", action="append", choices=SUITES, help="run only this suite; may be repeated")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if suites := config.option.suite:
        items[:] = [item for item in items if suite_of(item) in suites]
