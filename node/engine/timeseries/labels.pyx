# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The labels of series, and the index from a label to the series that have it.

The index has every series of the process from its creation until it is freed, whether or not a key still holds it.
So nothing that removes keys or exchanges databases needs to know the index, and a query checks each hit against its
database (queries.pyx). Without labels the index takes no memory.

Worker threads add and drop labels under a mutex. Queries and defragmentation run alone.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from node.base.parallel cimport Mutex, lock, pthread_mutex_init, unlock
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.memory cimport allocate, free
from node.engine.core.records cimport INTEGER, free_record, integer_of, key_bytes, key_of, new_record, record_bytes
from node.engine.core.table cimport Table, close_table, defragment_entry, find, following, hash_of, insert, open_table, record_at, take

cdef Table _index  # from the size of a name, the name and the value, to the address of their `Pair`; open if not empty
cdef Mutex _mutex
pthread_mutex_init(&_mutex, NULL)


cdef bint is_same(Name one, Name other) noexcept nogil:
    return one.start != NULL and one.size == other.size and memcmp(one.start, other.start, one.size) == 0


cdef Buffer _key_for(Name name, Name value) noexcept nogil:
    cdef Buffer key = Buffer(NULL, 0, 0)
    cdef uint32_t size = <uint32_t> name.size
    append(&key, &size, sizeof(size))
    append(&key, name.start, name.size)
    append(&key, value.start, value.size)
    return key


cdef Pair* _find(const Buffer* key, uint64_t hashed) noexcept nogil:
    cdef uint64_t* entry = find(&_index, key.start, key.size, hashed) if _index.count else NULL
    return NULL if entry == NULL else <Pair*> integer_of(record_at(entry))


cdef const Pair* find_pair(Name name, Name value) noexcept nogil:
    """NULL if no series has this label."""
    cdef Buffer key = _key_for(name, value)
    cdef Pair* pair = _find(&key, hash_of(key.start, key.size))
    close(&key)
    return pair


cdef const Pair* next_pair(size_t* bucket, size_t* position) noexcept nogil:
    """The next of a walk over the index, which begins with two zeros; NULL at the end."""
    cdef const char* record = following(&_index, bucket, position) if _index.count else NULL
    return NULL if record == NULL else <Pair*> integer_of(record)


cdef void add_label(Label* label, void* owner, Name name, Name value) noexcept nogil:
    """Fills in `label`."""
    cdef Buffer key = _key_for(name, value)
    cdef uint64_t hashed = hash_of(key.start, key.size)
    cdef int64_t address
    lock(&_mutex)
    cdef Pair* pair = _find(&key, hashed)
    if pair == NULL:
        if not _index.count:
            open_table(&_index)
        pair = <Pair*> allocate(sizeof(Pair))
        address = <int64_t> pair
        pair[0] = Pair(new_record(key.start, key.size, INTEGER, <const char*> &address, sizeof(address), 0, NULL), NULL, 0)
        insert(&_index, pair.record, hashed)
    label[0] = Label(pair, pair.first, NULL, owner)
    if pair.first != NULL:
        pair.first.previous = label
    pair.first, pair.count = label, pair.count + 1
    unlock(&_mutex)
    close(&key)


cdef void drop_label(Label* label) noexcept nogil:
    cdef Pair* pair = label.pair
    cdef const char* key = key_of(pair.record)
    cdef size_t size = key_bytes(pair.record)
    lock(&_mutex)
    if label.next != NULL:
        label.next.previous = label.previous
    if label.previous != NULL:
        label.previous.next = label.next
    else:
        pair.first = label.next
    pair.count -= 1
    if not pair.count:
        free_record(take(&_index, key, size, hash_of(key, size)))
        free(pair)
        if not _index.count:
            close_table(&_index)
    unlock(&_mutex)


cdef Name label_name(const Label* label) noexcept nogil:
    cdef uint32_t size
    memcpy(&size, key_of(label.pair.record), sizeof(size))
    return Name(key_of(label.pair.record) + sizeof(size), size)


cdef Name label_value(const Label* label) noexcept nogil:
    cdef Name name = label_name(label)
    return Name(name.start + name.size, key_bytes(label.pair.record) - sizeof(uint32_t) - name.size)


cdef size_t label_bytes(const Label* label) noexcept nogil:
    """Returns a label's memory, as if no other series shared its text."""
    return sizeof(Label) + record_bytes(label.pair.record)


cdef void defragment_label(Label* label) noexcept nogil:
    """The first series that has a label moves its text."""
    cdef const char* key = key_of(label.pair.record)
    cdef size_t size = key_bytes(label.pair.record)
    cdef uint64_t* entry
    if label.previous == NULL:
        entry = find(&_index, key, size, hash_of(key, size))
        defragment_entry(entry)
        label.pair.record = record_at(entry)
