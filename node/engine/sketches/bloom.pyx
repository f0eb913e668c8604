# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Bloom filters: BF.*.

A filter is a list of layers, and has an item if any layer does. When the last layer is full, a larger one with half
its error rate is added, so the rates add up to at most the one that was asked for.

Source: Almeida et al., "Scalable Bloom Filters" (2007); Kirsch and Mitzenmacher, "Less Hashing, Same Performance" (2006).
"""

from libc.math cimport ceil, floor, log
from libc.stdint cimport INT64_MAX, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy

from node.engine.core.doubles cimport parse_double
from node.engine.core.murmur cimport murmur64
from node.engine.core.records cimport VALUE
from node.engine.replies cimport reply_map, reply_simple, reply_yes
from node.engine.request cimport Key, Request
from node.engine.rewriting cimport rewrite_args, rewrite_double, rewrite_option, rewrite_text
from node.engine.sketches.common cimport (
    ADDED, FULL, INSERTS, NO_MEMORY, PRESENT, READS, SLOW, UPDATES, are_quick, create, declare, demand, fraction, growth_outcome,
    integer_in, is_free, load_chunk, may_create, propagate_before, reject_arity, reply_chunk, reply_failure,
    sketch_at,
)
from node.engine.sketches.value cimport (
    CAPACITY_BITS, FIRST_BITS, FIXED, GROWTH_MAX, USUAL_OPTIONS, Bloom, Layer, add_layer, bloom_type, is_valid_bloom,
    is_valid_layer, layer_count, layers_of, new_bloom, sketch_bytes,
)

cdef enum:
    CAPACITY_MAX = 1 << 30
    USUAL_GROWTH = 2
    FIELDS = 5  # of BF.INFO
    LINE_BYTES = 200  # of BF.DEBUG

cdef double LN_2 = 0.693147180559945, LN_2_SQUARED = 0.480453013918201  # rounded as in the files of Redis
cdef double RATE_MIN = 1e-300
cdef double RATE_MAX = 0.25  # Redis lowers a higher one, and copies of a filter must have the same size


cdef struct Options:
    double rate
    uint64_t capacity, growth
    bint is_fixed, creates


cdef struct Hashes:
    uint64_t first, step


cdef packed struct ChunkHead:
    uint64_t items
    uint32_t layers, options, growth


cdef packed struct ChunkLayer:
    uint64_t size, bits, items
    double rate, item_bits
    uint32_t probes
    uint64_t capacity
    unsigned char exponent


cdef Options DEFAULTS = Options(0.01, 100, USUAL_GROWTH, False, True)


def set_defaults(double rate, uint64_t capacity, uint64_t growth):
    """Applies the directives bf-*. Replicas may have others, so a new filter is propagated with all its options."""
    DEFAULTS.rate, DEFAULTS.capacity, DEFAULTS.growth = rate, capacity, growth


# The filter


cdef inline Hashes _hashes(Request request, int arg) noexcept nogil:
    cdef uint64_t first = murmur64(request.argv[arg], request.sizes[arg], 0xC6A4A7935BD1E995ULL)
    return Hashes(first, murmur64(request.argv[arg], request.sizes[arg], first))


cdef bint _has(const Bloom* bloom, size_t layers, Hashes hashes) noexcept nogil:
    """Whether one of the first layers has the item. The last of them is the largest, so it is asked first."""
    cdef const Layer* layer
    cdef const unsigned char* bits
    cdef uint64_t probe, bit
    while layers:
        layers -= 1
        layer, bits = &layers_of(bloom)[layers], <const unsigned char*> bloom.base.parts[FIRST_BITS + layers].data
        for probe in range(layer.probes):
            bit = (hashes.first + probe * hashes.step) % layer.bits
            if not bits[bit >> 3] >> (bit & 7) & 1:
                break
        else:
            return True
    return False


cdef double _plan(Layer* layer, uint64_t capacity, double rate) noexcept nogil:
    """Describes an empty layer, and returns its size in bytes. `bits` is valid only if the size is within the limit."""
    layer.capacity, layer.items, layer.rate = capacity, 0, max(rate, RATE_MIN)
    layer.item_bits = -log(layer.rate) / LN_2_SQUARED
    layer.probes = <uint64_t> ceil(LN_2 * layer.item_bits)
    cdef double bits = 64 * ceil(max(floor(capacity * layer.item_bits), 1.0) / 64)
    layer.bits = <uint64_t> min(bits, 1e18)
    return bits / 8


cdef int _grow(Request request, Bloom* bloom) noexcept nogil:
    cdef const Layer* last = &layers_of(bloom)[layer_count(bloom) - 1]
    cdef Layer layer
    if bloom.options & FIXED or (last.capacity * bloom.growth) >> CAPACITY_BITS:
        return FULL
    cdef int outcome = growth_outcome(request, &bloom.base, _plan(&layer, last.capacity * bloom.growth, last.rate / 2))
    if outcome == ADDED:
        add_layer(bloom, &layer, NULL)
    return outcome


cdef int _add(Request request, Bloom* bloom, int arg) noexcept nogil:
    cdef Hashes hashes = _hashes(request, arg)
    cdef size_t last = layer_count(bloom) - 1
    cdef Layer* layer = &layers_of(bloom)[last]
    cdef bint is_full = layer.items >= layer.capacity
    cdef uint64_t probe, bit, size
    cdef unsigned char new_bits = 0
    if _has(bloom, last + is_full, hashes):
        return PRESENT
    if is_full:
        if (outcome := _grow(request, bloom)) != ADDED:
            return outcome
        last += 1
        layer = &layers_of(bloom)[last]
    cdef unsigned char* bits = <unsigned char*> bloom.base.parts[FIRST_BITS + last].data
    size = layer.bits
    for probe in range(layer.probes):
        bit = (hashes.first + probe * hashes.step) % size
        new_bits |= ~bits[bit >> 3] & 1 << (bit & 7)
        bits[bit >> 3] |= 1 << (bit & 7)
    if not new_bits:
        return PRESENT
    layer.items += 1
    bloom.items += 1
    return ADDED


cdef Bloom* _new_filter(Request request, const Options* options) noexcept nogil:
    """NULL if the request is refused."""
    cdef bint is_fixed = options.is_fixed or not options.growth
    cdef Layer layer
    cdef double rate = min(options.rate, RATE_MAX)
    if not may_create(request, _plan(&layer, options.capacity, rate if is_fixed else rate / 2)):
        return NULL
    cdef Bloom* bloom = new_bloom(0, USUAL_OPTIONS | (FIXED if is_fixed else 0), options.growth)
    add_layer(bloom, &layer, NULL)
    return bloom


cdef bint _are_quick(Request request, const Bloom* bloom, int first) noexcept nogil:
    """A layer without the item takes two probes on average."""
    return are_quick(request, first, 4 * (2 * layer_count(bloom) + layers_of(bloom)[layer_count(bloom) - 1].probes), 0)


# Creating and adding


cdef bint _read_growth(Request request, int arg, Options* options) noexcept nogil:
    if arg == request.argc:
        return request.reply_error(b"ERR no expansion")
    return integer_in(
        request, arg, 0, GROWTH_MAX, &options.growth, b"ERR bad expansion", b"ERR expansion must be in the range [0, 32768]"
    )


cdef int bf_reserve(Request request) noexcept nogil:
    cdef Options options = DEFAULTS
    cdef Key key
    cdef bint has_growth = False
    cdef int arg = 4
    if not parse_double(request.argv[2], request.sizes[2], &options.rate):
        return request.reply_error(b"ERR bad error rate")
    if not 0 < options.rate < 1:
        return request.reply_error(b"ERR error rate must be in the range (0.000000, 1.000000)")
    if not integer_in(
        request, 3, 1, CAPACITY_MAX, &options.capacity, b"ERR bad capacity", b"ERR capacity must be in the range [1, 1073741824]"
    ):
        return 0
    while arg < request.argc:
        if request.arg_is(arg, b"nonscaling"):
            options.is_fixed = True
        elif not request.arg_is(arg, b"expansion"):
            return request.reply_error(b"Unknown argument received")
        elif _read_growth(request, arg + 1, &options):
            has_growth = True
            arg += 1
        else:
            return 0
        arg += 1
    if options.is_fixed and not has_growth:
        options.growth = USUAL_GROWTH  # saved, but never used
    elif options.is_fixed and options.growth:
        return request.reply_error(b"Nonscaling filters cannot expand")
    if is_free(request, &key, &bloom_type, b"ERR item exists") and (bloom := _new_filter(request, &options)) != NULL:
        create(request, &key, &bloom.base, b"bf.reserve")
        if not has_growth and not options.is_fixed:
            request.rewrite(request.argc + 2)
            rewrite_args(request, 0, request.argc)
            rewrite_option(request, b"EXPANSION", options.growth)
    return 0


cdef void _propagate_first(Request request, const Options* options, int first, int end) noexcept nogil:
    """Propagates the first items of a filter, with the options that create it."""
    request.rewrite(9 + options.is_fixed + end - first)
    rewrite_text(request, b"BF.INSERT")
    rewrite_args(request, 1, 2)
    rewrite_option(request, b"CAPACITY", options.capacity)
    rewrite_text(request, b"ERROR")
    rewrite_double(request, min(options.rate, RATE_MAX))
    rewrite_option(request, b"EXPANSION", options.growth)
    if options.is_fixed:
        rewrite_text(request, b"NONSCALING")
    rewrite_text(request, b"ITEMS")
    rewrite_args(request, first, end)


cdef Bloom* _filter_to_fill(Request request, Key* key, const Options* options, int first) noexcept nogil:
    """The filter for the items from argument `first` on, created if need be; NULL if the request is refused."""
    cdef Bloom* bloom
    if request.find(key, 1) or not options.creates:
        bloom = <Bloom*> demand(request, key, &bloom_type, b"ERR not found")
        return bloom if bloom != NULL and (first + 1 == request.argc or _are_quick(request, bloom, first)) else NULL
    bloom = _new_filter(request, options)
    if bloom != NULL:
        request.put(key, VALUE, &bloom, sizeof(bloom))
    return bloom


cdef const char* _failure(const Bloom* bloom, int outcome) noexcept nogil:
    if outcome == NO_MEMORY:
        return b"OOM not enough memory to expand the filter"
    return b"ERR non scaling filter is full" if bloom.options & FIXED else b"ERR the filter has reached its maximum size"


cdef inline bint _was_refused(Request request, const Bloom* bloom) noexcept nogil:
    """Whether the primary had no room for the item either. Redis propagates the request all the same."""
    return request.from_primary and bloom.options & FIXED


cdef int bf_add(Request request) noexcept nogil:
    cdef Key key
    cdef Bloom* bloom = _filter_to_fill(request, &key, &DEFAULTS, 2)
    if bloom == NULL:
        return 0
    cdef int outcome = _add(request, bloom, 2)
    if outcome >= FULL and not _was_refused(request, bloom):
        return request.reply_error(_failure(bloom, outcome))
    if outcome == ADDED:
        request.changed(&key, c"d", b"bf.add")
        if bloom.items == 1:
            _propagate_first(request, &DEFAULTS, 2, 3)
    return reply_yes(request, outcome == ADDED)


cdef int _add_all(Request request, const Options* options, int first) noexcept nogil:
    """The reply ends with the first item that does not fit."""
    cdef Key key
    cdef Bloom* bloom = _filter_to_fill(request, &key, options, first)
    cdef size_t start = request.out_bytes
    cdef int arg = first, outcome = PRESENT
    if bloom == NULL:
        return 0
    cdef uint64_t before = bloom.items
    while arg < request.argc and (outcome := _add(request, bloom, arg)) < FULL:
        reply_yes(request, outcome == ADDED)
        arg += 1
    if bloom.items != before:
        request.changed(&key, c"d", b"bf.add")
        if not before:
            _propagate_first(request, options, first, arg)
        elif outcome >= FULL:
            propagate_before(request, arg)
    if outcome >= FULL and not _was_refused(request, bloom):
        reply_failure(request, _failure(bloom, outcome))
        arg += 1
    request.put_head(start, c"*", arg - first)
    return 0


cdef int bf_madd(Request request) noexcept nogil:
    return _add_all(request, &DEFAULTS, 2)


cdef int bf_insert(Request request) noexcept nogil:
    cdef Options options = DEFAULTS
    cdef int arg = 2
    while arg < request.argc and not request.arg_is(arg, b"items"):
        if request.arg_is(arg, b"nocreate"):
            options.creates = False
        elif request.arg_is(arg, b"nonscaling"):
            options.is_fixed = True
        else:
            if not _read_setting(request, arg, &options):
                return 0
            arg += 1
        arg += 1
    if arg + 1 >= request.argc:
        return reject_arity(request, b"bf.insert")
    return _add_all(request, &options, arg + 1)


cdef bint _read_setting(Request request, int arg, Options* options) noexcept nogil:
    if request.arg_is(arg, b"capacity"):
        return integer_in(request, arg + 1, 1, CAPACITY_MAX, &options.capacity, b"Bad capacity", NULL)
    if request.arg_is(arg, b"error"):
        return fraction(request, arg + 1, &options.rate) or request.reply_error(b"Bad error rate")
    if request.arg_is(arg, b"expansion"):
        return _read_growth(request, arg + 1, options)
    return request.reply_error(b"Unknown argument received")


# Reading


cdef int _reply_exists(Request request, bint as_array) noexcept nogil:
    """As in Redis, a key of another type has no items."""
    cdef Key key
    cdef int arg
    request.read(&key, 1)
    cdef const Bloom* bloom = <Bloom*> sketch_at(&key, &bloom_type)
    if as_array:
        if bloom != NULL and not _are_quick(request, bloom, 2):
            return 0
        request.reply_length(c"*", request.argc - 2)
    for arg in range(2, request.argc):
        reply_yes(request, bloom != NULL and _has(bloom, layer_count(bloom), _hashes(request, arg)))
    return 0


cdef int bf_exists(Request request) noexcept nogil:
    return _reply_exists(request, False)


cdef int bf_mexists(Request request) noexcept nogil:
    return _reply_exists(request, True)


cdef const Bloom* _read(Request request) noexcept nogil:
    cdef Key key
    request.read(&key, 1)
    return <Bloom*> demand(request, &key, &bloom_type, b"ERR not found")


cdef int bf_card(Request request) noexcept nogil:
    cdef Key key
    if not request.read(&key, 1):
        return request.reply_integer(0)
    cdef const Bloom* bloom = <Bloom*> demand(request, &key, &bloom_type, NULL)
    return 0 if bloom == NULL else request.reply_integer(bloom.items)


cdef (const char*)[FIELDS] FIELD_OPTIONS = [b"capacity", b"size", b"filters", b"items", b"expansion"]
cdef (const char*)[FIELDS] FIELD_NAMES = [
    b"Capacity", b"Size", b"Number of filters", b"Number of items inserted", b"Expansion rate"
]


cdef int bf_info(Request request) noexcept nogil:
    cdef size_t at, first = 0, end = FIELDS
    if request.argc > 3:
        return reject_arity(request, b"bf.info")
    cdef const Bloom* bloom = _read(request)
    if bloom == NULL:
        return 0
    cdef uint64_t[FIELDS] values = [0, sketch_bytes(&bloom.base.head, 0), layer_count(bloom), bloom.items, bloom.growth]
    for at in range(layer_count(bloom)):
        values[0] += layers_of(bloom)[at].capacity
    if request.argc == 3:
        while first < FIELDS and not request.arg_is(2, FIELD_OPTIONS[first]):
            first += 1
        if first == FIELDS:
            return request.reply_error(b"Invalid information value")
        end = first + 1
    cdef bint has_names = request.argc == 2 or request.version > 2
    if has_names:
        reply_map(request, end - first, 2)
    else:
        request.reply_length(c"*", 1)
    for at in range(first, end):
        if has_names:
            reply_simple(request, FIELD_NAMES[at])
        if at == FIELDS - 1 and bloom.options & FIXED:
            request.reply_null()
        else:
            request.reply_integer(values[at])
    return 0


cdef int bf_debug(Request request) noexcept nogil:
    cdef const Bloom* bloom = _read(request)
    cdef const Layer* layer
    cdef char[LINE_BYTES] line
    cdef size_t at
    if bloom == NULL:
        return 0
    request.reply_length(c"*", 1 + layer_count(bloom))
    request.reply_bulk(line, snprintf(line, LINE_BYTES, b"size:%zu", <size_t> bloom.items))
    for at in range(layer_count(bloom)):
        layer = &layers_of(bloom)[at]
        request.reply_bulk(line, snprintf(
            line, LINE_BYTES, b"bytes:%zu bits:%zu hashes:%zu hashwidth:64 capacity:%zu size:%zu ratio:%g",
            bloom.base.parts[FIRST_BITS + at].size, <size_t> layer.bits, <size_t> layer.probes, <size_t> layer.capacity,
            <size_t> layer.items, layer.rate,
        ))
    return 0


# Chunks


cdef int bf_scandump(Request request) noexcept nogil:
    cdef uint64_t cursor
    cdef const Layer* layer
    cdef ChunkLayer saved
    cdef size_t at
    if not integer_in(request, 2, 0, INT64_MAX, &cursor, b"ERR Second argument must be numeric", NULL):
        return 0
    cdef const Bloom* bloom = _read(request)
    if bloom == NULL:
        return 0
    if cursor:
        return reply_chunk(request, &bloom.base, FIRST_BITS, cursor)
    cdef ChunkHead head = ChunkHead(bloom.items, layer_count(bloom), bloom.options, bloom.growth)
    request.reply(b"*2\r\n:1\r\n", 8)
    request.reply_length(c"$", sizeof(head) + head.layers * sizeof(saved))
    request.reply(<const char*> &head, sizeof(head))
    for at in range(head.layers):
        layer = &layers_of(bloom)[at]
        saved = ChunkLayer(
            bloom.base.parts[FIRST_BITS + at].size, layer.bits, layer.items, layer.rate, layer.item_bits, layer.probes,
            layer.capacity, 0,
        )
        request.reply(<const char*> &saved, sizeof(saved))
    return request.reply(b"\r\n", 2)


cdef bint _read_layer(const char* header, size_t index, Layer* layer) noexcept nogil:
    cdef ChunkLayer saved
    memcpy(&saved, header + sizeof(ChunkHead) + index * sizeof(saved), sizeof(saved))
    layer[0] = Layer(saved.capacity, saved.items, saved.bits, saved.probes, saved.rate, saved.item_bits)
    return not saved.exponent and is_valid_layer(layer, saved.size)


cdef int bf_loadchunk(Request request) noexcept nogil:
    cdef uint64_t cursor
    cdef Key key
    cdef ChunkHead head = ChunkHead(0, 0, 0, 0)
    cdef Layer layer
    cdef double size = 0
    cdef size_t at
    if not integer_in(request, 2, 1, INT64_MAX, &cursor, b"ERR Second argument must be numeric", b"ERR received bad data"):
        return 0
    if cursor > 1:
        return load_chunk(request, &bloom_type, FIRST_BITS, cursor, b"bf.loadchunk")
    memcpy(&head, request.argv[3], min(sizeof(head), request.sizes[3]))
    if (
        request.sizes[3] != sizeof(head) + head.layers * sizeof(ChunkLayer)
        or not is_valid_bloom(head.layers, head.options, head.growth)
    ):
        return request.reply_error(b"ERR received bad data")
    for at in range(head.layers):
        if not _read_layer(request.argv[3], at, &layer):
            return request.reply_error(b"ERR received bad data")
        size += layer.bits // 8
    if not is_free(request, &key, &bloom_type, b"ERR item exists") or not may_create(request, size):
        return 0
    cdef Bloom* bloom = new_bloom(head.items, head.options, head.growth)
    for at in range(head.layers):
        _read_layer(request.argv[3], at, &layer)
        add_layer(bloom, &layer, NULL)
    return create(request, &key, &bloom.base, b"bf.loadchunk")


cdef const char* ONE = b"O(K), K: hash functions of all layers"
cdef const char* EACH = b"O(N*K), N: items, K: hash functions of all layers"
declare(bf_reserve, b"BF.RESERVE", -4, INSERTS | SLOW, b"O(N), N: capacity", b"Creates an empty Bloom filter.")
declare(bf_add, b"BF.ADD", 3, INSERTS, ONE, b"Adds an item to a Bloom filter. Creates the key if it is missing.")
declare(bf_madd, b"BF.MADD", -3, INSERTS, EACH, b"Adds items to a Bloom filter. Creates the key if it is missing.")
declare(bf_insert, b"BF.INSERT", -4, INSERTS | SLOW, EACH, b"Adds items to a Bloom filter, with options for creating it.")
declare(bf_exists, b"BF.EXISTS", 3, READS, ONE, b"Returns whether an item may be in a Bloom filter.")
declare(bf_mexists, b"BF.MEXISTS", -3, READS, EACH, b"Returns whether each item may be in a Bloom filter.")
declare(bf_card, b"BF.CARD", 2, READS, b"O(1)", b"Returns how many distinct items were added to a Bloom filter.")
declare(bf_info, b"BF.INFO", -2, READS, b"O(L), L: layers", b"Returns the parameters and counters of a Bloom filter.")
declare(bf_debug, b"BF.DEBUG", 2, READS | SLOW, b"O(L), L: layers", b"Describes each layer of a Bloom filter.")
declare(bf_scandump, b"BF.SCANDUMP", 3, READS | SLOW, b"O(N), N: bytes", b"Returns the next chunk of a Bloom filter.")
declare(bf_loadchunk, b"BF.LOADCHUNK", 4, UPDATES | SLOW, b"O(N), N: bytes", b"Restores a chunk from BF.SCANDUMP.")
