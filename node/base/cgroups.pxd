"""The cgroups that contain this process: see cgroups.pyx."""

from libc.stdio cimport FILE

cdef enum:
    PATH_BYTES = 1024


cdef struct Cgroup:
    char[PATH_BYTES] folder
    size_t mount_size  # of the folder's start that names the hierarchy


cdef bint find_own(Cgroup* cgroup, const char* root, const char* controller) noexcept nogil
cdef bint move_to_parent(Cgroup* cgroup) noexcept nogil
cdef FILE* opened(const char* folder, const char* name) noexcept nogil
