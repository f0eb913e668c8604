# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Lists in RDB files: strings one by one, packed into one, or in nodes (packed strings, or one long string).

A push makes the end chunks of a compressed list plain, so a copy must not have fuller ones. Each of them is saved as a node,
and the nodes at the ends are loaded as chunks.

Source: rdb.c of Redis 2.4 to 8.8; quicklist.c for what a node may hold.
"""

from libc.stdint cimport int64_t, uint16_t, uint64_t
from libc.string cimport memcpy, memmove

from node.engine.files.listpacks cimport Text, begin_listpack, end_listpack, put_entry
from node.engine.core.buffer cimport append, reserve
from node.engine.files.elements cimport LISTPACK, ZIPLIST, Elements, are_complete, next_element, open_elements
from node.engine.files.reading cimport EMPTY, Input, read_length, read_string, reply_error, reject_empty, skip_lengths, skip_strings
from node.engine.files.steps cimport ends_step, save_string
from node.engine.files.writing cimport write_length
from node.engine.core.limits cimport Limits
from node.engine.lists.chunks cimport COMPRESSED, BigList, chunks_of, push_item, push_to_new_chunk, run_in
from node.engine.lists.runs cimport Item, Run, read_text, write_text
from node.engine.lists.value cimport (
    COUNT_BYTES, SMALL_BYTES_MAX, SMALL_LIST, big_list, finish_list, list_type, new_list, small_run,
)
from node.engine.core.records cimport is_big
from node.engine.core.values cimport STEP_ELEMENTS, Loaded, Saving, register_code

cdef enum:
    LIST = 1
    LIST_ZIPLIST = 10
    LIST_ZIPLISTS = 14
    LIST_NODES = 18
    LOAD_STEP_BYTES = 256 << 10

    # Kinds of nodes
    LONG_STRING = 1
    PACKED_STRINGS = 2

    # Phases of saving
    COUNTING = 0
    WRITING = 1

    NODE_BYTES = 8192  # of text; a longer string or chunk gets its own node
    DIGITS_RATIO_MAX = 2  # a packed integer takes at least half of its digits


# Saving


cdef Py_ssize_t _node_end(const BigList* big, Py_ssize_t chunk) noexcept nogil:
    """The index after the last chunk of the node that starts at `chunk`."""
    cdef size_t text = 0
    if not big.is_quick and not 0 < 2 * <int64_t> big.depth < big.size:
        return big.size
    while chunk < big.size:
        text += chunks_of(big)[chunk].end - chunks_of(big)[chunk].start
        if text > NODE_BYTES:
            return chunk + (text == chunks_of(big)[chunk].end - chunks_of(big)[chunk].start)
        chunk += 1
        if big.depth and (chunk <= big.depth or big.size - chunk <= big.depth):
            break
    return chunk


cdef size_t _pack_run(Saving* to, const Run* run) noexcept nogil:
    """Adds the strings of a run to the node; returns their number."""
    cdef const char* at = run.start
    cdef size_t position
    cdef Item item
    for position in range(run.count):
        at = read_text(run.sizes[position], at, &item)
        put_entry(&to.pack, item.text, item.size)
    return run.count


cdef void _end_node(Saving* to, size_t count) noexcept nogil:
    end_listpack(&to.pack, count)
    write_length(&to.out, PACKED_STRINGS)
    save_string(to, to.pack.start, to.pack.size)


cdef void _save_node(const BigList* big, Saving* to) noexcept nogil:
    """Writes the node at the position saved in `to`."""
    cdef Py_ssize_t end = _node_end(big, to.position)
    cdef Run run
    cdef size_t count = 0
    cdef Item item
    if chunks_of(big)[to.position].count == 1 and end == <Py_ssize_t> to.position + 1:
        run = run_in(chunks_of(big) + to.position)
        read_text(run.sizes[0], run.start, &item)
        if item.size > NODE_BYTES:
            write_length(&to.out, LONG_STRING)
            if chunks_of(big)[to.position].state == COMPRESSED:  # the next read of any list overwrites the run
                to.pack.size = 0
                append(&to.pack, item.text, item.size)
                item.text = to.pack.start
            save_string(to, item.text, item.size)
            to.position = end
            return
    begin_listpack(&to.pack)
    while <Py_ssize_t> to.position < end:
        run = run_in(chunks_of(big) + to.position)
        count += _pack_run(to, &run)
        to.position += 1
    _end_node(to, count)


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef const BigList* big
    cdef Run run
    if not is_big(record):
        run = small_run(record)
        write_length(&to.out, 1)
        begin_listpack(&to.pack)
        _end_node(to, _pack_run(to, &run))
        return LIST_NODES
    big = big_list(record)
    while to.phase == COUNTING and not ends_step(to):
        if <Py_ssize_t> to.position < big.size:
            to.position = _node_end(big, to.position)
            to.bucket += 1
        else:
            write_length(&to.out, to.bucket)
            to.phase, to.position = WRITING, 0
    while <Py_ssize_t> to.position < big.size and not ends_step(to):
        _save_node(big, to)
    return LIST_NODES


# Loading


cdef bint _is_complete(Input* data, int code, uint64_t nodes) noexcept nogil:
    cdef Input ahead = data[0]
    if code != LIST_NODES:
        return are_complete(data, nodes, 1, 0)
    while nodes and skip_lengths(&ahead, 1) and skip_strings(&ahead, 1):
        nodes -= 1
    data.missing, data.wrong = ahead.missing, ahead.wrong
    return not nodes


cdef bint _read_small(Input* data, const Limits* limits, Loaded* value) noexcept nogil:
    """Loads a packed list directly as a small one. False if it is invalid (see `data`) or does not fit."""
    cdef Elements strings
    cdef uint16_t count = 0
    cdef size_t sizes
    cdef Text text
    cdef Item item
    if not open_elements(&strings, data, LISTPACK, 1, &value.pack):
        return False
    if strings.end - strings.at > SMALL_BYTES_MAX or <int64_t> strings.count > limits.list_entries:
        return False
    sizes = (strings.end - strings.at) * DIGITS_RATIO_MAX  # the sizes go after the longest possible text
    reserve(&value.bytes, sizes + (strings.end - strings.at) + COUNT_BYTES)
    while next_element(&strings, data, &value.text, &text):
        item.text, item.size = text.start, text.size
        value.bytes.size = write_text(
            <unsigned char*> value.bytes.start + sizes + count, value.bytes.start + value.bytes.size, &item
        ) - value.bytes.start
        count += 1
    if data.wrong != NULL or value.bytes.size + count + COUNT_BYTES > SMALL_BYTES_MAX:
        return False
    memmove(value.bytes.start + value.bytes.size, value.bytes.start + sizes, count)
    value.bytes.size += count
    memcpy(value.bytes.start + value.bytes.size, &count, COUNT_BYTES)
    value.bytes.size += COUNT_BYTES
    value.kind = SMALL_LIST
    return True


cdef bint _push_text(BigList* big, const Text* text, bint begins_chunk) noexcept nogil:
    cdef Item item
    item.text, item.size = text.start, text.size
    if begins_chunk:
        push_to_new_chunk(big, &item)
    else:
        push_item(big, &item, False)
    return True


cdef bint _read_node(Input* data, int code, Loaded* value) noexcept nogil:
    """Adds the strings of the next node, which may be empty."""
    cdef BigList* big = <BigList*> value.draft
    cdef uint64_t kind = LONG_STRING if code == LIST else PACKED_STRINGS
    cdef bint begins_chunk = big.depth and code != LIST and (big.size <= big.depth or value.left <= <uint64_t> big.depth)
    cdef Elements strings
    cdef Text text
    if code == LIST_NODES and not read_length(data, &kind):
        return False
    if kind == LONG_STRING:
        return read_string(data, &value.text, &text) and _push_text(big, &text, begins_chunk)
    if kind != PACKED_STRINGS:
        return reply_error(data, b"a list node of unknown type")
    if not open_elements(&strings, data, LISTPACK if code == LIST_NODES else ZIPLIST, 1, &value.pack):
        if data.wrong == EMPTY:
            data.wrong = NULL
        return data.wrong == NULL and not data.missing
    while next_element(&strings, data, &value.text, &text):
        _push_text(big, &text, begins_chunk)
        begins_chunk = False
    return data.wrong == NULL


cdef bint _load(Input* data, int code, const Limits* limits, Loaded* value) noexcept nogil:
    cdef BigList* big
    cdef Py_ssize_t stop
    cdef const unsigned char* start
    if value.draft == NULL:
        value.left = 1
        if code != LIST_ZIPLIST and not read_length(data, &value.left):
            return False
        if not value.in_steps and not _is_complete(data, code, value.left):
            return False
        if code == LIST_NODES and value.left == 1 and not limits.list_depth and data.at < data.end and data.at[0] == PACKED_STRINGS:
            start = data.at
            data.at += 1
            if _read_small(data, limits, value):
                value.left = 0
                return True
            if data.wrong != NULL or data.missing:
                return False
            data.at, value.bytes.size = start, 0
        value.draft = &new_list(limits.list_depth).head
    big = <BigList*> value.draft
    start, stop = data.at, big.count + STEP_ELEMENTS
    while value.left and (not value.in_steps or (big.count < stop and data.at - start < LOAD_STEP_BYTES)):
        if (value.in_steps and not _is_complete(data, code, 1)) or not _read_node(data, code, value):
            return False
        value.left -= 1
    if value.left:
        return True
    if not big.count:
        return reject_empty(data)
    value.draft = NULL
    value.kind = finish_list(big, limits, &value.bytes)
    return True


list_type.save = _save
for _code in (LIST, LIST_ZIPLIST, LIST_ZIPLISTS, LIST_NODES):
    register_code(_code, _load)
