# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What the commands of the probabilistic types share: keys, limits, replies, and the chunks of SCANDUMP.

Writes are propagated as they were sent, so each must have the same effect on every copy of a value. A refusal for
lack of memory is the one thing that depends on the node: see `propagate_before`.
"""

from libc.string cimport memcpy, strlen

from node.base.free_memory cimport can_allocate
from node.engine.command cimport engine_handler
from node.engine.core.buffer cimport append
from node.engine.core.doubles cimport parse_double
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport VALUE, big_value, is_big
from node.engine.replies cimport reply_simple
from node.engine.request cimport LARGE_BYTES
from node.engine.sketches.value cimport LAYERS_MAX

from node.registry import keyspec, spec

cdef enum:
    CHUNK_BYTES_MAX = 16 << 20
    STEPS_MAX = 1 << 30  # of one request; a step takes about a nanosecond

cdef double BYTES_MAX = 2.0 * (1 << 30)  # of one value


# Keys


cdef Sketch* sketch_at(const Key* key, const Type* type) noexcept nogil:
    """The value of a looked-up key; NULL if it is missing or has another type."""
    if key.record != NULL and is_big(key.record) and big_value(key.record).type == type:
        return <Sketch*> big_value(key.record)
    return NULL


cdef Sketch* demand(Request request, const Key* key, const Type* type, const char* missing) noexcept nogil:
    """Like `sketch_at`, but NULL comes with an error."""
    cdef Sketch* sketch = sketch_at(key, type)
    if key.record == NULL:
        request.reply_error(missing)
    elif sketch == NULL:
        request.reply_wrong_type()
    return sketch


cdef bint is_free(Request request, Key* key, const Type* type, const char* exists) noexcept nogil:
    """Looks up the first argument, and refuses the request if that key exists."""
    if not request.find(key, 1):
        return True
    if demand(request, key, type, NULL) != NULL:
        request.reply_error(exists)
    return False


cdef int create(Request request, Key* key, Sketch* sketch, const char* event) noexcept nogil:
    request.put(key, VALUE, &sketch, sizeof(sketch))
    return reply_changed(request, key, event)


cdef int reply_changed(Request request, Key* key, const char* event) noexcept nogil:
    request.changed(key, c"d", event)
    return request.reply(b"+OK\r\n", 5)


cdef void propagate_before(Request request, int arg) noexcept nogil:
    """Propagates the request without the items from `arg` on, which a replica might have room for."""
    cdef int at
    if request.change_count:
        request.rewrite(arg)
        for at in range(arg):
            request.rewrite_arg(request.argv[at], request.sizes[at])


# Arguments and limits


cdef bint integer_in(
    Request request, int arg, int64_t least, int64_t most, uint64_t* value, const char* invalid, const char* outside
) noexcept nogil:
    """Parses an argument, which may be missing; False if the request is refused. `outside` is NULL for `invalid`."""
    cdef int64_t number
    if arg >= request.argc or not parse_integer(request.argv[arg], request.sizes[arg], &number):
        return request.reply_error(invalid)
    if not least <= number <= most:
        return request.reply_error(invalid if outside == NULL else outside)
    value[0] = number
    return True


cdef bint fraction(Request request, int arg, double* value) noexcept nogil:
    """Whether the argument is there and lies strictly between 0 and 1."""
    return arg < request.argc and parse_double(request.argv[arg], request.sizes[arg], value) and 0 < value[0] < 1


cdef bint may_create(Request request, double size) noexcept nogil:
    """Whether a value may have this many bytes; False if the request is refused."""
    if size > BYTES_MAX:
        return request.reply_error(b"ERR the value would exceed the limit of 2 GB")
    return request.has_memory(<size_t> size)


cdef int growth_outcome(Request request, const Sketch* filter, double size) noexcept nogil:
    """ADDED if the filter may get another layer of this many bytes; else FULL or NO_MEMORY."""
    if filter.count >= LAYERS_MAX or filter.part_bytes + size > BYTES_MAX:
        return FULL
    return ADDED if size <= <double> LARGE_BYTES or request.from_primary or can_allocate(<size_t> size) else NO_MEMORY


cdef bint is_quick(Request request, double steps) noexcept nogil:
    """Refuses a request that could hold up the node for more than about a second."""
    if steps <= <double> STEPS_MAX or request.from_primary:
        return True
    return request.reply_error(b"ERR the request would take too long with these parameters; split it")


cdef bint are_quick(Request request, int first, uint64_t item_steps, uint64_t byte_steps) noexcept nogil:
    """`is_quick` for the items from argument `first` on."""
    cdef uint64_t size = 0
    cdef int arg
    for arg in range(first, request.argc):
        size += request.sizes[arg]
    return is_quick(request, <double> (request.argc - first) * item_steps + <double> size * byte_steps)


# Replies


cdef int reject_arity(Request request, const char* name) noexcept nogil:
    request.reply_error(b"ERR wrong number of arguments for '")
    append(&request.error, name, strlen(name))
    append(&request.error, b"' command", 9)
    return 0


cdef void reply_failure(Request request, const char* why) noexcept nogil:
    """An error as one element of an array."""
    request.reply(b"-", 1)
    request.reply(why, strlen(why))
    request.reply(b"\r\n", 2)


cdef void reply_field(Request request, const char* name, int64_t value) noexcept nogil:
    reply_simple(request, name)
    request.reply_integer(value)


# Chunks: after a header, the bytes of a filter's layers. A cursor is 1 plus the number of those given so far.


cdef size_t _part_at(const Sketch* filter, size_t part, uint64_t* offset) noexcept nogil:
    """The part that has the offset, which becomes relative to it; the number of parts if there is none."""
    while part < filter.count and offset[0] >= filter.parts[part].size:
        offset[0] -= filter.parts[part].size
        part += 1
    return part


cdef int reply_chunk(Request request, const Sketch* filter, size_t first_part, uint64_t cursor) noexcept nogil:
    cdef uint64_t offset = cursor - 1
    cdef size_t part = _part_at(filter, first_part, &offset), size
    if part == filter.count:
        return request.reply(b"*2\r\n:0\r\n$0\r\n\r\n", 14)
    size = min(filter.parts[part].size - offset, <size_t> CHUNK_BYTES_MAX)
    request.reply_length(c"*", 2)
    request.reply_integer(cursor + size)
    return request.reply_bulk(filter.parts[part].data + offset, size)


cdef int load_chunk(Request request, const Type* type, size_t first_part, uint64_t cursor, const char* event) noexcept nogil:
    cdef Key key
    cdef size_t size = request.sizes[3], part
    cdef uint64_t offset = cursor - 1 - size
    request.find(&key, 1)
    cdef Sketch* filter = demand(request, &key, type, b"ERR not found")
    if filter == NULL:
        return 0
    part = _part_at(filter, first_part, &offset)
    if cursor <= size or part == filter.count or size > filter.parts[part].size - offset:
        return request.reply_error(b"ERR received bad data")
    memcpy(filter.parts[part].data + offset, request.argv[3], size)
    return reply_changed(request, &key, event)


# Declarations

_FAMILIES = {  # the ACL category, and the version of Redis's module that added it
    b"BF": ("bloom", "1.0.0"), b"CF": ("cuckoo", "1.0.0"), b"CMS": ("cms", "2.0.0"), b"TOPK": ("topk", "2.0.0"),
    b"TDIGEST": ("tdigest", "2.4.0"),
}
_KINDS = {  # the flags of the command, and those of its first key
    READS: (spec.READONLY, spec.RO | spec.ACCESS),
    INSERTS: (spec.WRITE | spec.DENYOOM, spec.RW | spec.INSERT),
    UPDATES: (spec.WRITE | spec.DENYOOM, spec.RW | spec.ACCESS | spec.UPDATE),
    DELETES: (spec.WRITE, spec.RW | spec.DELETE),
    MERGES: (spec.WRITE | spec.DENYOOM, spec.RW | spec.UPDATE),
}


cdef int declare(Handler handler, const char* name, int arity, int kind, const char* complexity, const char* summary) except -1:
    category, since = _FAMILIES[name.partition(b".")[0]]
    flags, key_flags = _KINDS[kind & ~SLOW]
    keys = [keyspec.key(1, key_flags)]
    if kind & ~SLOW == MERGES:
        keys.append(keyspec.counted_keys(2, spec.RO | spec.ACCESS))
    spec.compiled(
        engine_handler(handler), name, summary.decode(), arity=arity, group="module", since=since, keys=keys,
        flags=flags | spec.Flag.MODULE | (0 if kind & SLOW else spec.FAST), complexity=complexity.decode(), categories=[category],
    )
    return 0
