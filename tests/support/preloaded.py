"""Small C libraries that a test preloads into a process, to stand in for another or a failing kernel."""

import os
import struct
import subprocess
import uuid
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

DISK = r"""
#include <errno.h>
#include <linux/fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_set(const char *file, const char *flag) {
    char path[4200];
    sprintf(path, "%.*s/../%s", (int) (strrchr(file, '/') - file), file, flag);
    return !access(path, F_OK);
}

static void note(const char *file, const char *log, const struct stat *status) {
    char path[4200];
    sprintf(path, "%.*s/../%s", (int) (strrchr(file, '/') - file), file, log);
    FILE *lines = fopen(path, "a");
    fprintf(lines, "%s %ld\n", strrchr(file, '/') + 1, (long) status->st_size);
    fclose(lines);
}

int fdatasync(int fd) {
    char link[32], file[4096] = "";
    struct stat status;
    sprintf(link, "/proc/self/fd/%d", fd);
    if (readlink(link, file, sizeof file - 1) < 0 || !strstr(file, ".aof") || !strstr(file, ".incr"))
        return syscall(SYS_fdatasync, fd);
    fstat(fd, &status);
    note(file, "begun", &status);
    do usleep(2000);
    while (is_set(file, "gate"));
    if (is_set(file, "fails")) return errno = EIO, -1;
    if (readlink(link, memset(file, 0, sizeof file), sizeof file - 1) > 0) note(file, "synced", &status);
    return 0;
}

int open64(const char *path, int flags, int mode) {
    static char own_id[4200];
    const char *name = strrchr(path, '/');
    if (name && !strcmp(name, "/nodes.conf") && flags & O_CREAT) /* a node, not ctl */
        sprintf(own_id, "%.*s/boot_id", (int) (name - path), path);
    if (!strcmp(path, "/proc/sys/kernel/random/boot_id") && !access(own_id, F_OK)) path = own_id;
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
"""
"""Stands in for the syncs of an AOF's increments, by files in the node's directory.

A sync appends the increment's name and size to `begun`, and waits while `gate` exists. Then it fails if
`fails` exists, or else appends the same to `synced`. A `boot_id` beside nodes.conf replaces the kernel's.
"""


def cut_power(directory: Path) -> None:
    """Leaves a killed node, which had the library `DISK`, only what it has synced of its increments."""
    sizes = dict(line.rsplit(" ", 1) for line in (directory / "synced").read_text().splitlines())
    for file in directory.glob("appendonlydir/*.incr.aof"):
        os.truncate(file, int(sizes.get(file.name, 0)))
    (directory / "boot_id").write_text(str(uuid.uuid4()))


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
