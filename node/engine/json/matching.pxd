"""Finds the values that a path matches: see matching.pyx.

    if open_path(&path, text, size):                                            # paths.pxd; once
        steps_left = BASE_STEPS + steps_for(root_of(record))                    # value.pxd
        match(&path, root_of(record), NONE, &steps_left, visit, context)
    close_path(&path)

`visit` reads an `Item` with `kind_of`, `text_in` and `next_child` (items.pxd), `double_in` (numbers.pxd) or `write_item`
(writing.pxd).
"""

from libc.stdint cimport int64_t

from node.engine.json.items cimport Item, item_bytes
from node.engine.json.paths cimport Path
from node.engine.json.value cimport Route

cdef enum:
    # The steps that a command may take
    BASE_STEPS = 1 << 20
    STEPS_FOR_BYTE = 16


# Gets each match, and returns whether to go on. It must not change the document. `route` is valid during the call.
ctypedef bint (*Visit)(void* context, Item item, Route route) noexcept nogil


cdef inline int64_t steps_for(Item root) noexcept nogil:
    return STEPS_FOR_BYTE * <int64_t> item_bytes(root)


cdef bint match(const Path* path, Item root, int until, int64_t* steps_left, Visit visit, void* context) noexcept nogil
