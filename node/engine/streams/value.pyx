# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Streams: entries in the order of their IDs.

Entries are stored in nodes of about a hundred. Each node is a listpack in the format that Redis uses in
memory and in its files, so loading and saving just copy it:

    live        the number of entries
    removed     the number of removed entries; they stay in the listpack until the node is freed
    width       the number of fields of the first entry, then these fields (the master fields), then 0
    entries     back to back:
        flags       REMOVED; SAME_FIELDS if the entry has the master fields
        id          two deltas from the node's base: milliseconds and sequence
        values      without SAME_FIELDS: the number of pairs, then alternating fields and values
        length      the number of elements above, for iterating backwards

When a node reaches its limits, the next entry starts a new one. A node is freed once it has no live entries.

Consumer groups are in groups.pyx, the deduplication of producers' entries is in producers.pyx.

Source: t_stream.c of Redis 7.2, the comments in streamAppendItem.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t
from libc.string cimport memcpy, memmove

from node.engine.files.listpacks cimport FRAME_BYTES_MAX, LISTPACK_END, SHORT_MAX, put_bytes, write_number, write_text
from node.engine.core.growth cimport grown_capacity
from node.engine.core.memory cimport Progress, allocate, allocate_movable, defragmented, free, resized
from node.engine.core.shadows cimport (
    Shadow, count_kept, expect_parts, free_part, register_shadow, shadow_of, share_part, unshared_part,
)
from node.engine.streams.elements cimport element_before, is_text, read_number, skip
from node.engine.streams.groups cimport (
    Group, close_some_groups, copy_groups, count_group_parts, defragment_group, groups_bytes, share_groups,
)
from node.engine.streams.ids cimport LAST_ID, make_id, ms_of, seq_of
from node.engine.streams.order cimport (
    add_to, close_last, close_order, copy_order, defragment_order, entry_at, entry_to_move, last_entry, move_back, move_on,
    open_order, order_bytes, seek, take_first, take_from, to_first,
)
from node.engine.streams.producers cimport close_producers, copy_producers, free_left_ids, producers_bytes, share_producers

cdef enum:
    ENTRY_ELEMENTS = 3  # before the values
    COUNTS_BYTES_MAX = 2 * FRAME_BYTES_MAX
    SHORT_FRAME_BYTES = 2  # around a string of up to SHORT_MAX
    NUMBERS_BYTES = 40
    ELEMENTS_UNKNOWN = 0xFFFF
    BLOCK_BYTES = 8  # what the allocator adds to a block
    # Opening a shadow takes time for each of these, while all clients wait
    SHADOW_CONSUMERS_MAX = 20_000  # groups count too
    SHADOW_PRODUCERS_MAX = 100_000


cdef inline const char* _end_of(const Node* node) noexcept nogil:
    """The end of the node's last entry."""
    return node.pack + node.size - 1


# Reading


cdef void open_node(Cursor* cursor) noexcept nogil:
    """Opens the node at `cursor.position` and positions the cursor before its first entry."""
    cdef const Node* node = <const Node*> entry_at(&cursor.stream.nodes, &cursor.position)
    cursor.node, cursor.left = node, 0
    if node != NULL:
        cursor.fields = read_number(skip(skip(node.pack + PACK_HEAD_BYTES)), &cursor.width)
        cursor.at = node.pack + node.first


cdef bint read_entry(Cursor* cursor, Entry* entry) noexcept nogil:
    """Reads the node's next entry, even a removed one; False at the end of the node."""
    cdef const char* at = cursor.at
    cdef int64_t number, ms, seq
    while cursor.left:
        at = skip(at)
        cursor.left -= 1
    if <unsigned char> at[0] == LISTPACK_END:
        cursor.at = at
        return False
    entry.start = at
    at = read_number(at, &number)
    entry.flags = <int> number
    at = read_number(read_number(at, &ms), &seq)
    entry.id = make_id(ms_of(cursor.node.base) + ms, seq_of(cursor.node.base) + seq)
    if number & SAME_FIELDS:
        entry.pairs = cursor.width
        cursor.left = cursor.width + 1
    else:
        at = read_number(at, &entry.pairs)
        cursor.left = 2 * entry.pairs + 1
    entry.items = cursor.at = at
    return True


cdef bint next_entry(Cursor* cursor, Entry* entry) noexcept nogil:
    """Reads the next live entry; False if there is none.

    A caller that reads the entry's items itself sets `cursor.at` to their end and `cursor.left` to 1.
    """
    while cursor.node != NULL:
        while read_entry(cursor, entry):
            if not entry.flags & REMOVED:
                return True
        move_on(&cursor.stream.nodes, &cursor.position)
        open_node(cursor)
    return False


cdef bint _step_back(Cursor* cursor, Entry* entry) noexcept nogil:
    """Reads the entry that ends at the cursor and moves before it; False at the start of the node."""
    cdef const char* at = cursor.at
    cdef int64_t elements
    if at <= cursor.node.pack + cursor.node.first:
        return False
    at = element_before(at)
    read_number(at, &elements)
    while elements:
        at = element_before(at)
        elements -= 1
    cursor.at, cursor.left = at, 0
    read_entry(cursor, entry)
    cursor.at, cursor.left = at, 0
    return True


cdef bint entry_before(Cursor* cursor, Entry* entry) noexcept nogil:
    """Reads the previous live entry and moves the cursor before it; False if there is none."""
    while cursor.node != NULL:
        while _step_back(cursor, entry):
            if not entry.flags & REMOVED:
                return True
        if not move_back(&cursor.stream.nodes, &cursor.position):
            cursor.node = NULL
            return False
        open_node(cursor)
        cursor.at = _end_of(cursor.node)
    return False


cdef void _to_node(Cursor* cursor, const Stream* stream, StreamId id) noexcept nogil:
    """Moves the cursor to the last node that starts at or below `id`, or else to the first node."""
    cdef const Node* node
    cursor.stream = stream
    seek(&stream.nodes, id, &cursor.position)
    node = <const Node*> entry_at(&stream.nodes, &cursor.position)
    if (node == NULL or node.base != id) and stream.nodes.size:
        move_back(&stream.nodes, &cursor.position)
    open_node(cursor)


cdef void open_cursor(Cursor* cursor, const Stream* stream, StreamId low) noexcept nogil:
    """Positions a cursor before the first entry whose ID is at least `low`.

    Within the node, the search starts from the end that is probably nearer.
    """
    cdef Entry entry
    cdef const char* at
    cdef int64_t left
    _to_node(cursor, stream, low)
    if cursor.node == NULL or low <= cursor.node.base:
        return
    cursor.at = _end_of(cursor.node)
    _step_back(cursor, &entry)
    if entry.id < low:  # and all entries of the next node are above `low`
        move_on(&stream.nodes, &cursor.position)
        open_node(cursor)
        return
    if 2 * (ms_of(low) - ms_of(cursor.node.base)) >= ms_of(entry.id) - ms_of(cursor.node.base):
        while entry.id >= low and _step_back(cursor, &entry):
            pass
        if entry.id < low:
            read_entry(cursor, &entry)
        return
    cursor.at = cursor.node.pack + cursor.node.first
    while True:
        at, left = cursor.at, cursor.left
        if not read_entry(cursor, &entry) or entry.id >= low:
            cursor.at, cursor.left = at, left
            return


cdef void open_behind(Cursor* cursor, const Stream* stream, StreamId high) noexcept nogil:
    """Positions a cursor after the last entry whose ID is at most `high`."""
    cdef Entry entry
    _to_node(cursor, stream, high)
    if cursor.node == NULL:
        return
    cursor.at = _end_of(cursor.node)
    while _step_back(cursor, &entry):
        if entry.id <= high:
            read_entry(cursor, &entry)
            while cursor.left:
                cursor.at = skip(cursor.at)
                cursor.left -= 1
            return


cdef bint find_entry(Cursor* cursor, const Stream* stream, StreamId id, Entry* entry) noexcept nogil:
    """Looks up the entry with this ID; False if there is none."""
    open_cursor(cursor, stream, id)
    return cursor.node != NULL and read_entry(cursor, entry) and entry.id == id and not entry.flags & REMOVED


cdef StreamId last_entry_id(const Stream* stream) noexcept nogil:
    """The ID of the last live entry; 0 if the stream is empty."""
    cdef Cursor cursor
    cdef Entry entry
    open_behind(&cursor, stream, LAST_ID)
    return entry.id if entry_before(&cursor, &entry) else 0


# Nodes


cdef int64_t removed_in(const Node* node) noexcept nogil:
    """The number of removed entries in the node."""
    cdef int64_t removed
    read_number(skip(node.pack + PACK_HEAD_BYTES), &removed)
    return removed


cdef inline void _unshare(Stream* stream, Node* node) noexcept nogil:
    """Call before a node's listpack changes: see shadows.pyx. `node` may be NULL."""
    cdef Shadow* shadow = shadow_of(&stream.head)
    if shadow != NULL and node != NULL:
        node.pack = <char*> unshared_part(shadow, node.pack, node.size, node.capacity)


cdef void set_counts(Node* node, int64_t live, int64_t removed) noexcept nogil:
    """Writes the node's counts of live and removed entries."""
    cdef char[COUNTS_BYTES_MAX] counts
    cdef char* start = node.pack + PACK_HEAD_BYTES
    cdef const char* behind
    cdef uint32_t size, old
    node.live = <uint32_t> live
    if live < 128 and removed < 128 and <unsigned char> start[0] < 128 and <unsigned char> start[2] < 128:
        start[0], start[2] = <char> live, <char> removed
        return
    size = <uint32_t> (write_number(write_number(counts, live), removed) - counts)
    behind = skip(skip(start))
    old = <uint32_t> (behind - start)
    if size > old:
        _make_capacity(node, size - old)
        start = node.pack + PACK_HEAD_BYTES
    memmove(start + size, start + old, node.size - PACK_HEAD_BYTES - old)
    memcpy(start, counts, size)
    node.size += size - old
    node.first += size - old
    put_bytes(node.pack, node.size, 4)


cdef void _make_capacity(Node* node, size_t more) noexcept nogil:
    cdef size_t capacity = node.size + more
    if capacity > node.capacity:
        capacity = grown_capacity(capacity, 4)
        node.pack = <char*> (allocate_movable(capacity) if node.pack == NULL else resized(node.pack, capacity))
        node.capacity = <uint32_t> capacity


cdef inline size_t _needed(size_t text_bytes, int count) noexcept nogil:
    """The bytes to reserve for an entry with `count` strings, including its numbers."""
    return text_bytes + (SHORT_FRAME_BYTES if text_bytes <= SHORT_MAX else FRAME_BYTES_MAX) * <size_t> count + NUMBERS_BYTES


cdef void _fit(Node* node) noexcept nogil:
    """Releases the spare capacity of a node that will get no more entries."""
    if node.capacity > node.size:
        node.pack = <char*> resized(node.pack, node.size)
        node.capacity = node.size


cdef void fit_last_node(Stream* stream) noexcept nogil:
    """Leaves the stream as compact as a loaded one."""
    cdef Node* node = <Node*> last_entry(&stream.nodes)
    if node != NULL:
        _unshare(stream, node)
        _fit(node)


cdef Node* _begin_node(
    Stream* stream, StreamId base, const char** argv, const size_t* sizes, int count, size_t text_bytes
) noexcept nogil:
    """Adds an empty node, with the fields of the given entry as its master fields."""
    cdef Node* node = <Node*> add_to(&stream.nodes, base)
    cdef char* at
    cdef int arg
    node.pack, node.size, node.capacity = NULL, 0, 0
    _make_capacity(node, _needed(text_bytes, count))
    at = write_number(write_number(write_number(node.pack + PACK_HEAD_BYTES, 0), 0), count // 2)
    for arg in range(0, count, 2):
        at = write_text(at, argv[arg], sizes[arg])
    at = write_number(at, 0)
    at[0] = <char> LISTPACK_END
    node.first, node.live = <uint32_t> (at - node.pack), 0
    node.size = node.first + 1
    put_bytes(node.pack + 4, min(ENTRY_ELEMENTS + 1 + count // 2, ELEMENTS_UNKNOWN), 2)
    return node


cdef bint _has_fields(const Node* node, const char** argv, int count, const size_t* sizes) noexcept nogil:
    """Whether an entry's fields equal the node's master fields."""
    cdef int64_t width
    cdef const char* field = read_number(skip(skip(node.pack + PACK_HEAD_BYTES)), &width)
    cdef int arg
    if 2 * width != count:
        return False
    for arg in range(0, count, 2):
        if not is_text(field, argv[arg], sizes[arg]):
            return False
        field = skip(field)
    return True


cdef int64_t _cut_from(const Stream* stream, Node* node, StreamId id, int64_t removed) noexcept nogil:
    """Cuts the removed entries from `id` on off the last node; returns how many removed ones are left.

    A node must be sorted, but XSETID can lower the last ID to below such entries.
    """
    cdef Cursor cursor
    cdef Entry entry
    cdef int64_t left = removed
    _to_node(&cursor, stream, LAST_ID)
    cursor.at = _end_of(node)
    while _step_back(&cursor, &entry) and entry.id >= id:
        node.size = <uint32_t> (entry.start - node.pack) + 1
        left -= 1
    if left != removed:
        node.pack[node.size - 1] = <char> LISTPACK_END
        put_bytes(node.pack, node.size, 4)
        put_bytes(node.pack + 4, ELEMENTS_UNKNOWN, 2)
        set_counts(node, node.live, left)
    return left


# Changes


cdef void append_entry(
    Stream* stream, StreamId id, const char** argv, const size_t* sizes, int count, size_t text_bytes, const Limits* limits
) noexcept nogil:
    """Adds an entry (field, value, field, value, …), `text_bytes` long in all; its ID must be above `last_id`."""
    cdef Node* node = <Node*> last_entry(&stream.nodes)
    cdef int flags = SAME_FIELDS, step = 2, arg = 1, elements
    cdef char* at
    cdef int64_t removed = removed_in(node) if node != NULL else 0
    _unshare(stream, node)
    if removed:
        removed = _cut_from(stream, node, id, removed)
    if node != NULL and (
        node.size + text_bytes >= <size_t> limits.stream_bytes or node.live + removed >= limits.stream_entries
    ):
        _fit(node)
        node = NULL
    if node == NULL:
        node, removed = _begin_node(stream, id, argv, sizes, count, text_bytes), 0
    elif not _has_fields(node, argv, count, sizes):
        flags, step, arg = 0, 1, 0
    _make_capacity(node, _needed(text_bytes, count))
    at = write_number(node.pack + node.size - 1, flags)
    at = write_number(at, <int64_t> (ms_of(id) - ms_of(node.base)))
    at = write_number(at, <int64_t> (seq_of(id) - seq_of(node.base)))
    elements = ENTRY_ELEMENTS + count // step
    if not flags:
        at = write_number(at, count // 2)
        elements += 1
    while arg < count:
        at = write_text(at, argv[arg], sizes[arg])
        arg += step
    at = write_number(at, elements)
    at[0] = <char> LISTPACK_END
    node.size = <uint32_t> (at - node.pack) + 1
    put_bytes(node.pack, node.size, 4)
    elements += 1 + (<unsigned char> node.pack[4] | <int> <unsigned char> node.pack[5] << 8)
    put_bytes(node.pack + 4, min(elements, ELEMENTS_UNKNOWN), 2)
    set_counts(node, node.live + 1, removed)
    stream.entries_added += stream.entries_added < INT64_MAX
    stream.last_id = id
    if not stream.length:
        stream.first_id = id
    stream.length += 1


cdef void _pass_removed(Stream* stream, const Position* position) noexcept nogil:
    """Advances the node's `first` offset to its first live entry."""
    cdef Cursor cursor
    cdef Entry entry
    cursor.stream, cursor.position = stream, position[0]
    open_node(&cursor)
    while read_entry(&cursor, &entry):
        if not entry.flags & REMOVED:
            (<Node*> cursor.node).first = <uint32_t> (entry.start - cursor.node.pack)
            return


cdef bint remove_entry(Stream* stream, StreamId id) noexcept nogil:
    """Deletes an entry; False when there is none."""
    cdef Cursor cursor
    cdef Entry entry
    cdef Node* node
    cdef bint is_first
    cdef size_t offset
    if not find_entry(&cursor, stream, id, &entry):
        return False
    node = <Node*> cursor.node
    if node.live == 1:
        free_part(&stream.head, node.pack)
        take_from(&stream.nodes, node.base)
    else:
        offset = entry.start - node.pack
        is_first = offset == node.first
        _unshare(stream, node)
        node.pack[offset] |= REMOVED
        set_counts(node, node.live - 1, removed_in(node) + 1)
        if is_first:
            _pass_removed(stream, &cursor.position)
    stream.length -= 1
    stream.max_deleted_id = max(stream.max_deleted_id, id)
    if id == stream.first_id:
        find_first(stream)
    return True


cdef void find_first(Stream* stream) noexcept nogil:
    """Recomputes `first_id` from the nodes."""
    cdef Cursor cursor
    cdef Entry entry
    cursor.stream = stream
    to_first(&cursor.position)
    open_node(&cursor)
    stream.first_id = entry.id if next_entry(&cursor, &entry) else 0


cdef void _drop_nodes(Stream* stream, uint32_t count, int64_t removed) noexcept nogil:
    """Frees the first `count` nodes. `removed` counts their entries plus any trimmed from the next node."""
    cdef Position position
    cdef uint32_t _
    to_first(&position)
    for _ in range(count):
        free_part(&stream.head, (<Node*> entry_at(&stream.nodes, &position)).pack)
        move_on(&stream.nodes, &position)
    if count:
        take_first(&stream.nodes, count)
    if removed:
        stream.length -= removed
        find_first(stream)


cdef int64_t _remove_first(Stream* stream, Position* position, int64_t count, StreamId below) noexcept nogil:
    """Removes up to `count` leading entries below ID `below` without emptying the node; returns how many."""
    cdef Cursor cursor
    cdef Entry entry
    cdef Node* node
    cdef int64_t removed = 0
    _unshare(stream, <Node*> entry_at(&stream.nodes, position))
    cursor.stream, cursor.position = stream, position[0]
    open_node(&cursor)
    node = <Node*> cursor.node
    while read_entry(&cursor, &entry) and entry.id < below:
        if not entry.flags & REMOVED:
            if removed == count:
                break
            (<char*> entry.start)[0] |= REMOVED
            removed += 1
    if removed:
        set_counts(node, node.live - removed, removed_in(node) + removed)
        _pass_removed(stream, position)
    return removed


cdef int64_t trim_to_length(Stream* stream, int64_t length, int64_t limit, bint whole_nodes) noexcept nogil:
    """Removes the oldest entries until `length` are left; returns how many were removed.

    With `whole_nodes`, only whole nodes are removed. A `limit` above 0 caps the number of removed entries.
    """
    cdef uint32_t dropped = 0
    cdef int64_t removed = 0, surplus
    cdef Position position
    cdef Node* node
    to_first(&position)
    while stream.length - removed > length:
        node, surplus = <Node*> entry_at(&stream.nodes, &position), stream.length - removed - length
        if limit and removed + node.live > limit:
            break
        if node.live > surplus:
            if not whole_nodes:
                removed += _remove_first(stream, &position, surplus, LAST_ID)
            break
        dropped += 1
        removed += node.live
        move_on(&stream.nodes, &position)
    _drop_nodes(stream, dropped, removed)
    return removed


cdef int64_t trim_below(Stream* stream, StreamId id, int64_t limit, bint whole_nodes) noexcept nogil:
    """Removes the entries with IDs below `id`, otherwise like `trim_to_length`."""
    cdef uint32_t dropped = 0
    cdef int64_t removed = 0
    cdef Cursor cursor
    cdef Entry last
    if stream.first_id >= id:
        return 0
    cursor.stream = stream
    to_first(&cursor.position)
    open_node(&cursor)
    while cursor.node != NULL and cursor.node.base < id and not (limit and removed + cursor.node.live > limit):
        cursor.at = _end_of(cursor.node)
        _step_back(&cursor, &last)
        if last.id >= id:
            if not whole_nodes:
                removed += _remove_first(stream, &cursor.position, cursor.node.live, id)
            break
        dropped += 1
        removed += cursor.node.live
        move_on(&stream.nodes, &cursor.position)
        open_node(&cursor)
    _drop_nodes(stream, dropped, removed)
    return removed


# The type


cdef Stream* new_stream() noexcept nogil:
    """An empty stream with one owner."""
    cdef Stream* stream = <Stream*> allocate(sizeof(Stream))
    stream.head.type, stream.head.owners = &stream_type, 1
    open_order(&stream.nodes, sizeof(Node))
    stream.length = stream.entries_added = 0
    stream.first_id = stream.last_id = stream.max_deleted_id = 0
    stream.groups.items = NULL
    stream.groups.count = stream.groups.capacity = 0
    stream.producers = NULL
    stream.radix.keys = 0
    return stream


cdef const char* _encoding(const char* _) noexcept nogil:
    return b"stream"


cdef size_t _length(const char* record) noexcept nogil:
    return stream_of(record).length


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    cdef const Stream* stream = <const Stream*> value
    cdef size_t total = 0, seen = 0
    cdef const Node* node
    cdef Position position
    to_first(&position)
    while seen < stream.nodes.count and (seen < samples or not samples):
        node = <const Node*> entry_at(&stream.nodes, &position)
        total += node.capacity + BLOCK_BYTES
        seen += 1
        move_on(&stream.nodes, &position)
    if seen:
        total = <size_t> (<double> total / seen * stream.nodes.count)
    return sizeof(Stream) + total + order_bytes(&stream.nodes) + groups_bytes(&stream.groups) + producers_bytes(stream.producers)


cdef inline size_t _producer_count(const Stream* stream) noexcept nogil:
    return 0 if stream.producers == NULL else stream.producers.names.count


cdef bint _is_shadow_cheap(const Value* value) noexcept nogil:
    cdef const Stream* stream = <const Stream*> value
    cdef size_t count = stream.groups.count
    cdef uint32_t at
    for at in range(min(stream.groups.count, <uint32_t> SHADOW_CONSUMERS_MAX)):
        count += (<const Group*> stream.groups.items[at]).consumers.count
    return count <= SHADOW_CONSUMERS_MAX and _producer_count(stream) <= SHADOW_PRODUCERS_MAX


cdef bint _close_shadow(void* value, size_t* _at) noexcept nogil:
    cdef Stream* old = <Stream*> value
    if old.producers != NULL and free_left_ids(old.producers):
        return True
    close_order(&old.nodes)
    return False


cdef void _fill_shadow(Shadow* shadow) noexcept nogil:
    cdef Stream* old = <Stream*> shadow.old
    cdef Position position
    copy_order(&(<Stream*> shadow.live).nodes, &old.nodes)
    shadow.close = _close_shadow
    count_kept(shadow, order_bytes(&old.nodes))
    expect_parts(shadow, old.nodes.count + count_group_parts(&old.groups) + _producer_count(old))
    share_groups(shadow, &old.groups)
    if old.producers != NULL:
        old.producers = share_producers(shadow, old.producers)
    to_first(&position)
    while position.chunk < old.nodes.size:
        share_part(shadow, (<Node*> entry_at(&old.nodes, &position)).pack)
        move_on(&old.nodes, &position)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const Stream* stream = <const Stream*> value
    cdef Stream* other = <Stream*> allocate(sizeof(Stream))
    cdef const char* pack
    cdef Node* node
    cdef Position position
    other[0] = stream[0]
    other.head.owners = 1
    copy_order(&stream.nodes, &other.nodes)
    copy_groups(&stream.groups, &other.groups)
    other.producers = copy_producers(stream.producers)
    to_first(&position)
    while position.chunk < other.nodes.size:
        node = <Node*> entry_at(&other.nodes, &position)
        pack = node.pack
        node.pack, node.capacity = <char*> allocate_movable(node.size), node.size
        memcpy(node.pack, pack, node.size)
        move_on(&other.nodes, &position)
    return &other.head


cdef bint _free(void* value, size_t* _at) noexcept nogil:
    cdef Stream* stream = <Stream*> value
    cdef Position position
    if stream.nodes.size:
        position.chunk, position.at = stream.nodes.size - 1, 0
        while position.chunk < stream.nodes.size:
            free((<Node*> entry_at(&stream.nodes, &position)).pack)
            move_on(&stream.nodes, &position)
        close_last(&stream.nodes)
    if stream.nodes.size or close_some_groups(&stream.groups):
        return True
    close_order(&stream.nodes)
    close_producers(stream.producers)
    free(stream)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    """The nodes' content; then part 0, their order; then a part for each group."""
    cdef Stream* stream = <Stream*> value
    cdef Node* node = <Node*> entry_to_move(&stream.nodes, progress)
    cdef bint goes_on
    if node != NULL:
        node.pack = <char*> defragmented(node.pack)
        progress.position += 1
        return True
    if progress.part > stream.groups.count:
        return False
    if progress.part:
        goes_on = defragment_group(<Group*> stream.groups.items[progress.part - 1], progress)
    else:
        goes_on = defragment_order(&stream.nodes, progress)
    if not goes_on:
        progress.part, progress.item, progress.chunk = progress.part + 1, 0, 0
    return True


stream_type.name = b"stream"
stream_type.encoding = _encoding
stream_type.length = _length
stream_type.bytes = _bytes
stream_type.copy = _copy
stream_type.free = _free
stream_type.defragment = _defragment
register_shadow(&stream_type, sizeof(Stream), _fill_shadow, _is_shadow_cheap)
