# cython: language_level=3
"""The XXH3 hash, for handlers: the C functions in the library of the `xxhash` package, without its Python wrappers."""

import os

from xxhash import _xxhash


cdef extern from "<dlfcn.h>" nogil:
    void* dlopen(const char* path, int flags)
    void* dlsym(void* library, const char* name)
    int RTLD_LAZY
    int RTLD_NOLOAD


cdef void* _find(bytes name) except NULL:
    cdef bytes path = os.fsencode(_xxhash.__file__)
    cdef void* library = dlopen(path, RTLD_LAZY | RTLD_NOLOAD)
    cdef void* found = NULL if library == NULL else dlsym(library, name)
    if found == NULL:
        raise ImportError(f"this build of xxhash does not export {name.decode()}; install xxhash from PyPI")
    return found


xxh3_64 = <uint64_t (*)(const void*, size_t) noexcept nogil> _find(b"XXH3_64bits")
xxh3_128 = <Hash128 (*)(const void*, size_t) noexcept nogil> _find(b"XXH3_128bits")
