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
        raise ImportError(f"this build of {package} does not export {name.decode()}; install {package} from PyPI")
    return found
