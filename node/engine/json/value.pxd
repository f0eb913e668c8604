"""JSON documents as the values of keys: see value.pyx."""

from libc.stdint cimport uint32_t

from node.engine.core.records cimport KIND, OTHER, TYPE, big_value, is_big, value_of
from node.engine.core.values cimport Type, Value
from node.engine.json.containers cimport Splice
from node.engine.json.items cimport Item, item_at
from node.engine.request cimport Key

cdef enum:
    SMALL_DOCUMENT = OTHER | TYPE  # kind and type of a record that holds a small document


cdef struct Document:
    Value head
    char* root  # an item
    uint32_t size
    uint32_t smallest_bytes  # its memory when it was last known to have its smallest layout


cdef struct Route:  # where a value is in a document
    uint32_t* positions  # of a child in each container, from the root down
    int depth


cdef Type json_type


cdef inline bint is_document(const char* record) noexcept nogil:
    return big_value(record).type == &json_type if is_big(record) else record[0] & (KIND | TYPE) == SMALL_DOCUMENT


cdef inline Item root_of(const char* record) noexcept nogil:
    return item_at((<Document*> big_value(record)).root if is_big(record) else value_of(record))


cdef Document* document_for(const char* item, size_t size) noexcept nogil
cdef Item item_on(const char* record, Route route) noexcept nogil
cdef bint overwrite(Item old, const char* item, size_t size) noexcept nogil
cdef void replace_on(Key* key, Route route, const char* item, size_t size) noexcept nogil
cdef void splice_on(Key* key, Route route, Splice splice) noexcept nogil
cdef void remove_member_on(Key* key, Route route) noexcept nogil
