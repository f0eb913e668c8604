"""Field names that small hashes share: see templates.pyx."""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.base.atomics cimport peek_int, peek_pointer, poke_int
from node.base.parallel cimport add_count

cdef enum:
    SMALL_HASH = 6 | 64  # kind (PACKED) and type bits of a record with a small hash

    # Its value starts with a head of 16 bits: see hashes/packed.pyx
    HEAD_BYTES = 2
    HAS_TEMPLATE = 1
    FLAG_BITS = 3  # the template's number is above them
    SHORT_VALUE_BYTES = 13  # with a template, a longer value has a length prefix

    TEMPLATES_MAX = 1 << (16 - FLAG_BITS)
    CHAIN_BITS = 12

    # In place of a key's hash. Each counts as another key every time.
    OTHER_KEY = 0
    LOADED_KEY = 1  # from a file or RESTORE


cdef struct Fingerprint:  # of a list of names; zeros for the empty list
    uint64_t sum  # of `pair_hash` over all neighbours, so adding a name takes constant time
    uint64_t last  # the hash of the last name


cdef struct Template:  # its names follow, as items (items.pxd)
    Template* next  # in its chain
    Fingerprint fingerprint
    int is_recent  # it was looked up since `sweep` cleared this
    uint16_t number
    uint16_t count
    uint16_t size  # of the names


cdef struct Registry:
    uint64_t secret  # odd and unpredictable; names that collide are merely not shared
    (Template*)[TEMPLATES_MAX] by_number
    (Template*)[1 << CHAIN_BITS] chains  # by fingerprint
    int64_t[TEMPLATES_MAX] users  # records, by number


cdef Registry registry


cdef inline char* names_of(const Template* shared) noexcept nogil:
    return <char*> (shared + 1)


cdef inline uint16_t head_of(const char* value) noexcept nogil:
    cdef uint16_t head
    memcpy(&head, value, HEAD_BYTES)
    return head


cdef inline const Template* template_of(const char* value) noexcept nogil:
    """The template of a small hash with HAS_TEMPLATE."""
    return registry.by_number[head_of(value) >> FLAG_BITS]


cdef inline void count_user(const char* value, int change) noexcept nogil:
    """Counts a record with this small hash as a user of its template, if it has one."""
    if head_of(value) & HAS_TEMPLATE:
        add_count(&registry.users[head_of(value) >> FLAG_BITS], change)


cdef inline uint64_t name_hash(const char* name, size_t size) noexcept nogil:
    cdef uint64_t mixed = (size + 1) * registry.secret, word = 0
    cdef uint32_t first, last
    cdef size_t at = 0
    if size >= 8:
        while at + 8 < size:
            memcpy(&word, name + at, 8)
            mixed = (mixed ^ word) * registry.secret
            mixed ^= mixed >> 32
            at += 8
        memcpy(&word, name + size - 8, 8)
    elif size >= 4:
        memcpy(&first, name, 4)
        memcpy(&last, name + size - 4, 4)
        word = <uint64_t> first << 32 | last
    elif size:
        word = <unsigned char> name[0] << 16 | <unsigned char> name[size >> 1] << 8 | <unsigned char> name[size - 1]
    mixed = (mixed ^ word) * registry.secret
    return (mixed ^ mixed >> 32) * <uint64_t> 0x9E3779B97F4A7C15


cdef inline uint64_t pair_hash(uint64_t before, uint64_t hashed) noexcept nogil:
    """Combines the hash of a name with that of the name before it, 0 if it is the first."""
    return (before >> 23 | 1) * hashed


cdef inline void add_name(Fingerprint* fingerprint, const char* name, size_t size) noexcept nogil:
    cdef uint64_t hashed = name_hash(name, size)
    fingerprint.sum += pair_hash(fingerprint.last, hashed)
    fingerprint.last = hashed


cdef inline const Template* find_template(uint64_t sum) noexcept nogil:
    """The template whose fingerprint has this sum, or NULL. The caller must compare the names."""
    cdef Template* found = <Template*> peek_pointer(&registry.chains[sum >> (64 - CHAIN_BITS)])
    while found != NULL and found.fingerprint.sum != sum:
        found = found.next
    if found != NULL and not peek_int(&found.is_recent):
        poke_int(&found.is_recent, True)
    return found


cdef const Template* template_for(
    Fingerprint fingerprint, const char* pairs, size_t count, uint64_t key_hash, bint* is_unseen
) noexcept nogil
