# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Templates: ordered lists of field names, stored once for all small hashes that have them. A template never changes.

A list gets a template only after it has been seen in several keys, so unique names cost nothing. The number of keys
required rises as the registry fills. So rare lists cannot use up the numbers, and a common one still gets in.

Each record that refers to a template is a user; records.pyx counts them. Workers keep their own changes to the counts
(`add_count`) and look templates up without a lock. That is safe because templates are freed only while a thread runs
alone, between commands. For the same reason, a value that is on its way into a record needs no reference.

`sweep` keeps some templates without users: a hash that is built field by field passes through one for each field.
"""

from libc.string cimport memset

from node.base.atomics cimport peek_size, poke_pointer, poke_size
from node.base.parallel cimport THREADS_MAX, Mutex, is_parallel, lock, pthread_mutex_init, thread_number, unlock
from node.engine.core.items cimport skip_item
from node.engine.core.memory cimport allocate, allocated_bytes, free

cdef enum:
    CANDIDATE_BITS = 12
    KEYS_MIN = 4  # with the same names, while the registry is empty
    KEYS_AT_HALF = 512  # so many more when it is half full
    WEIGHT = 4  # what a key adds to its candidate's score; a key with other names subtracts 1

    # Templates without users that are kept indefinitely
    UNUSED_MAX = 1024
    UNUSED_BYTES_MAX = 128 << 10


cdef struct Candidate:  # a list of names without a template
    uint32_t score
    uint16_t tag  # of its fingerprint
    uint16_t key_tag  # of the last key that had it


cdef struct Candidates:
    Candidate[1 << CANDIDATE_BITS] by_fingerprint


cdef Candidates[THREADS_MAX] _candidates  # takes memory only for the threads that run
cdef Mutex _mutex  # for adding a template
cdef size_t _count, _bytes
cdef size_t _first_free  # no lower number is free

pthread_mutex_init(&_mutex, NULL)
registry.secret = <uint64_t> <Py_hash_t> hash(b"field names") | 1


cdef Frequency count_miss(uint64_t sum, uint64_t key_hash) noexcept nogil:
    """Counts a list of names that has no template. The same key twice in a row counts once, unless `key_hash` is 0."""
    cdef Candidate* candidate = &_candidates[thread_number()].by_fingerprint[sum >> (64 - CANDIDATE_BITS)]
    cdef uint16_t tag = <uint16_t> (sum >> 32), key_tag = <uint16_t> key_hash
    cdef size_t count = peek_size(&_count)
    if candidate.tag != tag or not candidate.score:
        if candidate.score > 1:
            candidate.score -= 1
        else:
            candidate[0] = Candidate(WEIGHT, tag, key_tag)
        return UNSEEN
    if key_hash and candidate.key_tag == key_tag:
        return UNSEEN
    candidate.score += WEIGHT
    candidate.key_tag = key_tag
    if candidate.score < WEIGHT * (KEYS_MIN + KEYS_AT_HALF * count // (TEMPLATES_MAX + 1 - count)):
        return REPEATED
    candidate.score = 0
    return COMMON


cdef const Template* add_template(Fingerprint fingerprint, const char* pairs, size_t count) noexcept nogil:
    """Like `find_template`, but creates a missing one from `count` names, each followed by a value. NULL at a limit."""
    cdef char[NAMES_BYTES_MAX] names
    cdef size_t size = 0, more
    cdef const Template* found
    for _ in range(count):
        more = skip_item(pairs) - pairs
        if size + more > NAMES_BYTES_MAX:
            return NULL
        memcpy(names + size, pairs, more)
        size += more
        pairs = skip_item(pairs + more)
    lock(&_mutex)
    found = find_template(fingerprint.sum)
    if found == NULL and _count < TEMPLATES_MAX:
        found = _register(fingerprint, names, size, count)
    unlock(&_mutex)
    return found


cdef Template* _register(Fingerprint fingerprint, const char* names, size_t size, size_t count) noexcept nogil:
    global _bytes, _first_free
    cdef Template** chain = &registry.chains[fingerprint.sum >> (64 - CHAIN_BITS)]
    cdef Template* made = <Template*> allocate(sizeof(Template) + size)
    while registry.by_number[_first_free] != NULL:
        _first_free += 1
    made.next, made.fingerprint, made.is_recent = chain[0], fingerprint, True
    made.number, made.count, made.size = <uint16_t> _first_free, <uint16_t> count, <uint16_t> size
    memcpy(names_of(made), names, size)
    registry.by_number[made.number] = made
    poke_pointer(chain, made)
    poke_size(&_count, _count + 1)
    _bytes += allocated_bytes(made)
    return made


cdef void _remove(Template* unused) noexcept nogil:
    global _count, _bytes, _first_free
    cdef Template** link = &registry.chains[unused.fingerprint.sum >> (64 - CHAIN_BITS)]
    while link[0] != unused:
        link = &link[0].next
    link[0] = unused.next
    registry.by_number[unused.number] = NULL
    _first_free = min(_first_free, <size_t> unused.number)
    _count -= 1
    _bytes -= allocated_bytes(unused)
    free(unused)


cdef size_t _list_unused(Template** unused) noexcept nogil:
    """Lists the templates without users; returns how many there are."""
    cdef size_t number = 0, left = _count, found = 0
    while left:
        if registry.by_number[number] != NULL:
            left -= 1
            if not registry.users[number]:
                unused[found] = registry.by_number[number]
                found += 1
        number += 1
    return found


def sweep():
    """If too many templates have no users, frees those that were not looked up since that last happened."""
    cdef (Template*)[TEMPLATES_MAX] unused
    cdef size_t at, count, size = 0
    assert not is_parallel
    if _count <= UNUSED_MAX and _bytes <= UNUSED_BYTES_MAX:
        return
    count = _list_unused(unused)
    for at in range(count):
        size += allocated_bytes(unused[at])
    if count <= UNUSED_MAX and size <= UNUSED_BYTES_MAX:
        return
    for at in range(count):
        if unused[at].is_recent:
            unused[at].is_recent = False
        else:
            _remove(unused[at])


def purge():
    """Frees all templates without users, and forgets the main thread's candidates."""
    cdef (Template*)[TEMPLATES_MAX] unused
    cdef size_t at, count
    assert not is_parallel
    count = _list_unused(unused)
    for at in range(count):
        _remove(unused[at])
    memset(&_candidates[0], 0, sizeof(Candidates))


def usage():
    """The number of templates, their bytes, and the number of records that use them."""
    cdef int64_t users = 0
    cdef int number
    for number in range(TEMPLATES_MAX):
        users += registry.users[number]
    return _count, _bytes, users
