"""For tests of `ctl sentinel` on a busy machine. `watched` is the fixture of tests/ctl."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from redis import Redis, Sentinel

from waiting import wait_until

NAME = "mymaster"
DOWN_AFTER_MS = 10_000
"""No pause of a server is that long, so there is no failover that a test has not caused."""


@contextmanager
def primary_client(sentinels: list[int], password: str) -> Iterator[Redis]:
    login = {"password": password}
    found = Sentinel([("127.0.0.1", port) for port in sentinels], sentinel_kwargs=login, **login)
    try:
        with found.master_for(NAME) as client:
            yield client
    finally:
        for sentinel in found.sentinels:
            sentinel.close()


def kill_primary(watched: Any, sentinels: list[int], password: str) -> None:
    """Kills the first server, and waits until these sentinels agree on its successor."""
    primary = watched.cluster.servers[0]

    def ask_all(method: str, *args: str | int) -> list[Any]:
        replies = []
        for port in sentinels:
            with Redis("127.0.0.1", port, password=password) as sentinel:
                replies.append(getattr(sentinel, method)(NAME, *args))
        return replies

    def is_replaced() -> bool:
        views = {(each["port"], each["config-epoch"], each["flags"]) for each in ask_all("sentinel_master")}
        port, _, flags = views.pop()
        return not views and port != primary.port and flags == "master"

    # Redis's sentinels notice a death only by the timeout, and after a split vote wait two failover timeouts.
    shortened = {"down-after-milliseconds": 2000, "failover-timeout": 5000}
    before = ask_all("sentinel_master")[0]
    for option, ms in shortened.items():
        ask_all("sentinel_set", option, ms)
    os.kill(primary.process.pid, signal.SIGKILL)
    wait_until(is_replaced, "the sentinels promote a replica")
    for option in shortened:
        ask_all("sentinel_set", option, before[option])


def problems(watched: Any) -> dict[str, str]:
    """The action for each code that `check` warns of, once no sentinel is in TILT mode after a pause."""

    def checked() -> Any:
        report = watched.json("check", status=None)
        return all(each["code"] != "tilt" for each in report["findings"]) and report

    report = wait_until(checked, "no sentinel is in TILT mode")
    found = {each["code"]: each["action"] for each in report["findings"] if each["severity"] != "info"}
    assert report["ok"] == (not found)
    return found
