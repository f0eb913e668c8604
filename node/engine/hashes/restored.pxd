"""See restored.pyx."""

from libc.stdint cimport uint64_t

from node.engine.core.templates cimport Template
from node.engine.keyspace.database cimport Keyspace
from node.engine.request cimport Key


cdef void note_restored(Keyspace db, const Key* key) noexcept nogil
cdef bint is_plain_hash(const char* record) noexcept nogil
cdef bint take_template(uint64_t* entry, const Template* shared) noexcept nogil
