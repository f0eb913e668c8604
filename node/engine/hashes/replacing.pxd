"""See replacing.pyx."""

from node.engine.request cimport Key, Request


cdef void replace_hash(Request request, Key* key, const char** strings, const size_t* sizes, int count) noexcept nogil
