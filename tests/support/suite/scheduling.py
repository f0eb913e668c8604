"""A plugin that divides the tests among the processes of pytest-xdist, by file.

By default every process collects all tests, and takes the next file when it is free. That suits long tests.
With `--fixed-shares` a file's path selects the process, and no other imports or collects it. That suits many
short tests, where collecting all in each process takes longer than waiting for the last process.
"""

import zlib
from pathlib import Path
from typing import Any

import pytest

# Tests of one file share what they have started. Those of these folders count what they compare, or share a
# browser.
TOGETHER = ("tests/compat/", "tests/ctl/dashboard/page/")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fixed-shares", action="store_true", help="collect each file in only one process")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.fixed_shares:
        config.option.maxworkerrestart = "0"  # a new process would have no share


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if collection_path.suffix == ".py" and collection_path.is_relative_to(config.rootpath):
        return _is_of_another(str(collection_path.relative_to(config.rootpath)), config) or None
    return None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Every process collects the files that the command line names."""
    items[:] = [item for item in items if not _is_of_another(item.nodeid, config)]


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Any:
    from xdist.scheduler import EachScheduling, LoadScopeScheduling

    class WhenFree(LoadScopeScheduling):
        def _split_scope(self, nodeid: str) -> str:
            return _group(nodeid)

    class FixedShares(EachScheduling):
        def schedule(self) -> None:
            session = config.pluginmanager.get_plugin("session")
            session.testscollected = sum(map(len, self.node2collection.values()))
            super().schedule()

    return (FixedShares if config.option.fixed_shares else WhenFree)(config, log)


def _group(test: str) -> str:
    return next(filter(test.startswith, TOGETHER), test.partition("::")[0])


def _is_of_another(test: str, config: pytest.Config) -> bool:
    worker = getattr(config, "workerinput", None)
    if not worker or not config.option.fixed_shares:
        return False
    return worker["workerid"] != f"gw{zlib.crc32(_group(test).encode()) % worker['workercount']}"
