"""The machine on which ctl runs: a preloaded library sets its clock, fills its disk and freezes ctl."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

import psutil

from preloaded import SHIFTED_CLOCK, SharedNumber, preloaded
from shoal.testing.forks import Fork, ctl_server
from verbs import DEADLINE_S
from waiting import wait_until

_DISK_AND_SENDS = r"""
#include <errno.h>
#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

static volatile int64_t *capacity, *counted_pid, *sends_left;
static __thread int64_t used;
static char *disk;

static void *shared(const char *name) {
    int fd = open(getenv(name), O_RDWR);
    void *number = mmap(NULL, sizeof(int64_t), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    return number;
}

__attribute__((constructor)) static void map_numbers(void) {
    disk = strdup(getenv("DISK"));
    capacity = shared("DISK_CAPACITY");
    counted_pid = shared("COUNTED_PID");
    sends_left = shared("SENDS_LEFT");
}

static int add_size(const char *path, const struct stat *file, int kind) {
    if (kind == FTW_F) used += file->st_size;
    return 0;
}

static int is_on_disk(int fd) {
    char link[32], path[4096] = "";
    sprintf(link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && !strncmp(path, disk, strlen(disk));
}

/* As on a real disk, the last write is short, and removing a file makes room. */
ssize_t write(int fd, const void *data, size_t size) {
    int64_t limit = capacity ? *capacity : 0;
    if (limit && size && is_on_disk(fd)) {
        used = 0;
        ftw(disk, add_size, 8);
        if (used >= limit) return errno = ENOSPC, -1;
        if (size > limit - used) size = limit - used;
    }
    return syscall(SYS_write, fd, data, size);
}

ssize_t send(int fd, const void *data, size_t size, int flags) {
    int is_wakeup = size == 1;
    if (!is_wakeup && getpid() == *counted_pid && --*sends_left == 0) raise(SIGSTOP);
    return syscall(SYS_sendto, fd, data, size, flags, NULL, 0);
}
"""


class Machine:
    """Runs one ctl at a time. Its children, such as temporary nodes, have the same clock and disk."""

    def __init__(self, directory: Path) -> None:
        self.disk = directory / "disk"
        self._output = directory / "output"
        names = ("CLOCK_SHIFT", "DISK_CAPACITY", "COUNTED_PID", "SENDS_LEFT")
        numbers = {name: SharedNumber(directory / name) for name in names}
        self.clock_ahead_s, self._capacity, self._counted_pid, self._sends_left = numbers.values()
        self.environment = {
            "LD_PRELOAD": preloaded(SHIFTED_CLOCK + _DISK_AND_SENDS, directory),
            **dict.fromkeys(("DISK", "TMPDIR", "XDG_STATE_HOME"), str(self.disk)),
            **{name: str(number.path) for name, number in numbers.items()},
        }
        self.disk.mkdir()

    @contextmanager
    def full_disk(self, free_bytes: int) -> Iterator[None]:
        used_bytes = 0
        for folder, _, names in os.walk(self.disk):
            for name in names:
                with suppress(FileNotFoundError):
                    used_bytes += Path(folder, name).stat().st_size
        self._capacity.set(max(1, used_bytes + free_bytes))
        try:
            yield
        finally:
            self._capacity.set(0)

    @contextmanager
    def running(self, *arguments: object) -> Iterator[None]:
        """Starts `ctl cluster …`. The other methods concern this process."""
        command = ["cluster", *map(str, arguments), "--yes"]
        self._sends_left.set(0)
        with self._output.open("w") as output, patch.dict(os.environ, self.environment):
            self.ctl = Fork(ctl_server(), command, [output.fileno()] * 2, str(self.disk))
        self._counted_pid.set(self.ctl.pid)
        try:
            yield
        finally:
            self.ctl.kill()
            print(f"$ ctl {' '.join(command)}\n{self.output[-3000:]}exit status {self.ctl.wait()}\n")
        assert "Traceback" not in self.output, "ctl has crashed"

    @property
    def output(self) -> str:
        return self._output.read_text()

    def status(self) -> int:
        return self.ctl.wait(DEADLINE_S)

    def run_until(self, condition: Callable[[], object], what: str) -> bool:
        """Returns whether ctl is still running."""
        wait_until(lambda: self.ctl.poll() is not None or condition(), what, timeout_s=DEADLINE_S)
        return self.ctl.poll() is None

    def run_for(self, duration_s: float) -> None:
        """Lets a fault last, unless ctl exits."""
        with suppress(subprocess.TimeoutExpired):
            self.ctl.wait(duration_s)

    def freeze_at_send(self, number: int) -> bool:
        """Returns False if ctl exits before that."""

        def is_frozen() -> bool:
            with suppress(psutil.NoSuchProcess):
                return psutil.Process(self.ctl.pid).status() == psutil.STATUS_STOPPED
            return False

        self._sends_left.set(number)
        return self.run_until(is_frozen, "ctl sends or exits")

    def thaw(self) -> None:
        self.ctl.send_signal(signal.SIGCONT)

    def interrupt(self) -> int:
        """Ctrl-C. Returns the exit status."""
        self.ctl.send_signal(signal.SIGINT)
        return self.status()
