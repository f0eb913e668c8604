# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Count-min sketches: CMS.*.

Each row of counters has its own hash function. An item adds to one counter of each row, and its count is at most the
least of them. Counters have 32 bits and stop at their maximum.

Source: Cormode and Muthukrishnan, "An Improved Data Stream Summary: The Count-Min Sketch and its Applications" (2005).
"""

from libc.math cimport ceil, log2
from libc.stdint cimport INT64_MAX, UINT32_MAX, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.core.memory cimport allocate, free
from node.engine.core.murmur cimport murmur32
from node.engine.core.numbers cimport parse_integer
from node.engine.replies cimport reply_map
from node.engine.request cimport Key, Request
from node.engine.sketches.common cimport (
    INSERTS, MERGES, READS, SLOW, UPDATES, are_quick, create, declare, demand, fraction, integer_in, is_free, is_quick, may_create,
    reject_arity, reply_changed, reply_failure, reply_field,
)
from node.engine.sketches.value cimport DEPTH_MAX, CountMin, add_part, count_min_type, new_sketch


cdef extern from * nogil:
    bint product_overflows "__builtin_mul_overflow"(int64_t one, int64_t other, int64_t* result)
    bint sum_overflows "__builtin_add_overflow"(int64_t one, int64_t other, int64_t* result)


cdef enum:
    ROW_STEPS = 8


cdef struct Source:
    const CountMin* sketch
    int64_t weight


cdef inline uint32_t* _counters(const CountMin* sketch) noexcept nogil:
    return <uint32_t*> sketch.base.parts[0].data


cdef inline uint32_t* _counter(const CountMin* sketch, uint32_t row, const char* item, size_t size) noexcept nogil:
    return _counters(sketch) + row * sketch.width + murmur32(item, size, row) % <uint32_t> sketch.width


cdef CountMin* _demand(Request request, const Key* key) noexcept nogil:
    return <CountMin*> demand(request, key, &count_min_type, b"CMS: key does not exist")


cdef int _create(Request request, double width, uint64_t depth) noexcept nogil:
    cdef Key key
    if not is_free(request, &key, &count_min_type, b"CMS: key already exists"):
        return 0
    if not may_create(request, width * depth * sizeof(uint32_t)):
        return 0
    cdef CountMin* sketch = <CountMin*> new_sketch(&count_min_type, sizeof(CountMin))
    sketch.width, sketch.depth = <uint64_t> width, depth
    add_part(&sketch.base, NULL, sketch.width * depth * sizeof(uint32_t))
    return create(request, &key, &sketch.base, b"cms.init")


cdef bint _has_no_options(Request request, const char* wrong_count) noexcept nogil:
    if request.argc > 4 and request.arg_is(4, b"cell_size"):
        request.reply_error(b"CMS: CELL_SIZE is not supported")
    elif request.argc > 4:
        request.reply_error(wrong_count)
    return request.argc == 4


cdef int cms_initbydim(Request request) noexcept nogil:
    cdef uint64_t width, depth
    if (
        _has_no_options(request, b"ERR wrong number of arguments for 'cms.initbydim' command")
        and integer_in(request, 2, 1, INT64_MAX, &width, b"CMS: invalid width", NULL)
        and integer_in(request, 3, 1, DEPTH_MAX, &depth, b"CMS: invalid depth", NULL)
    ):
        _create(request, width, depth)
    return 0


cdef int cms_initbyprob(Request request) noexcept nogil:
    cdef double error, probability
    if not _has_no_options(request, b"ERR wrong number of arguments for 'cms.initbyprob' command"):
        return 0
    if not fraction(request, 2, &error):
        return request.reply_error(b"CMS: invalid overestimation value")
    if not fraction(request, 3, &probability) or -log2(probability) > <double> DEPTH_MAX:
        return request.reply_error(b"CMS: invalid prob value")
    return _create(request, ceil(2 / error), <uint64_t> ceil(-log2(probability)))


cdef uint32_t _add(CountMin* sketch, const char* item, size_t size, uint64_t increment) noexcept nogil:
    """Returns the item's new count."""
    cdef uint32_t row, count, least = UINT32_MAX
    cdef uint32_t* counter
    for row in range(sketch.depth):
        counter = _counter(sketch, row, item, size)
        counter[0] = count = <uint32_t> min(counter[0] + increment, <uint64_t> UINT32_MAX)
        least = min(least, count)
    sketch.total = min(sketch.total + increment, <uint64_t> INT64_MAX)
    return least


cdef int cms_incrby(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t increment
    cdef int64_t number = 0
    cdef int arg
    if request.argc & 1:
        return reject_arity(request, b"cms.incrby")
    request.find(&key, 1)
    cdef CountMin* sketch = _demand(request, &key)
    if sketch == NULL or not are_quick(request, 2, ROW_STEPS // 2 * sketch.depth, sketch.depth):
        return 0
    for arg in range(3, request.argc, 2):
        if not integer_in(request, arg, 0, INT64_MAX, &increment, b"CMS: Cannot parse number", b"CMS: Number cannot be negative"):
            return 0
    request.reply_length(c"*", request.argc // 2 - 1)
    for arg in range(2, request.argc, 2):
        parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &number)
        if (count := _add(sketch, request.argv[arg], request.sizes[arg], number)) == UINT32_MAX:
            reply_failure(request, b"CMS: INCRBY overflow")
        else:
            request.reply_integer(count)
    request.changed(&key, c"d", b"cms.incrby")
    return 0


cdef int cms_query(Request request) noexcept nogil:
    cdef Key key
    cdef uint32_t row, least
    cdef int arg
    request.read(&key, 1)
    cdef const CountMin* sketch = _demand(request, &key)
    if sketch == NULL or not are_quick(request, 2, ROW_STEPS * sketch.depth, sketch.depth):
        return 0
    request.reply_length(c"*", request.argc - 2)
    for arg in range(2, request.argc):
        least = UINT32_MAX
        for row in range(sketch.depth):
            least = min(least, _counter(sketch, row, request.argv[arg], request.sizes[arg])[0])
        request.reply_integer(least)
    return 0


cdef int cms_info(Request request) noexcept nogil:
    cdef Key key
    request.read(&key, 1)
    cdef const CountMin* sketch = _demand(request, &key)
    if sketch != NULL:
        reply_map(request, 3, 2)
        reply_field(request, b"width", sketch.width)
        reply_field(request, b"depth", sketch.depth)
        reply_field(request, b"count", sketch.total)
    return 0


cdef bint _read_sources(Request request, const CountMin* target, Source* sources, int count) noexcept nogil:
    cdef Key key
    cdef int at, weights = 4 + count
    for at in range(count):
        request.find(&key, 3 + at)
        sources[at] = Source(_demand(request, &key), 1)
        if sources[at].sketch == NULL:
            return False
        if sources[at].sketch.width != target.width or sources[at].sketch.depth != target.depth:
            return request.reply_error(b"CMS: width/depth is not equal")
        if weights < request.argc and not parse_integer(request.argv[weights + at], request.sizes[weights + at], &sources[at].weight):
            return request.reply_error(b"CMS: invalid weight value")
    return True


cdef inline bint _add_weighted(int64_t* total, int64_t value, int64_t weight) noexcept nogil:
    cdef int64_t product
    return not product_overflows(value, weight, &product) and not sum_overflows(total[0], product, total)


cdef bint _merge(CountMin* target, const Source* sources, int count, uint32_t* merged) noexcept nogil:
    """Merges sketches; False if a sum is out of range. The target may be a source, so the sums go to `merged` first."""
    cdef int64_t total
    cdef size_t index
    cdef int at
    for index in range(target.width * target.depth):
        total = 0
        for at in range(count):
            if not _add_weighted(&total, _counters(sources[at].sketch)[index], sources[at].weight):
                return False
        if <uint64_t> total > UINT32_MAX:
            return False
        merged[index] = total
    total = 0
    for at in range(count):
        if not _add_weighted(&total, sources[at].sketch.total, sources[at].weight):
            return False
    if total < 0:
        return False
    memcpy(_counters(target), merged, target.base.part_bytes)
    target.total = total
    return True


cdef int cms_merge(Request request) noexcept nogil:
    cdef Key key
    cdef uint64_t given
    if not integer_in(request, 2, 1, request.argc - 3, &given, b"CMS: invalid numkeys", b"CMS: wrong number of keys"):
        return 0
    cdef int count = given
    if request.argc > 3 + count and not request.arg_is(3 + count, b"weights"):
        return request.reply_error(b"CMS: wrong number of keys")
    if request.argc > 3 + count and request.argc - 4 - count != count:
        return request.reply_error(b"CMS: wrong number of keys/weights")
    request.find(&key, 1)
    cdef CountMin* target = _demand(request, &key)
    if target == NULL or not is_quick(request, <double> count * target.width * target.depth):
        return 0
    if not request.has_memory(target.base.part_bytes):
        return 0
    cdef Source* sources = <Source*> allocate(count * sizeof(Source) + target.base.part_bytes)
    if _read_sources(request, target, sources, count):
        if _merge(target, sources, count, <uint32_t*> (sources + count)):
            reply_changed(request, &key, b"cms.merge")
        else:
            request.reply_error(b"CMS: MERGE overflow")
    free(sources)
    return 0


cdef const char* EACH = b"O(N*D), N: items, D: depth"
cdef const char* ALL = b"O(N), N: counters"
declare(cms_initbydim, b"CMS.INITBYDIM", -4, INSERTS | SLOW, ALL, b"Creates a count-min sketch of a given width and depth.")
declare(cms_initbyprob, b"CMS.INITBYPROB", -4, INSERTS | SLOW, ALL, b"Creates a count-min sketch for a given error.")
declare(cms_incrby, b"CMS.INCRBY", -4, UPDATES, EACH, b"Increases the counts of items in a count-min sketch.")
declare(cms_query, b"CMS.QUERY", -3, READS, EACH, b"Returns the estimated counts of items in a count-min sketch.")
declare(cms_info, b"CMS.INFO", 2, READS, b"O(1)", b"Returns the width, depth and total count of a count-min sketch.")
declare(cms_merge, b"CMS.MERGE", -4, MERGES | SLOW, ALL, b"Stores the weighted sum of count-min sketches in an existing one.")
