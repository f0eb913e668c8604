# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Remembers producers' idempotent IDs, so that an entry sent twice is added once (XADD with IDMP).

IDs are kept for a limited time and up to a limited number per producer; the oldest are dropped first. An ID's
age comes from the time in its entry's stream ID, because files store no other time. Lookups ignore expired
IDs. They are freed as new entries arrive: each addition to the stream checks a few producers.

A stream has none of this state until XADD names a producer or XCFGSET is called.

A snapshot's shadow (shadows.pyx) shares each producer with its IDs as one part, so the functions that change them
take the stream's shadow, or NULL.

Source: https://redis.io/docs/latest/develop/data-types/streams/idempotency/; the running redis-server 8.8.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.memory cimport allocate, allocated_bytes, free
from node.engine.core.shadows cimport count_kept, kept_copy, leave_part
from node.engine.core.xxh3 cimport Hash128, xxh3_128
from node.engine.streams.ids cimport ms_of
from node.engine.streams.names cimport add_name, copy_item, find_name, index_of, share_names, take_name
from node.engine.streams.value cimport Stream

cdef enum:
    LOOKED_THROUGH = 2  # producers checked per addition, so that cleanup outpaces new ones


cdef Producers* new_producers(int64_t duration_s, int64_t most) noexcept nogil:
    cdef Producers* producers = <Producers*> allocate(sizeof(Producers))
    memset(producers, 0, sizeof(Producers))
    producers.duration_s, producers.most = duration_s, most
    return producers


cdef inline bint _is_old(const Producers* producers, const Sent* sent, int64_t now_ms) noexcept nogil:
    return ms_of(sent.id) <= <uint64_t> max(now_ms - 1000 * producers.duration_s, 0)


cdef Sent* find_sent(
    const Producers* producers, const char* name, size_t size, const char* text, size_t text_bytes, int64_t now_ms
) noexcept nogil:
    """Looks up an idempotent ID of the producer `name`; NULL if it is unknown or expired."""
    cdef const Producer* producer = <const Producer*> find_name(&producers.names, name, size)
    cdef Sent* sent = NULL if producer == NULL else <Sent*> find_name(&producer.sent, text, text_bytes)
    return NULL if sent == NULL or _is_old(producers, sent, now_ms) else sent


cdef void add_sent(
    Shadow* shadow, Producers* producers, const char* name, size_t size, const char* text, size_t text_bytes, StreamId id
) noexcept nogil:
    """Records the idempotent ID that a producer gave an entry, replacing any earlier use of that ID."""
    cdef Producer* producer = <Producer*> find_name(&producers.names, name, size)
    cdef Sent* sent
    if producer == NULL:
        producer = <Producer*> add_name(&producers.names, name, size, sizeof(Producer))
        producer.sent.items, producer.first, producer.last = NULL, NULL, NULL
        producer.sent.count = producer.sent.capacity = 0
    else:
        producer = _unshared(shadow, producers, producer)
        _forget_same(producer, text, text_bytes)
    while producer.sent.count >= producers.most:
        _forget_first(producer)
    sent = <Sent*> add_name(&producer.sent, text, text_bytes, sizeof(Sent))
    sent.id, sent.following = id, NULL
    if producer.last == NULL:
        producer.first = sent
    else:
        producer.last.following = sent
    producer.last = sent
    producers.added += 1


# Forgetting


cdef void _forget_first(Producer* producer) noexcept nogil:
    cdef Sent* sent = producer.first
    producer.first = sent.following
    if producer.first == NULL:
        producer.last = NULL
    take_name(&producer.sent, sent.name.text, sent.name.size)
    free(sent)


cdef void _forget_same(Producer* producer, const char* text, size_t text_bytes) noexcept nogil:
    """Removes the earlier record of an ID that is being reused, if there is one."""
    cdef Sent* before = NULL
    cdef Sent* sent = producer.first
    cdef Sent* same = <Sent*> take_name(&producer.sent, text, text_bytes)
    if same == NULL:
        return
    while sent != same:
        before, sent = sent, sent.following
    if before == NULL:
        producer.first = same.following
    else:
        before.following = same.following
    if producer.last == same:
        producer.last = before
    free(same)


cdef void _free_ids(Producer* producer) noexcept nogil:
    cdef uint32_t at
    for at in range(producer.sent.count):
        free(producer.sent.items[at])
    free(producer.sent.items)


cdef void _free_producer(Shadow* shadow, Producer* producer) noexcept nogil:
    if not _leave(shadow, producer):
        _free_ids(producer)
        free(producer)


cdef void forget_old(Shadow* shadow, Producers* producers, int64_t now_ms) noexcept nogil:
    """Frees the expired IDs of a few producers. Each call continues with the next producers."""
    cdef Producer* producer
    cdef uint32_t _
    for _ in range(min(<uint32_t> LOOKED_THROUGH, producers.names.count)):
        if producers.next >= producers.names.count:
            producers.next = 0
        producer = <Producer*> producers.names.items[producers.next]
        while producer.first != NULL and _is_old(producers, producer.first, now_ms):
            producer = _unshared(shadow, producers, producer)
            _forget_first(producer)
        if producer.first == NULL:
            take_name(&producers.names, producer.name.text, producer.name.size)
            _free_producer(shadow, producer)
        else:
            producers.next += 1


cdef void forget_all(Shadow* shadow, Producers* producers) noexcept nogil:
    """Frees all producers and their IDs, but keeps the counters."""
    cdef uint32_t at
    for at in range(producers.names.count):
        _free_producer(shadow, <Producer*> producers.names.items[at])
    free(producers.names.items)
    producers.names.items = NULL
    producers.names.count = producers.names.capacity = 0


# Counting, copying, freeing, memory usage


cdef void count_sent(const Producers* producers, int64_t now_ms, int64_t* names, int64_t* sent) noexcept nogil:
    """Counts the producers that have unexpired IDs (`names`), and those IDs (`sent`)."""
    cdef const Producer* producer
    cdef const Sent* first
    cdef int64_t left
    cdef uint32_t at
    names[0] = sent[0] = 0
    for at in range(producers.names.count):
        producer = <const Producer*> producers.names.items[at]
        first, left = producer.first, producer.sent.count
        while left and _is_old(producers, first, now_ms):
            first, left = first.following, left - 1
        names[0] += left > 0
        sent[0] += left


cdef Producer* _copy_producer(const Producer* producer) noexcept nogil:
    cdef Producer* other = <Producer*> copy_item(&producer.name, sizeof(Producer))
    cdef Sent** link = &other.first
    other.sent.items = <Name**> allocate(other.sent.capacity * sizeof(Name*))
    while link[0] != NULL:
        other.last = <Sent*> copy_item(&link[0].name, sizeof(Sent))
        other.sent.items[index_of(&producer.sent, &other.last.name)] = &other.last.name
        link[0] = other.last
        link = &other.last.following
    return other


cdef Producers* copy_producers(const Producers* producers) noexcept nogil:
    """A copy with the same IDs; NULL if `producers` is NULL."""
    cdef uint32_t at
    if producers == NULL:
        return NULL
    cdef Producers* other = <Producers*> memcpy(allocate(sizeof(Producers)), producers, sizeof(Producers))
    other.names.capacity = other.names.count
    other.names.items = <Name**> allocate(other.names.count * sizeof(Name*)) if other.names.count else NULL
    for at in range(other.names.count):
        other.names.items[at] = <Name*> _copy_producer(<const Producer*> producers.names.items[at])
    return other


cdef void close_producers(Producers* producers) noexcept nogil:
    if producers != NULL:
        forget_all(NULL, producers)
        free(producers)


cdef size_t producers_bytes(const Producers* producers) noexcept nogil:
    """The memory used by the producers and their IDs."""
    cdef size_t total
    cdef const Producer* producer
    cdef uint32_t at, nth
    if producers == NULL:
        return 0
    total = sizeof(Producers) + producers.names.capacity * sizeof(Name*)
    for at in range(producers.names.count):
        producer = <const Producer*> producers.names.items[at]
        total += sizeof(Producer) + producer.name.size + producer.sent.capacity * sizeof(Name*)
        for nth in range(producer.sent.count):
            total += sizeof(Sent) + producer.sent.items[nth].size
    return total


# Sharing with a shadow


cdef struct OldProducers:
    Producers producers
    Buffer left  # the addresses of those that only the shadow has


cdef Producers* share_producers(Shadow* shadow, const Producers* producers) noexcept nogil:
    cdef OldProducers old = OldProducers(producers[0], Buffer(NULL, 0, 0))
    share_names(shadow, &old.producers.names)
    return <Producers*> kept_copy(shadow, &old, sizeof(old))


cdef bint _leave(Shadow* shadow, Producer* producer) noexcept nogil:
    """Hands a producer and its IDs over to the shadow; False if they are not shared."""
    cdef uint32_t at
    if shadow == NULL or not leave_part(shadow, producer):
        return False
    append(&(<OldProducers*> (<Stream*> shadow.old).producers).left, &producer, sizeof(producer))
    cdef size_t size = sizeof(producer) + allocated_bytes(producer.sent.items)
    for at in range(producer.sent.count):
        size += allocated_bytes(producer.sent.items[at])
    count_kept(shadow, size)
    return True


cdef inline Producer* _unshared(Shadow* shadow, Producers* producers, Producer* producer) noexcept nogil:
    """The producer itself, or the copy that has taken its place."""
    if _leave(shadow, producer):
        producer = _copy_producer(producer)
        producers.names.items[index_of(&producers.names, &producer.name)] = &producer.name
    return producer


cdef bint free_left_ids(Producers* old) noexcept nogil:
    """Frees the IDs of one producer that was left to a shadow; False when there is none."""
    cdef Buffer* left = &(<OldProducers*> old).left
    if not left.size:
        close(left)
        return False
    left.size -= sizeof(Producer*)
    _free_ids((<Producer**> (left.start + left.size))[0])
    return True


# IDs derived from fields


cdef inline uint64_t _turned(uint64_t number) noexcept nogil:
    return number << 1 | number >> 63


cdef void make_fields_id(const char** argv, const size_t* sizes, int count, char* id) noexcept nogil:
    """Derives an idempotent ID of FIELDS_ID_BYTES from an entry's fields and values (IDMPAUTO).

    The ID matches Redis's, so an entry resent after a failover between Redis and Shoal is still recognised.

    The order of the pairs does not matter. Each pair is hashed (XXH3, 128 bits) as field, field length,
    value. Each half of the ID is the sum of the hashes' same half, mixed with the XOR of their other half.
    """
    cdef Hash128 hashed, total = Hash128(0, 0), mixed = Hash128(0, 0)
    cdef Buffer pair = Buffer(NULL, 0, 0)
    cdef uint64_t length
    cdef int arg
    for arg in range(0, count, 2):
        length, pair.size = sizes[arg], 0
        append(&pair, argv[arg], sizes[arg])
        append(&pair, &length, sizeof(length))
        append(&pair, argv[arg + 1], sizes[arg + 1])
        hashed = xxh3_128(pair.start, pair.size)
        total.low += hashed.low
        total.high += hashed.high
        mixed.low ^= hashed.low
        mixed.high ^= hashed.high
    close(&pair)
    total.low ^= _turned(mixed.high)
    total.high ^= _turned(mixed.low)
    memcpy(id, &total, FIELDS_ID_BYTES)
