"""Forked nodes under qemu-user, with which Docker runs an image that was built for another processor."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from preloaded import preloaded
from shoal.testing import Node
from verbs import begun

pytestmark = pytest.mark.costly

SHORT_STAT = r"""
#include <linux/fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

int open64(const char *path, int flags, int mode) {
    if (strcmp(path, "/proc/self/stat")) return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
    int fd = memfd_create("stat", MFD_CLOEXEC);
    dprintf(fd, "%d (python)", getpid());
    for (int field = 3; field <= 44; field++) dprintf(fd, " 0");
    lseek(fd, 0, SEEK_SET);
    return fd;
}
"""
"""Like qemu's /proc/self/stat, this one ends before the addresses of the arguments."""


@pytest.fixture(scope="module")
def ctl_forks() -> None:
    """How ctl itself starts nodes is tested here."""


@pytest.mark.slow
def test_ctl_creates_a_cluster(ctl: Any, free_run: Callable[[int], int], tmp_path: Path) -> None:
    shape = f"--nodes 2 --replicas 1 --base-port {free_run(2)}".split()
    with begun(ctl, "create", *shape, LD_PRELOAD=preloaded(SHORT_STAT, tmp_path)) as verb:
        verb.finish()
    assert "OK" in ctl("call", "--node", "primaries", "SET", "key", "value")


@pytest.mark.slow
def test_shoal_testing_starts_a_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LD_PRELOAD", preloaded(SHORT_STAT, tmp_path))
    with Node() as node:
        assert node.call("SET", "key", "value") == b"OK"
