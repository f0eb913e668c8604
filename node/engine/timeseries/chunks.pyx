# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Consecutive samples of a series, in the layout that files have.

A plain chunk is an array of samples. A compressed one has its first sample in its head, and the others in a stream
of bits, lowest bit first. Each of them is:

    time    up to six ones, and a zero after fewer than six. Their number gives the width of the signed change
            of the step between two times: 0, 5, 8, 11, 15, 32 or 64 bits
    value   0: the same. Else 1, and the bits that differ: 0 and those inside the current window, or 1, five bits
            of leading zeros, six of the width less one, and those inside that new window

Memory is allocated as the stream grows. Zeros follow the stream, so it is read and written eight bytes at a time.

Source: Pelkonen et al., "Gorilla: A Fast, Scalable, In-Memory Time Series Database", 2015.
"""

from libc.string cimport memcpy, memset

from node.engine.core.growth cimport grown_capacity
from node.engine.core.memory cimport allocate_movable, free, resized


cdef extern from * nogil:
    int leading_zeros "__builtin_clzll"(uint64_t bits)
    int trailing_zeros "__builtin_ctzll"(uint64_t bits)


cdef enum:
    FIRST_CAPACITY = 32
    PADDING_BYTES = 32  # more than one sample and one read, for a stream that has not been checked
    WORD_BITS_MAX = 56  # that one read has, wherever it starts
    ONES_MAX = 6
    LEADING_BITS = 5
    WIDTH_BITS = 6
    LEADING_MAX = 31
    NO_WINDOW = 32  # zeros on either side

cdef int[ONES_MAX + 1] _CHANGE_BITS = [0, 5, 8, 11, 15, 32, 64]


cdef uint64_t bits_of(double value) noexcept nogil:
    cdef uint64_t bits
    memcpy(&bits, &value, sizeof(bits))
    return bits


cdef double double_from(uint64_t bits) noexcept nogil:
    cdef double value
    memcpy(&value, &bits, sizeof(value))
    return value


cdef inline Tail _first_tail(Sample first) noexcept nogil:
    return Tail(first.time, 0, bits_of(first.value), NO_WINDOW, NO_WINDOW)


cdef size_t chunk_memory(const Chunk* chunk) noexcept nogil:
    return sizeof(Chunk) + chunk.capacity + PADDING_BYTES


cdef Chunk* _allocate(Sample first, size_t size, size_t capacity, bint is_plain) noexcept nogil:
    cdef Chunk* chunk = <Chunk*> allocate_movable(sizeof(Chunk) + capacity + PADDING_BYTES)
    chunk[0] = Chunk(first, _first_tail(first), 1, 0, <uint32_t> size, <uint32_t> capacity, is_plain)
    memset(stream_of(chunk), 0, capacity + PADDING_BYTES)
    return chunk


# Writing


cdef Chunk* new_chunk(Sample first, size_t size, bint is_plain) noexcept nogil:
    cdef Chunk* chunk = _allocate(first, size if is_plain else min(size, <size_t> COMPRESSED_BYTES_MAX), FIRST_CAPACITY, is_plain)
    if is_plain:
        memcpy(stream_of(chunk), &first, sizeof(Sample))
        chunk.bits = SAMPLE_BITS
    return chunk


cdef bint _make_room(Chunk** chunk, size_t bits) noexcept nogil:
    """Grows a chunk for more bits; False if it is full."""
    cdef size_t needed = (chunk[0].bits + bits + 7) // 8, before = chunk[0].capacity
    if needed > chunk[0].size:
        return False
    if needed > before:
        chunk[0].capacity = <uint32_t> min(grown_capacity(needed, 2), <size_t> chunk[0].size)
        chunk[0] = <Chunk*> resized(chunk[0], chunk_memory(chunk[0]))
        memset(stream_of(chunk[0]) + before + PADDING_BYTES, 0, chunk[0].capacity - before)
    return True


cdef inline uint64_t _word_at(const uint8_t* stream, size_t bit) noexcept nogil:
    cdef uint64_t word
    memcpy(&word, stream + (bit >> 3), sizeof(word))
    return word >> (bit & 7)


cdef void _put(Chunk* chunk, uint64_t number, int width) noexcept nogil:
    """Appends a number, which has no bits above `width`."""
    cdef uint8_t* at = stream_of(chunk) + (chunk.bits >> 3)
    cdef int shift = chunk.bits & 7
    cdef uint64_t word = at[0] | number << shift
    memcpy(at, &word, sizeof(word))
    at[8] = <uint8_t> (number >> 1 >> (63 - shift))
    chunk.bits += width


cdef inline int _ones_for(uint64_t change) noexcept nogil:
    cdef int ones = change != 0
    while 0 < ones < ONES_MAX and (change + (<uint64_t> 1 << (_CHANGE_BITS[ones] - 1))) >> _CHANGE_BITS[ones]:
        ones += 1
    return ones


cdef inline bint _append_compressed(Chunk** place, Sample sample, const Tail* preferred) noexcept nogil:
    """Uses the window of `preferred`, which may be NULL, if that is wide enough."""
    cdef Tail tail = place[0].tail
    cdef uint64_t step = sample.time - tail.time, change = step - tail.step, differing = bits_of(sample.value) ^ tail.value
    cdef int ones = _ones_for(change), prefix_bits = min(ones + 1, <int> ONES_MAX), change_bits = _CHANGE_BITS[ones]
    cdef int leading, trailing, width = 0, control_bits = 1
    cdef uint64_t control = 0
    cdef bint is_new
    if differing:
        leading, trailing = min(leading_zeros(differing), <int> LEADING_MAX), trailing_zeros(differing)
        control, control_bits = 1, 2
        if preferred != NULL and leading >= preferred.leading and trailing >= preferred.trailing:
            leading, trailing = preferred.leading, preferred.trailing
            is_new = leading != tail.leading or trailing != tail.trailing
        else:
            is_new = (  # the window is too narrow, or a new one takes no more bits
                leading < tail.leading or trailing < tail.trailing
                or leading + trailing >= tail.leading + tail.trailing + LEADING_BITS + WIDTH_BITS
            )
        if is_new:
            tail.leading, tail.trailing = leading, trailing
            control = 3 | leading << 2 | (63 - leading - trailing) << (2 + LEADING_BITS)
            control_bits += LEADING_BITS + WIDTH_BITS
        width = 64 - tail.leading - tail.trailing
    if not _make_room(place, prefix_bits + change_bits + control_bits + width):
        return False
    _put(place[0], (1 << ones) - 1, prefix_bits)
    if ones:
        _put(place[0], change << (64 - change_bits) >> (64 - change_bits), change_bits)
    _put(place[0], control, control_bits)
    if differing:
        _put(place[0], differing >> tail.trailing, width)
    tail.step = step
    place[0].tail = tail
    return True


cdef bint append_sample(Chunk** chunk, Sample sample) noexcept nogil:
    """Adds a sample after the last; False if the chunk is full. The chunk may move."""
    return _append(chunk, sample, NULL)


cdef bint append_like(Chunk** chunk, Sample sample, const Chunk* model, size_t* bit, Tail* tail) noexcept nogil:
    """Like `append_sample`, with the window that `model` has at that time. `bit`, at first 0, and `tail` are the cursor in it.

    `model` is a compressed chunk, or NULL.
    """
    if model == NULL:
        return append_sample(chunk, sample)
    if not bit[0]:
        tail[0] = _first_tail(model.first)
    while tail.time < sample.time and bit[0] < model.bits:
        bit[0] = _decode(stream_of(model), bit[0], tail)
    return _append(chunk, sample, tail)


cdef inline bint _append(Chunk** chunk, Sample sample, const Tail* preferred) noexcept nogil:
    if chunk[0].is_plain:
        if not _make_room(chunk, SAMPLE_BITS):
            return False
        memcpy(stream_of(chunk[0]) + chunk[0].bits // 8, &sample, sizeof(Sample))
        chunk[0].bits += SAMPLE_BITS
    elif chunk[0].count >= SAMPLES_MAX or not _append_compressed(chunk, sample, preferred):
        return False
    chunk[0].tail.time, chunk[0].tail.value = sample.time, bits_of(sample.value)
    chunk[0].count += 1
    return True


cdef Chunk* fitted(Chunk* chunk) noexcept nogil:
    """Releases the spare capacity of a chunk."""
    chunk.capacity = (chunk.bits + 7) // 8
    return <Chunk*> resized(chunk, chunk_memory(chunk))


# Reading


cdef inline uint64_t _number_at(const uint8_t* stream, size_t bit, int width) noexcept nogil:
    if width <= WORD_BITS_MAX:
        return _word_at(stream, bit) & ((<uint64_t> 1 << width) - 1)
    return <uint32_t> _word_at(stream, bit) | (_word_at(stream, bit + 32) & ((<uint64_t> 1 << (width - 32)) - 1)) << 32


cdef inline size_t _decode(const uint8_t* stream, size_t bit, Tail* tail) noexcept nogil:
    """Reads the sample at `bit` into `tail`; returns where it ends. An impossible window makes `trailing` negative."""
    cdef uint64_t word = _word_at(stream, bit), sign
    cdef int ones, width
    if word & 1:
        ones = trailing_zeros(~word | 1 << ONES_MAX)
        width, bit = _CHANGE_BITS[ones], bit + min(ones + 1, <int> ONES_MAX)
        sign = <uint64_t> 1 << (width - 1)
        tail.step += (_number_at(stream, bit, width) ^ sign) - sign
        bit += width
        word = _word_at(stream, bit)
    else:
        word, bit = word >> 1, bit + 1
    tail.time = <int64_t> (<uint64_t> tail.time + tail.step)
    if not word & 1:
        return bit + 1
    if word & 2:
        tail.leading = word >> 2 & LEADING_MAX
        tail.trailing = 63 - tail.leading - <int> (word >> (2 + LEADING_BITS) & 63)
        bit += LEADING_BITS + WIDTH_BITS
    width = 64 - tail.leading - tail.trailing
    tail.value ^= _number_at(stream, bit + 2, width) << (tail.trailing & 63)
    return bit + 2 + width


cdef size_t read_samples(const Chunk* chunk, int64_t high, Sample* samples) noexcept nogil:
    """Writes the samples up to the time `high`, and returns how many. `samples` has space for all."""
    cdef Tail tail = _first_tail(chunk.first)
    cdef size_t count = 0, bit = 0, total = chunk.count
    if chunk.is_plain:
        memcpy(samples, stream_of(chunk), total * sizeof(Sample))
        while total and samples[total - 1].time > high:
            total -= 1
        return total
    while count < total and tail.time <= high:
        samples[count] = Sample(tail.time, double_from(tail.value))
        count += 1
        bit = _decode(stream_of(chunk), bit, &tail)
    return count


cdef Chunk* next_part(const Chunk* whole, size_t* bit, Tail* tail) noexcept nogil:
    """The next part of a compressed chunk that is too large; NULL after the last. `bit`, at first 0, and `tail` are the cursor."""
    if bit[0] > whole.bits:
        return NULL
    if not bit[0]:
        tail[0] = _first_tail(whole.first)
    cdef Chunk* part = new_chunk(Sample(tail.time, double_from(tail.value)), whole.size, False)
    while True:
        bit[0] = _decode(stream_of(whole), bit[0], tail)
        if bit[0] > whole.bits or not append_sample(&part, Sample(tail.time, double_from(tail.value))):
            return fitted(part)


cdef Chunk* checked_chunk(const Chunk* head, const char* stream) noexcept nogil:
    """A chunk from a file, with the `first`, `count`, `bits`, `size` and `is_plain` of `head`; NULL if it is invalid.

    `stream` has at least those bits. A plain chunk's are those of its samples.
    """
    cdef size_t used = (head.bits + 7) // 8, bit = SAMPLE_BITS if head.is_plain else 0
    cdef Chunk* chunk = _allocate(head.first, head.size, used, head.is_plain)
    cdef Sample sample
    cdef int64_t before = -1
    memcpy(stream_of(chunk), stream, used)
    stream_of(chunk)[head.bits // 8] &= (1 << (head.bits & 7)) - 1
    if head.is_plain:
        memcpy(&chunk.first, stream, sizeof(Sample))
        chunk.tail = _first_tail(chunk.first)
    while chunk.tail.time > before and chunk.tail.trailing >= 0 and bit <= head.bits:
        if chunk.count == head.count:
            chunk.bits = <uint32_t> bit
            if bit == head.bits:
                return chunk
            break
        before, chunk.count = chunk.tail.time, chunk.count + 1
        if head.is_plain:
            memcpy(&sample, stream + bit // 8, sizeof(Sample))
            chunk.tail, bit = _first_tail(sample), bit + SAMPLE_BITS
        else:
            bit = _decode(stream_of(chunk), bit, &chunk.tail)
    free(chunk)
    return NULL
