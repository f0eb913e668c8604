# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The most frequent items of a stream: TOPK.*.

An item has one cell in each row. A cell counts for one fingerprint. Any other item that comes there lowers the count
with probability decay^count, and takes the cell when the count reaches 0. A min-heap holds the k items with the highest
counts. Random choices are seeded by the value itself, so all copies of it stay equal.

Source: Gong et al., "HeavyKeeper: An Accurate Algorithm for Finding Top-k Elephant Flows" (2018).
"""

from libc.math cimport floor, log1p
from libc.stdint cimport UINT32_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcmp, memcpy

from node.engine.core.doubles cimport parse_double
from node.engine.core.memory cimport allocate, free
from node.engine.core.murmur cimport murmur32
from node.engine.core.numbers cimport parse_integer
from node.engine.core.random cimport next_random
from node.engine.replies cimport reply_map, reply_simple, reply_yes
from node.engine.request cimport Key, Request
from node.engine.sketches.common cimport (
    INSERTS, READS, SLOW, UPDATES, are_quick, create, declare, demand, integer_in, is_free, is_quick, may_create, reject_arity,
    reply_failure, reply_field,
)
from node.engine.sketches.value cimport (
    CELLS, DEPTH_MAX, TOP_MAX, Cell, Leader, Part, TopK, heap_of, new_top_k, resize_part, top_k_type,
)

cdef enum:
    FINGERPRINT_SEED = 1919
    INCREMENT_MAX = 100000
    ROW_STEPS = 16
    DECAY_STEPS = 32

cdef double EXPONENT_MAX = 40  # a chance below e^-40 counts as none


cdef struct Item:
    const char* name
    size_t size
    uint32_t fingerprint


# The cells


cdef inline Item _item(Request request, int arg) noexcept nogil:
    return Item(request.argv[arg], request.sizes[arg], murmur32(request.argv[arg], request.sizes[arg], FINGERPRINT_SEED))


cdef inline Cell* _cell(const TopK* top, uint32_t row, const Item* item) noexcept nogil:
    return <Cell*> top.base.parts[CELLS].data + row * top.width + murmur32(item.name, item.size, row) % <uint32_t> top.width


cdef double _power(double base, uint32_t exponent) noexcept nogil:
    """Unlike `pow`, the same on every platform."""
    cdef double result = base if exponent & 1 else 1
    while exponent > 1:
        exponent >>= 1
        base *= base
        if exponent & 1:
            result *= base
    return result


cdef uint32_t _wear_down(Cell* cell, double decay, uint32_t arrivals, uint64_t* random) noexcept nogil:
    """Lets another item arrive at the cell so many times. Returns its own count if it takes the cell, else 0."""
    cdef double chance, draw, failures
    while arrivals and cell.count * (1 - decay) < EXPONENT_MAX:
        chance, draw = _power(decay, cell.count), ((next_random(random) >> 11) + 1) / 9007199254740992.0
        if draw > chance:
            if arrivals == 1 or chance == 0:
                break
            failures = floor(log1p(-draw) / log1p(-chance))  # geometrically distributed
            if failures >= arrivals:
                break
            arrivals -= <uint32_t> failures
        cell.count -= 1
        if not cell.count:
            return arrivals
        arrivals -= 1
    return 0


cdef uint32_t _count_in_cells(TopK* top, const Item* item, uint32_t increment) noexcept nogil:
    """Counts the item, and returns its estimate."""
    cdef uint64_t random = <uint64_t> top.draws << 32 | item.fingerprint
    cdef uint32_t row, own, most = 0
    cdef Cell* cell
    top.draws += 1
    for row in range(top.depth):
        cell = _cell(top, row, item)
        if cell.fingerprint == item.fingerprint or not cell.count:
            own = <uint32_t> min(<uint64_t> cell.count + increment, <uint64_t> UINT32_MAX)
        else:
            own = _wear_down(cell, top.decay, increment, &random)
        if own:
            cell[0] = Cell(item.fingerprint, own)
            most = max(most, own)
    return most


# The heap


cdef size_t _place_of(const TopK* top, const Item* item) noexcept nogil:
    """The item's index in the heap; k if it is not there. The search starts with the frequent items."""
    cdef const Leader* heap = heap_of(top)
    cdef const Part* name
    cdef size_t at = top.k
    while at:
        at -= 1
        if heap[at].fingerprint == item.fingerprint and heap[at].count:
            name = &top.base.parts[heap[at].name]
            if name.size == item.size and (not item.size or not memcmp(name.data, item.name, item.size)):
                return at
    return top.k


cdef void _recount(TopK* top, size_t at, uint32_t count) noexcept nogil:
    """Changes the count of an entry, and restores the order of the heap."""
    cdef Leader* heap = heap_of(top)
    cdef Leader moved = heap[at]
    cdef size_t child
    moved.count = count
    while at and heap[(at - 1) // 2].count > count:
        heap[at] = heap[(at - 1) // 2]
        at = (at - 1) // 2
    while (child := 2 * at + 1) < top.k:
        child += child + 1 < top.k and heap[child + 1].count < heap[child].count
        if heap[child].count >= count:
            break
        heap[at] = heap[child]
        at = child
    heap[at] = moved


cdef void _reply_name(Request request, const TopK* top, const Leader* leader) noexcept nogil:
    cdef const Part* name = &top.base.parts[leader.name]
    request.reply_bulk(name.data if name.size else <char*> b"", name.size)


cdef void _add(Request request, TopK* top, int arg, uint32_t increment) noexcept nogil:
    """Replies with the item that had to leave the heap, or null."""
    cdef Item item = _item(request, arg)
    cdef uint32_t count = _count_in_cells(top, &item, increment)
    cdef Leader* least = heap_of(top)
    cdef size_t at
    if not count or count < least.count:
        request.reply_null()
    elif (at := _place_of(top, &item)) < top.k:
        request.reply_null()
        _recount(top, at, count)
    else:
        if least.count:
            _reply_name(request, top, least)
        else:
            request.reply_null()
        if resize_part(&top.base, least.name, item.size) != NULL:
            memcpy(top.base.parts[least.name].data, item.name, item.size)
        least.fingerprint = item.fingerprint
        _recount(top, 0, count)


# Commands


cdef int topk_reserve(Request request) noexcept nogil:
    cdef Key key
    cdef TopK shape
    shape.width, shape.depth, shape.decay, shape.draws = 8, 7, 0.9, 0
    if request.argc != 3 and request.argc != 6:
        return reject_arity(request, b"topk.reserve")
    if not integer_in(request, 2, 1, TOP_MAX, &shape.k, b"TopK: invalid k", NULL):
        return 0
    if request.argc == 6:
        if not (
            integer_in(request, 3, 1, UINT32_MAX, &shape.width, b"TopK: invalid width", NULL)
            and integer_in(request, 4, 1, DEPTH_MAX, &shape.depth, b"TopK: invalid depth", NULL)
        ):
            return 0
        if not parse_double(request.argv[5], request.sizes[5], &shape.decay) or not 0 < shape.decay <= 1:
            return request.reply_error(b"TopK: invalid decay value. must be '<= 1' & '> 0'")
    if not is_free(request, &key, &top_k_type, b"TopK: key already exists"):
        return 0
    if may_create(request, shape.width * shape.depth * sizeof(Cell)):
        create(request, &key, &new_top_k(&shape, NULL).base, b"topk.reserve")
    return 0


cdef TopK* _for_items(Request request, const Key* key) noexcept nogil:
    """The key's value; NULL if the request is refused."""
    cdef TopK* top = <TopK*> demand(request, key, &top_k_type, b"TopK: key does not exist")
    return top if top != NULL and are_quick(request, 2, ROW_STEPS * top.depth + top.k, top.depth) else NULL


cdef int topk_add(Request request) noexcept nogil:
    cdef Key key
    cdef int arg
    request.find(&key, 1)
    cdef TopK* top = _for_items(request, &key)
    if top != NULL:
        request.reply_length(c"*", request.argc - 2)
        for arg in range(2, request.argc):
            _add(request, top, arg, 1)
        request.changed(&key, c"d", b"topk.add")
    return 0


cdef int topk_incrby(Request request) noexcept nogil:
    cdef Key key
    cdef int64_t increment = 0
    cdef double decays = 0
    cdef int arg, end = request.argc
    if request.argc & 1:
        return reject_arity(request, b"topk.incrby")
    request.find(&key, 1)
    cdef TopK* top = _for_items(request, &key)
    if top == NULL:
        return 0
    for arg in range(3, request.argc, 2):
        if not parse_integer(request.argv[arg], request.sizes[arg], &increment) or not 0 <= increment <= INCREMENT_MAX:
            if request.from_primary:  # Redis has counted the items before this one
                end = arg - 1
                break
            request.reply_length(c"*", 1)
            reply_failure(
                request,
                b"TopK: increment must be an integer greater or equal to 0                            "
                b"and smaller or equal to 100,000",
            )
            return 0
        decays += increment if increment * (1 - top.decay) < EXPONENT_MAX else EXPONENT_MAX / (1 - top.decay)
    if not is_quick(request, decays * top.depth * <double> DECAY_STEPS):
        return 0
    request.reply_length(c"*", end // 2 - 1)
    for arg in range(2, end, 2):
        parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &increment)
        _add(request, top, arg, increment)
    request.changed(&key, c"d", b"topk.incrby")
    return 0


cdef uint32_t _estimate(const TopK* top, const Item* item) noexcept nogil:
    cdef uint32_t row, most = 0
    cdef const Cell* cell
    for row in range(top.depth):
        cell = _cell(top, row, item)
        if cell.fingerprint == item.fingerprint:
            most = max(most, cell.count)
    return most


cdef int _reply_for_each(Request request, bint counts) noexcept nogil:
    cdef Key key
    cdef Item item
    cdef int arg
    request.read(&key, 1)
    cdef const TopK* top = _for_items(request, &key)
    if top == NULL:
        return 0
    request.reply_length(c"*", request.argc - 2)
    for arg in range(2, request.argc):
        item = _item(request, arg)
        if counts:
            request.reply_integer(_estimate(top, &item))
        else:
            reply_yes(request, _place_of(top, &item) < top.k)
    return 0


cdef int topk_query(Request request) noexcept nogil:
    return _reply_for_each(request, False)


cdef int topk_count(Request request) noexcept nogil:
    return _reply_for_each(request, True)


cdef const TopK* _read(Request request) noexcept nogil:
    cdef Key key
    request.read(&key, 1)
    return <TopK*> demand(request, &key, &top_k_type, b"TopK: key does not exist")


cdef int _compare(const void* first, const void* second) noexcept nogil:
    """The higher count first; the fingerprint breaks ties."""
    cdef uint64_t one = <uint64_t> (<const Leader*> first).count << 32 | (<const Leader*> first).fingerprint
    cdef uint64_t other = <uint64_t> (<const Leader*> second).count << 32 | (<const Leader*> second).fingerprint
    return (one < other) - (one > other)


cdef int topk_list(Request request) noexcept nogil:
    cdef size_t at, count = 0
    cdef bint with_counts = request.argc == 3
    if request.argc > 3:
        return reject_arity(request, b"topk.list")
    if with_counts and not request.arg_is(2, b"withcount"):
        return request.reply_error(b"WITHCOUNT keyword expected")
    cdef const TopK* top = _read(request)
    if top == NULL:
        return 0
    cdef Leader* leaders = <Leader*> allocate(top.k * sizeof(Leader))
    for at in range(top.k):
        leaders[count] = heap_of(top)[at]
        count += leaders[count].count > 0
    qsort(leaders, count, sizeof(Leader), _compare)
    request.reply_length(c"*", count << with_counts)
    for at in range(count):
        _reply_name(request, top, &leaders[at])
        if with_counts:
            request.reply_integer(leaders[at].count)
    free(leaders)
    return 0


cdef int topk_info(Request request) noexcept nogil:
    cdef const TopK* top = _read(request)
    if top == NULL:
        return 0
    reply_map(request, 4, 2)
    reply_field(request, b"k", top.k)
    reply_field(request, b"width", top.width)
    reply_field(request, b"depth", top.depth)
    reply_simple(request, b"decay")
    return request.reply_double(top.decay)


cdef const char* EACH = b"O(N*(D+K)), N: items, D: depth"
declare(topk_reserve, b"TOPK.RESERVE", -3, INSERTS | SLOW, b"O(N), N: cells", b"Creates an empty top-k.")
declare(topk_add, b"TOPK.ADD", -3, UPDATES, EACH, b"Counts items in a top-k, and returns those that they displace.")
declare(topk_incrby, b"TOPK.INCRBY", -4, UPDATES | SLOW, EACH, b"Counts items in a top-k several times.")
declare(topk_query, b"TOPK.QUERY", -3, READS, EACH, b"Returns whether each item is among the top k.")
declare(topk_count, b"TOPK.COUNT", -3, READS, EACH, b"Returns the estimated counts of items in a top-k.")
declare(topk_list, b"TOPK.LIST", -2, READS | SLOW, b"O(K*log(K))", b"Returns the top k items, the most frequent first.")
declare(topk_info, b"TOPK.INFO", 2, READS, b"O(1)", b"Returns the parameters of a top-k.")
