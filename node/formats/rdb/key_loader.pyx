# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Loads RDB records (see `node.formats.rdb.file`) into tables, without a Python object per key or value.

Only complete, valid and ordinary records are loaded here. The rest (corruption, expired keys, module data) is
left to Python, which has all error messages. No length is trusted before its bytes have arrived: memory is
allocated for what was read, never for what is announced.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport INT64_MIN, int64_t, uint32_t, uint64_t
from libc.string cimport memset

from node.engine.core.buffer cimport Buffer, close
from node.engine.core.records cimport HAS_LRU, new_record, write_lru
from node.engine.core.table cimport Table, find, hash_of, insert
from node.engine.core.values cimport Loaded, notify_stored
from node.engine.files.codes cimport OP_EXPIRE_MS, OP_FREQ, OP_IDLE
from node.engine.files.listpacks cimport Text
from node.engine.files.reading cimport Input, has, read_length, read_string, read_time
from node.engine.files.value cimport Content, close_loaded, code_of, drop_content, is_known, load_value
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.field_expiry cimport FieldExpiries
from node.engine.keyspace.key_expiry cimport KeyExpiries
from node.engine.keyspace.slots cimport Slots, table_at
from node.engine.keyspace.use_clock cimport UseClock
from node.engine.strings.compressed cimport compress_loaded, compression_mode


cdef struct Metadata:  # the metadata before a key's type
    int64_t expire_at_ms  # 0: none
    int64_t idle_s, frequency  # -1: not given


cdef bint _read_metadata(Input* data, Metadata* metadata) noexcept nogil:
    cdef uint64_t length
    metadata.expire_at_ms, metadata.idle_s, metadata.frequency = 0, -1, -1
    while has(data, 1):
        if data.at[0] == OP_EXPIRE_MS:
            data.at += 1
            if not read_time(data, &metadata.expire_at_ms) or not metadata.expire_at_ms:  # 0 means none here
                return False
        elif data.at[0] == OP_IDLE:
            data.at += 1
            if not read_length(data, &length):
                return False
            metadata.idle_s = <int64_t> length
        elif data.at[0] == OP_FREQ:
            data.at += 1
            if not has(data, 1):
                return False
            metadata.frequency = data.at[0]
            data.at += 1
        else:
            return True
    return False


cdef bint _store(Table* table, Text* key, uint64_t hashed, const Content* content, int64_t expire_at_ms, uint32_t lru) except -1:
    """Inserts the key; False if it already exists. `lru` is its LRU/LFU data, 0 for none."""
    cdef char* record
    if find(table, key.start, key.size, hashed) != NULL:
        return False
    record = new_record(
        key.start, key.size, content.kind | (HAS_LRU if lru else 0), content.start, content.size, expire_at_ms, NULL
    )
    if lru:
        write_lru(record, lru)
    insert(table, record, hashed)
    notify_stored(record)
    return True


def adopt_keys(
    Keyspace database not None, bytes data not None, Py_ssize_t start, Py_ssize_t bytes_max, now_ms, UseClock uses, int64_t used_ms,
    bint is_valkeys
):
    """Loads about `bytes_max` bytes of keys from offset `start`, stopping at the first unusual key.

    Returns that key's offset, the number of keys stored, how many of that key's bytes are missing (0: Python
    must read it), and whether it already exists. A key that is expired at `now_ms` is unusual (None: no key
    is expired). `uses` creates the keys' LRU/LFU data as of `used_ms`, if access is tracked; None creates
    none. `is_valkeys` marks a Valkey file, in which some type codes mean something else.
    """
    cdef const unsigned char* begin = <const unsigned char*> PyBytes_AS_STRING(data)
    cdef const unsigned char* stop = begin + min(start + bytes_max, PyBytes_GET_SIZE(data))
    cdef const unsigned char* done = begin + start
    cdef Input at
    cdef Slots slots = database.slots
    cdef KeyExpiries expiries = database.expiries
    cdef FieldExpiries field_expiries = database.field_expiries
    cdef Table* table
    cdef Loaded value
    cdef Content content
    cdef Buffer name
    cdef Text key
    cdef Metadata metadata
    cdef int64_t over_ms = INT64_MIN if now_ms is None else now_ms
    cdef uint32_t lru = 0
    cdef bint has_lru = uses is not None and uses.observed, is_there = False
    cdef uint64_t hashed
    cdef int slot, code, count = 0
    memset(&value, 0, sizeof(Loaded))
    memset(&name, 0, sizeof(Buffer))
    at.end, at.missing, at.wrong = begin + PyBytes_GET_SIZE(data), 0, NULL
    while done < stop:
        at.at = done
        if not _read_metadata(&at, &metadata) or metadata.expire_at_ms and metadata.expire_at_ms < over_ms:
            break
        if has_lru:
            lru = uses.made(used_ms, metadata.idle_s, metadata.frequency)
        code = code_of(at.at[0], is_valkeys)
        at.at += 1
        if not is_known(code) or not read_string(&at, &name, &key) or not load_value(&at, code, &database.small, &value, &content):
            break
        slot = database.slot_for(key.start, key.size)
        table = table_at(slots, slot)
        if table == NULL:
            table = slots.create(slot)
        hashed = hash_of(key.start, key.size)
        if not _store(table, &key, hashed, &content, metadata.expire_at_ms, lru):
            drop_content(&content)
            is_there = True
            break
        if compression_mode:
            compress_loaded(database.index, find(table, key.start, key.size, hashed))
        if metadata.expire_at_ms:
            expiries.add(slot, hashed, metadata.expire_at_ms)
        if value.due_ms:
            field_expiries.put(key.start, key.size, hashed, value.due_ms)
        done = at.at
        count += 1
        database.longest = max(database.longest, table.count)
    close_loaded(&value)
    close(&name)
    database.count += count
    return done - begin, count, at.missing if at.wrong == NULL else 0, is_there
