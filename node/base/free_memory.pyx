# cython: language_level=3
"""How much memory this process may have, and how much of it is still available.

That is checked before starting something that needs a lot. A failing allocation is no guide: the kernel
promises more memory than it has, and kills a process that uses it.

A container's limit is that of a cgroup, version 1 or 2. It may be set on our own cgroup or on any above it
(a systemd slice, a Kubernetes pod), so the lowest counts.
"""

import os

from libc.stdint cimport INT64_MAX, int64_t
from libc.stdio cimport FILE, fclose, fgets, fopen, snprintf
from libc.stdlib cimport strtoll
from libc.string cimport strcspn, strlen, strncmp, strrchr, strstr
from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap
from posix.unistd cimport F_OK, access

from node.base.atomics cimport peek_size, poke_size
from node.base.clock cimport now_ns

cdef enum:
    HEADROOM_BYTES = 16 << 20  # large allocations leave this much for all the small ones
    LARGE_BYTES = 1 << 20
    CREDIT_MIN_BYTES = 256 << 10
    CREDIT_MAX_BYTES = 64 << 20
    CREDIT_US = 10_000  # unchecked allocations take less than the headroom in this time
    PATH_BYTES = 1024
    LINE_BYTES = 256


cdef struct Hierarchy:  # the names that differ between the versions of cgroups
    const char* mount
    const char* marker  # precedes our cgroup's path in /proc/self/cgroup
    const char* limit_file
    const char* usage_file
    const char* cache_label  # in memory.stat


cdef struct Room:  # INT64_MAX: no limit
    int64_t limit_bytes, free_bytes


cdef Hierarchy VERSION_1 = Hierarchy(
    b"/sys/fs/cgroup/memory", b":memory:", b"/memory.limit_in_bytes", b"/memory.usage_in_bytes", b"total_cache "
)
cdef Hierarchy VERSION_2 = Hierarchy(b"/sys/fs/cgroup", b"0::", b"/memory.max", b"/memory.current", b"file ")
cdef int64_t UNLIMITED_BYTES = 1LL << 62  # version 1 shows "no limit" as a number above this

cdef size_t _credit_bytes = 0, _credited_at_us = 0


cpdef bint can_allocate(size_t size_bytes) noexcept nogil:
    """Whether this process can take that much more memory and go on working.

    Asking the system is slow, so an answer also covers the allocations of the next CREDIT_US, up to CREDIT_MAX_BYTES in all.
    Small allocations could take long to spend that much, so their credit stays within the headroom.
    """
    cdef size_t credit_bytes = peek_size(&_credit_bytes)  # workers may spend the same credit; it is an estimate
    cdef size_t now_us = now_ns() // 1000
    if size_bytes <= credit_bytes and now_us < peek_size(&_credited_at_us) + CREDIT_US:
        poke_size(&_credit_bytes, credit_bytes - size_bytes)
        return True
    credit_bytes = CREDIT_MAX_BYTES if size_bytes >= LARGE_BYTES else HEADROOM_BYTES // 2
    if not _is_available(size_bytes, HEADROOM_BYTES + credit_bytes):
        credit_bytes = CREDIT_MIN_BYTES if _is_available(size_bytes, HEADROOM_BYTES) else 0
    poke_size(&_credit_bytes, credit_bytes)
    poke_size(&_credited_at_us, now_us)
    return credit_bytes > 0


def is_available(size_t size_bytes):
    """Whether that much is left, counting the headroom. Always asks the system."""
    return _is_available(size_bytes, 0)


cdef bint _is_available(size_t size_bytes, size_t spare_bytes) noexcept nogil:
    cdef size_t free = _free_bytes(b"")
    cdef void* mapped
    if free < spare_bytes or free - spare_bytes < size_bytes:
        return False
    # This fails at a limit on address space, and with strict overcommit.
    mapped = mmap(NULL, size_bytes + spare_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    if mapped == MAP_FAILED:
        return False
    munmap(mapped, size_bytes + spare_bytes)
    return True


def free_bytes(bytes root not None=b""):
    """The memory available on the machine or in our container, whichever is less; None if unknown.

    `root` is the folder that has `proc` and `sys`.
    """
    cdef int64_t free = _free_bytes(root)
    return None if free == INT64_MAX else free


def total_bytes():
    """The memory of the machine."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def container_bytes(bytes root not None=b""):
    """The memory limit of our container; None unless there is one below the machine's memory."""
    cdef int64_t limit = _room(root).limit_bytes
    return limit if limit < total_bytes() else None


cdef int64_t _free_bytes(const char* root) noexcept nogil:
    """INT64_MAX if unknown."""
    cdef int64_t machine_kb = _figure(root, b"/proc/meminfo", b"MemAvailable:")
    return min(machine_kb << 10 if machine_kb >= 0 else INT64_MAX, _room(root).free_bytes)


cdef Room _room(const char* root) noexcept nogil:
    """The lowest limit and the least free memory of all cgroups that contain this process."""
    cdef Room room = Room(INT64_MAX, INT64_MAX)
    _narrow_to_hierarchy(&room, root, &VERSION_2)
    _narrow_to_hierarchy(&room, root, &VERSION_1)
    return room


cdef void _narrow_to_hierarchy(Room* room, const char* root, const Hierarchy* names) noexcept nogil:
    """Visits our cgroup and each one above it."""
    cdef char[PATH_BYTES] line, folder
    cdef const char* path = _own_cgroup(root, names.marker, line)
    cdef size_t mount_size = strlen(root) + strlen(names.mount)
    cdef char* slash
    # A container without a cgroup namespace is told the host's path, but only its own subtree is mounted.
    while True:
        if snprintf(folder, PATH_BYTES, b"%s%s%s", root, names.mount, path) >= PATH_BYTES:
            return
        if not access(folder, F_OK):
            break
        if not path[0]:
            return
        path += 1 + strcspn(path + 1, b"/")  # drops its first folder
    while True:
        _narrow_to_cgroup(room, folder, names)
        slash = strrchr(&folder[mount_size], c"/")
        if slash == NULL:
            return
        slash[0] = 0


cdef const char* _own_cgroup(const char* root, const char* marker, char* line) noexcept nogil:
    """Our cgroup's path, stored in `line` (PATH_BYTES); empty if it is unknown."""
    cdef char* path = NULL
    cdef FILE* file = _opened(root, b"/proc/self/cgroup")
    if file != NULL:
        while path == NULL and fgets(line, PATH_BYTES, file) != NULL:
            path = strstr(line, marker)
        fclose(file)
    if path == NULL:
        line[0] = 0
        return line
    path += strlen(marker)
    path[strcspn(path, b"\n")] = 0
    return path


cdef void _narrow_to_cgroup(Room* room, const char* folder, const Hierarchy* names) noexcept nogil:
    """Cached files can be evicted, so they count as free."""
    cdef int64_t limit = _figure(folder, names.limit_file, b""), used, cached
    if not 0 <= limit < UNLIMITED_BYTES:
        return
    room.limit_bytes = min(room.limit_bytes, limit)
    used, cached = _figure(folder, names.usage_file, b""), _figure(folder, b"/memory.stat", names.cache_label)
    if used >= 0 and cached >= 0:
        room.free_bytes = min(room.free_bytes, max(1, limit - max(0, used - cached)))


cdef FILE* _opened(const char* folder, const char* name) noexcept nogil:
    """Opens a file for reading. `name` starts with a slash. NULL if the file cannot be read."""
    cdef char[PATH_BYTES] path
    if snprintf(path, PATH_BYTES, b"%s%s", folder, name) >= PATH_BYTES:
        return NULL
    return fopen(path, b"re")


cdef int64_t _figure(const char* folder, const char* name, const char* label) noexcept nogil:
    """The number in the first line of a file that starts with `label`; -1 if there is none."""
    cdef char[LINE_BYTES] line
    cdef char* number = &line[strlen(label)]
    cdef char* end = number
    cdef int64_t figure = -1
    cdef FILE* file = _opened(folder, name)
    if file == NULL:
        return -1
    while fgets(line, LINE_BYTES, file) != NULL:
        if not strncmp(line, label, strlen(label)):
            figure = strtoll(number, &end, 10)
            break
    fclose(file)
    return -1 if end == number else figure
