# cython: language_level=3
"""Finds C functions in the extension modules of other packages, so that handlers can call them without the GIL."""

import os


cdef extern from "<dlfcn.h>" nogil:
    void* dlopen(const char* path, int flags)
    void* dlsym(void* library, const char* name)
    int RTLD_LAZY
    int RTLD_NOLOAD


cdef void* exported(module, bytes name) except NULL:
    """Raises ImportError."""
    cdef bytes path = os.fsencode(module.__file__)
    cdef void* library = dlopen(path, RTLD_LAZY | RTLD_NOLOAD)
    cdef void* found = NULL if library == NULL else dlsym(library, name)
    if found == NULL:
        package = module.__spec__.name.partition(".")[0]
        # Built from its source, lz4 prefers the system's library, which may be too old.
        how = "build it again with PYLZ4_USE_SYSTEM_LZ4=0" if package == "lz4" else f"install {package} from PyPI"
        raise ImportError(f"this build of {package} does not export {name.decode()}; {how}")
    return found
