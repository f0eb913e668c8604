# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Gives a template to the hashes that RESTORE stored before it was inferred. Their originals probably had one.

The latest plain hashes are noted in a ring. When a restored hash gets a template, that template is offered to those
that were noted since its last offer. A note is only a hint: the key may have another value by then, or none.

Taking a template is no change of the key, so snapshots, WATCH and LRU do not notice it. The thread must run alone.
"""

from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.string cimport memset

from node.base.borrowed cimport list_item, list_len
from node.engine.core.items cimport read_item, skip_item
from node.engine.core.memory cimport give_block, take_block
from node.engine.core.name_lists cimport BUCKET_BITS, NAMES_MAX, bucket_of
from node.engine.core.records cimport KIND, TYPE, changed_record, key_bytes, key_of, value_bytes, value_of
from node.engine.core.table cimport Table, find, find_hashed, record_at, replace
from node.engine.core.templates cimport (
    HAS_TEMPLATE, SMALL_HASH, TEMPLATES_MAX, Fingerprint, Template, add_name, name_hash, names_of, template_of,
)
from node.engine.hashes.packed cimport PLAIN_HEAD_BYTES, has_flag, packed_count, write_shared
from node.engine.keyspace.slots cimport table_at

cdef enum:
    NOTES = 1 << 16
    MISFITS_MAX = 4096  # after so many, an offer is only for hashes with all the template's names


cdef struct Note:
    uint64_t hashed  # of the key
    int db
    uint32_t tag  # of its fingerprint
    uint16_t slot
    uint16_t count  # of its fields; 0 once it needs no template
    uint16_t middle, last  # the buckets of two names


cdef Note[NOTES] _notes
cdef uint64_t _note_count  # since the start
cdef uint64_t[TEMPLATES_MAX] _offered_until


cdef void note_restored(Keyspace db, const Key* key) noexcept nogil:
    """Call when RESTORE has stored a value of any type."""
    if key.record[0] & (KIND | TYPE) != SMALL_HASH:
        return
    cdef const char* value = value_of(key.record)
    if has_flag(key.record, HAS_TEMPLATE):
        _offer(db, template_of(value))
    elif packed_count(value) <= NAMES_MAX:
        _add_note(db.index, key)


cdef void _add_note(int db, const Key* key) noexcept nogil:
    global _note_count
    cdef const char* item = value_of(key.record) + PLAIN_HEAD_BYTES
    cdef const char* name
    cdef size_t at, size, middle = 0, count = packed_count(value_of(key.record))
    cdef Fingerprint fingerprint = Fingerprint(0, 0)
    for at in range(count):
        item = skip_item(read_item(item, &name, &size))
        add_name(&fingerprint, name, size)
        if at == count // 2:
            middle = bucket_of(fingerprint.last)
    _notes[_note_count % NOTES] = Note(key.hashed, db, fingerprint.sum >> 32, key.slot, count, middle, bucket_of(fingerprint.last))
    _note_count += 1


cdef void _offer(Keyspace db, const Template* shared) noexcept nogil:
    cdef char[1 << BUCKET_BITS] has_bucket
    cdef const char* item = names_of(shared)
    cdef const char* name
    cdef size_t size, misfits = 0
    cdef uint64_t age, new_count = min(_note_count - _offered_until[shared.number], <uint64_t> NOTES)
    cdef Note* note
    if not new_count:
        return
    _offered_until[shared.number] = _note_count
    memset(has_bucket, 0, sizeof(has_bucket))
    for _ in range(shared.count):
        item = read_item(item, &name, &size)
        has_bucket[bucket_of(name_hash(name, size))] = True
    for age in range(new_count):
        note = &_notes[(_note_count - 1 - age) % NOTES]
        if not (has_bucket[note.middle] and has_bucket[note.last] and note.count):
            continue
        if note.tag == shared.fingerprint.sum >> 32 or (note.count < shared.count and misfits < MISFITS_MAX):
            if _share(_table_of(db, note), note.hashed, shared):
                note.count = 0
            else:
                misfits += 1


cdef Table* _table_of(Keyspace db, const Note* note) noexcept nogil:
    if db.databases is None or note.db >= list_len(db.databases):
        return NULL
    return table_at((<Keyspace> list_item(db.databases, note.db)).slots, note.slot)


cdef bint _share(Table* table, uint64_t hashed, const Template* shared) noexcept nogil:
    """False if the key is still a plain hash afterwards. `table` may be NULL."""
    cdef const char* record = NULL if table == NULL else find_hashed(table, hashed)
    if record == NULL or not is_plain_hash(record):
        return True
    return take_template(find(table, key_of(record), key_bytes(record), hashed), shared)


cdef bint is_plain_hash(const char* record) noexcept nogil:
    return record[0] & (KIND | TYPE) == SMALL_HASH and not has_flag(record, HAS_TEMPLATE)


cdef bint take_template(uint64_t* entry, const Template* shared) noexcept nogil:
    """False if the template does not cover the plain hash, or would make it longer."""
    cdef const char* record = record_at(entry)
    cdef size_t capacity = value_bytes(record)
    cdef char* scratch = take_block(capacity)
    cdef size_t size = write_shared(scratch, shared, value_of(record), capacity)
    if size:
        replace(entry, changed_record(record, SMALL_HASH, scratch, size))
    give_block(scratch, capacity)
    return size != 0
