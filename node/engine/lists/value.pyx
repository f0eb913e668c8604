# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Lists: sequences of strings.

A small list is stored in its record, as a run (runs.pyx):

    texts       back to back
    sizes       a byte each
    spare       spare capacity, then its size in 2 bytes; only in longer records that have grown
    count       2 bytes, with HAS_SPARE

A big list has chunks of such runs (chunks.pyx). It becomes small again at half the size that a record holds.
As in Redis, it keeps the list-compress-depth with which it was built. A compressed list that a record would hold
stays big until it is added to.

OBJECT ENCODING is independent of this. It reports listpack, or quicklist beyond the limits of
list-max-listpack-size, which apply to the size the list would have as a Redis listpack. A small list is
always within them. A big list tracks that size (`packed_bytes`) while it may matter, and whether it is a
quicklist. It stays one until it has shrunk to half the limits. Redis checks its nodes for that and we check
the whole list, so a long list that was thinned out may become a listpack a little earlier here.

Under a limit of entries, Redis converts a single node back whatever its size. A node exceeds the byte limit
if it has only one string, or was a listpack that did, or if LSET has grown it. `excess_bytes` is an upper bound
for the last two cases.

Source: the pages of the list commands; t_list.c of Redis 7.2 for when encodings change.
"""

from libc.stdint cimport INT64_MAX, int32_t, int64_t
from libc.string cimport memcpy, memmove

from node.engine.core.buffer cimport append, reserve
from node.engine.core.growth cimport grown_capacity
from node.engine.core.memory cimport Progress, allocate, defragmented, free
from node.engine.core.records cimport VALUE, changed_record
from node.engine.core.shadows cimport Shadow, expect_parts, kept_copy, register_shadow, share_part
from node.engine.core.table cimport record_at, replace
from node.engine.core.values cimport Value, register_type, release
from node.engine.files.listpacks cimport entry_bytes
from node.engine.lists.chunks cimport (
    COMPRESSED, Chunk, Position, chunks_bytes, close_chunks, compress_ends, copy_chunks, drop_items, locate, push_item, put_item,
    remove_equal, span_bytes,
)
from node.engine.lists.runs cimport (
    Cut, count_equal, cut_of, find_equal, spliced_text, text_at, text_bytes, write_spliced, write_text, write_without,
)

cdef enum:
    LISTPACK_BYTES = 7  # an empty listpack
    ENTRY_BYTES_MIN = 2
    LONG_ENTRY_FRAME_BYTES = 7  # around a string of 4 to 16 KB
    FEW_CHUNKS = 16
    LONG_BYTES_MIN = 512  # above this, moving a record's content is faster than making a new record
    FEW = 64  # after removing more strings than this, `packed_bytes` is recomputed only when needed


# Reading


cdef void open_cursor(Cursor* cursor, const char* record, Py_ssize_t index, size_t left) noexcept nogil:
    """Puts a cursor before `index` (may be the length), to read `left` existing strings either way."""
    cdef Position position
    cursor.left, cursor.big, cursor.chunk = left, NULL, 0
    if not left:
        return
    if not is_big(record):
        cursor.run, cursor.position = small_run(record), index
    else:
        cursor.big = big_list(record)
        if index == cursor.big.count:
            position.chunk = cursor.big.size - 1
            position.at = chunks_of(cursor.big)[position.chunk].count
        else:
            locate(cursor.big, index, &position)
        cursor.chunk, cursor.position = position.chunk, position.at
        cursor.run = run_in(chunks_of(cursor.big) + position.chunk)
    cursor.at = cursor.run.end if cursor.position == cursor.run.count else text_at(&cursor.run, cursor.position)


cdef Span index_span(const char* record, int64_t first, int64_t last) noexcept nogil:
    """The span from `first` to `last` inclusive; negative indices count from the end."""
    cdef int64_t size = list_length(record)
    cdef Span found
    found.start = max(first + size, 0) if first < 0 else first
    found.stop = (last + size if last < 0 else min(last, size - 1)) + 1
    if found.start >= found.stop:
        found.start = found.stop = 0
    return found


# Encodings


cdef int64_t packed_bytes(const BigList* big) noexcept nogil:
    """The size that the list would have as a Redis listpack."""
    cdef int64_t total = LISTPACK_BYTES
    cdef Py_ssize_t chunk
    cdef size_t position
    cdef const char* at
    cdef Run run
    cdef Item item
    for chunk in range(big.size):
        run = run_in(chunks_of(big) + chunk)
        at = run.start
        for position in range(run.count):
            at = read_text(run.sizes[position], at, &item)
            total += entry_bytes(item.text, item.size)
    return total


cdef void _expect(Key* key, const Limits* limits, size_t count, size_t added, size_t more) noexcept nogil:
    """Converts the list as needed to add `count` strings of `added` bytes (`more` bytes in a small list)."""
    cdef BigList* big
    cdef bint is_short = list_length(key.record) + <int64_t> count <= limits.list_entries
    if is_big(key.record) and _is_big_for_compression(big_list(key.record)):
        _make_small(key)
    if not is_big(key.record):
        if is_short and value_bytes(key.record) + more <= SMALL_BYTES_MAX and (
            2 * value_bytes(key.record) + LISTPACK_BYTES + added <= <size_t> limits.list_bytes  # upper bound
        ):
            return
        _make_big(key, limits)
    big = big_list(key.record)
    if not big.is_quick:
        if big.packed_bytes == UNKNOWN:
            big.packed_bytes = packed_bytes(big)
        if not is_short or big.packed_bytes + <int64_t> added > limits.list_bytes:
            big.is_quick, big.excess_bytes = True, max(0, big.packed_bytes - limits.list_bytes)
    elif big.packed_bytes > 2 * limits.list_bytes + big.excess_bytes:
        big.packed_bytes = UNKNOWN  # far above the limit: stop tracking it


cdef inline void _count_packed(BigList* big, const Item* item, int sign) noexcept nogil:
    """Updates `packed_bytes` for a string that was added (`sign` 1) or is about to be removed (-1)."""
    if big.packed_bytes != UNKNOWN:
        big.packed_bytes += sign * <int64_t> entry_bytes(item.text, item.size)


cdef void convert_if_small(BigList* big, const Limits* limits) noexcept nogil:
    """Turns a quicklist back into a listpack if it is within the limits for shrunk lists."""
    cdef int64_t text = 0, bytes_max = limits.list_shrunk_bytes
    cdef Py_ssize_t chunk
    if not big.is_quick or big.count > limits.list_shrunk_entries:
        return
    if limits.list_entries != INT64_MAX:
        bytes_max += LISTPACK_BYTES + LONG_ENTRY_FRAME_BYTES if big.count == 1 else big.excess_bytes
    if big.count * ENTRY_BYTES_MIN + LISTPACK_BYTES > bytes_max:
        return
    for chunk in range(big.size):
        text += chunks_of(big)[chunk].end - chunks_of(big)[chunk].start
        if text > 2 * bytes_max:  # a packed integer takes at least half of its digits
            return
    if big.packed_bytes == UNKNOWN:
        big.packed_bytes = packed_bytes(big)
    big.is_quick = big.packed_bytes > bytes_max


cdef void shrink(Key* key, const Limits* limits) noexcept nogil:
    """After a removal: updates a big list's encoding, and makes it small if it fits."""
    cdef BigList* big
    if not is_big(key.record):
        return
    big = big_list(key.record)
    convert_if_small(big, limits)
    if fits_record(big, SMALL_BYTES_MAX // 2):
        _make_small(key)


cdef void _make_small(Key* key) noexcept nogil:
    cdef BigList* big = big_list(key.record)
    cdef char* record = changed_record(key.record, SMALL_LIST, NULL, small_bytes(big))
    write_small(value_of(record), big)
    replace(key.entry, record)
    key.record = record


cdef inline bint _can_be_small(const BigList* big, size_t bytes_max) noexcept nogil:
    return not big.is_quick and big.count < <Py_ssize_t> bytes_max and big.size <= FEW_CHUNKS and small_bytes(big) <= bytes_max


cdef inline bint _is_big_for_compression(const BigList* big) noexcept nogil:
    if not big.depth or not big.size or not _can_be_small(big, SMALL_BYTES_MAX):
        return False
    return chunks_of(big)[0].state == COMPRESSED or chunks_of(big)[big.size - 1].state == COMPRESSED


cdef bint fits_record(const BigList* big, size_t bytes_max) noexcept nogil:
    """Whether the list can be small, in at most `bytes_max` bytes, and would not grow by that."""
    return _can_be_small(big, bytes_max) and small_bytes(big) <= _bytes(&big.head, 0)


cdef size_t small_bytes(const BigList* big) noexcept nogil:
    """What a big list would take in a record."""
    cdef size_t total = COUNT_BYTES + big.count
    cdef Py_ssize_t chunk
    for chunk in range(big.size):
        total += chunks_of(big)[chunk].end - chunks_of(big)[chunk].start
    return total


cdef void write_small(char* to, const BigList* big) noexcept nogil:
    """Writes a big list in the small format."""
    cdef uint16_t count = <uint16_t> big.count
    cdef char* sizes_to = to + small_bytes(big) - COUNT_BYTES - count
    cdef Py_ssize_t chunk
    cdef Run run
    for chunk in range(big.size):
        run = run_in(chunks_of(big) + chunk)
        memcpy(to, run.start, run.end - run.start)
        memcpy(sizes_to, run.sizes, run.count)
        to += run.end - run.start
        sizes_to += run.count
    memcpy(sizes_to, &count, COUNT_BYTES)


cdef void _make_big(Key* key, const Limits* limits) noexcept nogil:
    cdef BigList* big = new_list(limits.list_depth)
    cdef Cursor cursor
    cdef Item item
    open_cursor(&cursor, key.record, 0, small_run(key.record).count)
    while next_item(&cursor, &item):
        push_item(big, &item, False)
        _count_packed(big, &item, 1)
    replace(key.entry, changed_record(key.record, VALUE, <const char*> &big, 8))
    key.record = record_at(key.entry)


# Changes


cdef inline char* _new_small(const Key* key, size_t text, size_t count) noexcept nogil:
    """A new record for the key, sized for this content. The caller fills it and calls `_put_small`."""
    return changed_record(key.record, SMALL_LIST, NULL, text + count + COUNT_BYTES)


cdef char* _fitting_small(const Key* key, size_t text, size_t count, bint grows) noexcept nogil:
    """Like `_new_small`, but reuses the current record if its size suits, so the caller must use memmove."""
    cdef size_t old = value_bytes(key.record), used = text + count + COUNT_BYTES
    if min(old, used) <= LONG_BYTES_MIN or (not grows and used < old < used + SPARE_BYTES):
        return _new_small(key, text, count)
    # A pop leaves more room than a push makes, so that a queue keeps its record
    cdef size_t size = grown_capacity(used + SPARE_BYTES + (0 if grows else used >> 4), 16)
    size = max(old, size) if grows else min(old, size)
    return key.record if size == old else changed_record(key.record, SMALL_LIST, NULL, size)


cdef void _put_small(Key* key, char* record, size_t text, size_t count) noexcept nogil:
    """Writes the trailer of a filled record, and makes it the key's record."""
    cdef char* end = value_of(record) + value_bytes(record) - COUNT_BYTES
    cdef uint16_t header = <uint16_t> count
    cdef uint16_t spare = <uint16_t> (end - value_of(record) - text - count)
    if spare:
        header |= HAS_SPARE
        spare -= SPARE_BYTES
        memcpy(end - SPARE_BYTES, &spare, SPARE_BYTES)
    memcpy(end, &header, COUNT_BYTES)
    if record != key.record:
        replace(key.entry, record)
        key.record = record


cdef void push_items(
    Key* key, const Limits* limits, const char** argv, const size_t* sizes, int count, bint left
) noexcept nogil:
    """Pushes strings one by one onto the tail, or with `left` onto the head."""
    cdef size_t added = 0, text = 0
    cdef int nth
    cdef BigList* big
    cdef Item item
    for nth in range(count):
        added += sizes[nth]
        text += text_bytes(sizes[nth])
    _expect(key, limits, count, added, text + count)
    if not is_big(key.record):
        _push_small(key, argv, sizes, count, text, left)
        return
    big = big_list(key.record)
    for nth in range(count):
        item.text, item.size = argv[nth], sizes[nth]
        push_item(big, &item, left)
        _count_packed(big, &item, 1)


cdef void _push_small(
    Key* key, const char** argv, const size_t* sizes, int count, size_t text, bint left
) noexcept nogil:
    cdef Run run = small_run(key.record)
    cdef size_t old_text = run.end - run.start
    cdef char* record = _fitting_small(key, old_text + text, run.count + count, True)
    cdef char* to = value_of(record)
    cdef unsigned char* sizes_to = <unsigned char*> to + old_text + text
    memmove(sizes_to + (count if left else 0), run.sizes, run.count)
    if left or record != key.record:
        memmove(to + (text if left else 0), run.start, old_text)
    if left:
        _write_args(sizes_to, to, argv, sizes, count, left)
    else:
        _write_args(sizes_to + run.count, to + old_text, argv, sizes, count, left)
    _put_small(key, record, old_text + text, run.count + count)


cdef inline void _write_args(
    unsigned char* sizes_to, char* to, const char** argv, const size_t* sizes, int count, bint left
) noexcept nogil:
    """Writes strings in their order, or with `left` the last one first."""
    cdef int nth
    cdef Item item
    for nth in range(count):
        item.text, item.size = argv[count - 1 - nth if left else nth], sizes[count - 1 - nth if left else nth]
        to = write_text(sizes_to + nth, to, &item)


cdef size_t write_new(
    char* to, size_t capacity, const Limits* limits, const char** argv, const size_t* sizes, int count, bint left
) noexcept nogil:
    """Writes a new small list of these strings; returns its size, or 0 (nothing written) if it is too big."""
    cdef size_t text = 0
    cdef uint16_t short_count = <uint16_t> count
    cdef int nth
    if count > limits.list_entries:
        return 0
    for nth in range(count):
        text += text_bytes(sizes[nth])
    if text + count + COUNT_BYTES > capacity:
        return 0
    _write_args(<unsigned char*> to + text, to, argv, sizes, count, left)
    memcpy(to + text + count, &short_count, COUNT_BYTES)
    return text + count + COUNT_BYTES


cdef void drop_ends(Key* key, const Limits* limits, Py_ssize_t left, Py_ssize_t right) noexcept nogil:
    """Removes the first `left` and the last `right` strings, which must exist."""
    cdef BigList* big
    cdef Cursor cursor
    cdef Run run
    cdef Item item
    cdef char* record
    cdef const char* start
    cdef const char* end
    cdef size_t count
    if is_big(key.record):
        big = big_list(key.record)
        if left + right > FEW:
            big.packed_bytes = UNKNOWN
        if big.packed_bytes != UNKNOWN:
            open_cursor(&cursor, key.record, 0, left)
            while next_item(&cursor, &item):
                _count_packed(big, &item, -1)
            open_cursor(&cursor, key.record, big.count, right)
            while item_before(&cursor, &item):
                _count_packed(big, &item, -1)
        drop_items(big, left, True)
        drop_items(big, right, False)
        shrink(key, limits)
        return
    run = small_run(key.record)
    count = run.count - left - right
    start, end = text_at(&run, left), run.end
    if right == 1 and count:
        end = read_before(&run, run.count - 1, end, &item)
    elif right:
        end = text_at(&run, run.count - right)
    record = _fitting_small(key, end - start, count, False)
    if left or record != key.record:
        memmove(value_of(record), start, end - start)
    memmove(value_of(record) + (end - start), run.sizes + left, count)
    _put_small(key, record, end - start, count)


cdef void _splice_small(Key* key, size_t position, size_t gone, const Item* item) noexcept nogil:
    """Replaces `gone` strings at index `position` with `item`."""
    cdef Run run = small_run(key.record)
    cdef Cut cut = cut_of(&run, position, gone)
    cdef size_t text = spliced_text(&run, &cut, item)
    cdef size_t count = run.count - gone + 1
    cdef char* record = _new_small(key, text, count)
    write_spliced(&run, &cut, item, <unsigned char*> value_of(record) + text, value_of(record))
    _put_small(key, record, text, count)


cdef void set_item(Key* key, const Limits* limits, Py_ssize_t index, const Item* item) noexcept nogil:
    """Replaces the string at an index, which must exist."""
    cdef BigList* big
    cdef Cursor cursor
    cdef Position position
    cdef Item old = Item(NULL, 0)
    _expect(key, limits, 1, item.size, text_bytes(item.size) + 1)
    if not is_big(key.record):
        _splice_small(key, index, 1, item)
        return
    big = big_list(key.record)
    open_cursor(&cursor, key.record, index, 1)
    position.chunk, position.at = cursor.chunk, cursor.position
    next_item(&cursor, &old)
    _count_packed(big, &old, -1)
    _count_packed(big, item, 1)
    if old.size <= <size_t> limits.list_bytes and item.size <= <size_t> limits.list_bytes:  # else in a node of its own
        big.excess_bytes += max(0, <int64_t> entry_bytes(item.text, item.size) - <int64_t> entry_bytes(old.text, old.size))
    put_item(big, &position, 1, item)
    shrink(key, limits)


cdef bint insert_item(Key* key, const Limits* limits, const Item* pivot, const Item* item, bint behind) noexcept nogil:
    """Inserts a string before (with `behind`, after) the first equal to `pivot`; False if there is none."""
    cdef BigList* big
    cdef Position position
    cdef Run run
    cdef size_t found = 0
    _expect(key, limits, 1, item.size, text_bytes(item.size) + 1)
    if not is_big(key.record):
        run = small_run(key.record)
        find_equal(&run, &found, run.start, pivot)
        if found == run.count:
            return False
        _splice_small(key, found + behind, 0, item)
        return True
    big = big_list(key.record)
    for position.chunk in range(big.size):
        run = run_in(chunks_of(big) + position.chunk)
        found = 0
        find_equal(&run, &found, run.start, pivot)
        if found < run.count:
            position.at = found + behind
            put_item(big, &position, 0, item)
            _count_packed(big, item, 1)
            return True
    return False


cdef size_t remove_items(Key* key, const Limits* limits, const Item* unwanted, size_t limit, bint from_end) noexcept nogil:
    """Removes up to `limit` strings equal to `unwanted`, from the head or the tail; returns how many."""
    cdef BigList* big
    cdef Run run
    cdef size_t there, gone, text
    cdef char* record
    if is_big(key.record):
        big = big_list(key.record)
        gone = remove_equal(big, unwanted, limit, from_end)
        if gone:
            if big.packed_bytes != UNKNOWN:
                big.packed_bytes -= gone * entry_bytes(unwanted.text, unwanted.size)
            shrink(key, limits)
        return gone
    run = small_run(key.record)
    there = count_equal(&run, unwanted)
    gone = min(there, limit)
    if gone:
        text = run.end - run.start - gone * text_bytes(unwanted.size)
        record = _new_small(key, text, run.count - gone)
        write_without(
            &run, unwanted, there - gone if from_end else 0, gone, <unsigned char*> value_of(record) + text, value_of(record)
        )
        _put_small(key, record, text, run.count - gone)
    return gone


# The type


cdef BigList* new_list(int64_t depth) noexcept nogil:
    """An empty big list with one owner."""
    cdef BigList* big = <BigList*> allocate(sizeof(BigList))
    big.head.type, big.head.owners = &list_type, 1
    big.memory, big.first, big.size, big.capacity, big.count = NULL, 0, 0, 0, 0
    big.packed_bytes, big.excess_bytes, big.is_quick = LISTPACK_BYTES, 0, False
    big.depth = <int32_t> depth
    return big


cdef int finish_list(BigList* big, const Limits* limits, Buffer* to) noexcept nogil:
    """Appends the list's most compact record value to `to`; returns its kind. Takes ownership of `big`."""
    cdef Limits shrunk = limits[0]
    shrunk.list_shrunk_entries, shrunk.list_shrunk_bytes = limits.list_entries, limits.list_bytes
    big.is_quick, big.packed_bytes = True, UNKNOWN
    convert_if_small(big, &shrunk)
    compress_ends(big)
    if not fits_record(big, SMALL_BYTES_MAX):
        append(to, &big, sizeof(big))
        return VALUE
    write_small(reserve(to, small_bytes(big)), big)
    to.size += small_bytes(big)
    release(&big.head)
    return SMALL_LIST


cdef const char* _encoding(const char* record) noexcept nogil:
    return b"quicklist" if is_big(record) and big_list(record).is_quick else b"listpack"


cdef size_t _length(const char* record) noexcept nogil:
    return list_length(record)


cdef size_t _bytes(const Value* value, size_t samples) noexcept nogil:
    """Ignores `samples`, because measuring everything is cheap."""
    return sizeof(BigList) + chunks_bytes(<const BigList*> value)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const BigList* big = <const BigList*> value
    cdef BigList* other = new_list(big.depth)
    copy_chunks(big, other)
    other.packed_bytes, other.excess_bytes, other.is_quick = big.packed_bytes, big.excess_bytes, big.is_quick
    return &other.head


cdef void _fill_shadow(Shadow* shadow) noexcept nogil:
    cdef BigList* old = <BigList*> shadow.old
    cdef Py_ssize_t at
    old.memory = <Chunk*> kept_copy(shadow, chunks_of(old), old.size * sizeof(Chunk))
    old.first, old.capacity = 0, old.size
    expect_parts(shadow, old.size)
    for at in range(old.size):
        share_part(shadow, old.memory[at].memory)


cdef bint _free(void* value, size_t* _at) noexcept nogil:
    if close_chunks(<BigList*> value):
        return True
    free(value)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    cdef BigList* big = <BigList*> value
    if progress.chunk >= <size_t> big.size:
        return False
    chunks_of(big)[progress.chunk].memory = <char*> defragmented(chunks_of(big)[progress.chunk].memory)
    progress.chunk += 1
    return True


cdef size_t _inflated_bytes(const char* record) noexcept nogil:
    return span_bytes(big_list(record), 0, big_list(record).count) if big_list(record).depth else 0


list_type.name = b"list"
list_type.encoding = _encoding
list_type.length = _length
list_type.bytes = _bytes
list_type.copy = _copy
list_type.free = _free
list_type.defragment = _defragment
list_type.inflated_bytes = _inflated_bytes
register_type(&list_type, SMALL_LIST)
register_shadow(&list_type, sizeof(BigList), _fill_shadow, NULL)
