"""See info.pyx."""

from node.engine.buffer cimport Buffer

cdef const Buffer* write_text(list sections) except NULL
