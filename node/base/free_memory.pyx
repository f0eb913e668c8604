# cython: language_level=3
"""How much memory is available here; checked before starting something that needs a lot.

A failing allocation is no guide: the kernel promises more memory than it has, and kills a process that
uses it.
"""

from libc.stdint cimport INT64_MAX, int64_t
from libc.stdio cimport FILE, fclose, fgets, fopen, snprintf
from libc.stdlib cimport strtoll
from libc.string cimport strlen, strncmp
from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap

cdef enum:
    HEADROOM_BYTES = 16 << 20  # large allocations leave this much for all the small ones
    CREDIT_MAX_BYTES = 64 << 20
    PATH_BYTES = 1024
    LINE_BYTES = 256

cdef size_t _credit_bytes = 0


cpdef bint can_allocate(size_t size_bytes) noexcept nogil:
    """Whether this process can take that much more memory and go on working.

    Asking the system is slow, so an answer also covers the next allocations, up to CREDIT_MAX_BYTES in all.
    """
    global _credit_bytes
    if size_bytes <= _credit_bytes:
        _credit_bytes -= size_bytes
        return True
    _credit_bytes = CREDIT_MAX_BYTES if _is_available(size_bytes, HEADROOM_BYTES + CREDIT_MAX_BYTES) else 0
    return _credit_bytes > 0 or _is_available(size_bytes, HEADROOM_BYTES)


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


cdef int64_t _free_bytes(const char* root) noexcept nogil:
    """INT64_MAX if unknown."""
    cdef int64_t machine_kb = _figure(root, b"/proc", b"meminfo", b"MemAvailable:")
    cdef int64_t version_2 = _of_cgroup(root, b"/sys/fs/cgroup", b"memory.max", b"memory.current", b"file ")
    cdef int64_t version_1 = _of_cgroup(
        root, b"/sys/fs/cgroup/memory", b"memory.limit_in_bytes", b"memory.usage_in_bytes", b"total_cache "
    )
    return min(machine_kb << 10 if machine_kb >= 0 else INT64_MAX, version_2, version_1)


cdef int64_t _of_cgroup(
    const char* root, const char* folder, const char* limit_file, const char* usage_file, const char* cache_label
) noexcept nogil:
    """INT64_MAX without such a cgroup or a limit. Cached files can be evicted, so they count as free."""
    cdef int64_t limit = _figure(root, folder, limit_file, b""), used, cached
    if limit < 0:
        return INT64_MAX
    used, cached = _figure(root, folder, usage_file, b""), _figure(root, folder, b"memory.stat", cache_label)
    if used < 0 or cached < 0:
        return INT64_MAX
    return max(1, limit - max(0, used - cached))


cdef int64_t _figure(const char* root, const char* folder, const char* name, const char* label) noexcept nogil:
    """The number in the first line of a file that starts with `label`; -1 if there is none."""
    cdef char[PATH_BYTES] path
    cdef char[LINE_BYTES] line
    cdef char* number = &line[strlen(label)]
    cdef char* end = number
    cdef int64_t figure = -1
    cdef FILE* file
    snprintf(path, PATH_BYTES, b"%s%s/%s", root, folder, name)
    file = fopen(path, b"re")
    if file == NULL:
        return -1
    while fgets(line, LINE_BYTES, file) != NULL:
        if not strncmp(line, label, strlen(label)):
            figure = strtoll(number, &end, 10)
            break
    fclose(file)
    return -1 if end == number else figure
