"""What a record refers to: a big value, a template or a dictionary."""

from node.engine.core.dictionaries cimport COMPRESSED, count_compressed
from node.engine.core.records cimport KIND, TYPE, big_value, is_big, value_bytes, value_of
from node.engine.core.templates cimport SMALL_HASH, count_user
from node.engine.core.values cimport release


cdef inline void release_references(const char* record) noexcept nogil:
    """Afterwards the record is only a block with a key."""
    if is_big(record):
        release(big_value(record))
    elif record[0] & (KIND | TYPE) == SMALL_HASH:
        count_user(value_of(record), -1)
    elif record[0] & (KIND | TYPE) == COMPRESSED:
        count_compressed(value_of(record), value_bytes(record), -1)
