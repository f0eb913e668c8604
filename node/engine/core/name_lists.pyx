# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Infers a list of field names from hashes that each have only some of them, so that they can share one template.

A hash's names are merged into the *union* that has most of them. A new name goes behind its predecessor in the hash.
That is a guess, which later hashes correct: the names that a hash has swap places until they are in its order. So if
all hashes are parts of one list, the union approaches that list. It scores when a hash fits without a change.
The order of a union's first hash is no guess, so a hash that contradicts it belongs to another union.

Names are compared by their hashes alone, since the result is only a proposal. One thread at a time may use this module.
"""

from libc.stdint cimport int16_t
from libc.string cimport memcpy, memset

from node.engine.core.items cimport skip_item

cdef enum:
    UNIONS = 1024  # for loaded hashes, whose originals probably had templates
    CLIENT_UNIONS = 64
    LIVES = 4  # how often a union that was of use is spared when a new one needs its place
    NOWHERE = -1


cdef struct Union:
    size_t score, lives
    size_t first_bytes  # of `items`, those of the first hash
    uint64_t identity  # of the last list
    uint64_t[1 << (BUCKET_BITS - 6)] buckets  # a bit for each name
    NameList listed
    char[NAMES_BYTES_MAX] items  # in the order of their arrival


cdef Union[UNIONS] _unions  # takes memory only as far as it has been used
cdef size_t _used, _hand


cdef void write_names(char* to, const NameList* listed) noexcept nogil:
    cdef size_t at
    for at in range(listed.count):
        memcpy(to, listed.names[at].item, _bytes_of(listed.names[at]))
        to += _bytes_of(listed.names[at])


cdef const NameList* learn(const NameList* listed, uint64_t identity, size_t score_min, bint is_loaded) noexcept nogil:
    """Merges a list into its union. Returns the union if it has reached `score_min`, else NULL.

    The same `identity` twice in a row counts once.
    """
    cdef int16_t[NAMES_MAX] places
    cdef size_t unions_max = UNIONS if is_loaded else CLIENT_UNIONS
    cdef Union* found = _closest(listed, unions_max)
    if found == NULL and (found := _new_union(unions_max)) == NULL:
        return NULL
    if found.identity == identity:
        return NULL
    found.identity, found.lives = identity, LIVES if found.listed.count else 1
    if not _find_places(found, listed, places):
        found.score -= found.score > 0
        if not _merge(found, listed, places):
            _clear(found)
        elif not found.first_bytes:
            found.first_bytes = found.listed.size
        return NULL
    found.score += 1
    if found.score < score_min:
        return NULL
    found.score = found.lives = 0
    return &found.listed


cdef void forget_unions() noexcept nogil:
    global _used
    _used = 0


cdef inline size_t _bytes_of(Name name) noexcept nogil:
    return skip_item(name.item) - name.item


cdef inline bint _may_have(const Union* merged, Name name) noexcept nogil:
    return merged.buckets[bucket_of(name.hashed) >> 6] >> (bucket_of(name.hashed) & 63) & 1


cdef Union* _closest(const NameList* listed, size_t unions_max) noexcept nogil:
    """The union of this order that lacks the fewest of the names; NULL if all lack half of them."""
    cdef Union* best = NULL
    cdef size_t number, at, missing, fewest = (listed.count + 1) // 2
    for number in range(min(_used, unions_max)):
        at = missing = 0
        while at < listed.count and missing < fewest:
            missing += not _may_have(&_unions[number], listed.names[at])
            at += 1
        if missing < fewest and _has_order_of(&_unions[number], listed):
            best, fewest = &_unions[number], missing
    return best


cdef bint _has_order_of(const Union* merged, const NameList* listed) noexcept nogil:
    """Whether the names that the list shares with the union's first hash come in the same order."""
    cdef const char* last = NULL
    cdef const Name* name
    cdef size_t at, place = 0, count = merged.listed.count
    for at in range(listed.count):
        for _ in range(count if _may_have(merged, listed.names[at]) else 0):
            name = &merged.listed.names[place]
            place = place + 1 if place + 1 < count else 0
            if name.hashed != listed.names[at].hashed:
                continue
            if name.item < &merged.items[0] + merged.first_bytes:
                if name.item < last:
                    return False
                last = name.item
            break
    return True


cdef Union* _new_union(size_t unions_max) noexcept nogil:
    """NULL if the one whose turn it is to be replaced is spared."""
    global _used, _hand
    if _used < unions_max:
        _used += 1
        return _clear(&_unions[_used - 1])
    _hand = (_hand + 1) % unions_max
    if not _unions[_hand].lives:
        return _clear(&_unions[_hand])
    _unions[_hand].lives -= 1
    return NULL


cdef Union* _clear(Union* merged) noexcept nogil:
    merged.score = merged.lives = merged.first_bytes = merged.identity = merged.listed.count = merged.listed.size = 0
    memset(merged.buckets, 0, sizeof(merged.buckets))
    return merged


cdef bint _find_places(const Union* merged, const NameList* listed, int16_t* places) noexcept nogil:
    """Finds a different place in the union for each name, or NOWHERE. Returns whether all are there, in order."""
    cdef char[NAMES_MAX] is_taken
    cdef size_t at, place = 0, count = merged.listed.count
    cdef bint fits = True
    memset(is_taken, 0, count)
    for at in range(listed.count):
        places[at] = NOWHERE
        for _ in range(count if _may_have(merged, listed.names[at]) else 0):
            if merged.listed.names[place].hashed == listed.names[at].hashed and not is_taken[place]:
                places[at], is_taken[place] = <int16_t> place, True
                break
            place = place + 1 if place + 1 < count else 0
        fits &= places[at] > (places[at - 1] if at else NOWHERE)
    return fits


cdef bint _merge(Union* merged, const NameList* listed, const int16_t* places) noexcept nogil:
    """False if the union would become too long."""
    cdef Name[NAMES_MAX] old
    cdef char[NAMES_MAX] is_taken
    cdef size_t at, place, count = merged.listed.count, added = 0, added_bytes = 0
    cdef Name* to = merged.listed.names
    memcpy(old, to, count * sizeof(Name))
    memset(is_taken, 0, count)
    for at in range(listed.count):
        if places[at] == NOWHERE:
            added += 1
            added_bytes += _bytes_of(listed.names[at])
        else:
            is_taken[places[at]] = True
    if count + added > NAMES_MAX or merged.listed.size + added_bytes > NAMES_BYTES_MAX:
        return False
    merged.listed.count += added
    at = place = 0
    for _ in range(count + added):
        if at < listed.count and places[at] == NOWHERE:
            to[0] = _store(merged, listed.names[at])
            at += 1
        else:
            to[0] = old[places[at]] if is_taken[place] else old[place]
            at += is_taken[place]
            place += 1
        to += 1
    return True


cdef Name _store(Union* merged, Name name) noexcept nogil:
    cdef char* item = &merged.items[merged.listed.size]
    memcpy(item, name.item, _bytes_of(name))
    merged.listed.size += _bytes_of(name)
    merged.buckets[bucket_of(name.hashed) >> 6] |= <uint64_t> 1 << (bucket_of(name.hashed) & 63)
    return Name(item, name.hashed)
