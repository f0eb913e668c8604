# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A sorted index of a table's records: a big sorted set's members by score, a big hash's fields by expiry time.

An entry is a score and a pointer to a record, so keys are compared only when scores are equal. Keys are not
duplicated: an entry takes 16 bytes.

Entries are stored in chunks of a few hundred. A change shifts the shorter side of its chunk, so removing the
first or last entry costs nothing. A full chunk is split, and two small neighbours are merged. A rank is found
by summing chunk sizes from the nearer end.

Callers must remove an entry before changing or freeing its record, and add it only after creating the record.
"""

from libc.stdint cimport uint16_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcmp, memcpy, memmove

from node.engine.core.memory cimport allocate_movable, defragmented, free, move_block, resized, should_move
from node.engine.core.records cimport content_bytes, key_bytes, key_of
from node.engine.core.table cimport put_back, record_at


cdef enum:
    CHUNK_ENTRIES = 512
    HALF_ENTRIES = 256
    JOIN_BELOW = 128
    CLOSED_CHUNKS = 256  # freed per step
    SPARE_ENTRIES = 8  # a chunk grows by a quarter plus this many
    BLOCK_BYTES = 8  # the allocator's overhead per block


cdef inline bint _is_before(const Entry* entry, double score, const char* member, size_t size) noexcept nogil:
    """Whether an entry comes before this score and member."""
    cdef size_t own
    cdef int order
    if entry.score != score:
        return entry.score < score
    own = key_bytes(entry.record)
    order = memcmp(key_of(entry.record), member, min(own, size))
    return order < 0 or (order == 0 and own < size)


cdef void add_entry(Ranking* ranking, char* record, double score) noexcept nogil:
    """Adds a record of the table."""
    cdef Position position
    cdef Entry* entry
    if not ranking.size:
        _new_chunk(ranking, 0, SPARE_ENTRIES)
    _seek(ranking, score, key_of(record), key_bytes(record), &position)
    if ranking.chunks[position.chunk].count == CHUNK_ENTRIES:
        if position.at == CHUNK_ENTRIES:  # after all others
            _new_chunk(ranking, position.chunk + 1, _capacity_for(min(ranking.count >> 5, HALF_ENTRIES)))
            position.chunk, position.at = position.chunk + 1, 0
        else:
            _split(ranking, position.chunk)
            if position.at > HALF_ENTRIES:
                position.chunk, position.at = position.chunk + 1, position.at - HALF_ENTRIES
    _open(&ranking.chunks[position.chunk], position.at)
    entry = entry_in(ranking, &position)
    entry.score, entry.record = score, record
    ranking.count += 1


cdef void take_entry(Ranking* ranking, const char* record, double score) noexcept nogil:
    """Removes the entry of a record, which must be present with this score."""
    cdef Position position
    cdef Chunk* chunk
    cdef Entry* entries
    _seek(ranking, score, key_of(record), key_bytes(record), &position)
    chunk = &ranking.chunks[position.chunk]
    entries = entries_of(chunk)
    if 2 * position.at < chunk.count:
        memmove(entries + 1, entries, position.at * sizeof(Entry))
        chunk.first += 1
    else:
        memmove(entries + position.at, entries + position.at + 1, (chunk.count - position.at - 1) * sizeof(Entry))
    chunk.count -= 1
    ranking.count -= 1
    if chunk.count < JOIN_BELOW:
        _join(ranking, position.chunk)


cdef Entry* entry_of(const Ranking* ranking, const char* record, double score) noexcept nogil:
    """The entry of a record that is present with this score. The caller may swap in a record of that name."""
    cdef Position position
    _seek(ranking, score, key_of(record), key_bytes(record), &position)
    return entry_in(ranking, &position)


cdef void take_entries(Ranking* ranking, Py_ssize_t start, Py_ssize_t stop) noexcept nogil:
    """Removes the entries from rank `start`, which must exist, up to but not including `stop`."""
    cdef Position position
    cdef Chunk* chunk
    cdef Py_ssize_t gone, left = stop - start, at
    locate(ranking, start, &position)
    ranking.count -= left
    while left:
        chunk = &ranking.chunks[position.chunk]
        gone = min(left, chunk.count - position.at)
        left -= gone
        chunk.count -= <uint16_t> gone
        memmove(
            entries_of(chunk) + position.at, entries_of(chunk) + position.at + gone, (chunk.count - position.at) * sizeof(Entry)
        )
        if chunk.count:
            position.chunk += 1
        else:
            _drop(ranking, position.chunk)
        position.at = 0
    for at in range(min(position.chunk, ranking.size) - 1, max(position.chunk - 3, -1), -1):  # two may have become smaller
        if ranking.chunks[at].count < JOIN_BELOW:
            _join(ranking, at)


cdef Py_ssize_t rank_of(const Ranking* ranking, double score, const char* member, size_t size) noexcept nogil:
    """How many entries sort before this score and member, which need not be present."""
    cdef Position position
    cdef Py_ssize_t rank, at
    if not ranking.count:
        return 0
    _seek(ranking, score, member, size, &position)
    if 2 * position.chunk < ranking.size:
        rank = position.at
        for at in range(position.chunk):
            rank += ranking.chunks[at].count
        return rank
    rank = ranking.count + position.at
    for at in range(position.chunk, ranking.size):
        rank -= ranking.chunks[at].count
    return rank


cdef void locate(const Ranking* ranking, Py_ssize_t rank, Position* position) noexcept nogil:
    """Finds the position of the entry with this rank, which must exist."""
    cdef Py_ssize_t at = 0, before = 0
    if 2 * rank < ranking.count:
        while rank - before >= ranking.chunks[at].count:
            before += ranking.chunks[at].count
            at += 1
    else:
        at, before = ranking.size - 1, ranking.count - ranking.chunks[ranking.size - 1].count
        while rank < before:
            at -= 1
            before -= ranking.chunks[at].count
    position.chunk, position.at = at, rank - before


cdef void fill(Ranking* ranking, const Entry* entries, Py_ssize_t count) noexcept nogil:
    """Loads sorted entries into an empty ranking. It gets the chunks that adding them in order would give it."""
    cdef Py_ssize_t done = 0, size
    cdef Chunk* chunk
    while done < count:
        size = min(count - done, CHUNK_ENTRIES)
        _new_chunk(ranking, ranking.size, _capacity_for(size))
        chunk = &ranking.chunks[ranking.size - 1]
        memcpy(chunk.memory, entries + done, size * sizeof(Entry))
        chunk.count = <uint16_t> size
        done += size
    ranking.count = count


cdef int _compare(const void* one, const void* other) noexcept nogil:
    cdef const Entry* first = <const Entry*> one
    cdef const Entry* second = <const Entry*> other
    if first.score != second.score:
        return -1 if first.score < second.score else 1
    return -1 if _is_before(first, second.score, key_of(second.record), key_bytes(second.record)) else 1


cdef void sort_entries(Entry* entries, Py_ssize_t count) noexcept nogil:
    """Sorts the entries. Members must be unique."""
    cdef Py_ssize_t at
    for at in range(1, count):
        if _compare(&entries[at - 1], &entries[at]) > 0:
            qsort(entries, count, sizeof(Entry), _compare)
            return


cdef bint close_chunks(Ranking* ranking) noexcept nogil:
    """Frees some chunks, starting from the end; False when none are left."""
    cdef Py_ssize_t kept = max(ranking.size - CLOSED_CHUNKS, 0)
    while ranking.size > kept:
        ranking.size -= 1
        free(ranking.chunks[ranking.size].memory)
    if kept:
        return True
    free(ranking.chunks)
    ranking.chunks = NULL
    return False


cdef size_t ranking_bytes(const Ranking* ranking) noexcept nogil:
    """The ranking's memory, without the members, which belong to the table."""
    cdef Py_ssize_t at
    cdef size_t entries = 0
    for at in range(ranking.size):
        entries += ranking.chunks[at].capacity
    return entries * sizeof(Entry) + ranking.size * BLOCK_BYTES + ranking.capacity * sizeof(Chunk)


cdef bint defragment_ranking(Ranking* ranking, Progress* progress) noexcept nogil:
    """One step over the chunks, using `progress.chunk`; False at the end."""
    if progress.chunk >= <size_t> ranking.size:
        return False
    ranking.chunks[progress.chunk].memory = <Entry*> defragmented(ranking.chunks[progress.chunk].memory)
    progress.chunk += 1
    return True


cdef void defragment_ranked(Ranking* ranking, uint64_t* entry, double score) noexcept nogil:
    """Like `defragment_entry` of the table, for a record that is in the ranking with this score."""
    cdef char* record = record_at(entry)
    cdef Entry* ranked
    if should_move(record, content_bytes(record)):
        ranked = entry_of(ranking, record, score)
        ranked.record = move_block(record, content_bytes(record))
        put_back(entry, ranked.record)


# Chunks


cdef size_t _capacity_for(size_t count) noexcept nogil:
    """The smallest of a fixed series, so that a chunk's size does not depend on how it was filled."""
    cdef size_t capacity = SPARE_ENTRIES
    while capacity < count:
        capacity += (capacity >> 2) + SPARE_ENTRIES
    return min(capacity, <size_t> CHUNK_ENTRIES)


cdef void _seek(const Ranking* ranking, double score, const char* member, size_t size, Position* position) noexcept nogil:
    """Finds an entry's position, or where it would be inserted. There must be at least one chunk."""
    cdef Py_ssize_t low = 0, high = ranking.size - 1, middle
    cdef const Chunk* chunk
    cdef const Entry* entries
    while low < high:
        middle = (low + high) >> 1
        chunk = &ranking.chunks[middle]
        if _is_before(entries_of(chunk) + chunk.count - 1, score, member, size):
            low = middle + 1
        else:
            high = middle
    position.chunk = low
    chunk = &ranking.chunks[low]
    entries = entries_of(chunk)
    low, high = 0, chunk.count
    while low < high:
        middle = (low + high) >> 1
        if _is_before(entries + middle, score, member, size):
            low = middle + 1
        else:
            high = middle
    position.at = low


cdef void _open(Chunk* chunk, Py_ssize_t position) noexcept nogil:
    """Opens a gap for an entry. The chunk must not be full."""
    cdef size_t capacity
    if chunk.first and (2 * position < chunk.count or chunk.first + chunk.count == chunk.capacity):
        chunk.first -= 1
        memmove(entries_of(chunk), entries_of(chunk) + 1, position * sizeof(Entry))
    else:
        if chunk.count == chunk.capacity:
            capacity = _capacity_for(chunk.count + 1)
            chunk.memory = <Entry*> resized(chunk.memory, capacity * sizeof(Entry))
            chunk.capacity = <uint16_t> capacity
        memmove(entries_of(chunk) + position + 1, entries_of(chunk) + position, (chunk.count - position) * sizeof(Entry))
    chunk.count += 1


cdef void _new_chunk(Ranking* ranking, Py_ssize_t at, size_t capacity) noexcept nogil:
    """Makes an empty chunk before the one at `at`."""
    cdef Chunk* chunk
    if ranking.size == ranking.capacity:
        ranking.capacity += (ranking.capacity >> 2) + 1
        ranking.chunks = <Chunk*> resized(ranking.chunks, ranking.capacity * sizeof(Chunk))
    chunk = &ranking.chunks[at]
    memmove(chunk + 1, chunk, (ranking.size - at) * sizeof(Chunk))
    chunk.memory, chunk.capacity = <Entry*> allocate_movable(capacity * sizeof(Entry)), <uint16_t> capacity
    chunk.first = chunk.count = 0
    ranking.size += 1


cdef void _split(Ranking* ranking, Py_ssize_t at) noexcept nogil:
    """Moves the upper half of a full chunk to a new one."""
    cdef size_t capacity = _capacity_for(HALF_ENTRIES + SPARE_ENTRIES)
    cdef Chunk* chunk
    _new_chunk(ranking, at + 1, capacity)
    chunk = &ranking.chunks[at]
    memcpy(chunk[1].memory, chunk.memory + HALF_ENTRIES, HALF_ENTRIES * sizeof(Entry))
    chunk.count = chunk[1].count = HALF_ENTRIES
    chunk.memory, chunk.capacity = <Entry*> resized(chunk.memory, capacity * sizeof(Entry)), <uint16_t> capacity


cdef void _join(Ranking* ranking, Py_ssize_t at) noexcept nogil:
    """Removes an empty chunk, or merges a small chunk with the next if that is small too."""
    cdef Chunk* chunk = &ranking.chunks[at]
    cdef size_t total
    cdef Entry* memory
    if not chunk.count:
        _drop(ranking, at)
        return
    if at + 1 == ranking.size or chunk.count + chunk[1].count > HALF_ENTRIES:
        return
    total = chunk.count + chunk[1].count
    memory = <Entry*> allocate_movable(total * sizeof(Entry))
    memcpy(memory, entries_of(chunk), chunk.count * sizeof(Entry))
    memcpy(memory + chunk.count, entries_of(chunk + 1), chunk[1].count * sizeof(Entry))
    free(chunk.memory)
    chunk.memory, chunk.first = memory, 0
    chunk.capacity = chunk.count = <uint16_t> total
    _drop(ranking, at + 1)


cdef void _drop(Ranking* ranking, Py_ssize_t at) noexcept nogil:
    free(ranking.chunks[at].memory)
    ranking.size -= 1
    memmove(ranking.chunks + at, ranking.chunks + at + 1, (ranking.size - at) * sizeof(Chunk))
