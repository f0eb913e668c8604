# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""An inverted index: words or tags in alphabetical order, each with the documents that have it.

A term has an *entry* for each occurrence, in the order in which they were added: the difference from the previous
entry's document as a signed varint, and for words a byte for the field and a varint for the position. So a write
only appends. Numbers of documents are reused, which is why readers sort what they find.

`weights` has a double for each field, which is negative if the field is left out.
"""

cimport cython
from libc.stdint cimport int64_t
from libc.string cimport memcmp, memcpy, memset

from node.engine.core.buffer cimport Buffer, close, reserve
from node.engine.core.glob cimport matches
from node.engine.core.memory cimport free, resized
from node.engine.core.ranking cimport (
    Position, add_entry, close_chunks, entry_in, locate, move_on, rank_of, ranking_bytes, take_entries, take_entry,
)
from node.engine.core.records cimport STRING, free_record, key_bytes, key_of, new_record, record_bytes, value_of
from node.engine.core.table cimport close_some, find, hash_of, insert, open_table, record_at, table_bytes, take
from node.search.index.documents cimport View, is_in_scope, is_in_view, is_purged
from node.search.index.hits cimport KEEP, SUM, Hits, add_hit, seek_hit
from node.search.index.tokens cimport distance_within

cdef enum:
    ENTRY_BYTES_MAX = 12
    STEP_TERMS = 4096
    STEP_BYTES = 1 << 18
    TERM_BYTES = 128  # a term takes as long to purge as entries of this size


cdef struct Reader:
    const unsigned char* at
    const unsigned char* end
    bint has_positions
    # The last entry
    uint32_t doc, position
    int field


cdef inline Postings* _postings_of(const char* record) noexcept:
    return <Postings*> value_of(record)


cdef inline char* _entries(Postings* postings) noexcept:
    return <char*> postings if postings.size <= INLINE_BYTES else postings.memory


cdef inline size_t _capacity(size_t size) noexcept:
    """What is allocated for entries of this size: at most a quarter more."""
    cdef size_t step = 16
    if size <= INLINE_BYTES:
        return 0
    while step * 8 <= size:
        step *= 2
    return (size + step - 1) & ~(step - 1)


cdef inline char* _write_varint(char* to, uint64_t value) noexcept:
    while value > 127:
        to[0] = <char> (value | 128)
        to, value = to + 1, value >> 7
    to[0] = <char> value
    return to + 1


cdef inline uint64_t _read_varint(Reader* reader) noexcept:
    cdef uint64_t value = 0
    cdef int shift = 0
    while True:
        value |= <uint64_t> (reader.at[0] & 127) << shift
        reader.at, shift = reader.at + 1, shift + 7
        if (reader.at - 1)[0] < 128:
            return value


cdef inline size_t _write_entry(char* start, int64_t step, bint has_position, int field, uint32_t position) noexcept:
    cdef char* to = _write_varint(start, 2 * step if step >= 0 else -2 * step - 1)
    if has_position:
        to[0] = <char> field
        to = _write_varint(to + 1, position)
    return to - start


cdef inline Reader _reader(Terms terms, const char* record) noexcept:
    cdef const unsigned char* start = <const unsigned char*> _entries(_postings_of(record))
    return Reader(start, start + _postings_of(record).size, terms._has_positions, 0, 0, 0)


cdef inline bint _read_entry(Reader* reader) noexcept:
    if reader.at == reader.end:
        return False
    cdef uint64_t step = _read_varint(reader)
    reader.doc += <uint32_t> (step >> 1 ^ (0 - (step & 1)))
    if reader.has_positions:
        reader.field = reader.at[0]
        reader.at += 1
        reader.position = <uint32_t> _read_varint(reader)
    return True


cdef void _resize(Terms terms, Postings* postings, size_t size) noexcept:
    """Keeps the entries if it grows."""
    cdef size_t before = _capacity(postings.size), after = _capacity(size)
    cdef char* memory
    if before and not after:
        free(postings.memory)
    elif before != after:
        memory = <char*> resized(postings.memory if before else NULL, after)
        if not before:
            memcpy(memory, postings, postings.size)
        postings.memory = memory
    terms._bytes += after - before
    postings.size = size


cdef inline const char* _record_of(Terms terms, bytes name):
    cdef uint64_t* entry = find(&terms._table, name, len(name), hash_of(name, len(name)))
    return NULL if entry == NULL else record_at(entry)


cdef inline bytes _name(const char* record):
    return key_of(record)[:key_bytes(record)]


cdef Py_ssize_t _seek(Terms terms, bytes start, Position* position):
    """Returns how many terms are not before `start`."""
    cdef Py_ssize_t rank = rank_of(&terms._order, 0, start, len(start))
    if rank < terms._order.count:
        locate(&terms._order, rank, position)
    return terms._order.count - rank


@cython.final
@cython.no_gc
cdef class Terms:
    def __cinit__(self, Documents documents not None, bint has_positions):
        self._documents, self._has_positions, self._has_table = documents, has_positions, True
        open_table(&self._table)

    def __dealloc__(self):
        while _close_some(self):
            pass

    def __len__(self):
        return self._order.count

    def memory_bytes(self):
        return self._bytes + table_bytes(&self._table) + ranking_bytes(&self._order)

    cdef Postings* add(self, const char* name, size_t size, uint64_t hashed, uint32_t doc, int field, uint32_t position) noexcept:
        cdef uint64_t* entry = find(&self._table, name, size, hashed)
        cdef char[ENTRY_BYTES_MAX] encoded
        cdef Postings empty
        cdef char* record
        if entry == NULL:
            record = new_record(name, size, STRING, <const char*> memset(&empty, 0, sizeof(empty)), sizeof(empty), 0, NULL)
            insert(&self._table, record, hashed)
            add_entry(&self._order, record, 0)
            self._bytes += record_bytes(record)
        else:
            record = record_at(entry)
        cdef Postings* postings = _postings_of(record)
        size = _write_entry(encoded, <int64_t> doc - postings.last_doc, self._has_positions, field, position)
        _resize(self, postings, postings.size + size)
        memcpy(_entries(postings) + postings.size - size, encoded, size)
        if postings.last_doc != doc:
            postings.last_doc, postings.frequency = doc, 0
        self.occurrences += 1
        return postings

    def frequencies(self, View view not None, list names not None, bytes weights):
        """The documents with any of the terms, each with the sum of the weights of the occurrences; None: of 0."""
        cdef const char* weighed = <const char*> NULL if weights is None else <const char*> weights
        cdef Hits hits = Hits()
        cdef const char* record
        cdef Reader reader
        cdef double weight = 0
        for name in names:
            if (record := _record_of(self, name)) == NULL:
                continue
            reader = _reader(self, record)
            while _read_entry(&reader):
                if weighed != NULL:
                    memcpy(&weight, weighed + reader.field * sizeof(double), sizeof(double))
                if weight < 0:
                    continue
                if hits.count and hits.items[hits.count - 1].doc == reader.doc:
                    hits.items[hits.count - 1].score += weight
                elif is_in_view(view, reader.doc):
                    add_hit(hits, reader.doc, weight)
        return hits.settle(SUM)

    def positions(self, Hits among not None, list names not None, bytes weights not None):
        """A hit for each occurrence in these documents. Positions in different fields are far apart."""
        cdef Hits hits = Hits()
        cdef const char* record
        cdef Reader reader
        cdef double weight
        cdef size_t at
        for name in names:
            if (record := _record_of(self, name)) == NULL:
                continue
            reader, at = _reader(self, record), 0
            while _read_entry(&reader):
                memcpy(&weight, <const char*> weights + reader.field * sizeof(double), sizeof(double))
                at = seek_hit(among, at if at and among.items[at - 1].doc < reader.doc else 0, reader.doc)
                if weight >= 0 and at < among.count and among.items[at].doc == reader.doc:
                    add_hit(hits, reader.doc, (<uint64_t> reader.field << POSITION_BITS + 1) + reader.position)
        return hits.settle(KEEP)

    def matching(self, bytes start not None, bytes prefix not None, bytes glob not None):
        """One step of a search from the term `start` on. Returns its matches, and the next start or None."""
        cdef Position position
        cdef const char* record
        cdef list found = []
        cdef size_t work = 0
        for _ in range(_seek(self, start, &position)):
            record = entry_in(&self._order, &position).record
            if key_bytes(record) < <size_t> len(prefix) or memcmp(key_of(record), <const char*> prefix, len(prefix)):
                break
            if work > STEP_BYTES:
                return found, _name(record)
            if matches(glob, len(glob), key_of(record), key_bytes(record), False):
                found.append(_name(record))
            work += 64 + key_bytes(record) * (1 + len(glob) // 16)
            move_on(&self._order, &position)
        return found, None

    def similar(self, bytes start not None, bytes word not None, int distance):
        """Like `matching`, for the terms within an edit distance."""
        cdef str wanted = word.decode("utf-8", "surrogateescape")
        cdef Position position
        cdef const char* record
        cdef list found = []
        cdef Py_ssize_t number
        for number in range(_seek(self, start, &position)):
            record = entry_in(&self._order, &position).record
            if number == STEP_TERMS:
                return found, _name(record)
            if len(wanted) - distance <= <Py_ssize_t> key_bytes(record) <= len(word) + 4 * distance:
                term = key_of(record)[:key_bytes(record)].decode("utf-8", "surrogateescape")
                if distance_within(wanted, term, distance) <= distance:
                    found.append(_name(record))
            move_on(&self._order, &position)
        return found, None

    def is_used(self, View view not None, bytes name not None):
        """Whether a document in the view's scope has the term."""
        cdef const char* record = _record_of(self, name)
        if record == NULL:
            return False
        cdef Reader reader = _reader(self, record)
        while _read_entry(&reader):
            if is_in_view(view, reader.doc) and is_in_scope(view, reader.doc):
                return True
        return False

    def purge(self, bytes start not None):
        """Like `matching`; returns the stemmed terms that are gone."""
        cdef Buffer kept = Buffer(NULL, 0, 0)
        cdef Position position
        cdef list empty = [], stemmed = []
        cdef size_t work = 0
        cdef char* record
        cdef bytes name, following = None
        for _ in range(_seek(self, start, &position)):
            record = entry_in(&self._order, &position).record
            if work > STEP_BYTES:
                following = _name(record)
                break
            work += TERM_BYTES + _postings_of(record).size
            _purge(self, record, &kept)
            if not _postings_of(record).size:
                empty.append(_name(record))
            move_on(&self._order, &position)
        close(&kept)
        for name in empty:
            record = take(&self._table, name, len(name), hash_of(name, len(name)))
            if _postings_of(record).language:
                stemmed.append(name)
            take_entry(&self._order, record, 0)
            self._bytes -= record_bytes(record)
            free_record(record)
        return stemmed, following

    def close_some(self):
        """False when nothing is left to free."""
        return _close_some(self)


cdef void _purge(Terms terms, const char* record, Buffer* kept) noexcept:
    cdef Postings* postings = _postings_of(record)
    cdef Reader reader = _reader(terms, record)
    cdef uint32_t last_doc = 0
    cdef size_t gone = 0
    kept.size = 0
    reserve(kept, ENTRY_BYTES_MAX)
    while _read_entry(&reader):
        if is_purged(terms._documents, reader.doc):
            gone += 1
        else:
            kept.size += _write_entry(
                reserve(kept, ENTRY_BYTES_MAX), <int64_t> reader.doc - last_doc, reader.has_positions, reader.field, reader.position
            )
            last_doc = reader.doc
    if gone:
        _resize(terms, postings, kept.size)
        memcpy(_entries(postings), kept.start, kept.size)
        postings.last_doc, postings.frequency = last_doc, 0
        terms.occurrences -= gone


cdef bint _close_some(Terms terms) noexcept:
    cdef Py_ssize_t kept = max(terms._order.count - STEP_TERMS, 0)
    cdef Position position
    if terms._order.count:
        locate(&terms._order, kept, &position)
        for _ in range(terms._order.count - kept):
            _resize(terms, _postings_of(entry_in(&terms._order, &position).record), 0)
            move_on(&terms._order, &position)
        take_entries(&terms._order, kept, terms._order.count)
        return True
    if terms._has_table:
        terms._has_table = close_some(&terms._table, &terms._closed_at)
        return True
    return close_chunks(&terms._order)
