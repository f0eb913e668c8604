"""A plugin that puts each test into one suite, and selects suites with `--suite`. tests/README.md has them.

A test that is marked `slow` is in that suite. For any other, the closest mark decides: that of its function,
then its class, then its file. Without a mark its folder decides, and outside of `FOLDERS` it is quick.
"""

import os
from pathlib import Path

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
    return _suite_of_folder(item.nodeid)


def _suite_of_folder(path: str) -> str:
    return next((suite for folder, suite in FOLDERS.items() if path.startswith(folder)), "quick")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", action="append", choices=SUITES, help="run only this suite; may be repeated")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leaves out the files without a test of the suites, since every process would import them.

    A file must therefore spell out its marks. Only `slow` may come from a helper or a fixture.
    """
    suites = config.option.suite
    if not suites or "slow" in suites or not collection_path.match("test_*.py"):
        return None
    if _suite_of_folder(os.path.relpath(collection_path, config.rootpath)) in suites:
        return None
    source = collection_path.read_text(encoding="utf-8")
    return not any(f"mark.{suite}" in source for suite in suites) or None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if suites := config.option.suite:
        items[:] = [item for item in items if suite_of(item) in suites]
