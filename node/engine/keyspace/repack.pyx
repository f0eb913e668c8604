# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Stores the values of a database as a snapshot's load would. `node.memory.eviction` tries that before a copy evicts.

A replica or a replayed AOF has built its values by commands, and so may need more than the node that it stands in for:
whether such a hash finds its template depends on timing, edited strings and the ends of lists stay plain, a collection that
has shrunk keeps its table, and only a load gives a JSON document its smallest layout.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset

from node.engine.core.buffer cimport Buffer, close
from node.engine.core.dictionaries cimport PLAIN_BYTES_MIN
from node.engine.core.items cimport read_item, skip_item
from node.engine.core.limits cimport Limits
from node.engine.core.name_lists cimport NAMES_MAX
from node.engine.core.records cimport (
    EDITED, KIND, STRING, VALUE, big_value, changed_record, free_record, is_big, record_bytes, value_bytes, value_of,
)
from node.engine.core.table cimport Table, following, is_pending, record_at, replace
from node.engine.core.templates cimport LOADED_KEY, Fingerprint, Template, add_name, find_template, template_for
from node.engine.core.values cimport Loaded, Saving, Value, big_bytes
from node.engine.files.reading cimport Input
from node.engine.files.steps cimport LONG_BYTES
from node.engine.files.value cimport Content, close_loaded, close_saving, load_value, save_value
from node.engine.hashes.packed cimport PLAIN_HEAD_BYTES, packed_count
from node.engine.hashes.restored cimport is_plain_hash, take_template
from node.engine.hashes.value cimport hash_type
from node.engine.json.value cimport Document, json_type
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.slots cimport SLOTS, table_at
from node.engine.lists.chunks cimport BigList, compress_ends, fit_ends, push_item
from node.engine.lists.runs cimport Item
from node.engine.lists.value cimport Cursor, big_list, finish_list, is_list, list_length, new_list, next_item, open_cursor
from node.engine.sets.value cimport set_type
from node.engine.strings.big cimport big_string, is_big_string
from node.engine.strings.compressed cimport compress_loaded, compression_mode, is_compressed
from node.engine.zsets.value cimport zset_type

cdef enum:
    SLICE_KEYS = 8192
    HASH_WEIGHT = 32  # a plain hash counts as so many keys
    LIST_WEIGHT = 32
    BYTES_PER_KEY = 16  # compressing so many counts as one key
    JSON_WEIGHT = 16  # reloading a byte costs so many times as much
    LIST_ENDS_BYTES = 32768


cdef class RepackWalk:
    """Commands run between its slices, so it keeps positions and no pointers. The thread must run alone."""

    cdef Keyspace _db
    cdef int _number, _slot
    cdef size_t _bucket, _position

    def __init__(self, Keyspace db not None):
        self._db, self._number = db, db.index

    def run(self):
        """Works for a slice; returns whether anything is left."""
        cdef size_t work = 0
        cdef Table* table
        cdef const char* record
        while self._slot < SLOTS and work < SLICE_KEYS:
            table = table_at(self._db.slots, self._slot)
            record = NULL if table == NULL or not table.count else following(table, &self._bucket, &self._position)
            if record == NULL:
                self._slot, self._bucket, self._position = self._slot + 1, 0, 0
            else:
                work += self._repack(table, &table.directory[self._bucket].entries[self._position - 1])
        return self._slot < SLOTS

    cdef size_t _repack(self, const Table* table, uint64_t* entry) noexcept:
        """Returns the weight of the work."""
        cdef char* record = record_at(entry)
        if is_plain_hash(record):
            _offer(entry)
            return HASH_WEIGHT
        cdef size_t size = 0
        if compression_mode and (size := _edited_bytes(record)) >= PLAIN_BYTES_MIN:
            record[0] ^= EDITED
            if not is_compressed(compress_loaded(self._number, entry)):
                record[0] |= EDITED
        elif self._db.small.list_depth and is_list(record):
            size = <size_t> LIST_ENDS_BYTES if record[0] & KIND == VALUE else value_bytes(record)
            _compress_list(entry, &self._db.small)
        elif is_list(record) and is_big(record) and big_list(record).head.owners == 1:
            fit_ends(big_list(record))
            return LIST_WEIGHT
        elif _may_shrink(record, &self._db.small) and not is_pending(table, entry):  # a snapshot may be halfway through it
            size = big_bytes(record)
            if size <= LONG_BYTES:
                is_json = big_value(record).type == &json_type
                if is_json:
                    (<Document*> big_value(record)).smallest_bytes = <uint32_t> size
                _reload(entry, &self._db.small, size)
                size *= JSON_WEIGHT if is_json else 1
        return 1 + size // BYTES_PER_KEY


cdef bint _may_shrink(const char* record, const Limits* limits) noexcept nogil:
    if not is_big(record) or big_value(record).owners > 1:
        return False
    cdef const Value* value = big_value(record)
    if value.type == &hash_type:
        return <int64_t> value.type.length(record) <= limits.hash_entries
    if value.type == &set_type:
        return <int64_t> value.type.length(record) <= max(limits.set_ints, limits.set_entries)
    if value.type == &zset_type:
        return <int64_t> value.type.length(record) <= limits.zset_entries
    return value.type == &json_type and (<const Document*> value).smallest_bytes != big_bytes(record)


cdef void _reload(uint64_t* entry, const Limits* limits, size_t size) noexcept nogil:
    """Saves and loads a big value of `size` bytes, and keeps the smaller of the two."""
    cdef Saving saved
    cdef Loaded loaded
    cdef Content content
    cdef char* record
    memset(&saved, 0, sizeof(saved))
    memset(&loaded, 0, sizeof(loaded))
    cdef int code = save_value(record_at(entry), &saved)
    cdef const unsigned char* start = <const unsigned char*> saved.out.start
    cdef Input data = Input(start, start + saved.out.size, 0, NULL)
    if load_value(&data, code, limits, &loaded, &content):
        record = changed_record(record_at(entry), content.kind, content.start, content.size)
        if record_bytes(record) + big_bytes(record) < record_bytes(record_at(entry)) + size:
            replace(entry, record)
        else:
            free_record(record)
    close_loaded(&loaded)
    close_saving(&saved)


cdef size_t _edited_bytes(const char* record) noexcept nogil:
    """The length of an edited string; 0 for any other value."""
    if not record[0] & EDITED:
        return 0
    if is_big_string(record):
        return big_string(record).size
    return value_bytes(record) if record[0] & KIND == STRING else 0


cdef void _compress_list(uint64_t* entry, const Limits* limits) noexcept nogil:
    cdef char* record = record_at(entry)
    if record[0] & KIND == VALUE:
        if big_list(record).head.owners == 1:
            compress_ends(big_list(record))
        return
    cdef BigList* big = new_list(limits.list_depth)
    cdef Cursor cursor
    cdef Item item
    cdef Buffer value
    memset(&value, 0, sizeof(value))
    open_cursor(&cursor, record, 0, list_length(record))
    while next_item(&cursor, &item):
        push_item(big, &item, False)
    cdef int kind = finish_list(big, limits, &value)
    replace(entry, changed_record(record, kind, value.start, value.size))
    close(&value)


cdef void _offer(uint64_t* entry) noexcept nogil:
    cdef const char* pairs = value_of(record_at(entry)) + PLAIN_HEAD_BYTES
    cdef const char* item = pairs
    cdef const char* name
    cdef size_t size, count = packed_count(value_of(record_at(entry)))
    cdef Fingerprint fingerprint = Fingerprint(0, 0)
    cdef bint is_unseen
    if count > NAMES_MAX:
        return
    for _ in range(count):
        item = skip_item(read_item(item, &name, &size))
        add_name(&fingerprint, name, size)
    cdef const Template* shared = find_template(fingerprint.sum)
    if shared != NULL or (shared := template_for(fingerprint, pairs, count, LOADED_KEY, &is_unseen)) != NULL:
        take_template(entry, shared)
