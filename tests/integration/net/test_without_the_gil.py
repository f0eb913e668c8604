"""Ordinary requests are served without the GIL. Taking it locks a mutex, which a preloaded library sees."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from preloaded import preloaded
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # the thread that syncs the AOF locks other mutexes too

COUNTING = """
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>

int pthread_mutex_lock(void *mutex) {
    static int (*lock)(void *);
    static unsigned long *count;
    if (!lock) {
        count = mmap(0, 8, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("LOCKS"), O_RDWR), 0);
        lock = dlsym(RTLD_NEXT, "pthread_mutex_lock");
    }
    ++*count;
    return lock(mutex);
}
"""
OPTIONS = (
    *("--user", "app", "on", "nopass", "~k*", "&*", "+@all", "--notify-keyspace-events", "KEA"),
    *("--appendonly", "yes", "--appendfsync", "no", "--slowlog-log-slower-than", "-1"),
    *("--worker-threads", "1"),  # workers lock other mutexes too
)


@pytest.fixture
def locks(tmp_path: Path) -> Path:
    (tmp_path / "locks").write_bytes(bytes(8))
    return tmp_path / "locks"


@pytest.fixture
def node(command_starter: Any, locks: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    with monkeypatch.context() as patch:
        patch.setenv("LD_PRELOAD", preloaded(COUNTING, tmp_path))
        patch.setenv("LOCKS", str(locks))
        return command_starter.start_ready(*OPTIONS)


def takes_the_gil(locks: Path, requests: Callable[[], object]) -> bool:
    before = locks.read_bytes()
    requests()
    return locks.read_bytes() != before


def test_a_command_in_python_takes_it(node: Any, locks: Path) -> None:
    client = node.connect()
    assert all(takes_the_gil(locks, lambda: client.call("CLIENT", "GETREDIR")) for _ in range(20))


def test_requests_of_all_kinds_do_not(node: Any, ready_node: Any, locks: Path) -> None:
    replica = ready_node("--replicaof", "127.0.0.1", str(node.port)).connect()
    client, worker, subscriber, monitor = (node.connect() for _ in range(4))
    client.call("SET", "kept", "v")
    wait_until(lambda: replica.call("GET", "kept") == b"v", "the replica is in sync")
    client.call("CONFIG", "SET", "min-replicas-to-acknowledge", 1, "min-replicas-acknowledge-timeout", 60_000)
    wait_until(lambda: client.call("SET", "kept", "v") == b"OK", "writes are confirmed")
    worker.call("AUTH", "app", "any")
    subscriber.call("HELLO", 3)
    subscriber.call("CLIENT", "TRACKING", "ON", "BCAST")
    subscriber.call("PSUBSCRIBE", "__keyevent*", "news")
    monitor.call("MONITOR")

    def one_round() -> None:
        worker.send(b"BLPOP kq kr 1000\r\n")
        for request in (
            "WATCH k",
            "GET k",
            "MULTI",
            "INCR k",
            "EXPIRE k 1000",
            "EXEC",
            "RPUSH kq job",
            "WAIT 1 0",
        ):
            client.call(*request.split())
        assert (client.call("PUBLISH", "news", "text"), worker.reply()) == (1, [b"kq", b"job"])
        assert str(client.call("LPUSH", "kept", "x")).startswith("WRONGTYPE")

    wait_until(lambda: not takes_the_gil(locks, one_round), "a round that the cron does not interrupt")
