"""How JSON values are stored, and reading them.

An *item* is a value: a tag byte and a payload, little-endian and not aligned.

    null, false, true       no payload
    INTEGER                 1 to 8 bytes, the sign in the lowest bit
    DECIMAL                 1 to 8 bytes: up to 17 digits, the sign, and how many digits follow the point (numbers.pyx)
    DOUBLE, UNSIGNED        8 bytes, for all other numbers
    SHORT_STRING            up to 127 bytes that JSON writes as they are; the tag has the length
    LONG_STRING, ESCAPED    a length of 4 bytes and the text, never with escapes. ESCAPED text needs some when it is written
    ARRAY, OBJECT           2 bytes for the size and the number of children, then a run
    BIG_ARRAY, BIG_OBJECT   the address of a `Big`, which the item owns

A *run* is a byte and a few children. An array's child is an item; an object's is a string and an item. If the first byte is
not MIXED, the run is *packed*: it is the tag of all children, which are numbers and consist of their payloads alone.

A container that outgrows one run is big, and so is every container around it. Hence any other item is plain bytes.
"""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

cdef enum:
    # Tags below ARRAY have the payload's size in their WIDTH bits
    NULL_TAG = 0x00
    INTEGER = 0x10
    DECIMAL = 0x20
    FALSE_TAG = 0x30
    DOUBLE = 0x38
    TRUE_TAG = 0x40
    UNSIGNED = 0x48
    BIG_ARRAY = 0x58
    BIG_OBJECT = 0x68
    ARRAY = 0x70
    OBJECT = 0x71
    LONG_STRING = 0x72
    ESCAPED = 0x73
    SHORT_STRING = 0x80
    WIDTH = 0x0F
    FAMILY = 0xF0
    MIXED = 0

    # Kinds of values, as bits
    IS_NULL = 1
    IS_BOOLEAN = 2
    IS_INTEGER = 4
    IS_FLOAT = 8
    IS_STRING = 16
    IS_ARRAY = 32
    IS_OBJECT = 64
    IS_NUMBER = IS_INTEGER | IS_FLOAT
    IS_CONTAINER = IS_ARRAY | IS_OBJECT
    IS_ANY = 127

    COUNT_BITS = 6
    RUN_CHILDREN_MAX = 63
    RUN_BYTES_MAX = 1023  # only a run of a single child is longer
    CONTAINER_HEAD_BYTES = 4  # up to the first child
    STRING_HEAD_BYTES = 5
    SHORT_STRING_MAX = 127

    DEPTH_MAX = 127  # containers within each other. This bounds every recursion over a document
    CHILDREN_MAX = 1 << 30
    STRING_BYTES_MAX = 1 << 30
    NOWHERE = -1


cdef struct Span:  # text that is somewhere else
    const char* start
    size_t size


cdef struct Item:  # a view, valid until its document changes
    const char* at  # the payload
    int tag
    bint is_packed  # if not, the tag precedes the payload


cdef struct Run:
    char* block
    uint32_t size
    uint32_t first  # the position of its first child in the container


cdef struct Big:
    Run* runs
    uint32_t* index  # of an object with many members: see members.pyx
    size_t bytes  # its memory, with that of all below it
    uint32_t count, run_count, run_capacity
    uint32_t index_capacity, index_used
    bint is_object


cdef struct Children:  # a cursor in a container
    const char* at
    const char* end  # of the current run
    const Run* next_run
    size_t runs_left
    int packing
    bint is_object


cdef inline size_t payload_bytes(int tag, const char* at) noexcept nogil:
    cdef uint16_t head
    cdef uint32_t size
    if tag >= SHORT_STRING:
        return tag - SHORT_STRING
    if tag < ARRAY:
        return tag & WIDTH
    if tag <= OBJECT:
        memcpy(&head, at, 2)
        return CONTAINER_HEAD_BYTES - 1 + (head >> COUNT_BITS)
    memcpy(&size, at, 4)
    return 4 + <size_t> size


cdef inline Item item_at(const char* at) noexcept nogil:
    """The item whose tag is at `at`."""
    cdef Item item
    item.at, item.tag, item.is_packed = at + 1, <unsigned char> at[0], False
    return item


cdef inline const char* behind(const char* at) noexcept nogil:
    """The end of the item whose tag is at `at`."""
    return at + 1 + payload_bytes(<unsigned char> at[0], at + 1)


cdef inline bint is_big_tag(int tag) noexcept nogil:
    return tag == BIG_ARRAY or tag == BIG_OBJECT


cdef inline int kind_of(Item item) noexcept nogil:
    if item.tag >= LONG_STRING:
        return IS_STRING
    if item.tag >= BIG_ARRAY:
        return IS_ARRAY if item.tag == ARRAY or item.tag == BIG_ARRAY else IS_OBJECT
    if not item.tag & WIDTH:
        return IS_NULL if item.tag == NULL_TAG else IS_BOOLEAN
    return IS_INTEGER if item.tag < DECIMAL or item.tag == UNSIGNED else IS_FLOAT


cdef inline uint64_t word_at(const char* at, int width) noexcept nogil:
    """A number's payload of 1 to 8 bytes."""
    cdef const unsigned char* data = <const unsigned char*> at
    cdef uint32_t low, high
    if width < 4:
        return data[0] | <uint32_t> data[width >> 1] << 8 * (width >> 1) | <uint32_t> data[width - 1] << 8 * (width - 1)
    memcpy(&low, at, 4)
    memcpy(&high, at + width - 4, 4)
    return low | <uint64_t> high << 8 * (width - 4)


cdef inline int64_t integer_in(Item item) noexcept nogil:
    """The value of an INTEGER."""
    cdef uint64_t word = word_at(item.at, item.tag & WIDTH)
    return <int64_t> (word >> 1 ^ (0 - (word & 1)))


cdef inline Span text_in(Item item) noexcept nogil:
    """The UTF-8 of a string."""
    cdef Span text
    cdef size_t head = 0 if item.tag >= SHORT_STRING else 4
    text.start, text.size = item.at + head, payload_bytes(item.tag, item.at) - head
    return text


cdef inline Big* big_in(Item item) noexcept nogil:
    cdef Big* big
    memcpy(&big, item.at, sizeof(big))
    return big


cdef inline size_t count_in(Item container) noexcept nogil:
    """The number of children."""
    return big_in(container).count if container.tag < ARRAY else container.at[0] & RUN_CHILDREN_MAX


cdef inline size_t item_bytes(Item item) noexcept nogil:
    """The memory that a value takes."""
    return (not item.is_packed) + payload_bytes(item.tag, item.at) + (big_in(item).bytes if is_big_tag(item.tag) else 0)


cdef inline void enter_run(Children* children, const char* run, size_t size) noexcept nogil:
    children.packing, children.at, children.end = run[0], run + 1, run + size


cdef inline void open_children(Children* children, Item container) noexcept nogil:
    children.is_object = container.tag == OBJECT or container.tag == BIG_OBJECT
    if container.tag >= ARRAY:
        enter_run(children, container.at + 2, payload_bytes(container.tag, container.at) - 2)
        children.next_run, children.runs_left = NULL, 0
    else:
        children.at = children.end = NULL
        children.packing, children.next_run, children.runs_left = MIXED, big_in(container).runs, big_in(container).run_count


cdef inline bint next_child(Children* children, Item* name, Item* child) noexcept nogil:
    """False at the end. In an array, `name` is set to the child."""
    if children.at == children.end:
        if not children.runs_left:
            return False
        enter_run(children, children.next_run.block, children.next_run.size)
        children.next_run += 1
        children.runs_left -= 1
    if children.packing:
        child.at, child.tag, child.is_packed = children.at, children.packing, True
        name[0] = child[0]
        children.at += children.packing & WIDTH
        return True
    name[0] = item_at(children.at)
    if children.is_object:
        children.at = behind(children.at)
    child[0] = item_at(children.at)
    children.at = behind(children.at)
    return True


cdef inline void skip_children(Children* children, size_t count) noexcept nogil:
    """Skips children of the current run."""
    cdef const char* at = children.at
    if children.packing:
        at += count * (children.packing & WIDTH)
    else:
        count <<= children.is_object
        while count:
            at = behind(at)
            count -= 1
    children.at = at


cdef inline size_t run_with(const Big* big, size_t position) noexcept nogil:
    """The number of the run that has the child at `position`."""
    cdef size_t low = 0, count = big.run_count, half
    while count > 1:
        half = count // 2
        low += half if big.runs[low + half].first <= position else 0
        count -= half
    return low


cdef inline void open_run(Children* children, const Big* big, size_t run) noexcept nogil:
    enter_run(children, big.runs[run].block, big.runs[run].size)
    children.next_run, children.runs_left, children.is_object = big.runs + run + 1, big.run_count - run - 1, big.is_object
