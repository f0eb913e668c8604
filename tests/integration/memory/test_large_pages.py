"""A node on a kernel with pages of 64 KB, as some ARM servers have."""

import pytest

from preloaded import preloaded

LARGE_PAGES = r"""
#include <dlfcn.h>
#include <errno.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { PAGE = 65536 };

int getpagesize(void) { return PAGE; }

long sysconf(int name) {
    long (*real)(int) = dlsym(RTLD_NEXT, "sysconf");
    return name == _SC_PAGESIZE ? PAGE : real(name);
}

int madvise(void *start, size_t size, int advice) {
    if ((uintptr_t) start % PAGE) {
        errno = EINVAL;
        return -1;
    }
    return syscall(SYS_madvise, start, (size + PAGE - 1) / PAGE * PAGE, advice);
}
"""


@pytest.fixture
def client(command_starter, tmp_path, monkeypatch):
    monkeypatch.setenv("LD_PRELOAD", preloaded(LARGE_PAGES, tmp_path))
    return command_starter.start_ready().connect()


def _value(number: int) -> bytes:
    return b"%0400d" % number


def _fill(client, count: int) -> None:
    for start in range(0, count, 500):
        pairs = [argument for n in range(start, start + 500) for argument in (f"key:{n}", _value(n))]
        assert client.call("MSET", *pairs) == b"OK"


def _resident_pages(client) -> int:
    info = dict(line.split(b":", 1) for line in client.call("INFO").splitlines() if b":" in line)
    with open(f"/proc/{int(info[b'process_id'])}/statm") as statm:
        return int(statm.read().split()[1])


def test_freeing_records_does_not_harm_their_neighbours(client):
    _fill(client, 10_000)
    kept = [n for n in range(10_000) if n % 250 >= 100]
    assert client.call("DEL", *(f"key:{n}" for n in range(10_000) if n % 250 < 100)) == 4000
    assert client.call("MGET", *(f"key:{n}" for n in kept)) == list(map(_value, kept))


def test_freed_memory_is_returned_to_the_kernel(client):
    before = _resident_pages(client)
    _fill(client, 50_000)
    full = _resident_pages(client)
    for start in range(0, 50_000, 500):
        client.call("DEL", *(f"key:{n}" for n in range(start, start + 500)))
    assert _resident_pages(client) - before < (full - before) / 2
