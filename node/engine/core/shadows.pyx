# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Copy-on-write for large values, so that a write need not wait until a snapshot has encoded all of one.

A *shadow* is a value as it was at one instant. It has a copy of the value's struct and of its index of *parts* (buckets,
chunks or nodes), and shares the parts themselves. The live value never changes or frees a shared part: it leaves the part
to the shadow, and goes on with a copy. The same holds for the records of a table. So nothing that a shadow refers to
changes or moves, and it is encoded like any other value.

A shadow owns a reference to the live value. That keeps the shared parts from being freed or defragmented, and spares a
value with one owner the search for its shadow.

If memory runs out, a snapshot's shadows are *abandoned*: the live values change and free their parts as if they had none.
Such a shadow can only be closed, so closing must not read shared parts.

The lock of the value's slot also guards its shadow. Shadows are closed only while no worker runs.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcpy, memset

from node.base.atomics cimport peek_int64, poke_int64, replace_int64
from node.base.free_memory cimport can_allocate
from node.base.parallel cimport Mutex, lock, pthread_mutex_init, unlock
from node.engine.core.buffer cimport append, close
from node.engine.core.lazyfree cimport UNLINKED, because, let_go
from node.engine.core.memory cimport allocate, allocate_movable, allocated_bytes
from node.engine.core.records cimport KIND, STRING, changed_record, free_record, new_record, record_bytes, value_bytes, value_of
from node.engine.core.shadow_tally cimport ShadowTally
from node.engine.core.table cimport Bucket, bucket_of, find, hash_of, insert, open_table, put_back, record_at, take
from node.engine.core.values cimport release, shared

cdef enum:
    TYPES_MAX = 8
    FREED_PER_STEP = 1000
    UNCHECKED_BYTES = 16 << 20  # the shadows of a snapshot keep more only if the machine has the memory


cdef struct ShadowType:
    const Type* type
    size_t size
    Fill fill
    IsCheap is_cheap


cdef ShadowType[TYPES_MAX] _types
cdef int _type_count = 0
cdef Table _shadows  # their addresses, by that of the live value
cdef Mutex _mutex
open_table(&_shadows)
pthread_mutex_init(&_mutex, NULL)


cdef int register_shadow(const Type* type, size_t size, Fill fill, IsCheap is_cheap) except -1:
    """`fill` completes `old`, which begins as a copy of the value's `size` bytes. `is_cheap` may be NULL."""
    global _type_count
    if _type_count == TYPES_MAX:
        raise RuntimeError("too many types have shadows")
    _types[_type_count] = ShadowType(type, size, fill, is_cheap)
    _type_count += 1
    return 0


cdef const ShadowType* _type_of(const Value* value) noexcept nogil:
    cdef int at
    for at in range(_type_count):
        if _types[at].type == value.type:
            return &_types[at]
    return NULL


# Opening and closing


cdef bint can_shadow(const Value* value) noexcept nogil:
    cdef const ShadowType* type = _type_of(value)
    return type != NULL and shadow_of(value) == NULL and (type.is_cheap == NULL or type.is_cheap(value))


cdef Shadow* open_shadow(Value* value, int64_t* tally) noexcept nogil:
    """Only if `can_shadow`. `tally` is the start of a ShadowTally."""
    cdef const ShadowType* type = _type_of(value)
    cdef const char* key = <const char*> &value
    cdef Shadow* shadow = <Shadow*> memset(allocate(sizeof(Shadow)), 0, sizeof(Shadow))
    cdef char* record = new_record(key, sizeof(value), STRING, <const char*> &shadow, sizeof(shadow), 0, NULL)
    shadow.live, shadow.tally = shared(value), tally
    shadow.old = <Value*> kept_copy(shadow, value, type.size)
    shadow.old.owners = 1  # never released: the type's `free` would take the shared parts too
    type.fill(shadow)
    lock(&_mutex)
    insert(&_shadows, record, hash_of(key, sizeof(value)))
    unlock(&_mutex)
    return shadow


cdef Shadow* find_shadow(const Value* value) noexcept nogil:
    cdef const char* key = <const char*> &value
    cdef Shadow* shadow = NULL
    lock(&_mutex)
    cdef uint64_t* entry = find(&_shadows, key, sizeof(value), hash_of(key, sizeof(value)))
    if entry != NULL:
        memcpy(&shadow, value_of(record_at(entry)), sizeof(shadow))
    unlock(&_mutex)
    return shadow


cdef void close_shadow(Shadow* shadow) noexcept nogil:
    cdef const char* key = <const char*> &shadow.live
    cdef int reason = because(UNLINKED)
    free_record(take(&_shadows, key, sizeof(Value*), hash_of(key, sizeof(Value*))))
    count_kept(shadow, -shadow.kept_bytes)
    release(shadow.live)
    let_go(shadow, _free_some)
    because(reason)


cdef inline void* _pop(Buffer* addresses) noexcept nogil:
    addresses.size -= sizeof(void*)
    return (<void**> (addresses.start + addresses.size))[0]


cdef bint _free_some(void* thing, size_t* at) noexcept nogil:
    cdef Shadow* shadow = <Shadow*> thing
    cdef int _
    if shadow.close != NULL and shadow.close(shadow.old, at):
        return True
    shadow.close = NULL
    for _ in range(FREED_PER_STEP):
        if shadow.records.size:
            free_record(<char*> _pop(&shadow.records))
        elif shadow.blocks.size:
            free(_pop(&shadow.blocks))
        else:
            close(&shadow.records)
            close(&shadow.blocks)
            free(shadow)
            return False
    return True


# The shadow's own memory


cdef void count_kept(Shadow* shadow, int64_t size) noexcept nogil:
    cdef int64_t total = peek_int64(shadow.tally)
    while not replace_int64(shadow.tally, total, total + size):
        total = peek_int64(shadow.tally)
    shadow.kept_bytes += size


cdef inline bint _is_abandoned(const Shadow* shadow) noexcept nogil:
    return peek_int64(&(<ShadowTally*> shadow.tally).is_abandoned) != 0


cdef bint _can_keep(Shadow* shadow, int64_t size) noexcept nogil:
    """Whether there is memory for the live value to replace a part of this size. If not, the shadows are abandoned."""
    cdef ShadowTally* tally = <ShadowTally*> shadow.tally
    if _is_abandoned(shadow):
        return False
    cdef int64_t total = peek_int64(&tally.kept_bytes) + size
    if total <= peek_int64(&tally.kept_bytes_max) and (total <= UNCHECKED_BYTES or can_allocate(size)):
        return True
    poke_int64(&tally.is_abandoned, True)
    return False


cdef void _keep(Shadow* shadow, Buffer* addresses, void* address, size_t size) noexcept nogil:
    cdef size_t capacity = addresses.capacity
    append(addresses, &address, sizeof(address))
    count_kept(shadow, size + addresses.capacity - capacity)


cdef void* _keep_block(Shadow* shadow, void* block) noexcept nogil:
    _keep(shadow, &shadow.blocks, block, allocated_bytes(block))
    return block


cdef void* kept_copy(Shadow* shadow, const void* data, size_t size) noexcept nogil:
    """A copy that is freed with the shadow."""
    return memcpy(_keep_block(shadow, allocate(size)), data, size) if size else NULL


# Parts


cdef void expect_parts(Shadow* shadow, size_t count) noexcept nogil:
    """Call once, before `share_part`."""
    shadow.shared_bits = 1
    while <size_t> 1 << shadow.shared_bits <= count + count // 2:
        shadow.shared_bits += 1
    cdef size_t size = sizeof(void*) << shadow.shared_bits
    shadow.shared = <const void**> memset(_keep_block(shadow, allocate(size)), 0, size)


cdef inline const void** _cell_of(const Shadow* shadow, const void* part) noexcept nogil:
    cdef size_t at = <uint64_t> part * 0x9E3779B97F4A7C15ull >> (64 - shadow.shared_bits)
    while shadow.shared[at] != NULL and shadow.shared[at] != part:
        at = (at + 1) & ((<size_t> 1 << shadow.shared_bits) - 1)
    return &shadow.shared[at]


cdef void share_part(Shadow* shadow, const void* part) noexcept nogil:
    _cell_of(shadow, part)[0] = part


cdef bint leave_part(Shadow* shadow, void* part) noexcept nogil:
    """Hands a part of the live value over to the shadow; False if they do not share it."""
    if _cell_of(shadow, part)[0] == NULL or not _can_keep(shadow, allocated_bytes(part)):
        return False
    _keep_block(shadow, part)
    return True


cdef void* unshared_part(Shadow* shadow, void* part, size_t size, size_t capacity) noexcept nogil:
    """The part itself, or the copy that must take its place in the live value."""
    return memcpy(allocate_movable(capacity), part, size) if leave_part(shadow, part) else part


# Tables. The old table says which buckets and records are shared, so they need no `share_part`.


cdef void share_buckets(Shadow* shadow, Table* old) noexcept nogil:
    old.directory = <Bucket**> kept_copy(shadow, old.directory, sizeof(Bucket*) << old.depth)
    shadow.table = old


cdef void _unshare_bucket(Shadow* shadow, Table* table, uint64_t hashed) noexcept nogil:
    cdef Bucket* bucket = bucket_of(table, hashed)
    if bucket != bucket_of(shadow.table, hashed) or not _can_keep(shadow, allocated_bytes(bucket)):
        return
    cdef size_t size = sizeof(Bucket) + (bucket.capacity - 1) * sizeof(uint64_t), step = <size_t> 1 << bucket.depth
    cdef size_t index = hashed & (step - 1)
    bucket = <Bucket*> memcpy(allocate_movable(size), _keep_block(shadow, bucket), size)
    while index < <size_t> 1 << table.depth:
        table.directory[index] = bucket
        index += step


cdef char* unshare_record(Shadow* shadow, Table* table, const char* key, size_t size, bint needs_value) noexcept nogil:
    """Lets the live table add, change or remove this key. Returns its record if that is now a copy, else NULL.

    Without `needs_value`, the value of a copy is empty.
    """
    cdef uint64_t hashed = hash_of(key, size)
    cdef unsigned int depth = bucket_of(table, hashed).depth
    _unshare_bucket(shadow, table, hashed)
    cdef uint64_t* entry = find(table, key, size, hashed)
    if entry == NULL:
        return NULL
    while depth and bucket_of(table, hashed ^ <uint64_t> 1 << (depth - 1)).depth == depth:  # a removal may join them
        depth -= 1
        _unshare_bucket(shadow, table, hashed ^ <uint64_t> 1 << depth)
    cdef uint64_t* old = NULL if _is_abandoned(shadow) else find(shadow.table, key, size, hashed)
    cdef char* record = record_at(entry)
    if old == NULL or record_at(old) != record or not _can_keep(shadow, record_bytes(record) if needs_value else size):
        return NULL
    _keep(shadow, &shadow.records, record, record_bytes(record))
    put_back(entry, changed_record(record, record[0] & KIND, value_of(record), value_bytes(record) if needs_value else 0))
    return record_at(entry)
