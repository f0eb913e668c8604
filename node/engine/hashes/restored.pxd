"""See restored.pyx."""

from node.engine.keyspace.database cimport Keyspace
from node.engine.request cimport Key


cdef void note_restored(Keyspace db, const Key* key) noexcept nogil
