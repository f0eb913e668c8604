"""A cache of a user's ACL permissions: see permissions.pyx."""

cdef class Patterns:
    cdef list selectors  # (databases, patterns of keys with what each allows)
    cdef int needed

    cdef bint _has(self, list selector, const char* key, size_t size)
    cdef bint allow(self, int database, const char** keys, const size_t* sizes, const int* argv, int count) except -1


cdef class PermissionCache:
    cdef object _find
    cdef object reads_every_key
    cdef dict _known

    cdef object of(self, object command)
