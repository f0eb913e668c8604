"""See info.pyx."""

from node.engine.core.buffer cimport Buffer

cdef const Buffer* write_text(list sections) except NULL
