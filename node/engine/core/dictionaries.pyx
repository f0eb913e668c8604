# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Compresses and decompresses short strings with LZ4 and a dictionary.

A dictionary is just sampled values, so it needs no training. It never changes. Records refer to it by number, and
records.pyx counts them. A *retired* dictionary compresses nothing more, and `sweep` frees it after its last user.

Each thread decompresses into a ring, which is also a cache: a hot key costs a comparison instead of a decompression.
An entry holds the compressed bytes too, so nothing must be invalidated when a record changes or moves.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport abort
from libc.string cimport memcmp, memset

from node.base.atomics cimport add_int64
from node.base.parallel cimport THREADS_MAX, Mutex, add_count, lock, pthread_mutex_init, thread_number, unlock
from node.engine.core.buffer cimport append, close
from node.engine.core.exports cimport exported
from node.engine.core.memory cimport allocate, exempt, free, resized

from lz4.block import _block

cdef enum:
    LEVEL = 4  # of LZ4's high-compression mode
    SAMPLE_BYTES_MAX = 4096
    RING_BYTES = 512 << 10
    CACHED_BITS = 10


cdef struct Lz4:
    int (*state_bytes)() noexcept nogil
    void* (*init)(void* state, size_t size) noexcept nogil
    void (*reset)(void* state, int level) noexcept nogil
    int (*load)(void* state, const char* text, int size) noexcept nogil
    void (*attach)(void* state, const void* index) noexcept nogil
    int (*compress)(void* state, const char* text, char* to, int size, int most) noexcept nogil
    int (*compress_fast)(const char* text, char* to, int size, int most) noexcept nogil
    int (*decompress)(const char* block, char* to, int size, int most, const char* text, int text_size) noexcept nogil


cdef struct Cached:
    uint64_t position  # in all that the ring has held
    size_t size  # of the compressed value, which the string follows


cdef struct Scratch:  # a thread's
    void* state  # of the compressor
    uint64_t position
    Cached[1 << CACHED_BITS] cached  # by the value's address
    char[COMPRESSED_BYTES_MAX] compressed
    char[RING_BYTES] ring


cdef Lz4 _lz4
cdef void** _functions = <void**> &_lz4
for _at, _name in enumerate(
    b"sizeofStateHC initStreamHC resetStreamHC_fast loadDictHC attach_HC_dictionary compress_HC_continue"
    b" compress_default decompress_safe_usingDict".split()
):
    _functions[_at] = exported(_block, b"LZ4_" + _name)

cdef (Dictionary*)[NUMBERS] _by_number
cdef int64_t[NUMBERS] _users
cdef int64_t _saved_bytes, _dictionary_bytes, _scratch_count
cdef (Scratch*)[THREADS_MAX] _scratches
cdef Mutex _mutex  # for taking a number
pthread_mutex_init(&_mutex, NULL)


cdef void* _new_state() noexcept nogil:
    cdef void* state = _lz4.init(exempt(allocate(_lz4.state_bytes())), _lz4.state_bytes())
    _lz4.reset(state, LEVEL)
    return state


cdef inline Scratch* _scratch() noexcept nogil:
    cdef Scratch** own = &_scratches[thread_number()]
    if own[0] == NULL:
        add_int64(&_scratch_count, 1)
        own[0] = <Scratch*> memset(exempt(allocate(sizeof(Scratch))), 0, sizeof(Scratch))
        own[0].state = _new_state()
    return own[0]


# Dictionaries


cdef void add_sample(Buffer* samples, const char* text, size_t size) noexcept nogil:
    """Of a long value it takes both ends, where documents of one kind are most alike."""
    cdef size_t taken = min(size, <size_t> SAMPLE_BYTES_MAX, DICTIONARY_BYTES - samples.size)
    append(samples, text, taken - taken // 2)
    append(samples, text + size - taken // 2, taken // 2)


cdef Dictionary* new_dictionary(Buffer* samples) noexcept nogil:
    """Empties `samples`. Returns NULL if all numbers are in use."""
    cdef Dictionary* made = NULL
    cdef int number
    lock(&_mutex)
    for number in range(1, NUMBERS):
        if _by_number[number] == NULL:
            made = _by_number[number] = <Dictionary*> allocate(sizeof(Dictionary))
            made.text = Buffer(<char*> exempt(resized(samples.start, samples.size)), samples.size, samples.size)
            made.number, made.index, samples.start = number, _new_state(), NULL
            _lz4.load(made.index, made.text.start, made.text.size)
            add_int64(&_dictionary_bytes, made.text.size + _lz4.state_bytes())
            break
    unlock(&_mutex)
    close(samples)
    return made


cdef void retire(Dictionary* dictionary) noexcept nogil:
    """The thread must run alone. `dictionary` may be NULL."""
    if dictionary != NULL:
        add_int64(&_dictionary_bytes, -_lz4.state_bytes())
        free(dictionary.index)
        dictionary.index = NULL


cdef void count_compressed(const char* value, size_t size, int change) noexcept nogil:
    add_count(&_users[dictionary_number(value)], change)
    add_count(&_saved_bytes, change * (<int64_t> plain_bytes(value) - <int64_t> size))


def sweep():
    """Frees the retired dictionaries that have no users."""
    cdef int number, thread
    for number in range(1, NUMBERS):
        if _by_number[number] != NULL and _by_number[number].index == NULL and not _users[number]:
            add_int64(&_dictionary_bytes, -<int64_t> _by_number[number].text.size)
            close(&_by_number[number].text)
            free(_by_number[number])
            _by_number[number] = NULL
            for thread in range(THREADS_MAX):  # the number will mean another dictionary
                if _scratches[thread] != NULL:
                    _scratches[thread].position += RING_BYTES


def totals():
    """The number of compressed strings, the bytes that they save, and the memory of the dictionaries."""
    cdef int64_t strings = 0
    cdef int number
    for number in range(NUMBERS if _scratch_count else 0):
        strings += _users[number]
    return strings, _saved_bytes, _dictionary_bytes


# Values


cdef size_t compress(const Dictionary* dictionary, const char* text, size_t size, size_t most, const char** value) noexcept nogil:
    """Returns the size of `value`, which lasts until the thread's next call; 0 if it exceeds `most`. `dictionary` may be NULL."""
    cdef Scratch* scratch = _scratch()
    cdef Head head = size * NUMBERS
    # With less room the library would fail, and then clear its whole state.
    cdef size_t room = COMPRESSED_BYTES_MAX - sizeof(Head)
    if size > THOROUGH_BYTES_MAX:
        size = sizeof(Head) + _lz4.compress_fast(text, scratch.compressed + sizeof(Head), size, room)
    else:
        _lz4.reset(scratch.state, LEVEL)
        if dictionary != NULL:
            _lz4.attach(scratch.state, dictionary.index)
            head += dictionary.number
        size = sizeof(Head) + _lz4.compress(scratch.state, text, scratch.compressed + sizeof(Head), size, room)
    value[0] = <const char*> memcpy(scratch.compressed, &head, sizeof(Head))
    return size if sizeof(Head) < size <= most else 0


cdef const char* decompress(const char* value, size_t size) noexcept nogil:
    """Returns the string, which lasts until the thread's next call."""
    cdef Scratch* scratch = _scratch()
    cdef Cached* cached = &scratch.cached[<uint64_t> value * 0x9E3779B97F4A7C15ULL >> (64 - CACHED_BITS)]
    cdef char* entry = scratch.ring + cached.position % RING_BYTES
    if cached.size == size and scratch.position - cached.position <= RING_BYTES and not memcmp(entry, value, size):
        return entry + size
    cdef const Dictionary* dictionary = _by_number[dictionary_number(value)]
    cdef Buffer text = Buffer(NULL, 0, 0) if dictionary == NULL else dictionary.text
    cdef size_t length = plain_bytes(value), room = RING_BYTES - scratch.position % RING_BYTES
    cached[0] = Cached(scratch.position + (room if room < size + length else 0), size)
    scratch.position = cached.position + size + length
    entry = <char*> memcpy(scratch.ring + cached.position % RING_BYTES, value, size)
    if _lz4.decompress(value + sizeof(Head), entry + size, size - sizeof(Head), length, text.start, text.size) != <int> length:
        abort()  # memory is corrupted, and must reach neither clients nor files
    return entry + size
