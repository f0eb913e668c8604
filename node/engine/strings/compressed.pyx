# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Replaces a string's record by a compressed one. `node.memory.compression` decides when.

That is no change of the key: snapshots, WATCH and LRU do not notice it, and `string_at` returns the same bytes.
An edit makes the string plain for good, since more edits usually follow.

Each database has its own dictionary, so that the size of a value says nothing about other databases. The first one
comes from the strings that are offered here, and later ones from `node.engine.keyspace.compression`.
"""

from collections import Counter

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.string cimport memcmp, memset

from node.base.atomics cimport peek_int64, peek_pointer, poke_pointer
from node.base.parallel cimport Mutex, add_count, lock, pthread_mutex_init, unlock
from node.engine.core.buffer cimport close
from node.engine.core.dictionaries cimport (
    COMPRESSED_BYTES_MAX, DICTIONARY_BYTES, PLAIN_BYTES_MAX, PLAIN_BYTES_MIN, THOROUGH_BYTES_MAX, add_sample, compress,
    decompress, dictionary_number, new_dictionary, plain_bytes, retire,
)
from node.engine.core.memory cimport resized
from node.engine.core.records cimport EDITED, STRING, changed_record, value_bytes, value_of
from node.engine.core.table cimport record_at, replace
from node.engine.core.values cimport Saving, Type, register_type
from node.engine.files.steps cimport LONG_BYTES, save_string
from node.engine.files.value cimport STRING_CODE
from node.engine.strings.big cimport big_string, is_big_string

cdef enum:
    TRIED = 128  # in the TYPE of a plain string that did not shrink enough
    SAMPLE_EVERY = 8  # so a database gets no dictionary before it has several times as much data
    FORCED_DICTIONARY_BYTES = 512
    STRING_WORK = 1024  # a string counts as this many bytes, besides its own
    FAILURE_WEIGHT = 8  # a string that does not shrink may be of a new kind
    NOISE_VARIETY = 50  # 64 random bytes have 57 different values on average, and text at most about 40

assert <int> PLAIN_BYTES_MAX <= <int> LONG_BYTES  # a decompressed string does not last for several steps of a snapshot

cdef Context* _contexts
cdef int _context_count
cdef int64_t _loaded_bytes
cdef object _generations = Counter()  # by database
cdef Mutex _mutex  # of the samples
pthread_mutex_init(&_mutex, NULL)


def set_mode(Mode mode, int databases):
    global compression_mode, _contexts, _context_count
    compression_mode = mode
    if mode == OFF:
        for db in range(_context_count):
            forget_dictionary(db)
    elif databases > _context_count:
        _contexts = <Context*> resized(_contexts, databases * sizeof(Context))
        memset(_contexts + _context_count, 0, (databases - _context_count) * sizeof(Context))
        _context_count = databases


def loaded_bytes():
    """The running total of the memory that `compress_loaded` has left to strings."""
    return peek_int64(&_loaded_bytes)


def generation(int db):
    """Rises when earlier samples of a database may no longer be of its values."""
    return _generations[db]


def forget_dictionary(int db):
    """Retires a database's dictionary, which holds parts of its values."""
    _generations[db] += 1
    if db < _context_count:
        retire(_contexts[db].dictionary)
        close(&_contexts[db].samples)
        memset(&_contexts[db], 0, sizeof(Context))


def swap_dictionaries(int first, int second):
    """Call when two databases exchange their keys."""
    _generations.update((first, second))
    if max(first, second) < _context_count:
        _contexts[first], _contexts[second] = _contexts[second], _contexts[first]


cdef Context* context_of(int db) noexcept nogil:
    """Only while compression is on."""
    return &_contexts[db]


cdef size_t dictionary_bytes() noexcept nogil:
    return <size_t> FORCED_DICTIONARY_BYTES if compression_mode == FORCED else <size_t> DICTIONARY_BYTES


cdef size_t _plain_text(const char* record, const char** text) noexcept nogil:
    """The size of a plain string whose record may be replaced; 0 for any other value."""
    cdef size_t size = 0
    if record[0] & KIND == STRING:
        text[0], size = value_of(record), value_bytes(record)
    elif is_big_string(record) and big_string(record).head.owners == 1:
        text[0], size = big_string(record).start, big_string(record).size
    return size if PLAIN_BYTES_MIN <= size <= PLAIN_BYTES_MAX and not record[0] & EDITED else 0


cdef bint _is_noise(const char* text, size_t size) noexcept nogil:
    """Whether 64 bytes from four places look random, as in values that clients have compressed or encrypted."""
    cdef char[256] seen
    cdef size_t at, variety = 0
    cdef unsigned char byte
    memset(seen, 0, sizeof(seen))
    for at in range(64):
        byte = text[size // 4 * (at // 16) + size // 8 - 8 + at % 16]
        variety += not seen[byte]
        seen[byte] = True
    return variety >= NOISE_VARIETY and compression_mode != FORCED


cdef size_t eligible_text(const char* record, const char** text) noexcept nogil:
    """The size of a string that is compressed or worth a try, else 0. `text` lasts as that of `string_at` does."""
    if is_compressed(record):
        text[0] = decompress(value_of(record), value_bytes(record))
        return _length(record)
    cdef size_t size = _plain_text(record, text)
    return size if size and memcmp(text[0], b"HYLL", 4) and not _is_noise(text[0], size) else 0  # PFCOUNT edits


cdef bint is_due(const Context* context, const char* record, bint retries) noexcept nogil:
    """Whether a walk should compress the value. With `retries`, an earlier failure does not count."""
    cdef const char* text
    if is_compressed(record):
        if context.dictionary == NULL or _length(record) > THOROUGH_BYTES_MAX:
            return False
        return dictionary_number(value_of(record)) != context.dictionary.number
    return (retries or not record[0] & TRIED) and _plain_text(record, &text)


cdef char* compress_entry(Context* context, uint64_t* entry, bint may_grow) noexcept nogil:
    """Compresses the value if it is a string that shrinks by a quarter, or has an old dictionary. Returns the record.

    Without `may_grow`, it keeps an old dictionary that suits it better.
    """
    cdef char* record = record_at(entry)
    cdef const char* text
    cdef const char* value
    cdef size_t size = eligible_text(record, &text), work
    cdef size_t most = COMPRESSED_BYTES_MAX if compression_mode == FORCED else size - size // 4
    if is_compressed(record):
        most = COMPRESSED_BYTES_MAX if may_grow else value_bytes(record)
    if size:
        work = size + STRING_WORK
        size = compress(_dictionary_after(context, text, size), text, size, most, &value)
        add_count(&context.work, work if size or is_compressed(record) else work * FAILURE_WEIGHT)
    if size:
        replace(entry, changed_record(record, COMPRESSED, value, size))
    elif _plain_text(record, &text):
        record[0] |= TRIED
    return record_at(entry)


cdef char* compress_loaded(int db, uint64_t* entry) noexcept nogil:
    """Like `compress_entry`, for a value that has fitted on another node, or before a restart."""
    cdef char* record = compress_entry(context_of(db), entry, False)
    cdef const char* text
    add_count(&_loaded_bytes, value_bytes(record) if is_compressed(record) else _plain_text(record, &text))
    return record


cdef Dictionary* _dictionary_after(Context* context, const char* text, size_t size) noexcept nogil:
    """The database's dictionary. While there is none, the string may become a part of the first."""
    if peek_pointer(&context.dictionary) == NULL:
        lock(&_mutex)
        if context.unsampled:
            context.unsampled -= 1
        elif context.dictionary == NULL:
            context.unsampled = 0 if compression_mode == FORCED else SAMPLE_EVERY - 1
            add_sample(&context.samples, text, size)
            if context.samples.size >= dictionary_bytes():
                context.is_new = True
                poke_pointer(&context.dictionary, new_dictionary(&context.samples))
        unlock(&_mutex)
    return <Dictionary*> peek_pointer(&context.dictionary)


cdef const char* _encoding(const char* _record) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* record) noexcept nogil:
    return plain_bytes(value_of(record))


cdef int _save(const char* record, Saving* to) noexcept nogil:
    save_string(to, decompress(value_of(record), value_bytes(record)), _length(record))
    return STRING_CODE


cdef object _shown(const char* record):
    return PyBytes_FromStringAndSize(decompress(value_of(record), value_bytes(record)), _length(record))


cdef Type _type
_type.name, _type.encoding, _type.length, _type.save, _type.shown = b"string", _encoding, _length, _save, _shown
register_type(&_type, COMPRESSED)
