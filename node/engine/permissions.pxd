"""A cache of a user's ACL permissions: see permissions.pyx."""

cdef class Patterns:
    cdef list _selectors

    cdef bint allow(self, int database, const char** argv, const size_t* sizes, const int* keys, int count) noexcept nogil


cdef class PermissionCache:
    cdef object _find, _find_sorting
    cdef list known  # by `Command.number`: True, False, Patterns, or None until `learn` is called
    cdef Patterns sort, sort_ro  # where they may read every key, and which keys SORT may then write

    cdef int learn(self, object command, int number) except -1
