# cython: language_level=3
"""Adds Python's large objects to the running total of `node.engine.core.memory`.

Python takes objects of more than 512 bytes from the C library: the backlog, buffers of clients, the tables of dicts. The functions
here wrap that allocator. Freeing an object that is older than they are lowers the total too, so only its changes are meaningful.

Source: https://docs.python.org/3/c-api/memory.html#customize-memory-allocators
"""

from node.engine.core.memory cimport allocated_bytes, count_heap


cdef extern from "Python.h":
    ctypedef struct PyMemAllocatorEx:
        void* ctx
        void* (*malloc)(void* context, size_t size) noexcept nogil
        void* (*calloc)(void* context, size_t count, size_t size) noexcept nogil
        void* (*realloc)(void* context, void* memory, size_t size) noexcept nogil
        void (*free)(void* context, void* memory) noexcept nogil

    ctypedef enum PyMemAllocatorDomain:
        PYMEM_DOMAIN_RAW

    void PyMem_GetAllocator(PyMemAllocatorDomain domain, PyMemAllocatorEx* allocator)
    void PyMem_SetAllocator(PyMemAllocatorDomain domain, PyMemAllocatorEx* allocator)


cdef PyMemAllocatorEx _plain


cdef inline void* _counted(void* memory) noexcept nogil:
    count_heap(allocated_bytes(memory))
    return memory


cdef void* _malloc(void* context, size_t size) noexcept nogil:
    return _counted(_plain.malloc(NULL, size))


cdef void* _calloc(void* context, size_t count, size_t size) noexcept nogil:
    return _counted(_plain.calloc(NULL, count, size))


cdef void* _realloc(void* context, void* memory, size_t size) noexcept nogil:
    cdef Py_ssize_t before = allocated_bytes(memory)
    cdef void* moved = _plain.realloc(NULL, memory, size)
    if moved != NULL:
        count_heap(<Py_ssize_t> allocated_bytes(moved) - before)
    return moved


cdef void _free(void* context, void* memory) noexcept nogil:
    count_heap(-<Py_ssize_t> allocated_bytes(memory))
    _plain.free(NULL, memory)


def count_python_heap() -> None:
    """Starts counting. Does nothing if the allocator is wrapped already: by an earlier call, by tracemalloc, or by the debug hooks
    of `python -X dev`, whose pointers are not the C library's.
    """
    cdef PyMemAllocatorEx allocator
    global _plain
    PyMem_GetAllocator(PYMEM_DOMAIN_RAW, &allocator)
    if allocator.ctx == NULL:
        _plain = allocator
        allocator = PyMemAllocatorEx(&_plain, _malloc, _calloc, _realloc, _free)
        PyMem_SetAllocator(PYMEM_DOMAIN_RAW, &allocator)
