"""A plugin that marks tests as `extended` and `threaded`, and selects a share of the costly ones.

The N shares of `--share K/N` are disjoint, and together they have every test. Cheap tests, and all tests of
`--changed` files, are in each of them.
"""

import zlib
from collections.abc import Generator, Iterator
from dataclasses import dataclass

import pytest

from suite import costs

WORKER_THREADS = "SHOAL_WORKER_THREADS"
_THREADED = ("tests/integration/", "tests/random/test_copies.py", "tests/random/test_replies.py")
# Sentinels have no workers, and some tests choose their own number. Start-up, file formats and the cluster
# bus are the main thread's work.
_UNTHREADED = tuple(
    f"tests/integration/{name}"
    for name in (
        "sentinel/",
        "cluster/test_copies.py",
        "persistence/test_crash_rdb.py",
        "replication/test_empty_primary.py",
        "persistence/test_files_of_modules.py",
        "slot_migration/test_interrupted_moves.py",
        "slot_migration/test_migration_with_redis.py",
        "slot_migration/test_migration_with_valkey.py",
        "cluster/test_mixed_cluster.py",
        "cluster/test_nodes_conf.py",
        "app/test_refusals.py",
        "replication/test_restarted_replica.py",
        "search/test_search_files.py",
        "persistence/test_values_travel.py",
        "net/test_without_the_gil.py",
        "workers/test_worker_threads.py",
        "workers/test_workers_without_stops.py",
        "replication/test_writes_that_peers_lack.py",
    )
)


@dataclass(frozen=True)
class Share:
    number: int
    count: int

    @classmethod
    def parse(cls, text: str) -> Share:
        number, count = map(int, text.split("/"))
        if not 1 <= number <= count:
            raise ValueError(text)
        return cls(number, count)

    def __str__(self) -> str:
        return f"{self.number}/{self.count}"

    def __contains__(self, name: str) -> bool:
        return zlib.crc32(name.encode()) % self.count + 1 == self.number


def is_threaded(path: str) -> bool:
    """Whether worker threads can affect the tests of a file."""
    return path.startswith(_THREADED) and not path.startswith(_UNTHREADED)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--share", type=Share.parse, metavar="K/N", help="of the costly tests, only this share")
    parser.addoption(
        "--costly",
        type=float,
        default=costs.COSTLY_S,
        metavar="SECONDS",
        help="the cost from which on it applies",
    )
    parser.addoption("--changed", default="", metavar="FILE,...", help="these are in every share")
    parser.addoption(
        "--threaded",
        type=Share.parse,
        metavar="K/N",
        help="give worker threads to this share of the threaded files",
    )


@pytest.hookimpl(tryfirst=True)  # before -m looks at the marks
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    table, options = costs.read(config.rootpath), config.option
    changed = options.changed.split(",")

    def selected() -> Iterator[pytest.Item]:
        for item in items:
            path, _, name = item.nodeid.partition("::")
            cost_s = 0 if item.get_closest_marker("quick") else table[path].extended.get(name, 0)
            if cost_s:
                item.add_marker("extended")
            if is_threaded(path):
                item.add_marker("threaded")
            is_costly = cost_s >= options.costly or item.get_closest_marker("slow")
            if not (options.share and is_costly) or path in changed or item.nodeid in options.share:
                yield item

    items[:] = selected()


def _gets_workers(item: pytest.Item) -> bool:
    """A file has workers or not as a whole, since its tests share nodes."""
    path, share = item.nodeid.partition("::")[0], item.config.option.threaded
    return bool(share) and is_threaded(path) and path in share


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    with pytest.MonkeyPatch.context() as patch:
        if _gets_workers(item):
            patch.setenv(WORKER_THREADS, "4")
            item.add_report_section("setup", "environment", f"{WORKER_THREADS}=4")
        return (yield)
