"""Makes, changes, copies and frees arrays and objects: see containers.pyx."""

from node.engine.json.items cimport Big, Item
from node.engine.json.piles cimport Pile


cdef struct Splice:  # replaces some children of a container
    size_t position, removed, added
    const char* items  # the new children, with their tags. The container takes over the big ones
    size_t size
    bint keeps_name  # one child is replaced, and `items` is only its value
    bint moves  # the removed children live on elsewhere, and are not freed


cdef bint seal(Pile* out, size_t head, bint is_object, size_t count, bint has_big, bint is_loading) noexcept nogil
cdef void add_spliced(Pile* out, Item container, const Splice* splice) noexcept nogil
cdef void splice_big(Big* big, const Splice* splice) noexcept nogil

cdef size_t bytes_below(const char* items, size_t size) noexcept nogil
cdef void copy_below(char* items, size_t size) noexcept nogil
cdef void disown(char* items, size_t size) noexcept nogil
cdef bint free_some(char* items, size_t size, size_t* runs_left) noexcept nogil
cdef void free_below(char* items, size_t size) noexcept nogil
cdef bint defragment_below(char* item, size_t* positions, int levels) noexcept nogil
