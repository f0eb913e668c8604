"""docs/point-in-time.md and the runbook's entries on flushes and the archive's lag are run as typed."""

from __future__ import annotations

import re
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis

from archiving import Archiver, as_argument
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.extended


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    config = {"appendonly": "yes", "aof-timestamp-enabled": "yes"}
    with Cluster(shards=2, replicas=0, proxy=True, config=config) as started:
        yield started


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    with redis.Redis.from_url(cluster.proxy_url, decode_responses=True) as connected:
        yield connected


@pytest.fixture
def run_entry(
    cluster: Cluster, typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path
) -> Callable[..., str]:
    def run(heading: str = "", page: str = "docs/runbook.md", **variables: str) -> str:
        script = typed(page, heading)
        return run_typed(script, tmp_path, SHOAL_ADDR=cluster.nodes[0].address, **variables)

    return run


@contextmanager
def writing(client: Any) -> Iterator[list[str]]:
    """Sets new keys to their names without a pause. Yields the growing list of acknowledged keys."""
    keys: list[str] = []
    done = threading.Event()

    def write() -> None:
        while not done.is_set():
            key = f"key:{len(keys)}"
            client.set(key, key)
            keys.append(key)

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield keys
        finally:
            done.set()
            writer.result()


def test_deleted_keys_come_back_by_pattern(
    cluster: Cluster, client: Any, run_entry: Callable[..., str], tmp_path: Path
) -> None:
    (tmp_path / "data").mkdir()
    with Archiver(tmp_path / "data" / "backups", "--addr", cluster.nodes[0].address) as archiver:
        client.mset({"user:1": "old", "user:2": "old", "other": "old"})
        moment = archiver.moment()
        client.delete("user:1", "other")
        client.set("user:2", "new")
        archiver.moment()
    assert "DEL user:1" in run_entry(page="docs/point-in-time.md", TIME=as_argument(moment))
    assert client.mget("user:1", "user:2", "other") == ["old", "new", None]


def test_undoing_a_flush_keeps_the_writes_before_and_after_it(
    cluster: Cluster, client: Any, run_entry: Callable[..., str], tmp_path: Path
) -> None:
    client.mset({"untouched": "old", "rewritten": "old", "deleted": "old", "counter": 100})
    client.expire("untouched", 3600)
    expires_ms = client.pexpiretime("untouched")
    with Archiver(tmp_path / "b", "--addr", cluster.nodes[0].address) as archiver, writing(client) as keys:
        wait_until(lambda: len(keys) > 100, "keys are being written")
        client.pipeline(transaction=False).set("last", "old").flushall().set("rewritten", "new").execute()
        assert not client.exists("untouched", "last", *keys[:100])
        client.delete("deleted")
        client.incr("counter")
        archiver.moment()
        assert "FLUSHALL" in run_entry("A mistaken FLUSHALL", ARCHIVE=str(archiver.folder))
    assert client.mget(keys) == keys
    expected = {"untouched": "old", "last": "old", "rewritten": "new", "deleted": "old", "counter": "1"}
    assert {key: client.get(key) for key in expected} == expected
    assert client.pexpiretime("untouched") == expires_ms
    assert client.dbsize() == len(keys) + len(expected)


def test_a_flush_is_undone_from_the_append_only_files(
    cluster: Cluster, client: Any, run_entry: Callable[..., str], tmp_path: Path
) -> None:
    old, new = {f"key:{n}": "old" for n in range(100)}, {"key:0": "new", "later": "new"}
    client.mset(old)
    before_s = int(time.time())
    wait_until(lambda: time.time() > before_s + 1.1, "the next second begins")
    client.flushall()
    client.mset(new)
    for node in cluster.nodes:
        shutil.copytree(node.directory / "appendonlydir", tmp_path / "rescue" / str(node.port))
    run_entry("A mistaken FLUSHALL without an archive", BEFORE=str(before_s))
    assert {key: client.get(key) for key in client.scan_iter()} == old | new


def test_the_lag_grows_while_the_store_or_the_archiver_is_down(
    cluster: Cluster, run_entry: Callable[..., str], tmp_path: Path
) -> None:
    def lags_s() -> list[float]:
        info = b"".join(node.call("INFO", "persistence") for node in cluster.nodes)
        return [float(lag) for lag in re.findall(rb"archive_lag_seconds:(\S+)", info)]

    store = ("--store-with", "test ! -e broken", "--store-every", "1s")
    with Archiver(tmp_path / "b", "--addr", cluster.nodes[0].address, *store):
        wait_until(lambda: len(lags_s()) == 2 and max(lags_s()) < 4, "all nodes report a small lag")
        (tmp_path / "broken").touch()
        wait_until(lambda: min(lags_s()) > 4, "failed uploads raise the lag")
        (tmp_path / "broken").unlink()
        wait_until(lambda: max(lags_s()) < 4, "the store catches up")
    wait_until(lambda: min(lags_s()) > 4, "the lag grows without an archiver")
    run_entry("ShoalArchiveBehind")
    assert not lags_s()
