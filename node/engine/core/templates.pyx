# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Templates: ordered lists of field names, stored once for all small hashes that have them. A template never changes.

A list gets a template only after it has been seen in several keys, so unique names cost nothing. The number of keys
required rises as the registry fills. So rare lists cannot use up the numbers, and a common one still gets in.

A template *covers* a hash if it has all the hash's names in their order, and perhaps others. A hash keeps its template
when it loses fields, so the same hash must find one when it is loaded. Snapshots, moves and ctl therefore send the templates.
For the hashes of clients and of other servers, name_lists.pyx infers them.

Each record that refers to a template is a user; records.pyx counts them. Workers keep their own changes to the counts
(`add_count`) and look templates up without a lock. That is safe because templates are freed only while a thread runs
alone, between commands. For the same reason, a value that is on its way into a record needs no reference.

`sweep` keeps some templates without users: a hash that is built field by field passes through one for each field.
"""

from libc.string cimport memcmp, memset

from node.base.atomics cimport peek_size, poke_pointer, poke_size
from node.base.parallel cimport THREADS_MAX, Mutex, is_parallel, lock, pthread_mutex_init, thread_number, unlock
from node.engine.core.items cimport LONG_HEAD, LONG_ITEM, item_bytes, read_item, skip_item
from node.engine.core.memory cimport allocate, allocated_bytes, free
from node.engine.core.name_lists cimport (
    BUCKET_BITS, NAMES_BYTES_MAX, NAMES_MAX, Name, NameList, bucket_of, forget_unions, learn, write_names,
)


cdef extern from *:
    int leading_zeros "__builtin_clzll"(uint64_t bits) noexcept nogil

cdef enum:
    CANDIDATE_BITS = 12
    KEYS_MIN = 4  # with the same names, while the registry is empty
    KEYS_AT_HALF = 512  # so many more when it is half full
    LOADED_NAMES_BYTES = 16  # toward those, a loaded hash counts once for so many bytes of names
    WEIGHT = 4  # what a key adds to its candidate's score; a key with other names subtracts 1
    UNION_WEIGHT = 8  # a union serves many lists, so the keys that it needs rise this many times more slowly

    GROUP = 64  # templates
    GROUPS = TEMPLATES_MAX >> 6
    COMPARED_MAX = 32  # templates, in one search for a cover, unless the hash is a copy

    # After so many lists in a row that have led to no template, only a sample is merged into unions.
    FRUITLESS_MAX = 4096
    SAMPLE_ONE_IN = 61

    # Templates without users that are kept indefinitely
    UNUSED_MAX = 1024
    UNUSED_BYTES_MAX = 128 << 10

    ADOPTED = 2  # in `is_recent`: its hashes may be yet to load


cdef struct Candidate:  # a list of names without a template
    uint32_t score
    uint16_t tag  # of its fingerprint
    uint16_t key_tag  # of the last key that had it


cdef struct Candidates:
    Candidate[1 << CANDIDATE_BITS] by_fingerprint
    size_t fruitless


cdef struct Group:  # of templates with consecutive numbers
    size_t[1 << BUCKET_BITS] having  # a bit for each that has a name in this bucket


cdef Candidates[THREADS_MAX] _candidates  # takes memory only for the threads that run
cdef Group[GROUPS] _groups
cdef size_t _group_count  # that have ever had a template
cdef Mutex _mutex  # for adding a template, and for the unions
cdef size_t _count, _bytes
cdef size_t _unused_kept  # at the last sweep, up to UNUSED_MAX
cdef bint _expects_copies  # from `adopt` until `end_copies`
cdef size_t _first_free  # no lower number is free

pthread_mutex_init(&_mutex, NULL)
registry.secret = <uint64_t> <Py_hash_t> hash(b"field names") | 1


cdef const Template* template_for(
    Fingerprint fingerprint, const char* pairs, size_t count, uint64_t key_hash, bint* is_unseen
) noexcept nogil:
    """Finds or creates a template for `count` names, each followed by a value, after `find_template` has failed.

    Returns NULL if there is none. The caller must compare the names. Sets `is_unseen` if no other key seems to have them.
    """
    cdef NameList listed
    cdef const Template* cover = NULL
    cdef const Template* made = NULL
    cdef Candidate* candidate = _count_miss(fingerprint.sum, key_hash)
    cdef size_t* fruitless = &_candidates[thread_number()].fruitless
    cdef bint learns = fruitless[0] < FRUITLESS_MAX or fruitless[0] % SAMPLE_ONE_IN == 0
    cdef size_t keys_min = KEYS_MIN + _crowding(), count_max
    is_unseen[0] = candidate == NULL
    cdef bint may_be_common = candidate != NULL and (key_hash == LOADED_KEY or candidate.score >= WEIGHT * keys_min)
    if not (learns or may_be_common or _is_known(fingerprint.last)):
        fruitless[0] += 1
        return NULL
    count_max = 2 * _list_fields(&listed, pairs, count)  # each name of a template costs the hash half a byte
    if listed.size > NAMES_BYTES_MAX:
        return NULL
    cover = _find_cover(&listed, count_max, TEMPLATES_MAX if key_hash == LOADED_KEY or _expects_copies else COMPARED_MAX)
    if cover != NULL:  # a template without gaps must pay for itself
        keys_min += 2 * listed.size // max(cover.count - count, <size_t> 1)
    elif key_hash == LOADED_KEY:  # its original probably shares its names, so each copy that waits takes extra memory
        keys_min = KEYS_MIN + _crowding() // (listed.size // LOADED_NAMES_BYTES + 1)
    if candidate != NULL and candidate.score >= WEIGHT * keys_min:
        candidate.score = 0
        lock(&_mutex)
        made = _add(&listed)
        unlock(&_mutex)
    elif cover == NULL:
        made = _infer(&listed, fingerprint.sum, count_max, key_hash == LOADED_KEY) if learns else NULL
        fruitless[0] = fruitless[0] + 1 if made == NULL else 0
    return cover if made == NULL else made


cdef inline size_t _crowding() noexcept nogil:
    """How many keys beyond KEYS_MIN a new template needs.

    Unused ones do not count: how many are kept depends on timing, and a replay must decide as its original did.
    """
    cdef size_t count = peek_size(&_count) - _unused_kept
    return KEYS_AT_HALF * count // (TEMPLATES_MAX + 1 - count)


cdef Candidate* _count_miss(uint64_t sum, uint64_t key_hash) noexcept nogil:
    """Counts a list of names; NULL if it is new. The same key twice in a row counts once, except for OTHER_KEY and LOADED_KEY."""
    cdef Candidate* candidate = &_candidates[thread_number()].by_fingerprint[sum >> (64 - CANDIDATE_BITS)]
    cdef uint16_t tag = <uint16_t> (sum >> 32), key_tag = <uint16_t> key_hash
    if candidate.tag != tag or not candidate.score:
        if candidate.score > 1:
            candidate.score -= 1
        else:
            candidate[0] = Candidate(WEIGHT, tag, key_tag)
        return NULL
    if key_hash > LOADED_KEY and candidate.key_tag == key_tag:
        return NULL
    candidate.score += WEIGHT
    candidate.key_tag = key_tag
    return candidate


cdef inline const char* _list_name(NameList* listed, const char* item) noexcept nogil:
    """Appends a name; returns the end of its item."""
    cdef const char* name
    cdef size_t size
    cdef const char* end = read_item(item, &name, &size)
    listed.names[listed.count] = Name(item, name_hash(name, size))
    listed.count += 1
    listed.size += end - item
    return end


cdef size_t _list_fields(NameList* listed, const char* pairs, size_t count) noexcept nogil:
    """Lists a hash's names. Returns the bytes of names and lengths that a template would save it."""
    cdef size_t short_values = 0
    listed.count = listed.size = 0
    for _ in range(count):
        pairs = _list_name(listed, pairs)
        short_values += <unsigned char> pairs[0] <= SHORT_VALUE_BYTES
        pairs = skip_item(pairs)
    return listed.size + short_values


# Covers


cdef bint _is_known(uint64_t hashed) noexcept nogil:
    """Whether some template may have this name."""
    cdef size_t group
    for group in range(peek_size(&_group_count)):
        if peek_size(&_groups[group].having[bucket_of(hashed)]):
            return True
    return False


cdef const Template* _find_cover(const NameList* listed, size_t count_max, size_t compared_max) noexcept nogil:
    """The shortest template of at most `count_max` names that covers the list, or NULL."""
    cdef Template* best = NULL
    cdef Template* each
    cdef size_t bits, bit, at, group = peek_size(&_group_count), compared = 0
    while group and compared < compared_max:
        group -= 1
        bits, at = ~<size_t> 0, listed.count
        while bits and at:
            at -= 1
            bits &= peek_size(&_groups[group].having[bucket_of(listed.names[at].hashed)])
        while bits and compared < compared_max:
            bit = GROUP - 1 - leading_zeros(bits)
            bits ^= <size_t> 1 << bit
            each = <Template*> peek_pointer(&registry.by_number[group * GROUP + bit])
            if each != NULL and listed.count < each.count <= count_max:
                compared += 1
                if _covers(each, listed):
                    best, count_max = each, each.count - 1
    if best != NULL and not peek_int(&best.is_recent):
        poke_int(&best.is_recent, True)
    return best


cdef bint _covers(const Template* shared, const NameList* listed) noexcept nogil:
    cdef const char* item = names_of(shared)
    cdef const char* name
    cdef const char* wanted
    cdef size_t at, size, wanted_size, gaps_left = shared.count - listed.count
    for at in range(listed.count):
        read_item(listed.names[at].item, &wanted, &wanted_size)
        item = read_item(item, &name, &size)
        while size != wanted_size or memcmp(name, wanted, size):
            if not gaps_left:
                return False
            gaps_left -= 1
            item = read_item(item, &name, &size)
    return True


cdef const Template* _infer(const NameList* listed, uint64_t sum, size_t count_max, bint is_loaded) noexcept nogil:
    """Learns from a list that has no cover, and returns a new one once there is enough evidence."""
    cdef const Template* made = NULL
    lock(&_mutex)
    cdef const NameList* merged = learn(listed, sum, KEYS_MIN + _crowding() // UNION_WEIGHT, is_loaded)
    if merged != NULL and merged.count <= count_max:
        made = _add(merged)
    unlock(&_mutex)
    return made


cdef void _index_names(const Template* shared, bint is_present) noexcept nogil:
    cdef const char* item = names_of(shared)
    cdef const char* name
    cdef size_t size, bit = <size_t> 1 << shared.number % GROUP
    cdef size_t* bits
    for _ in range(shared.count):
        item = read_item(item, &name, &size)
        bits = &_groups[shared.number // GROUP].having[bucket_of(name_hash(name, size))]
        poke_size(bits, bits[0] | bit if is_present else bits[0] & ~bit)


# The registry


cdef const Template* _add(const NameList* listed) noexcept nogil:
    """Like `find_template`, but creates a missing one. NULL at a limit, or if a name may occur twice. Needs the mutex."""
    cdef Fingerprint fingerprint = Fingerprint(0, 0)
    cdef size_t at
    for at in range(listed.count):
        fingerprint = Fingerprint(fingerprint.sum + pair_hash(fingerprint.last, listed.names[at].hashed), listed.names[at].hashed)
    cdef const Template* found = find_template(fingerprint.sum)
    if found != NULL or _count == TEMPLATES_MAX or _has_equal_hashes(listed):
        return found
    return _register(fingerprint, listed)


cdef bint _has_equal_hashes(const NameList* listed) noexcept nogil:
    cdef size_t at, earlier
    for at in range(listed.count):
        for earlier in range(at):
            if listed.names[earlier].hashed == listed.names[at].hashed:
                return True
    return False


cdef Template* _register(Fingerprint fingerprint, const NameList* listed) noexcept nogil:
    global _bytes, _first_free
    cdef Template** chain = &registry.chains[fingerprint.sum >> (64 - CHAIN_BITS)]
    cdef Template* made = <Template*> allocate(sizeof(Template) + listed.size)
    while registry.by_number[_first_free] != NULL:
        _first_free += 1
    made.next, made.fingerprint, made.is_recent = chain[0], fingerprint, True
    made.number, made.count, made.size = <uint16_t> _first_free, <uint16_t> listed.count, <uint16_t> listed.size
    write_names(names_of(made), listed)
    poke_pointer(&registry.by_number[made.number], made)
    poke_pointer(chain, made)
    _index_names(made, True)
    poke_size(&_group_count, max(_group_count, _first_free // GROUP + 1))
    poke_size(&_count, _count + 1)
    _bytes += allocated_bytes(made)
    return made


cdef void _remove(Template* unused) noexcept nogil:
    global _count, _bytes, _first_free
    cdef Template** link = &registry.chains[unused.fingerprint.sum >> (64 - CHAIN_BITS)]
    while link[0] != unused:
        link = &link[0].next
    link[0] = unused.next
    _index_names(unused, False)
    registry.by_number[unused.number] = NULL
    _first_free = min(_first_free, <size_t> unused.number)
    _count -= 1
    _bytes -= allocated_bytes(unused)
    free(unused)


cdef size_t _list_unused(Template** unused) noexcept nogil:
    """Lists the templates without users; returns how many there are. The others no longer await their hashes."""
    cdef size_t number = 0, left = _count, found = 0
    while left:
        if registry.by_number[number] != NULL:
            left -= 1
            if not registry.users[number]:
                unused[found] = registry.by_number[number]
                found += 1
            elif registry.by_number[number].is_recent == ADOPTED:
                registry.by_number[number].is_recent = True
        number += 1
    return found


def sweep(bint spares_adopted):
    """If too many templates have no users, frees those that were not looked up since that last happened."""
    global _unused_kept
    cdef (Template*)[TEMPLATES_MAX] unused
    cdef size_t at, count, kept, size = 0
    assert not is_parallel
    kept = count = _list_unused(unused)
    for at in range(count):
        size += allocated_bytes(unused[at])
    for at in range(count if count > UNUSED_MAX or size > UNUSED_BYTES_MAX else 0):
        if spares_adopted and unused[at].is_recent == ADOPTED:
            continue
        if unused[at].is_recent:
            unused[at].is_recent = False
        else:
            _remove(unused[at])
            kept -= 1
    _unused_kept = min(kept, <size_t> UNUSED_MAX)


def purge():
    """Frees all templates without users, and forgets the unions and the main thread's candidates."""
    global _unused_kept
    cdef (Template*)[TEMPLATES_MAX] unused
    cdef size_t at, count
    assert not is_parallel
    _unused_kept = 0
    count = _list_unused(unused)
    for at in range(count):
        _remove(unused[at])
    memset(&_candidates[0], 0, sizeof(Candidates))
    forget_unions()


def in_use():
    """The names of each template that has users, as items, for `adopt`."""
    cdef size_t number
    return [
        names_of(registry.by_number[number])[:registry.by_number[number].size]
        for number in range(_group_count * GROUP) if registry.users[number]
    ]


def adopt(bytes items not None):
    """Creates a template for hashes that are about to be loaded. It is only a hint, so an invalid one is ignored.

    Returns whether the template exists and has no users.
    """
    global _expects_copies
    cdef NameList listed
    cdef const char* start = items
    cdef const char* name
    cdef size_t size, left, total = len(items)
    cdef Template* made
    listed.count = listed.size = 0
    if not 0 < total <= NAMES_BYTES_MAX:
        return False
    while (left := total - listed.size):
        if listed.count == NAMES_MAX or (<unsigned char> start[listed.size] == LONG_ITEM and left < LONG_HEAD + LONG_ITEM):
            return False
        read_item(start + listed.size, &name, &size)
        if item_bytes(size) > left or name + size != start + listed.size + item_bytes(size):
            return False
        _list_name(&listed, start + listed.size)
    lock(&_mutex)
    if (made := <Template*> _add(&listed)) != NULL:
        poke_int(&made.is_recent, ADOPTED)
    unlock(&_mutex)
    _expects_copies = True
    return made != NULL and not registry.users[made.number]


def end_copies():
    """The hashes of all adopted templates have arrived."""
    global _expects_copies
    assert not is_parallel
    _expects_copies = False


def usage():
    """The number of templates, their bytes, and the number of records that use them."""
    cdef int64_t users = 0
    cdef int number
    for number in range(TEMPLATES_MAX):
        users += registry.users[number]
    return _count, _bytes, users
