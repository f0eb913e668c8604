"""A rewrite deletes the old files only once a power cut would leave the new ones whole."""

import os
from pathlib import Path

import pytest

from preloaded import preloaded
from shoal.testing import Node
from waiting import wait_until

NOTED_SYNCS = r"""
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

int fsync(int fd) {
    struct stat file;
    if (fstat(fd, &file)) return -1;
    FILE *lines = fopen(getenv("SYNCED_SIZES"), "a");
    fprintf(lines, "%lu %ld\n", (unsigned long) file.st_ino, (long) file.st_size);
    return fclose(lines);
}

int fdatasync(int fd) { return fsync(fd); }
"""
"""Each sync appends the file's inode and size to $SYNCED_SIZES. Unlike a name, that outlasts a rename."""


def drop_unsynced(directory: Path, synced_sizes: Path) -> None:
    sizes = dict(map(int, line.split()) for line in synced_sizes.read_text().splitlines())
    for file in directory.iterdir():
        os.truncate(file, min(file.stat().st_size, sizes.get(file.stat().st_ino, 0)))


def test_a_power_cut_after_a_rewrite_loses_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYNCED_SIZES", str(synced_sizes := tmp_path / "synced"))
    monkeypatch.setenv("LD_PRELOAD", preloaded(NOTED_SYNCS, tmp_path))
    with Node() as node:
        files, value = node.directory / "appendonlydir", os.urandom(10_000)
        node.call("SET", "before", value)
        (old_increment,) = files.glob("*.incr.aof")
        node.call("BGREWRITEAOF")
        wait_until(lambda: not old_increment.exists(), "only the new base has the key")
        node.call("SET", "after", 1)
        node.kill()
        drop_unsynced(files, synced_sizes)
        node.restart()
        assert node.call("MGET", "before", "after") == [value, b"1"]
