# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds a child by its position or its name.

An object with many members has an index: a hash table with linear probing. An entry has the member's position plus one in
as many low bits as the table's size needs, and a part of the name's hash in the others. A member keeps its position while
others come and go, since new ones are appended and the last one fills a gap.
"""

from libc.stdint cimport UINT32_MAX, uint32_t, uint64_t
from libc.string cimport memcmp, memset

from node.engine.core.index cimport quick_hash
from node.engine.core.memory cimport block_bytes, give_block, take_block
from node.engine.json.items cimport (
    ARRAY, NOWHERE, behind, big_in, item_at, next_child, open_children, open_run, run_with, skip_children, text_in,
)

cdef enum:
    UNINDEXED_MAX = 32  # members
    FREE = 0

cdef uint32_t REMOVED = UINT32_MAX


cdef void open_big_at(Children* children, const Big* big, size_t position) noexcept nogil:
    cdef size_t run = run_with(big, position)
    open_run(children, big, run)
    skip_children(children, position - big.runs[run].first)


cdef void open_children_at(Children* children, Item container, size_t position) noexcept nogil:
    """Starts iterating at the child at `position`, which must exist."""
    if container.tag < ARRAY:
        open_big_at(children, big_in(container), position)
    else:
        open_children(children, container)
        skip_children(children, position)


cdef Item child_at(Item container, size_t position) noexcept nogil:
    cdef Children children
    cdef Item name, child = container
    open_children_at(&children, container, position)
    next_child(&children, &name, &child)
    return child


cdef inline bint _is_named(Item name, Span wanted) noexcept nogil:
    cdef Span text = text_in(name)
    if text.size != wanted.size:
        return False
    return not text.size or (text.start[0] == wanted.start[0] and memcmp(text.start, wanted.start, text.size) == 0)


cdef inline uint32_t _home(const Big* big, Span name, uint32_t* mark) noexcept nogil:
    """Where the search for a name starts; `mark` gets the high bits of its entry."""
    cdef uint64_t hashed = quick_hash(name.start, name.size)
    mark[0] = <uint32_t> hashed & ~(big.index_capacity - 1)
    return (hashed >> 32) * big.index_capacity >> 32


cdef int64_t _look_up(const Big* big, Span name, Item* value) noexcept nogil:
    cdef uint32_t mark, mask = big.index_capacity - 1
    cdef uint32_t at = _home(big, name, &mark)
    cdef Children children
    while big.index[at] != FREE:
        if big.index[at] & ~mask == mark and big.index[at] != REMOVED:
            open_big_at(&children, big, (big.index[at] & mask) - 1)
            if _is_named(item_at(children.at), name):
                value[0] = item_at(behind(children.at))
                return (big.index[at] & mask) - 1
        at = (at + 1) & mask
    return NOWHERE


cdef int64_t find_member(Item container, Span name, Item* value) noexcept nogil:
    """The position of an object's member, or NOWHERE."""
    cdef Children children
    cdef Item found, child
    cdef int64_t position = 0
    if container.tag < ARRAY and big_in(container).index != NULL:
        return _look_up(big_in(container), name, value)
    open_children(&children, container)
    while next_child(&children, &found, &child):
        if _is_named(found, name):
            value[0] = child
            return position
        position += 1
    return NOWHERE


cdef void unindex_member(Big* big, Item name, size_t position) noexcept nogil:
    """Removes a member from the object's index, which must exist."""
    cdef uint32_t mark
    cdef uint32_t at = _home(big, text_in(name), &mark)
    while big.index[at] != mark | (position + 1):
        at = (at + 1) & (big.index_capacity - 1)
    big.index[at] = REMOVED


cdef inline size_t _used_max(const Big* big) noexcept nogil:
    return big.index_capacity // 4 * 3


cdef void _renew_index(Big* big) noexcept nogil:
    """Replaces the index with an empty one that suits the number of members, or with none.

    The first is as small as possible, or loading could enlarge an object. A later one has room for an eighth more.
    """
    cdef size_t wanted = big.count + (big.count // 8 if big.index != NULL else 0)
    if big.index != NULL:
        give_block(<char*> big.index, big.index_capacity * sizeof(uint32_t))
        big.bytes -= block_bytes(big.index_capacity * sizeof(uint32_t))
    big.index, big.index_capacity, big.index_used = NULL, 0, 0
    if big.count > UNINDEXED_MAX:
        big.index_capacity = UNINDEXED_MAX
        while _used_max(big) < wanted:
            big.index_capacity *= 2
        big.index = <uint32_t*> take_block(big.index_capacity * sizeof(uint32_t))
        memset(big.index, FREE, big.index_capacity * sizeof(uint32_t))
        big.bytes += block_bytes(big.index_capacity * sizeof(uint32_t))


cdef void _add_entries(Big* big, size_t position, size_t count) noexcept nogil:
    cdef Children children
    cdef Item name, child
    cdef uint32_t at, mark
    if big.index == NULL or not count:
        return
    open_big_at(&children, big, position)
    while count and next_child(&children, &name, &child):
        at = _home(big, text_in(name), &mark)
        while big.index[at] != FREE and big.index[at] != REMOVED:
            at = (at + 1) & (big.index_capacity - 1)
        big.index_used += big.index[at] == FREE
        position += 1
        count -= 1
        big.index[at] = mark | <uint32_t> position


cdef void index_members(Big* big, size_t position, size_t count) noexcept nogil:
    """Call it after each change to an object's names, with the member that is new, or with all of a new object.

    A member that fills a gap reuses a removed entry, so a deletion never enlarges the index.
    """
    _add_entries(big, position, count)
    if big.index == NULL or big.index_used > _used_max(big) or big.count < big.index_capacity // 8:
        _renew_index(big)
        _add_entries(big, 0, big.count)
