# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Commands on the members of a vector set. VSIM is in similar.pyx, VINFO and the listings are in info.pyx.

Removing the last member deletes the key. As in Redis, changes cause no keyspace notification, except for a
new key. CAS, which makes Redis search for neighbours in a thread, has no effect here.

Source: Redis 8's pages of these commands, and its replies.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.command cimport engine_handler
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport VALUE
from node.engine.replies cimport reply_simple, reply_yes
from node.engine.request cimport FOUND, MISSING, FAILED, Key, Request
from node.engine.vectors.common cimport (
    Given, close_given, find_vector_set, fits, make_point, read_given, read_vector_set, reject_arity, reject_dimensions,
)
from node.engine.vectors.nodes cimport (
    BITS, BYTES, FLOATS, LINKS_MAX, Graph, Point, attributes_of, node_at, peak_at, restore, vector_at,
)
from node.engine.vectors.value cimport (
    MATRIX_MAX, VectorSet, add_vector, find_member, new_vector_set, node_of, position_of_member, remove_vector, set_attributes,
    vector_set,
)

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, DELETE, DENYOOM, FAST, INSERT, READONLY, RO, RW, UPDATE, WRITE, Flag, compiled


cdef enum:
    LINKS_MIN = 4
    USUAL_LINKS = 16
    USUAL_EFFORT = 200
    EFFORT_MAX = 1000000


cdef struct Options:  # of VADD
    int form
    int64_t links, effort
    int attributes  # index of SETATTR's value; 0 without SETATTR


# Writing


cdef bint _read_options(Request request, int arg, Options* options) noexcept nogil:
    """Parses VADD's options from `arg` on; False if the request is refused."""
    options.form, options.links, options.effort, options.attributes = BYTES, USUAL_LINKS, USUAL_EFFORT, 0
    while arg < request.argc:
        if request.arg_is(arg, b"noquant"):
            options.form = FLOATS
        elif request.arg_is(arg, b"q8"):
            options.form = BYTES
        elif request.arg_is(arg, b"bin"):
            options.form = BITS
        elif not request.arg_is(arg, b"cas"):
            if arg + 1 == request.argc or not _read_value(request, arg, options):
                request.reply_error(b"ERR invalid option after element")
                return False
            arg += 1
        arg += 1
    return True


cdef bint _read_value(Request request, int arg, Options* options) noexcept nogil:
    """Parses an option that takes a value; False if the option is unknown or the request is refused."""
    if request.arg_is(arg, b"setattr"):
        options.attributes = arg + 1
    elif request.arg_is(arg, b"ef"):
        if not _read_between(request, arg + 1, 1, EFFORT_MAX, &options.effort):
            request.reply_error(b"ERR invalid EF")
            return False
    elif request.arg_is(arg, b"m"):
        if not _read_between(request, arg + 1, LINKS_MIN, LINKS_MAX, &options.links):
            request.reply_error(b"ERR invalid M")
            return False
    else:
        return False
    return True


cdef bint _read_between(Request request, int arg, int64_t least, int64_t most, int64_t* number) noexcept nogil:
    return parse_integer(request.argv[arg], request.sizes[arg], number) and least <= number[0] <= most


cdef bint _is_alike(Request request, const VectorSet* set, const Given* given, const Options* options) noexcept nogil:
    """Whether the vector and options are compatible with the set; if not, refuses the request."""
    if set.graph.form != options.form:
        request.reply_error(b"ERR asked quantization mismatch with existing vector set")
    elif set.graph.links_max != options.links:
        request.reply_error(b"ERR asked M value mismatch with existing vector set")
    elif given.reduced and not set.given_dimensions and given.dimensions == set.graph.dimensions:
        request.reply_error(b"ERR cannot add projection to existing set without projection")
    elif set.given_dimensions and given.reduced != set.graph.dimensions:
        reject_dimensions(request, b"Vector dimension mismatch", given.dimensions, b"set has", set.graph.dimensions)
    return not request.error.size


cdef int vadd(Request request) noexcept nogil:
    cdef Given given
    cdef int name = read_given(request, 2, &given, True)
    if name == request.argc:
        reject_arity(request)
    elif name:
        _add(request, &given, name)
    close_given(&given)
    return 0


cdef int _add(Request request, Given* given, int name) noexcept nogil:
    """The rest of VADD, after the vector is parsed. `name` is the index of the member name argument."""
    cdef Options options
    cdef Key key
    cdef VectorSet* set
    cdef Point point
    cdef float length
    cdef bint is_new
    if not _read_options(request, name + 1, &options) or find_vector_set(request, &key, 1) == FAILED:
        return 0
    if key.record == NULL:
        if <uint64_t> given.reduced * given.dimensions > MATRIX_MAX:
            return request.reply_error(
                b"ERR REDUCE is too large: the dimensions before and after it may multiply to at most 134217728"
            )
        set = new_vector_set(
            options.form, given.reduced if given.reduced else given.dimensions, given.dimensions if given.reduced else 0,
            <uint32_t> options.links
        )
        request.put(&key, VALUE, &set, sizeof(set))
        fits(request, set, given, False)
    else:
        set = vector_set(key.record)
        if not _is_alike(request, set, given, &options) or not fits(request, set, given, False):
            return 0
    length = make_point(set, given, &point)
    is_new = add_vector(set, request.argv[name], request.sizes[name], &point, length, options.effort)
    if options.attributes:
        set_attributes(
            set, request.argv[name], request.sizes[name], request.argv[options.attributes], request.sizes[options.attributes]
        )
    request.changed(&key, c"-", b"vadd")
    return reply_yes(request, is_new)


cdef int vrem(Request request) noexcept nogil:
    cdef Key key
    cdef int found = find_vector_set(request, &key, 1)
    if found == FAILED:
        return 0
    if found == MISSING or not remove_vector(vector_set(key.record), request.argv[2], request.sizes[2]):
        return reply_yes(request, False)
    request.changed(&key, c"-", b"vrem")
    if not vector_set(key.record).table.count:
        request.drop(&key)
    return reply_yes(request, True)


cdef int vsetattr(Request request) noexcept nogil:
    cdef Key key
    cdef int found = find_vector_set(request, &key, 1)
    if found == FAILED:
        return 0
    if found == MISSING or not set_attributes(
        vector_set(key.record), request.argv[2], request.sizes[2], request.argv[3], request.sizes[3]
    ):
        return reply_yes(request, False)
    request.changed(&key, c"-", b"vsetattr")
    return reply_yes(request, True)


# Reading


cdef int _read_member(Request request, Key* key, char** member) noexcept nogil:
    """Looks up the member named in argument 2 (NULL if missing). Returns FAILED for another key type."""
    cdef int found = read_vector_set(request, key, 1)
    member[0] = NULL
    if found == FOUND:
        member[0] = find_member(vector_set(key.record), request.argv[2], request.sizes[2])
    return found


cdef int vcard(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_vector_set(request, &key, 1)
    return 0 if found == FAILED else request.reply_integer(vector_set(key.record).table.count if found else 0)


cdef int vdim(Request request) noexcept nogil:
    cdef Key key
    cdef int found = read_vector_set(request, &key, 1)
    if found == MISSING:
        return request.reply_error(b"ERR key does not exist")
    return 0 if found == FAILED else request.reply_integer(vector_set(key.record).graph.dimensions)


cdef int vismember(Request request) noexcept nogil:
    cdef Key key
    cdef char* member
    return 0 if _read_member(request, &key, &member) == FAILED else reply_yes(request, member != NULL)


cdef int vgetattr(Request request) noexcept nogil:
    cdef Key key
    cdef char* member
    cdef const char* attributes
    cdef size_t size = 0
    if _read_member(request, &key, &member) == FAILED:
        return 0
    if member != NULL:
        attributes = attributes_of(node_of(vector_set(key.record), member), &size)
    return request.reply_bulk(attributes, size) if size else request.reply_null()


cdef const char* form_name(const Graph* graph) noexcept nogil:
    return b"f32" if graph.form == FLOATS else b"int8" if graph.form == BYTES else b"bin"


cdef int vemb(Request request) noexcept nogil:
    cdef Key key
    cdef char* member
    cdef const Graph* graph
    cdef uint32_t position
    cdef int arg
    for arg in range(3, request.argc):
        if not request.arg_is(arg, b"raw"):
            return request.reply_error(b"ERR invalid option")
    if _read_member(request, &key, &member) == FAILED:
        return 0
    if member == NULL:
        return request.reply_null()
    graph, position = &vector_set(key.record).graph, position_of_member(member)
    if request.argc == 3:
        return _reply_vector(request, graph, position)
    request.reply_length(c"*", 4 if graph.form == BYTES else 3)
    reply_simple(request, form_name(graph))
    request.reply_bulk(vector_at(graph, position), graph.vector_bytes)
    request.reply_double(node_at(graph, position).length)
    return request.reply_double(peak_at(graph, position)) if graph.form == BYTES else 0


cdef int _reply_vector(Request request, const Graph* graph, uint32_t position) noexcept nogil:
    cdef float* vector = <float*> allocate(graph.dimensions * sizeof(float))
    cdef uint32_t at
    restore(graph, position, vector)
    request.reply_length(c"*", graph.dimensions)
    for at in range(graph.dimensions):
        request.reply_double(vector[at])
    free(vector)
    return 0


# Command declarations: see node.registry.spec


MODULE = Flag.MODULE  # in Redis these commands come from a built-in module
OF_VECTORS = {"group": "module", "categories": []}
READS = [key_at(1, RO | ACCESS)]

compiled(
    engine_handler(vadd), b"VADD",
    "Adds or updates a member of a vector set, creating the set if needed; returns whether the member is new.",
    arity=-5, since="8.0.0", flags=WRITE | DENYOOM | MODULE, keys=[key_at(1, RW | ACCESS | INSERT)],
    complexity="O(log N), N: members", **OF_VECTORS,
)
compiled(
    engine_handler(vrem), b"VREM", "Removes a member from a vector set; returns whether it existed.",
    arity=3, since="8.0.0", flags=WRITE | MODULE, keys=[key_at(1, RW | DELETE)], complexity="O(log N), N: members", **OF_VECTORS,
)
compiled(
    engine_handler(vsetattr), b"VSETATTR", "Sets or clears the JSON attributes of a member; returns whether the member exists.",
    arity=4, since="8.0.0", flags=WRITE | FAST | MODULE, keys=[key_at(1, RW | UPDATE)], complexity="O(1)", **OF_VECTORS,
)
compiled(
    engine_handler(vgetattr), b"VGETATTR", "Returns the attributes of a member.",
    arity=3, since="8.0.0", flags=READONLY | FAST | MODULE, keys=READS, complexity="O(1)", **OF_VECTORS,
)
compiled(
    engine_handler(vcard), b"VCARD", "Returns how many members a vector set has, or 0 if the key is missing.",
    arity=2, since="8.0.0", flags=READONLY | FAST | MODULE, keys=[key_at(1, RO | ACCESS)], complexity="O(1)", **OF_VECTORS,
)
compiled(
    engine_handler(vdim), b"VDIM", "Returns how many dimensions the vectors of a set have.",
    arity=2, since="8.0.0", flags=READONLY | FAST | MODULE, keys=[key_at(1, RO | ACCESS)], complexity="O(1)", **OF_VECTORS,
)
compiled(
    engine_handler(vismember), b"VISMEMBER", "Returns whether a vector set has a member.",
    arity=3, since="8.2.0", flags=READONLY | MODULE, keys=[key_at(1, RO | ACCESS)], complexity="O(1)", **OF_VECTORS,
)
compiled(
    engine_handler(vemb), b"VEMB", "Returns the approximate vector of a member, or its raw stored form.",
    arity=-3, since="8.0.0", flags=READONLY | FAST | MODULE, keys=READS, complexity="O(D), D: dimensions", **OF_VECTORS,
)
