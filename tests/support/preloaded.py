"""Small C libraries that a test preloads into a process, to stand in for another or a failing kernel."""

from __future__ import annotations

import struct
import subprocess
from pathlib import Path

from programs import program

SHIFTED_CLOCK = r"""
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile int64_t *shift_s;

__attribute__((constructor)) static void map_shift(void) {
    int fd = open(getenv("CLOCK_SHIFT"), O_RDONLY);
    shift_s = mmap(NULL, sizeof *shift_s, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME && shift_s) now->tv_sec += *shift_s;
    return result;
}
"""
"""The wall clock is ahead by the seconds in the `SharedNumber` at $CLOCK_SHIFT."""

SLOW_APPENDS = r"""
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

ssize_t writev(int fd, const struct iovec *parts, int count) {
    static int appends;
    struct stat file;
    if (!fstat(fd, &file) && file.st_mode == (S_IFREG | 0744) && appends++ % 2) usleep(1100000);
    return syscall(SYS_writev, fd, parts, count);
}
"""
"""Every second append to a file with the mode 744 blocks, as behind a slow fsync."""


class SharedNumber:
    """An int64_t in a file, which a library maps. It starts as 0."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.write_bytes(bytes(8))

    def set(self, value: int) -> None:
        with self.path.open("r+b") as file:
            file.write(struct.pack("q", value))


def preloaded(source: str, directory: Path) -> str:
    """Compiles the library; returns its path, for LD_PRELOAD."""
    library = directory / "preloaded.so"
    command = [program("gcc"), "-shared", "-fPIC", "-D_GNU_SOURCE", "-x", "c", "-", "-o", library, "-ldl"]
    subprocess.run(command, input=source, text=True, check=True)
    return str(library)
