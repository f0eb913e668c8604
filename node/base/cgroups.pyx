# cython: language_level=3
"""Finds the cgroups that contain this process.

A limit may be set on our own cgroup or on any above it (a systemd slice, a Kubernetes pod). Version 1 has a
hierarchy for each controller, such as `memory`. Version 2 has only one, whose controller is the empty string here.
`root` is the folder that has `proc` and `sys`.

Source: cgroups(7), and "Namespace" in the kernel's admin-guide/cgroup-v2.rst.
"""

from libc.stdio cimport FILE, fclose, fgets, fopen, snprintf
from libc.string cimport strchr, strcpy, strcspn, strlen, strncmp, strrchr
from posix.unistd cimport F_OK, access


def folders(bytes root not None, bytes controller not None):
    """The folders of our cgroup and of each visible one above it."""
    cdef Cgroup cgroup
    cdef bint is_found = find_own(&cgroup, root, controller)
    found = []
    while is_found:
        found.append(<bytes>cgroup.folder)
        is_found = move_to_parent(&cgroup)
    return found


cdef bint find_own(Cgroup* cgroup, const char* root, const char* controller) noexcept nogil:
    """False if the controller's hierarchy is not mounted."""
    cdef char[PATH_BYTES] line
    cdef const char* path = _own_path(root, controller, line)
    cdef const char* slash = b"/" if controller[0] else b""
    cdef size_t size = snprintf(cgroup.folder, PATH_BYTES, b"%s/sys/fs/cgroup%s%s", root, slash, controller)
    cgroup.mount_size = size
    if size + strlen(path) >= PATH_BYTES:
        return False
    # A container without a cgroup namespace is told the host's path, but only its own subtree is mounted.
    while True:
        strcpy(&cgroup.folder[size], path)
        if not access(cgroup.folder, F_OK):
            return True
        if not path[0]:
            return False
        path += 1 + strcspn(path + 1, b"/")  # drops its first folder


cdef bint move_to_parent(Cgroup* cgroup) noexcept nogil:
    """False at the top of what is mounted."""
    cdef char* slash = strrchr(&cgroup.folder[cgroup.mount_size], c"/")
    if slash != NULL:
        slash[0] = 0
    return slash != NULL


cdef FILE* opened(const char* folder, const char* name) noexcept nogil:
    """Opens a file for reading. `name` starts with a slash. NULL if the file cannot be read."""
    cdef char[PATH_BYTES] path
    if snprintf(path, PATH_BYTES, b"%s%s", folder, name) >= PATH_BYTES:
        return NULL
    return fopen(path, b"re")


cdef const char* _own_path(const char* root, const char* controller, char* line) noexcept nogil:
    """Our cgroup's path, stored in `line` (PATH_BYTES); empty if it is the top or unknown."""
    cdef char* path = NULL
    cdef FILE* file = opened(root, b"/proc/self/cgroup")
    if file != NULL:
        while path == NULL and fgets(line, PATH_BYTES, file) != NULL:
            line[strcspn(line, b"\n")] = 0
            path = _path_in(line, controller)
        fclose(file)
    if path == NULL or strlen(path) == 1:
        line[0] = 0
        return line
    return path


cdef char* _path_in(char* line, const char* controller) noexcept nogil:
    """The path of a line `ID:CONTROLLER,…:PATH`; NULL unless the line lists this controller."""
    cdef char* name = strchr(line, c":")
    cdef char* end = NULL if name == NULL else strchr(name + 1, c":")
    cdef size_t size
    while end != NULL and name < end:
        name += 1
        size = strcspn(name, b",:")
        if size == strlen(controller) and not strncmp(name, controller, size):
            return end + 1
        name += size
    return NULL
