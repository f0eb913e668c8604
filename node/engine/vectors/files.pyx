# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Vector sets in files, in the format of Redis 8's module (`files/module_values`).

    header      dimensions, member count, form and link limit, flags; the matrix, if vectors are reduced
    per member  its name; attributes, if any member has some; its vector; a count, then that many numbers:
                its ID, its highest layer; per layer the link count, the link limit and the linked IDs;
                length and peak

Redis assigns IDs as members are added. Here a node's ID is its index plus one, except that the last node gets
the highest ID ever assigned, from which later IDs continue. Loading restores the links without searching.

Source: payloads that redis-server 8.8 dumped.
"""

from libc.math cimport sqrt
from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.files.listpacks cimport Text
from node.engine.core.buffer cimport Buffer, append, close, reserve
from node.engine.files.module_values cimport (
    MODULE_CODE, put_end, put_identifier, put_number, put_string, put_string_head, register_module_type, take_end, take_number,
    take_string,
)
from node.engine.files.reading cimport Input, read_length, reply_error, skip_strings
from node.engine.files.steps cimport ends_step
from node.engine.files.writing cimport COMPRESS_BYTES_MAX
from node.engine.core.limits cimport Limits
from node.engine.core.memory cimport allocate, free
from node.engine.core.random cimport next_random
from node.engine.core.records cimport VALUE, key_bytes, key_of
from node.engine.core.table cimport hash_of
from node.engine.core.values cimport Loaded, Saving, Type, Value, release
from node.engine.vectors.graph cimport make_mutual, move_node
from node.engine.vectors.nodes cimport (
    BITS, DIMENSIONS_MAX, LEVEL_MAX, LINKS_MAX, Graph, Node, Point, attributes_of, links_in, new_node, node_at, peak_at,
    put_attributes, set_peak, vector_at,
)
from node.engine.vectors.value cimport MATRIX_MAX, VectorSet, find_member, new_member, new_vector_set, vector_set, vectors_type

cdef enum:
    HAS_MATRIX = 1
    HAS_ATTRIBUTES = 2
    VERSION_SHIFT = 24  # in a node's level number; version 1 adds each layer's farthest link
    LINKS_USUAL = 16  # the default if the file gives none

    STEP_BYTES = 64 * 1024
    LEAST_NUMBERS = 5  # per node: ID, level, two for the lowest layer, and one for length and peak
    LEAST_BYTES = 16  # of a member

cdef uint32_t NOBODY = 0xFFFFFFFF


cdef extern from *:
    int popcount "__builtin_popcount"(unsigned int bits) noexcept nogil


cdef inline float _sign(uint32_t row, uint32_t column, float scale) noexcept nogil:
    """An element of the standard projection matrix."""
    return -scale if popcount(row & column) & 1 else scale


cdef inline float _scale(uint32_t given) noexcept nogil:
    return <float> (1 / sqrt(given))


# Writing


cdef void _put_matrix_row(Saving* to, const VectorSet* set, uint32_t row) noexcept nogil:
    """Writes a row of the standard matrix. The rows of one that can be compressed are collected first."""
    cdef uint32_t given = set.given_dimensions, column
    cdef size_t row_bytes = given * sizeof(float), size = row_bytes * set.graph.dimensions
    cdef Buffer* rows = &to.pack if size <= COMPRESS_BYTES_MAX else &to.out
    cdef float scale = _scale(given), number
    if not row:
        to.pack.size = 0
        if rows == &to.out:
            put_string_head(rows, size)
    cdef char* at = reserve(rows, row_bytes)
    for column in range(given):
        number = _sign(row, column, scale)
        memcpy(at + column * sizeof(float), &number, sizeof(float))
    rows.size += row_bytes
    to.work += row_bytes
    if to.pack.size == size:
        put_string(to, to.pack.start, size)


cdef inline uint64_t _id_of(const Graph* graph, uint32_t position) noexcept nogil:
    return graph.last_id if position + 1 == graph.count else position + 1


cdef void _put_node(Buffer* out, const Graph* graph, uint32_t position) noexcept nogil:
    cdef Node* node = node_at(graph, position)
    cdef uint64_t bits = 0
    cdef float peak = peak_at(graph, position)
    cdef uint32_t count, numbers = 3, at
    cdef uint32_t* links
    cdef int layer
    for layer in range(node.level + 1):
        links_in(graph, node, layer, &count)
        numbers += 2 + count
    put_number(out, numbers)
    put_number(out, _id_of(graph, position))
    put_number(out, node.level)
    for layer in range(node.level + 1):
        links = links_in(graph, node, layer, &count)
        put_number(out, count)
        put_number(out, graph.links_max if layer else 2 * graph.links_max)
        for at in range(count):
            put_number(out, _id_of(graph, links[at]))
    memcpy(&bits, &node.length, 4)  # little-endian
    memcpy(<char*> &bits + 4, &peak, 4)
    put_number(out, bits)


cdef void _put_head(Saving* to, const VectorSet* set) noexcept nogil:
    """Writes everything before the members, except a standard matrix."""
    cdef Buffer* out = &to.out
    cdef const Graph* graph = &set.graph
    put_identifier(out, &vectors_type, 0)
    put_number(out, graph.dimensions)
    put_number(out, graph.count)
    put_number(out, graph.form | graph.links_max << 8)
    put_number(out, (HAS_MATRIX if set.given_dimensions else 0) | (HAS_ATTRIBUTES if set.attribute_count else 0))
    if set.given_dimensions:
        put_number(out, set.given_dimensions)
    if set.matrix != NULL:
        put_string(to, <const char*> set.matrix, <size_t> set.given_dimensions * graph.dimensions * sizeof(float))


cdef void _put_member(Saving* to, const VectorSet* set, uint32_t position) noexcept nogil:
    cdef const char* member = node_at(&set.graph, position).record
    cdef const char* attributes
    cdef size_t size
    put_string(to, key_of(member), key_bytes(member))
    if set.attribute_count:
        attributes = attributes_of(node_at(&set.graph, position), &size)
        put_string(to, attributes if size else <const char*> b"", size)
    cdef size_t start = to.out.size
    put_string_head(&to.out, set.graph.vector_bytes)  # vectors do not compress
    append(&to.out, vector_at(&set.graph, position), set.graph.vector_bytes)
    _put_node(&to.out, &set.graph, position)
    to.work += to.out.size - start


cdef int _save(const char* record, Saving* to) noexcept nogil:
    cdef const VectorSet* set = vector_set(record)
    cdef size_t rows = set.graph.dimensions if set.given_dimensions and set.matrix == NULL else 0
    if not to.goes_on:
        _put_head(to, set)
    while to.position < rows + set.graph.count and not ends_step(to):
        if to.position < rows:
            _put_matrix_row(to, set, <uint32_t> to.position)
        else:
            _put_member(to, set, <uint32_t> (to.position - rows))
        to.position += 1
    return MODULE_CODE if to.goes_on else put_end(&to.out)


# Reading


cdef enum:  # passes over all members, in this order
    MEMBERS = 0
    IDS
    LINKS
    MUTUAL  # only if links were dropped
    DONE


cdef struct Draft:  # a set that is being read
    Value head  # has its own type, so that releasing an abandoned draft frees everything
    VectorSet* set
    uint64_t count
    int phase
    uint64_t done  # members, in this pass
    Input members  # the read position of the LINKS pass
    uint64_t balance  # checksum: each link adds a hash that its reverse link subtracts
    bint has_attributes, is_cut  # `is_cut`: a node had more links than fit
    uint32_t first  # the member with the highest level, which becomes node 0
    uint64_t* ids  # by node index
    bint is_ours  # every ID but the last is its index plus one, as Shoal writes them
    uint32_t* by_id  # open-addressing hash table from ID to node index
    uint64_t mask, secret
    Buffer name, attributes, vector  # for strings that need decoding


cdef Type _draft_type


cdef bint _read_matrix(Input* data, VectorSet* set) noexcept nogil:
    """Reads the projection matrix. It is kept only if it differs from the one that current Redis uses."""
    cdef Buffer capacity
    cdef Text text
    cdef uint64_t given
    cdef size_t row, column, left = set.graph.dimensions
    cdef float* matrix
    cdef float sign
    cdef bint is_usual = True
    if not take_number(data, &given):
        return False
    if not left <= given <= DIMENSIONS_MAX or given * left > MATRIX_MAX:
        return reply_error(data, b"a vector set with invalid projection dimensions")
    memset(&capacity, 0, sizeof(Buffer))
    if take_string(data, &capacity, &text) and text.size != given * left * sizeof(float):
        reply_error(data, b"a vector set with a projection matrix of the wrong size")
    if data.wrong == NULL:
        set.given_dimensions = <uint32_t> given
        matrix = <float*> allocate(text.size)
        memcpy(matrix, text.start, text.size)
        for row in range(left):
            for column in range(given):
                sign = _sign(<uint32_t> row, <uint32_t> column, _scale(set.given_dimensions))
                is_usual = is_usual and matrix[row * given + column] == sign
        if is_usual:
            free(matrix)
        else:
            set.matrix = matrix
    close(&capacity)
    return data.wrong == NULL


cdef bint _read_head(Input* data, Draft* draft, uint64_t bytes) noexcept nogil:
    """Reads the header and creates the set. `bytes` is an upper bound on the size of the members."""
    cdef uint64_t dimensions, shape, more, links
    if not take_number(data, &dimensions) or not take_number(data, &draft.count):
        return False
    if not take_number(data, &shape) or not take_number(data, &more):
        return False
    links = shape >> 8 & 0xFFFF
    if not links:
        links = LINKS_USUAL
    if not 0 < dimensions <= DIMENSIONS_MAX or shape & 0xFF > BITS or not 1 < links <= LINKS_MAX:
        return reply_error(data, b"a vector set with invalid parameters")
    if not 0 < draft.count <= bytes // LEAST_BYTES:
        return reply_error(data, b"a vector set with a wrong member count")
    draft.has_attributes = more & HAS_ATTRIBUTES != 0
    draft.set = new_vector_set(<int> (shape & 0xFF), <uint32_t> dimensions, 0, <uint32_t> links)
    draft.ids = <uint64_t*> allocate(draft.count * sizeof(uint64_t))
    return not more & HAS_MATRIX or _read_matrix(data, draft.set)


cdef bint _read_member(Input* data, Draft* draft, uint32_t position) noexcept nogil:
    """Reads a member and its vector into node `position`, without links for now."""
    cdef VectorSet* set = draft.set
    cdef Text name, attributes, vector
    cdef Point point
    cdef uint64_t ignored, numbers, level, _
    cdef char* member
    attributes.size = 0
    if not take_string(data, &draft.name, &name) or (draft.has_attributes and not take_string(data, &draft.attributes, &attributes)):
        return False
    if not take_string(data, &draft.vector, &vector) or not take_number(data, &numbers):
        return False
    if vector.size != set.graph.vector_bytes or numbers < LEAST_NUMBERS:
        return reply_error(data, b"a vector set with a vector of the wrong size")
    if not take_number(data, &draft.ids[position]) or not take_number(data, &level):
        return False
    for _ in range(numbers - 2):
        if not take_number(data, &ignored):
            return False
    if find_member(set, name.start, name.size) != NULL or not draft.ids[position] or level & 0xFF > LEVEL_MAX:
        return reply_error(data, b"a vector set with a duplicate or invalid member")
    member = new_member(set, name.start, name.size, position)
    set.attribute_count += attributes.size > 0
    point.vector, point.peak = vector.start, 0
    new_node(&set.graph, &point, 1, member, <int> (level & 0xFF))
    put_attributes(node_at(&set.graph, position), attributes.start, attributes.size)
    set.graph.last_id = max(set.graph.last_id, draft.ids[position])
    if node_at(&set.graph, position).level > node_at(&set.graph, draft.first).level:
        draft.first = position
    return True


# Looking up nodes by ID


cdef inline uint64_t _bucket(const Draft* draft, uint64_t id) noexcept nogil:
    cdef uint64_t mixed = (id ^ draft.secret) * <uint64_t> 0x9E3779B97F4A7C15
    return (mixed ^ mixed >> 32) & draft.mask


cdef void _open_index(Draft* draft) noexcept nogil:
    draft.mask = 1
    while draft.mask < 2 * draft.count:
        draft.mask *= 2
    draft.by_id = <uint32_t*> allocate(draft.mask * sizeof(uint32_t))
    memset(draft.by_id, 0xFF, draft.mask * sizeof(uint32_t))
    draft.mask -= 1
    draft.secret = hash_of("IDs", 3)
    draft.is_ours = True


cdef bint _index_id(Draft* draft, uint32_t position) noexcept nogil:
    """Adds a node's ID to the hash table; False if it is a duplicate."""
    cdef uint64_t bucket = _bucket(draft, draft.ids[position])
    draft.is_ours = draft.is_ours and (draft.ids[position] == position + 1 or position + 1 == draft.count)
    while draft.by_id[bucket] != NOBODY:
        if draft.ids[draft.by_id[bucket]] == draft.ids[position]:
            return False
        bucket = (bucket + 1) & draft.mask
    draft.by_id[bucket] = position
    return True


cdef inline uint32_t _position_of(const Draft* draft, uint64_t id) noexcept nogil:
    """The node index for an ID; NOBODY if no member has that ID (0, for instance)."""
    cdef uint64_t bucket
    if draft.is_ours and id < draft.count:
        return <uint32_t> id - 1
    bucket = _bucket(draft, id)
    while draft.by_id[bucket] != NOBODY and draft.ids[draft.by_id[bucket]] != id:
        bucket = (bucket + 1) & draft.mask
    return draft.by_id[bucket]


# Links


cdef bint _read_layer(Input* data, Draft* draft, uint32_t position, int layer, uint64_t* numbers) noexcept nogil:
    """Reads a node's links in one layer, keeping as many as fit. `numbers` counts the numbers left."""
    cdef const Graph* graph = &draft.set.graph
    cdef Node* node = node_at(graph, position)
    cdef uint32_t none, other, capacity = graph.links_max if layer else 2 * graph.links_max
    cdef uint32_t* links = links_in(graph, node, layer, &none)
    cdef uint64_t count, id, at, mixed
    if not take_number(data, &count) or not take_number(data, &id):
        return False
    if count + 2 >= numbers[0]:
        return reply_error(data, b"a vector set with missing links")
    numbers[0] -= count + 2
    for at in range(count):
        if not take_number(data, &id):
            return False
        other = _position_of(draft, id)
        if other == NOBODY or other == position or (layer and node_at(graph, other).level < layer):
            return reply_error(data, b"a vector set with an invalid link")
        if at < capacity:
            links[at] = other
        mixed = draft.secret ^ (<uint64_t> min(position, other) << 32 | max(position, other)) ^ <uint64_t> layer << 58
        mixed = next_random(&mixed)
        draft.balance += mixed if position < other else 0 - mixed
    draft.is_cut = draft.is_cut or count > capacity
    count = min(count, <uint64_t> capacity)
    if layer:
        node.upper[(layer - 1) * (graph.links_max + 1)] = <uint32_t> count
    else:
        node.count = <uint16_t> count
    return True


cdef bint _read_links(Input* data, Draft* draft, uint32_t position) noexcept nogil:
    """Reads a node's links, length and peak. Skips the member's strings, which were read earlier."""
    cdef Node* node = node_at(&draft.set.graph, position)
    cdef uint64_t letter, numbers, shape, ignored
    cdef float peak
    cdef int _, layer
    for _ in range(3 if draft.has_attributes else 2):
        if not read_length(data, &letter) or not skip_strings(data, 1):
            return False
    if not take_number(data, &numbers) or not take_number(data, &ignored) or not take_number(data, &shape):
        return False
    numbers -= 2
    for layer in range(node.level + 1):
        if not _read_layer(data, draft, position, layer, &numbers):
            return False
        if shape >> VERSION_SHIFT & 0xFF:
            numbers -= 1
            if not numbers or not take_number(data, &ignored):
                return reply_error(data, b"a vector set with missing links")
    if not take_number(data, &shape):
        return False
    memcpy(&node.length, &shape, 4)
    memcpy(&peak, <char*> &shape + 4, 4)
    set_peak(&draft.set.graph, position, peak)
    while numbers > 1:
        numbers -= 1
        if not take_number(data, &ignored):
            return False
    return True


# Passes


cdef bint _pass_member(Input* data, Draft* draft, uint32_t nth) noexcept nogil:
    """Runs the current pass on one member; False if the data is invalid."""
    if draft.phase == MEMBERS:
        return _read_member(data, draft, nth)
    if draft.phase == IDS:
        return _index_id(draft, nth) or reply_error(data, b"a vector set with a duplicate ID")
    if draft.phase == LINKS:
        if not _read_links(&draft.members, draft, draft.first if nth == 0 else 0 if nth == draft.first else nth):
            data.wrong = draft.members.wrong
            return False
    else:
        make_mutual(&draft.set.graph, nth)
    return True


cdef bint _end_pass(Input* data, Draft* draft) noexcept nogil:
    """Finishes the current pass and starts the next; False if the data is invalid."""
    if draft.phase == MEMBERS:
        if not take_end(data):
            return False
        move_node(&draft.set.graph, draft.first, 0)
        draft.ids[0], draft.ids[draft.first] = draft.ids[draft.first], draft.ids[0]
        draft.set.graph.top = node_at(&draft.set.graph, 0).level
        _open_index(draft)
    elif draft.phase == LINKS and draft.balance:
        return reply_error(data, b"a vector set with a one-way link")
    draft.phase, draft.done = DONE if draft.phase == LINKS and not draft.is_cut else draft.phase + 1, 0
    return True


cdef bint _step(Input* data, Draft* draft) noexcept nogil:
    cdef uint64_t stop = min(draft.done + max(STEP_BYTES // _member_bytes(&draft.set.graph), <size_t> 1), draft.count)
    while draft.done < stop:
        if not _pass_member(data, draft, <uint32_t> draft.done):
            return False
        draft.done += 1
    return draft.done < draft.count or _end_pass(data, draft)


cdef inline size_t _member_bytes(const Graph* graph) noexcept nogil:
    return graph.slot_bytes + graph.node_bytes


cdef bint _free_draft(void* value, size_t* _at) noexcept nogil:
    cdef Draft* draft = <Draft*> value
    if draft.set != NULL:
        release(&draft.set.head)
    free(draft.ids)
    free(draft.by_id)
    close(&draft.name)
    close(&draft.attributes)
    close(&draft.vector)
    free(draft)
    return False


cdef bint _begin(Input* data, Loaded* value) noexcept nogil:
    """Creates the draft. False means the same as it does for `Load`."""
    cdef Draft* draft = <Draft*> allocate(sizeof(Draft))
    memset(draft, 0, sizeof(Draft))
    draft.head.type, draft.head.owners = &_draft_type, 1
    value.draft, value.left = &draft.head, 1
    if not _read_head(data, draft, data.end - data.at):
        return False
    draft.members = data[0]
    return True


cdef bint _load(Input* data, int _version, const Limits* limits, Loaded* value) noexcept nogil:
    cdef Draft* draft
    if value.draft == NULL and not _begin(data, value):
        return False
    draft = <Draft*> value.draft
    while draft.phase != DONE:
        if not _step(data, draft):
            return False
        if value.in_steps and draft.phase != DONE:
            return True
    value.kind, value.left, value.draft = VALUE, 0, NULL
    append(&value.bytes, &draft.set, sizeof(draft.set))
    draft.set = NULL
    release(&draft.head)
    return True


_draft_type.free = _free_draft
vectors_type.save = _save
register_module_type(&vectors_type, 0, 0, _load)
