"""Programs that a test runs and that a machine may lack: the one place that looks for them.

    cli = program("redis-cli")                     # a path; without it the test is skipped, and says why
    server = program("valkey-9/valkey-server")     # of a peer that `make peers` installs
    pytestmark = pytest.mark.needs("redis-cli")    # the same for whole tests, functions or files
    if reason := missing("ip", "unshare"): ...     # where a test, or a benchmark, can do without

A plain name is looked up on the PATH. `PEER/NAME` is the program NAME of one of the newest servers, which are
installed beside each other under build/peers, so that tests compare with known versions.

With SHOAL_REQUIRE_PROGRAMS set, as in CI, a test that lacks a program fails instead.
"""

import shutil
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

PEERS = Path(__file__).parents[2] / "build" / "peers"

PRIVATE_NETWORK = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
"""What to put before a command that is to run in an empty network, and end with all that it has started."""

_PACKAGES = {
    "chromedriver": "chromium-driver",
    "ip": "iproute2",
    "node": "nodejs",
    "nsenter": "util-linux",
    "php": "php-cli php-redis",
    "promtool": "prometheus",
    "redis-benchmark": "redis-tools",
    "redis-check-rdb": "redis-tools",
    "redis-cli": "redis-tools",
    "ruby": "ruby-redis",
    "setarch": "util-linux",
    "setsid": "util-linux",
    "ssh": "openssh-client",
    "sshd": "openssh-server",
    "systemd-analyze": "systemd",
    "unshare": "util-linux",
}
"""Debian's packages that are called otherwise than their program."""


def find(name: str) -> str | None:
    """The path of a program; None where it is not installed."""
    peer, _, command = name.rpartition("/")
    return shutil.which(command, path=str(PEERS / peer / "bin") if peer else None)


def missing(*names: str) -> str:
    """Which of these programs is not installed, and how to get it; empty when all are there."""
    for name in names:
        if find(name) is None:
            how = "make peers" if "/" in name else f"Debian: apt-get install {_PACKAGES.get(name, name)}"
            return f"{name} is not installed ({how})"
    return ""


def program(name: str) -> str:
    """The path of a program; the test that asks is skipped where it is not installed."""
    path = find(name)
    if path is None:
        pytest.skip(missing(name))
    return path


def server_program(name: str) -> str | None:
    """The `server` option of shoal.testing for "shoal", or for the name of a peer."""
    return None if name == "shoal" else program(name)


def lacked(report: Any) -> str:
    """What `missing` said, if that is why a test was skipped; else empty."""
    if not report.skipped or not isinstance(report.longrepr, tuple):
        return ""
    reason = str(report.longrepr[2]).removeprefix("Skipped: ")
    return reason if " is not installed (" in reason else ""


def skipped_for(reports: Iterable[Any]) -> Iterator[str]:
    """Of the reports of skipped tests, a line for each program that was missing, the most wanted first."""
    for reason, count in Counter(filter(None, map(lacked, reports))).most_common():
        yield f"skipped {count} {'test' if count == 1 else 'tests'}: {reason}"
