# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Groups and consumers by name. There are usually few, and replies list them sorted by name."""

from libc.stdint cimport uint32_t
from libc.string cimport memcmp, memcpy, memmove

from node.engine.core.memory cimport allocate, resized
from node.engine.core.shadows cimport kept_copy, share_part


cdef uint32_t _position_of(const Names* names, const char* text, size_t size, bint* is_there) noexcept nogil:
    """The index of a name, or the index at which it would be inserted."""
    cdef uint32_t low = 0, high = names.count, middle
    cdef const Name* name
    cdef int order
    is_there[0] = False
    while low < high:
        middle = (low + high) >> 1
        name = names.items[middle]
        order = memcmp(name.text, text, min(name.size, size))
        if not order and name.size == size:
            is_there[0] = True
            return middle
        if order < 0 or (not order and name.size < size):
            low = middle + 1
        else:
            high = middle
    return low


cdef void* find_name(const Names* names, const char* text, size_t size) noexcept nogil:
    """The item with this name; NULL if there is none."""
    cdef bint is_there
    cdef uint32_t position = _position_of(names, text, size, &is_there)
    return names.items[position] if is_there else NULL


cdef uint32_t index_of(const Names* names, const Name* item) noexcept nogil:
    cdef bint _
    return _position_of(names, item.text, item.size, &_)


cdef Name* copy_item(const Name* item, size_t bytes) noexcept nogil:
    cdef Name* other = <Name*> memcpy(allocate(bytes + item.size), item, bytes + item.size)
    other.text = <char*> other + bytes
    return other


cdef void share_names(Shadow* shadow, Names* old) noexcept nogil:
    """Shares each item as a part. `old` begins as a copy of the live struct."""
    cdef uint32_t at
    old.items = <Name**> kept_copy(shadow, old.items, old.count * sizeof(Name*))
    for at in range(old.count):
        share_part(shadow, old.items[at])


cdef Name* add_name(Names* names, const char* text, size_t size, size_t bytes) noexcept nogil:
    """Allocates and inserts an item of `bytes` bytes, followed by its name; NULL if the name exists."""
    cdef bint is_there
    cdef uint32_t position = _position_of(names, text, size, &is_there)
    cdef Name* made
    if is_there:
        return NULL
    made = <Name*> allocate(bytes + size)
    made.text, made.size = <char*> made + bytes, size
    memcpy(<char*> made + bytes, text, size)
    if names.count == names.capacity:
        names.capacity += (names.capacity >> 1) + 1
        names.items = <Name**> resized(names.items, names.capacity * sizeof(Name*))
    memmove(names.items + position + 1, names.items + position, (names.count - position) * sizeof(Name*))
    names.items[position] = made
    names.count += 1
    return made


cdef void* take_name(Names* names, const char* text, size_t size) noexcept nogil:
    """Removes and returns the item with this name, for the caller to free; NULL if there is none."""
    cdef bint is_there
    cdef uint32_t position = _position_of(names, text, size, &is_there)
    cdef Name* taken
    if not is_there:
        return NULL
    taken = names.items[position]
    names.count -= 1
    memmove(names.items + position, names.items + position + 1, (names.count - position) * sizeof(Name*))
    return taken
