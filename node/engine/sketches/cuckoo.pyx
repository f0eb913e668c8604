# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Cuckoo filters: CF.*.

An item is a fingerprint of one byte in one of its two buckets; 0 marks a free slot. Either bucket follows from the
other and the fingerprint, so a fingerprint can be moved to make room. Victims are chosen in a fixed order, so all
copies of a filter stay equal. When that finds no room, the filter gets another layer.

Source: Fan et al., "Cuckoo Filter: Practically Better Than Bloom" (2014).
"""

from libc.stdint cimport INT64_MAX, uint16_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy

from node.engine.core.murmur cimport murmur64
from node.engine.core.records cimport VALUE
from node.engine.replies cimport reply_map, reply_yes
from node.engine.request cimport NOT_REWRITTEN, Key, Request
from node.engine.rewriting cimport rewrite_args, rewrite_integer, rewrite_option, rewrite_text
from node.engine.sketches.common cimport (
    ADDED, DELETES, FULL, INSERTS, NO_MEMORY, PRESENT, READS, SLOW, UPDATES, are_quick, create, declare, demand, growth_outcome,
    integer_in, is_free, is_quick, load_chunk, may_create, propagate_before, reject_arity, reply_changed, reply_chunk, reply_field,
    sketch_at,
)
from node.engine.sketches.value cimport (
    BUCKET_SLOTS_MAX, EVICTIONS_MAX, GROWTH_MAX, Cuckoo, add_part, cuckoo_type, drop_last_part, is_valid_cuckoo, new_cuckoo,
    sketch_bytes,
)

cdef enum:
    CAPACITY_MAX = 1 << 30
    LINE_BYTES = 256  # of CF.DEBUG
    UNASKED_STEPS_MAX = 1 << 24  # of a compaction that a deletion starts


cdef struct Item:
    uint64_t hashed  # its low bits are one of the buckets
    unsigned char fingerprint


cdef packed struct ChunkHead:
    uint64_t items, buckets, deletions, layers
    uint16_t bucket_slots, evictions, growth


cdef Cuckoo _usual_shape
cdef uint64_t _usual_capacity, _layers_max


def set_defaults(uint64_t capacity, uint64_t bucket_slots, uint64_t evictions, uint64_t growth, uint64_t layers_max):
    """Applies the directives cf-*. Replicas may have others, so a new filter is propagated with all its options."""
    global _usual_capacity, _layers_max
    _usual_shape.bucket_slots, _usual_shape.evictions, _usual_shape.growth = bucket_slots, evictions, growth
    _usual_capacity, _layers_max = capacity, layers_max


set_defaults(1024, 2, 20, 1, 32)


# The filter


cdef inline Item _item(Request request, int arg) noexcept nogil:
    cdef uint64_t hashed = murmur64(request.argv[arg], request.sizes[arg], 0)
    return Item(hashed, hashed % 255 + 1)


cdef inline uint64_t _other(Item item) noexcept nogil:
    return item.hashed ^ item.fingerprint * <uint64_t> 0x5BD1E995


cdef inline uint64_t _mask(const Cuckoo* cuckoo, size_t layer) noexcept nogil:
    return cuckoo.base.parts[layer].size // cuckoo.bucket_slots - 1


cdef inline unsigned char* _bucket(const Cuckoo* cuckoo, size_t layer, uint64_t index) noexcept nogil:
    return <unsigned char*> cuckoo.base.parts[layer].data + index * cuckoo.bucket_slots


cdef inline unsigned char* _slot_in(const Cuckoo* cuckoo, unsigned char* bucket, unsigned char content) noexcept nogil:
    cdef size_t at
    for at in range(cuckoo.bucket_slots):
        if bucket[at] == content:
            return bucket + at
    return NULL


cdef unsigned char* _slot_with(const Cuckoo* cuckoo, size_t layer, Item item, unsigned char content) noexcept nogil:
    """The first slot with this content in the item's two buckets, or NULL."""
    cdef uint64_t mask = _mask(cuckoo, layer)
    cdef unsigned char* slot = _slot_in(cuckoo, _bucket(cuckoo, layer, item.hashed & mask), content)
    return slot if slot != NULL else _slot_in(cuckoo, _bucket(cuckoo, layer, _other(item) & mask), content)


cdef unsigned char* _find(const Cuckoo* cuckoo, Item item, unsigned char content) noexcept nogil:
    """`_slot_with` for all layers, the newest first."""
    cdef size_t layer = cuckoo.base.count
    cdef unsigned char* slot = NULL
    while layer and slot == NULL:
        layer -= 1
        slot = _slot_with(cuckoo, layer, item, content)
    return slot


cdef bint _push_in(Cuckoo* cuckoo, Item item) noexcept nogil:
    """Makes room in the newest layer by moving other fingerprints; if that fails, moves them back."""
    cdef size_t layer = cuckoo.base.count - 1, victim = 0
    cdef uint64_t mask = _mask(cuckoo, layer)
    cdef unsigned char* slot
    for _ in range(cuckoo.evictions):
        slot = _bucket(cuckoo, layer, item.hashed & mask) + victim
        slot[0], item.fingerprint = item.fingerprint, slot[0]
        item.hashed = _other(item)
        slot = _slot_in(cuckoo, _bucket(cuckoo, layer, item.hashed & mask), 0)
        if slot != NULL:
            slot[0] = item.fingerprint
            return True
        victim = victim + 1 if victim + 1 < cuckoo.bucket_slots else 0
    for _ in range(cuckoo.evictions):
        victim = (victim if victim else cuckoo.bucket_slots) - 1
        item.hashed = _other(item)
        slot = _bucket(cuckoo, layer, item.hashed & mask) + victim
        slot[0], item.fingerprint = item.fingerprint, slot[0]
    return False


cdef int _add(Request request, Cuckoo* cuckoo, int arg, bint only_new) noexcept nogil:
    cdef Item item = _item(request, arg)
    cdef size_t size
    if only_new and _find(cuckoo, item, item.fingerprint) != NULL:
        return PRESENT
    cdef unsigned char* slot = _find(cuckoo, item, 0)
    if slot != NULL:
        slot[0] = item.fingerprint
    elif not _push_in(cuckoo, item):
        size = cuckoo.base.parts[cuckoo.base.count - 1].size * cuckoo.growth
        if (outcome := growth_outcome(request, &cuckoo.base, size) if size else <int> FULL) != ADDED:
            return outcome
        add_part(&cuckoo.base, NULL, size)
        _find(cuckoo, item, 0)[0] = item.fingerprint
    cuckoo.items += 1
    return ADDED


cdef bint _move_down(Cuckoo* cuckoo, size_t layer) noexcept nogil:
    """Moves what fits into older layers, and returns whether that emptied the layer.

    An older layer has no more buckets, so the index of a bucket has all the bits of the hash that are needed there.
    """
    cdef unsigned char* slots = _bucket(cuckoo, layer, 0)
    cdef unsigned char* slot
    cdef bint is_empty = True
    cdef size_t at, older
    for at in range(cuckoo.base.parts[layer].size):
        older = 0
        while slots[at] and older < layer:
            slot = _slot_with(cuckoo, older, Item(at // cuckoo.bucket_slots, slots[at]), 0)
            if slot != NULL:
                slot[0], slots[at] = slots[at], 0
            older += 1
        is_empty &= not slots[at]
    return is_empty


cdef void _compact(Cuckoo* cuckoo, bint moves_all) noexcept nogil:
    """Drops the newest layers while they can be emptied. With `moves_all` it goes on to thin out the others."""
    cdef size_t layer = cuckoo.base.count - 1
    while layer:
        if _move_down(cuckoo, layer) and layer == cuckoo.base.count - 1:
            drop_last_part(&cuckoo.base)
        elif not moves_all:
            break
        layer -= 1
    cuckoo.deletions = 0


cdef double _compaction_steps(const Cuckoo* cuckoo) noexcept nogil:
    cdef size_t newer_bytes = cuckoo.base.part_bytes - cuckoo.base.parts[0].size
    return <double> newer_bytes * (cuckoo.base.count - 1) * (cuckoo.bucket_slots + 4)


cdef bint _are_quick(Request request, const Cuckoo* cuckoo, int first, uint64_t evictions) noexcept nogil:
    return are_quick(request, first, (2 * cuckoo.base.count + evictions) * (cuckoo.bucket_slots + 8), 0)


# Creating and adding


cdef uint64_t _power_of_two(uint64_t least) noexcept nogil:
    cdef uint64_t power = 1
    while power < least:
        power *= 2
    return power


cdef Cuckoo* _new_filter(Request request, Cuckoo shape, uint64_t capacity) noexcept nogil:
    """Creates a filter and propagates its CF.RESERVE; NULL if the request is refused."""
    shape.buckets = _power_of_two(capacity // shape.bucket_slots)
    if shape.growth:
        shape.growth = _power_of_two(shape.growth)
    if not may_create(request, shape.buckets * shape.bucket_slots):
        return NULL
    cdef Cuckoo* cuckoo = new_cuckoo(&shape)
    add_part(&cuckoo.base, NULL, shape.buckets * shape.bucket_slots)
    request.rewrite(9)
    rewrite_text(request, b"CF.RESERVE")
    rewrite_args(request, 1, 2)
    rewrite_integer(request, capacity)
    rewrite_option(request, b"BUCKETSIZE", shape.bucket_slots)
    rewrite_option(request, b"MAXITERATIONS", shape.evictions)
    rewrite_option(request, b"EXPANSION", shape.growth)
    return cuckoo


cdef bint _read_setting(Request request, int arg, Cuckoo* shape) noexcept nogil:
    if request.arg_is(arg, b"bucketsize"):
        return integer_in(
            request, arg + 1, 1, BUCKET_SLOTS_MAX, &shape.bucket_slots, b"BUCKETSIZE: value must be in the range [1, 255]", NULL
        )
    if request.arg_is(arg, b"maxiterations"):
        return integer_in(
            request, arg + 1, 1, EVICTIONS_MAX, &shape.evictions, b"MAXITERATIONS: value must be in the range [1, 65535]", NULL
        )
    if request.arg_is(arg, b"expansion"):
        return integer_in(request, arg + 1, 0, GROWTH_MAX, &shape.growth, b"EXPANSION: value must be in the range [0, 32768]", NULL)
    return request.reply_error(b"Unknown argument received")


cdef int cf_reserve(Request request) noexcept nogil:
    cdef Cuckoo shape = _usual_shape
    cdef uint64_t capacity
    cdef Key key
    cdef int arg
    if not request.argc & 1:
        return reject_arity(request, b"cf.reserve")
    for arg in range(3, request.argc, 2):
        if not _read_setting(request, arg, &shape):
            return 0
    if not integer_in(
        request, 2, 2 * shape.bucket_slots, CAPACITY_MAX, &capacity, b"Bad capacity",
        b"Capacity must be in the range [2 * BUCKETSIZE, 1073741824]",
    ):
        return 0
    if is_free(request, &key, &cuckoo_type, b"ERR item exists") and (cuckoo := _new_filter(request, shape, capacity)) != NULL:
        create(request, &key, &cuckoo.base, b"cf.reserve")
    return 0


cdef Cuckoo* _filter_to_fill(Request request, Key* key, uint64_t capacity, int first) noexcept nogil:
    """The filter for the items from argument `first` on; NULL if the request is refused. A missing one is created
    unless `capacity` is 0.
    """
    cdef Cuckoo* cuckoo
    if request.find(key, 1) or not capacity:
        cuckoo = <Cuckoo*> demand(request, key, &cuckoo_type, b"ERR not found")
        if cuckoo != NULL and cuckoo.base.count >= _layers_max and not request.from_primary:
            request.reply_error(b"Maximum expansions reached")
        elif cuckoo == NULL or first + 1 == request.argc or _are_quick(request, cuckoo, first, cuckoo.evictions):
            return cuckoo
        return NULL
    cuckoo = _new_filter(request, _usual_shape, max(capacity, 2 * _usual_shape.bucket_slots))
    if cuckoo != NULL:
        request.put(key, VALUE, &cuckoo, sizeof(cuckoo))
    return cuckoo


cdef int _add_one(Request request, bint only_new) noexcept nogil:
    cdef Key key
    cdef Cuckoo* cuckoo = _filter_to_fill(request, &key, _usual_capacity, 2)
    if cuckoo == NULL:
        return 0
    cdef int outcome = _add(request, cuckoo, 2, only_new)
    if outcome >= FULL:
        return request.reply_error(b"Filter is full" if outcome == FULL else b"OOM not enough memory to expand the filter")
    if outcome == ADDED:
        request.changed(&key, c"d", b"cf.add")
    if request.rewritten_count != NOT_REWRITTEN:
        propagate_before(request, request.argc)
    return reply_yes(request, outcome == ADDED)


cdef int cf_add(Request request) noexcept nogil:
    return _add_one(request, False)


cdef int cf_addnx(Request request) noexcept nogil:
    return _add_one(request, True)


cdef int _insert(Request request, bint only_new) noexcept nogil:
    cdef uint64_t capacity = _usual_capacity
    cdef uint64_t least = 2 if request.from_primary else 2 * _usual_shape.bucket_slots
    cdef bint creates = True
    cdef Key key
    cdef int arg = 2
    while arg < request.argc and not request.arg_is(arg, b"items"):
        if request.arg_is(arg, b"nocreate"):
            creates = False
        elif not request.arg_is(arg, b"capacity"):
            return request.reply_error(b"Unknown argument received")
        elif integer_in(
            request, arg + 1, least, CAPACITY_MAX, &capacity, b"Bad capacity",
            b"Capacity must be in the range [cf-bucket-size * 2, 1073741824]",
        ):
            arg += 1
        else:
            return 0
        arg += 1
    if arg + 1 >= request.argc:
        return reject_arity(request, b"cf.insertnx" if only_new else b"cf.insert")
    cdef Cuckoo* cuckoo = _filter_to_fill(request, &key, capacity if creates else 0, arg + 1)
    if cuckoo != NULL:
        _add_all(request, &key, cuckoo, arg + 1, only_new)
    return 0


cdef void _add_all(Request request, Key* key, Cuckoo* cuckoo, int first, bint only_new) noexcept nogil:
    cdef uint64_t before = cuckoo.items
    cdef int arg, outcome = ADDED, end = request.argc
    request.reply_length(c"*", request.argc - first)
    for arg in range(first, request.argc):
        if outcome != NO_MEMORY and (outcome := _add(request, cuckoo, arg, only_new)) == NO_MEMORY:
            end = arg
        if only_new or request.version == 2:
            request.reply_integer(outcome if outcome < FULL else -1)
        else:
            reply_yes(request, outcome == ADDED)
    if cuckoo.items != before:
        request.changed(key, c"d", b"cf.add")
    if outcome == NO_MEMORY or request.rewritten_count != NOT_REWRITTEN:
        propagate_before(request, end)


cdef int cf_insert(Request request) noexcept nogil:
    return _insert(request, False)


cdef int cf_insertnx(Request request) noexcept nogil:
    return _insert(request, True)


# Deleting


cdef int cf_del(Request request) noexcept nogil:
    cdef Key key
    request.find(&key, 1)
    cdef Cuckoo* cuckoo = <Cuckoo*> demand(request, &key, &cuckoo_type, b"Not found")
    if cuckoo == NULL:
        return 0
    cdef Item item = _item(request, 2)
    cdef unsigned char* slot = _find(cuckoo, item, item.fingerprint)
    if slot == NULL:
        return reply_yes(request, False)
    slot[0] = 0
    cuckoo.items -= cuckoo.items > 0  # a loaded filter may have fingerprints that it has not counted
    cuckoo.deletions += 1
    if cuckoo.base.count > 1 and 10 * cuckoo.deletions > cuckoo.items and _compaction_steps(cuckoo) <= <double> UNASKED_STEPS_MAX:
        _compact(cuckoo, False)
    request.changed(&key, c"d", b"cf.del")
    return reply_yes(request, True)


cdef int cf_compact(Request request) noexcept nogil:
    cdef Key key
    request.find(&key, 1)
    cdef Cuckoo* cuckoo = <Cuckoo*> demand(request, &key, &cuckoo_type, b"ERR not found")
    if cuckoo == NULL or not is_quick(request, _compaction_steps(cuckoo)):
        return 0
    _compact(cuckoo, True)
    return reply_changed(request, &key, b"cf.compact")


# Reading


cdef const Cuckoo* _read_any(Request request) noexcept nogil:
    """NULL without an error: as in Redis, a key of another type has no items."""
    cdef Key key
    request.read(&key, 1)
    return <Cuckoo*> sketch_at(&key, &cuckoo_type)


cdef int _reply_exists(Request request, const Cuckoo* cuckoo, int arg) noexcept nogil:
    cdef Item item = _item(request, arg)
    return reply_yes(request, cuckoo != NULL and _find(cuckoo, item, item.fingerprint) != NULL)


cdef int cf_exists(Request request) noexcept nogil:
    return _reply_exists(request, _read_any(request), 2)


cdef int cf_mexists(Request request) noexcept nogil:
    cdef const Cuckoo* cuckoo = _read_any(request)
    cdef int arg
    if cuckoo == NULL or _are_quick(request, cuckoo, 2, 0):
        request.reply_length(c"*", request.argc - 2)
        for arg in range(2, request.argc):
            _reply_exists(request, cuckoo, arg)
    return 0


cdef int cf_count(Request request) noexcept nogil:
    cdef const Cuckoo* cuckoo = _read_any(request)
    cdef Item item = _item(request, 2)
    cdef const unsigned char* one
    cdef const unsigned char* other
    cdef size_t layer, at, count = 0
    if cuckoo == NULL:
        return request.reply_integer(0)
    for layer in range(cuckoo.base.count):
        one = _bucket(cuckoo, layer, item.hashed & _mask(cuckoo, layer))
        other = _bucket(cuckoo, layer, _other(item) & _mask(cuckoo, layer))
        for at in range(cuckoo.bucket_slots):
            count += (one[at] == item.fingerprint) + (other != one and other[at] == item.fingerprint)
    return request.reply_integer(count)


cdef const Cuckoo* _read(Request request) noexcept nogil:
    cdef Key key
    request.read(&key, 1)
    return <Cuckoo*> demand(request, &key, &cuckoo_type, b"ERR not found")


cdef int cf_info(Request request) noexcept nogil:
    cdef const Cuckoo* cuckoo = _read(request)
    if cuckoo != NULL:
        reply_map(request, 8, 2)
        reply_field(request, b"Size", sketch_bytes(&cuckoo.base.head, 0))
        reply_field(request, b"Number of buckets", cuckoo.buckets)
        reply_field(request, b"Number of filters", cuckoo.base.count)
        reply_field(request, b"Number of items inserted", cuckoo.items)
        reply_field(request, b"Number of items deleted", cuckoo.deletions)
        reply_field(request, b"Bucket size", cuckoo.bucket_slots)
        reply_field(request, b"Expansion rate", cuckoo.growth)
        reply_field(request, b"Max iterations", cuckoo.evictions)
    return 0


cdef int cf_debug(Request request) noexcept nogil:
    cdef const Cuckoo* cuckoo = _read(request)
    cdef char[LINE_BYTES] line
    if cuckoo == NULL:
        return 0
    return request.reply_bulk(line, snprintf(
        line, LINE_BYTES, b"bktsize:%zu buckets:%zu items:%zu deletes:%zu filters:%zu max_iterations:%zu expansion:%zu",
        <size_t> cuckoo.bucket_slots, <size_t> cuckoo.buckets, <size_t> cuckoo.items, <size_t> cuckoo.deletions,
        <size_t> cuckoo.base.count, <size_t> cuckoo.evictions, <size_t> cuckoo.growth,
    ))


# Chunks


cdef int cf_scandump(Request request) noexcept nogil:
    cdef uint64_t cursor
    if not integer_in(request, 2, 0, INT64_MAX, &cursor, b"Invalid position", NULL):
        return 0
    cdef const Cuckoo* cuckoo = _read(request)
    if cuckoo == NULL:
        return 0
    if cursor:
        return reply_chunk(request, &cuckoo.base, 0, cursor)
    cdef ChunkHead head = ChunkHead(
        cuckoo.items, cuckoo.buckets, cuckoo.deletions, cuckoo.base.count, cuckoo.bucket_slots, cuckoo.evictions, cuckoo.growth
    )
    request.reply(b"*2\r\n:1\r\n", 8)
    return request.reply_bulk(<const char*> &head, sizeof(head))


cdef int cf_loadchunk(Request request) noexcept nogil:
    cdef uint64_t cursor
    cdef Key key
    cdef ChunkHead head
    cdef Cuckoo shape
    cdef double total = 0
    if not integer_in(request, 2, 1, INT64_MAX, &cursor, b"Invalid position", NULL):
        return 0
    if cursor > 1:
        return load_chunk(request, &cuckoo_type, 0, cursor, b"cf.loadchunk")
    if request.sizes[3] != sizeof(head):
        return request.reply_error(b"ERR received bad data")
    memcpy(&head, request.argv[3], sizeof(head))
    shape.buckets, shape.items, shape.deletions = head.buckets, head.items, head.deletions
    shape.bucket_slots, shape.evictions, shape.growth = head.bucket_slots, head.evictions, head.growth
    if not is_valid_cuckoo(&shape, head.layers):
        return request.reply_error(b"ERR received bad data")
    cdef size_t size = shape.buckets * shape.bucket_slots
    for _ in range(head.layers):
        total = total * shape.growth + size
    if not is_free(request, &key, &cuckoo_type, b"ERR item exists") or not may_create(request, total):
        return 0
    cdef Cuckoo* cuckoo = new_cuckoo(&shape)
    for _ in range(head.layers):
        add_part(&cuckoo.base, NULL, size)
        size *= shape.growth
    return create(request, &key, &cuckoo.base, b"cf.loadchunk")


cdef const char* ONE = b"O(L), L: layers"
cdef const char* EACH = b"O(N*L), N: items, L: layers"
cdef const char* ALL = b"O(N), N: bytes"
declare(cf_reserve, b"CF.RESERVE", -3, INSERTS | SLOW, ALL, b"Creates an empty cuckoo filter.")
declare(cf_add, b"CF.ADD", 3, INSERTS, ONE, b"Adds an item to a cuckoo filter. Creates the key if it is missing.")
declare(cf_addnx, b"CF.ADDNX", 3, INSERTS, ONE, b"Adds an item to a cuckoo filter unless it may be there.")
declare(cf_insert, b"CF.INSERT", -4, INSERTS | SLOW, EACH, b"Adds items to a cuckoo filter, with options for creating it.")
declare(cf_insertnx, b"CF.INSERTNX", -4, INSERTS | SLOW, EACH, b"Adds to a cuckoo filter the items that are not there.")
declare(cf_del, b"CF.DEL", 3, DELETES | SLOW, ONE, b"Removes one occurrence of an item from a cuckoo filter.")
declare(cf_compact, b"CF.COMPACT", 2, DELETES | SLOW, ALL, b"Moves the items of a cuckoo filter into fewer layers.")
declare(cf_exists, b"CF.EXISTS", 3, READS, ONE, b"Returns whether an item may be in a cuckoo filter.")
declare(cf_mexists, b"CF.MEXISTS", -3, READS, EACH, b"Returns whether each item may be in a cuckoo filter.")
declare(cf_count, b"CF.COUNT", 3, READS, ONE, b"Returns at most how often an item is in a cuckoo filter.")
declare(cf_info, b"CF.INFO", 2, READS, b"O(1)", b"Returns the parameters and counters of a cuckoo filter.")
declare(cf_debug, b"CF.DEBUG", 2, READS, b"O(1)", b"Describes a cuckoo filter in one line.")
declare(cf_scandump, b"CF.SCANDUMP", 3, READS | SLOW, ALL, b"Returns the next chunk of a cuckoo filter.")
declare(cf_loadchunk, b"CF.LOADCHUNK", 4, UPDATES | SLOW, ALL, b"Restores a chunk from CF.SCANDUMP.")
