"""See key_links.pyx."""

from node.engine.request cimport Key, Request


cdef void count_cross_slot_links(int change) noexcept nogil
cdef bint has_cross_slot_links() noexcept nogil
cdef bint leaves_to_main(Request request, int arg) noexcept nogil
cdef void rename_links(Request request, const char* record, const Key* renamed) noexcept nogil
