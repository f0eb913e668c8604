# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A table of records that Python code uses like a dict from byte strings to values.

The table itself is a C struct with a reference count, so that a handler can create one. A `Table` is a handle: it owns one
reference, and equals any other handle of the same table. A database's slot owns another reference.

Strings, floats, True and 64-bit integers are stored inline; a long string is a big value that the record references.

The engine's collections appear as wrapper objects (node.engine.core.values).
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint32_t, uint64_t
from node.engine.core.lazyfree cimport because, let_go
from node.engine.core.memory cimport give_block, take_block
from node.engine.core.records cimport (
    DOUBLE, HAS_LRU, INTEGER, KIND, STRING, STRING_BYTES_MAX, TRUE, TYPE, VALUE, big_value, free_record, is_big, key_bytes, key_of,
    lru_of, record_bytes, share_value, timed_record, value_bytes, value_object, value_of,
)
from node.engine.core.table cimport (
    TAG_SHIFT, Bucket, absorb, close_some, close_table, find, hash_of, is_pending, open_table, preserve, put_back, record_at,
    set_lru_at, store_at, table_bytes, take,
)
from node.engine.core.values cimport Held, held, notify_stored, type_of
from node.engine.strings.big cimport new_string


BUCKET_KEYS = 1024


cdef inline object _own_value(const char* record):
    """The value of a record that is being removed or only read."""
    if type_of(record) != NULL:
        return held(record)
    return value_object(record)


cdef struct CountedTable:
    Records records
    size_t owners


cdef Records* new_table() noexcept nogil:
    """An empty table, with one reference."""
    cdef CountedTable* table = <CountedTable*> take_block(sizeof(CountedTable))
    table.owners = 1
    open_table(&table.records)
    return &table.records


cdef Records* share_table(Records* table) noexcept nogil:
    """Adds a reference to a table from `new_table`, and returns it."""
    (<CountedTable*> table).owners += 1
    return table


cdef void release_table(Records* table) noexcept nogil:
    """Drops a reference. The last one frees the table with its records; lazily, if it has several buckets."""
    (<CountedTable*> table).owners -= 1
    if (<CountedTable*> table).owners:
        return
    if table.depth:
        let_go(table, _free_some)
    else:
        close_table(table)
        give_block(<char*> table, sizeof(CountedTable))


cdef bint _free_some(void* table, size_t* at) noexcept nogil:
    if close_some(<Records*> table, at):
        return True
    give_block(<char*> table, sizeof(CountedTable))
    return False


cdef Table handle_of(Records* table):
    cdef Table handle = Table.__new__(Table)
    handle.data = share_table(table)
    return handle


cdef class Table:
    """Maps byte strings to values, which are never None."""

    def __init__(self, items=None):
        self.data = new_table()
        if items:
            for key, value in items.items():
                self.put(key, value)

    def __dealloc__(self):
        if self.data != NULL:
            release_table(self.data)

    def __eq__(self, other):
        return isinstance(other, Table) and (<Table> other).data == self.data

    cdef int store(
        self, const char* key, size_t key_size, uint64_t hashed, int kind, const char* value, size_t value_size
    ) except -1:
        """Sets a key's value, without an expiry time; 1 if the key is new. See `new_record` for `value`."""
        cdef uint64_t* entry = find(self.data, key, key_size, hashed)
        if entry != NULL:
            kind |= record_at(entry)[0] & HAS_LRU
        return store_at(self.data, entry, key, key_size, hashed, kind, value, value_size)

    # As a mapping

    def __len__(self):
        return self.data.count

    def __bool__(self):
        return self.data.count != 0

    def __contains__(self, bytes key not None):
        cdef const char* text = PyBytes_AS_STRING(key)
        return find(self.data, text, PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key)) != NULL

    def get(self, bytes key not None, default=None):
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        return default if entry == NULL else _own_value(record_at(entry))

    def read(self, bytes key not None):
        """A key's value, for reading only: a small collection is copied, as in `items`. Raises KeyError."""
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        if entry == NULL:
            raise KeyError(key)
        return _own_value(record_at(entry))

    def __getitem__(self, bytes key not None):
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        if entry == NULL:
            raise KeyError(key)
        return _own_value(record_at(entry))

    def __setitem__(self, bytes key not None, value not None):
        self.put(key, value)

    cpdef bint put(self, bytes key, value) except -1:
        """Stores a value; True when the key is new."""
        cdef const char* text = PyBytes_AS_STRING(key)
        cdef size_t size = PyBytes_GET_SIZE(key)
        cdef uint64_t hashed = <uint64_t> <Py_hash_t> hash(key)
        cdef int64_t number
        cdef double score
        cdef const char* record
        if type(value) is bytes and PyBytes_GET_SIZE(value) <= STRING_BYTES_MAX:
            return self.store(text, size, hashed, STRING, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
        if type(value) is int:
            try:
                number = value
                return self.store(text, size, hashed, INTEGER, <const char*> &number, 8)
            except OverflowError:
                pass
        elif type(value) is float:
            score = value
            return self.store(text, size, hashed, DOUBLE, <const char*> &score, 8)
        elif value is True:
            return self.store(text, size, hashed, TRUE, NULL, 0)
        if isinstance(value, Held):
            record = (<Held> value).record
            share_value(record)
            is_new = self.store(text, size, hashed, record[0] & (KIND | TYPE), value_of(record), value_bytes(record))
            if is_big(record):
                notify_stored(record_at(find(self.data, text, size, hashed)))
            return is_new
        if type(value) is bytes:
            string = new_string(PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
            return self.store(text, size, hashed, VALUE, <const char*> &string, sizeof(string))
        raise TypeError(f"{type(value).__name__} is not a value")

    def preserve(self, bytes key not None):
        """Call before editing the key's big value in place: see node.engine.keyspace.snapshot."""
        preserve(self.data, find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key)))

    def pop(self, bytes key not None, default=None):
        cdef char* record
        self.preserve(key)
        record = take(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        if record == NULL:
            return default
        value = _own_value(record)
        free_record(record)
        return value

    def free(self, bytes key not None, int reason):
        """Removes a key and frees its value, now or later: see node.engine.core.lazyfree. False when it is not there."""
        cdef char* record = take(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        cdef int before
        if record == NULL:
            return False
        before = because(reason)
        free_record(record)
        because(before)
        return True

    def __delitem__(self, bytes key not None):
        if self.pop(key) is None:
            raise KeyError(key)

    def __iter__(self):
        """The keys. The table must not change meanwhile: like a dict, raises RuntimeError if resized."""
        cdef Py_ssize_t index = 0, count = self.data.count
        while index < <Py_ssize_t> 1 << self.data.depth:
            if index >> self.data.directory[index].depth == 0:
                yield from self._keys_in(index)
                self._has_still(count)
            index += 1

    keys = __iter__

    def items(self):
        """Keys and values, for reading only: small collections are copied."""
        for bucket in self.buckets():
            yield from bucket.items()

    def values(self):
        for _, value in self.items():
            yield value

    cdef dict _items_in(self, size_t index):
        cdef Bucket* bucket = self.data.directory[index]
        cdef size_t at
        cdef char* record
        cdef dict found = {}
        for at in range(bucket.capacity):
            if bucket.entries[at]:
                record = record_at(&bucket.entries[at])
                found[PyBytes_FromStringAndSize(key_of(record), key_bytes(record))] = _own_value(record)
        return found

    cdef list _keys_in(self, size_t index):
        cdef Bucket* bucket = self.data.directory[index]
        cdef size_t at
        cdef char* record
        cdef list found = []
        for at in range(bucket.capacity):
            if bucket.entries[at]:
                record = record_at(&bucket.entries[at])
                found.append(PyBytes_FromStringAndSize(key_of(record), key_bytes(record)))
        return found

    def bucket(self, position):
        """The keys whose hash shares the low bits of `position`, and the number of those bits."""
        cdef size_t index = position & ((1 << self.data.depth) - 1)
        return self._keys_in(index), self.data.directory[index].depth

    def buckets(self):
        """The items of each bucket, with the same restrictions as `__iter__`."""
        cdef Py_ssize_t index = 0, count = self.data.count
        while index < <Py_ssize_t> 1 << self.data.depth:
            if index >> self.data.directory[index].depth == 0:
                yield self._items_in(index)
                self._has_still(count)
            index += 1

    cdef int _has_still(self, Py_ssize_t count) except -1:
        if self.data.count != count:
            raise RuntimeError("table changed size during iteration")
        return 0

    def copy(self):
        """A new table with the same items."""
        cdef Table other = Table()
        for key, value in self.items():
            other.put(key, value)
        return other

    def set_expiry(self, bytes key not None, expire_at_ms):
        """Sets a key's expiry in Unix milliseconds, None for never. Does nothing if the key is missing."""
        cdef uint64_t hashed = <uint64_t> <Py_hash_t> hash(key)
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), hashed)
        if entry != NULL:
            preserve(self.data, entry)
            record = timed_record(record_at(entry), expire_at_ms or 0)
            put_back(entry, record)

    def lru_of(self, bytes key not None):
        """A key's LRU/LFU data, 0 if it has none."""
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        return 0 if entry == NULL else lru_of(record_at(entry))

    def set_lru(self, bytes key not None, uint32_t lru):
        """Sets a key's LRU/LFU data. Does nothing if the key is missing."""
        cdef uint64_t hashed = <uint64_t> <Py_hash_t> hash(key)
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), hashed)
        if entry != NULL:
            self._set_lru_at(entry, lru)

    cdef int _set_lru_at(self, uint64_t* entry, uint32_t lru) except -1:
        """Like `set_lru`, for an entry that was already looked up."""
        set_lru_at(entry, lru)
        return 0

    # As a whole

    def absorb(self, Table other not None):
        """Moves all records of `other` into this table. The tables must have no key in common."""
        absorb(self.data, other.data)

    def table_bytes(self):
        """Memory of the table, without its records."""
        return sizeof(CountedTable) + table_bytes(self.data)

    def record_bytes(self, bytes key not None):
        """Memory of a key's record, excluding any object it references; 0 if the key is missing."""
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        return 0 if entry == NULL else record_bytes(record_at(entry))

    def value_bytes(self, bytes key not None, size_t samples):
        """Memory for an uncompressed copy of a key's big value, measured on `samples` elements (0: all)."""
        cdef uint64_t* entry = find(self.data, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), <uint64_t> <Py_hash_t> hash(key))
        if entry == NULL or not is_big(record_at(entry)):
            return 0
        value = big_value(record_at(entry))
        cdef size_t inflated_bytes = 0 if value.type.inflated_bytes == NULL else value.type.inflated_bytes(record_at(entry))
        return max(value.type.bytes(value, samples), inflated_bytes)

    def check(self):
        """Asserts that each key is where its hash says and is found, and checks counts and collections."""
        cdef size_t index, at, keys, total = 0
        cdef Bucket* bucket
        cdef char* record
        cdef uint64_t hashed
        for index in range(<size_t> 1 << self.data.depth):
            bucket = self.data.directory[index]
            assert bucket.depth <= <uint32_t> self.data.depth
            assert bucket is self.data.directory[index & ((<size_t> 1 << bucket.depth) - 1)]
            assert bucket.count < bucket.capacity <= self.data.positions_max
            if index >> bucket.depth:
                continue
            keys = 0
            for at in range(bucket.capacity):
                if not bucket.entries[at]:
                    continue
                keys += 1
                assert self.data.preserver != NULL or not is_pending(self.data, &bucket.entries[at])
                record = record_at(&bucket.entries[at])
                hashed = hash_of(key_of(record), key_bytes(record))
                assert hashed >> TAG_SHIFT == bucket.entries[at] >> TAG_SHIFT
                assert (hashed ^ index) & ((<uint64_t> 1 << bucket.depth) - 1) == 0
                assert find(self.data, key_of(record), key_bytes(record), hashed) == &bucket.entries[at]
                value = _own_value(record)
                if isinstance(value, Held):
                    value.check()
            assert keys == bucket.count
            total += keys
        assert total == <size_t> self.data.count
