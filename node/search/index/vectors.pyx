# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The index of a VECTOR field: a graph as in a vector set, which has no links if the field is FLAT.

Components are stored as floats, whatever their type in the documents. A node's record has the document's key, and
an `Owner` as its value. A vector that a write leaves unchanged keeps its node. The nodes of a graph from a file are
*unclaimed* until their keys are indexed, and are then kept in the same way.

Unlike other entries, a node is removed at once. So a query that writes have overtaken compares the current
vectors of its keys.
"""

cimport cython
from libc.math cimport INFINITY, isfinite, isnan, ldexpf, sqrt
from libc.stdint cimport int8_t, uint8_t, uint16_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from node.engine.core.buffer cimport append, close, reserve
from node.engine.core.memory cimport allocate, free, prefetch
from node.engine.core.records cimport STRING, free_record, key_bytes, key_of, new_record, value_of
from node.engine.core.table cimport close_table, hash_of, insert, open_table, random_record, take
from node.engine.vectors.graph cimport add_node, make_mutual, move_node, remove_node
from node.engine.vectors.nodes cimport (
    COORDINATES, FLOATS, LEVEL_MAX, MEASURED_MAX, Node, Point, Watcher, close_nodes, distances_to, free_last, give_form,
    graph_bytes, links_in, new_node, node_at, open_graph, vector_at,
)
from node.engine.vectors.search cimport (
    Condition, Heap, begin_layer, close_search, descend, distance_in, finish, follow_copies, forget_search, keep,
    key_of as packed_key, position_in,
)
from node.search.index.documents cimport NO_DOC, View, is_in_scope, was_current
from node.search.index.hits cimport MIN, Hits, add_hit, seek_hit

from node.base.errors import CommandError

cdef enum:
    FLOAT32, FLOAT64, BFLOAT16, FLOAT16, INT8, UINT8

cdef enum:
    COMPARED_MAX = 64  # old vectors of a document that a new one is compared with
    STEP_NODES = 1000

cdef dict _ELEMENTS = {
    b"FLOAT32": (FLOAT32, 4), b"FLOAT64": (FLOAT64, 8), b"BFLOAT16": (BFLOAT16, 2), b"FLOAT16": (FLOAT16, 2), b"INT8": (INT8, 1),
    b"UINT8": (UINT8, 1),
}


cdef packed struct Owner:
    uint32_t position  # of the node; the graph keeps it up to date
    uint32_t doc  # NO_DOC: unclaimed
    Owner* next  # of the document's next vector


cdef struct Filter:
    void* view
    void* among
    bint has_among


cdef struct Scan:
    Point point
    size_t count
    double radius  # shrinks once `count` documents are within it
    bint checks_view
    size_t size  # of the batch of vectors that follows
    uint32_t[MEASURED_MAX] positions, docs
    bint[MEASURED_MAX] is_first  # of its document


cdef struct Input:
    const char* at
    const char* end


cdef inline Owner* _owner(const char* record) noexcept nogil:
    return <Owner*> value_of(record)


cdef inline Owner* _first_of(Vectors vectors, uint32_t doc) noexcept:
    return (<Owner**> vectors._first.start)[doc] if doc < vectors._first.size // sizeof(Owner*) else NULL


cdef char* _new_owner(const char* key, size_t size, uint32_t position) noexcept:
    cdef Owner owner = Owner(position, NO_DOC, NULL)
    return new_record(key, size, STRING, <const char*> &owner, sizeof(owner), 0, NULL)


cdef float _length_of(const Graph* graph, const char* vector) noexcept:
    """A node's `length` (see `distances_to`), bounded so that the product of two fits a float. The vector need not be aligned."""
    cdef double squares = 0
    cdef float component
    cdef size_t at
    if not graph.has_lengths:
        return 1
    for at in range(graph.dimensions):
        memcpy(&component, vector + at * sizeof(float), sizeof(float))
        squares += <double> component * component
    if graph.form == COORDINATES:
        if not squares:
            return 0
        squares = sqrt(squares)
    return <float> min(max(sqrt(squares), 1e-18), 1e18)


@cython.final
@cython.no_gc
cdef class Vectors:
    """The index of a VECTOR field. `options` are `schema.VectorOptions`."""

    def __cinit__(self, Documents documents not None, options):
        self._documents = documents
        open_table(&self._unclaimed)
        self._element, width = _ELEMENTS[options.element]
        self.blob_bytes, self._effort = width * options.dimensions, options.ef_construction
        self._is_cosine = options.metric == b"COSINE"
        links = options.links if options.algorithm == b"HNSW" else 0
        open_graph(&self.graph, COORDINATES if options.metric == b"L2" else FLOATS, options.dimensions, links)
        self.graph.has_lengths, self.graph.chains_copies = not self._is_cosine and links > 0, True
        self._draft = self.graph
        reserve(&self._scratch, 2 * self.graph.vector_bytes)

    def __dealloc__(self):
        while _forget_unclaimed(self) or _close_some(&self.graph) or _close_some(&self._draft):
            pass
        if self._unclaimed.directory != NULL:  # else the constructor has refused its arguments
            close_table(&self._unclaimed)
        forget_search(&self._search)
        close(&self._first)
        close(&self._scratch)

    def __len__(self):
        return self.graph.count

    def memory_bytes(self):
        return graph_bytes(&self.graph) + self._first.capacity + self.graph.count * 2 * sizeof(Owner)

    def close_some(self):
        """Frees some of the memory; False when nothing is left."""
        return _forget_unclaimed(self) or _close_some(&self.graph)

    # Writing

    cdef void read_blob(self, const char* blob, float* to) noexcept:
        cdef uint32_t at, bits
        cdef uint16_t half
        cdef double wide
        if self._element == FLOAT32:
            memcpy(to, blob, self.blob_bytes)
            return
        for at in range(self.graph.dimensions):
            if self._element == FLOAT64:
                memcpy(&wide, blob + 8 * at, 8)
                to[at] = <float> wide
            elif self._element >= INT8:
                to[at] = <int> <int8_t> blob[at] if self._element == INT8 else <int> <uint8_t> blob[at]
            else:
                memcpy(&half, blob + 2 * at, 2)
                bits = <uint32_t> half << 16
                memcpy(&to[at], &bits, 4)
                if self._element == FLOAT16:
                    bits = half >> 10 & 31
                    to[at] = INFINITY if bits == 31 else ldexpf((half & 1023) + 1024 * (bits > 0), max(<int> bits, 1) - 25)
                    to[at] *= -1 if half >> 15 else 1

    cdef bint prepare(self, float* vector) noexcept:
        """Gives a vector the form in which it is stored; False unless it is finite."""
        cdef bint is_finite = True
        cdef uint32_t at
        cdef float peak
        for at in range(self.graph.dimensions):
            is_finite &= isfinite(vector[at]) != 0
        if self._is_cosine:
            give_form(FLOATS, vector, self.graph.dimensions, self._scratch.start + self.graph.vector_bytes, &peak)
        return is_finite

    cdef int put(self, uint32_t old, uint32_t doc, const char* key, size_t size, const float* vectors, size_t count) except -1:
        """Replaces the vectors of the key's `old` document with those of its new one. Either may be NO_DOC."""
        cdef Owner* left = _first_of(self, old)
        cdef Owner* last = NULL
        cdef Owner* owner = NULL
        cdef char* record
        cdef Point point
        cdef size_t at
        self._has_lists |= count > 1
        if left != NULL:
            (<Owner**> self._first.start)[old] = NULL
        elif self._unclaimed.count:
            left = _claim(self, key, size)
        while doc != NO_DOC and self._first.size <= doc * sizeof(owner):  # even without vectors, as in `SortKeys.add`
            append(&self._first, &owner, sizeof(owner))
        for at in range(count):
            point = Point(<const char*> (vectors + at * self.graph.dimensions), 0)
            if (owner := _take_equal(&self.graph, &left, point.vector)) == NULL:
                record = _new_owner(key, size, self.graph.count)
                owner = _owner(record)
                if self.graph.links_max:
                    point.peak = _length_of(&self.graph, point.vector)
                    add_node(&self.graph, &self._search, &point, point.peak, record, self._effort)
                else:
                    new_node(&self.graph, &point, 1, record, 0)
            owner.doc, owner.next = doc, NULL
            if last == NULL:
                (<Owner**> self._first.start)[doc] = owner
            else:
                last.next = owner
            last = owner
        _remove_all(&self.graph, left)
        return _spill_snapshots(&self.graph)

    # Queries

    def point(self, bytes blob not None):
        """A query's vector, as the other methods take it. Raises CommandError."""
        if <size_t> len(blob) != self.blob_bytes:
            raise CommandError(
                b"Error parsing vector similarity query: query vector blob size (%d) does not match index's expected size (%d)."
                % (len(blob), self.blob_bytes)
            )
        self.read_blob(blob, <float*> self._scratch.start)
        if not self.prepare(<float*> self._scratch.start):
            raise CommandError(b"Error parsing vector similarity query: the query vector has a component that is not finite")
        return self._scratch.start[:self.graph.vector_bytes]

    def measure(self, View view not None, Hits among, size_t start, size_t size, bytes vector not None, size_t count, double radius):
        """Searches by brute force.

        Of `size` documents, at least the `count` nearest within the radius, and any as near as the last of them.

        `among` None: all in the view, by their numbers. The distance of several vectors is the least.
        """
        cdef size_t end = min(start + size, self._documents.end if among is None else among.count), at
        cdef Hits hits = Hits()
        cdef const Owner* owner
        cdef uint32_t doc
        cdef bint is_first
        cdef Scan scan
        scan.point, scan.count, scan.radius, scan.size = Point(vector, 0), count, radius, 0
        scan.checks_view = among is None
        self._search.found.count = 0
        for at in range(start, end if count else start):
            doc = <uint32_t> at if among is None else among.items[at].doc
            owner, is_first = _first_of(self, doc), True
            if owner == NULL and (among is not None or was_current(view, doc)):
                owner = _first_of(self, self._documents.current(doc))
            while owner != NULL:
                scan.positions[scan.size], scan.docs[scan.size], scan.is_first[scan.size] = owner.position, doc, is_first
                scan.size += 1
                if scan.size == MEASURED_MAX:
                    _measure(self, view, &scan, hits)
                owner, is_first = owner.next, False
        _measure(self, view, &scan, hits)
        close_search(&self._search)
        return hits.up_to(scan.radius).settle(MIN)

    def explore(self, View view not None, Hits among, bytes vector not None, size_t count, size_t kept, size_t effort):
        """About the `count` nearest documents, or a few more. None: among all.

        The search keeps the `kept` nearest nodes, and takes at most `effort` steps.
        """
        cdef Point point = Point(vector, 0)
        cdef Filter filter = Filter(<void*> view, <void*> among, among is not None)
        cdef Condition condition = Condition(_accepts, &filter, effort)
        cdef Hits hits = Hits()
        cdef uint32_t start = descend(&self.graph, &point, 0, self.graph.top, 0)
        cdef size_t wanted = kept if self._has_lists else count
        cdef int attempt
        for attempt in range(among is not None, 2):  # mostly all documents are in scope, and checking fewer is faster
            begin_layer(&self.graph, &self._search, &point, start, &condition if attempt else NULL)
            follow_copies(&self.graph, &self._search, &point, kept, wanted, &condition if attempt else NULL)
            finish(&self._search)
            if _take_found(self, &filter, count, hits):
                break
        close_search(&self._search)
        return hits.settle(MIN)

    # Files

    @property
    def is_being_saved(self):
        """Whether a `GraphSnapshot` still needs the graph."""
        return self.graph.watchers != NULL

    def load(self, bytes piece not None):
        """Loads a piece of a saved graph.

        The graph is used once its last piece has come. Raises ValueError, and then forgets all pieces.
        """
        cdef Graph* draft = &self._draft
        cdef Input data = Input(piece, <const char*> piece + len(piece))
        cdef Head head
        cdef char* record
        cdef uint32_t position
        if self.graph.count or not _read(&data, &head, sizeof(head)) or not _load_nodes(draft, &head, &data):
            while _close_some(draft):
                pass
            raise ValueError("the graph is damaged, or is not that of this field")
        if draft.count == head.count:
            self.graph, self._draft = self._draft, self.graph
            for position in range(self.graph.count, 0, -1):
                record = node_at(&self.graph, position - 1).record
                _owner(record).next = _claim(self, key_of(record), key_bytes(record))
                insert(&self._unclaimed, record, hash_of(key_of(record), key_bytes(record)))

    def drop_unclaimed(self):
        """Removes the nodes of one key; False when there are no more."""
        if not self._unclaimed.count:
            return False
        _remove_all(&self.graph, _claim_any(self))
        _spill_snapshots(&self.graph)
        return True


cdef Owner* _claim(Vectors vectors, const char* key, size_t size) noexcept:
    """Takes the list of a key's unclaimed nodes; NULL if it has none."""
    cdef const char* record = take(&vectors._unclaimed, key, size, hash_of(key, size))
    return NULL if record == NULL else _owner(record)


cdef Owner* _claim_any(Vectors vectors) noexcept:
    cdef const char* record = random_record(&vectors._unclaimed, &vectors._random)
    return _claim(vectors, key_of(record), key_bytes(record))


cdef bint _forget_unclaimed(Vectors vectors) noexcept:
    """One step; False when none is left."""
    for _ in range(min(vectors._unclaimed.count, <Py_ssize_t> STEP_NODES)):
        _claim_any(vectors)
    return vectors._unclaimed.count != 0


cdef int _spill_snapshots(const Graph* graph) except -1:
    cdef const Watcher* watcher = graph.watchers
    cdef list snapshots = []  # one that fails leaves the graph's list
    while watcher != NULL:
        snapshots.append(<object> watcher.owner)
        watcher = watcher.next
    for snapshot in snapshots:
        snapshot.spill()
    return 0


cdef void _measure(Vectors vectors, View view, Scan* scan, Hits hits) noexcept:
    """Uses up the batch."""
    cdef float[MEASURED_MAX] distances
    cdef Heap* nearest = &vectors._search.found
    cdef uint32_t doc
    cdef float distance
    cdef size_t at
    distances_to(&vectors.graph, &scan.point, scan.positions, scan.size, distances)
    for at in range(scan.size):
        doc, distance = scan.docs[at], distances[at] if distances[at] < INFINITY else INFINITY
        if distance > scan.radius or (scan.checks_view and not (was_current(view, doc) and is_in_scope(view, doc))):
            continue
        add_hit(hits, doc, distance)
        if scan.is_first[at] and scan.count < vectors.graph.count:
            if keep(nearest, packed_key(distance, 0), scan.count) and nearest.count == scan.count:
                scan.radius = distance_in(~nearest.keys[0])
    scan.size = 0


cdef bint _accepts(void* what, const Node* node) noexcept nogil:
    cdef const Filter* filter = <const Filter*> what
    cdef uint32_t doc = _owner(node.record).doc
    cdef size_t at
    if not filter.has_among:
        return doc != NO_DOC and is_in_scope(<View> filter.view, doc)
    at = seek_hit(<Hits> filter.among, 0, doc)
    return at < (<Hits> filter.among).count and (<Hits> filter.among).items[at].doc == doc


cdef bint _take_found(Vectors vectors, Filter* filter, size_t count, Hits hits) noexcept:
    """Puts the first `count` documents of a search into `hits`; False if the filter has refused a node among them."""
    cdef const Heap* found = &vectors._search.found
    cdef const Node* node
    cdef size_t at, documents = 0
    cdef float distance
    cdef bint has_all = True
    hits.count = 0
    for at in range(min(found.count, count)):
        prefetch(node_at(&vectors.graph, position_in(found.keys[at])).record)
    for at in range(found.count):
        distance, node = distance_in(found.keys[at]), node_at(&vectors.graph, position_in(found.keys[at]))
        if documents >= count and (not at or distance != distance_in(found.keys[at - 1])):
            break
        if isnan(distance) or not _accepts(filter, node):
            has_all = False
        else:
            add_hit(hits, _owner(node.record).doc, distance)
            documents += _owner(node.record) == _first_of(vectors, _owner(node.record).doc)
    return has_all


cdef Owner* _take_equal(const Graph* graph, Owner** first, const char* vector) noexcept:
    """Takes the owner of this vector out of a list; NULL if there is none."""
    cdef Owner* before = NULL
    cdef Owner* owner = first[0]
    for _ in range(COMPARED_MAX):
        if owner == NULL:
            break
        if memcmp(vector_at(graph, owner.position), vector, graph.vector_bytes) == 0:
            if before == NULL:
                first[0] = owner.next
            else:
                before.next = owner.next
            return owner
        before, owner = owner, owner.next
    return NULL


cdef void _remove_all(Graph* graph, Owner* owner) noexcept:
    cdef char* record
    while owner != NULL:
        record = node_at(graph, owner.position).record
        if graph.links_max:
            remove_node(graph, owner.position)
        else:
            move_node(graph, graph.count - 1, owner.position)
            free_last(graph)
        owner = owner.next
        free_record(record)


cdef bint _close_some(Graph* graph) noexcept:
    for _ in range(min(graph.count, <uint32_t> STEP_NODES)):
        free_record(node_at(graph, graph.count - 1).record)
        free_last(graph)
    return graph.count or close_nodes(graph)


cdef bint _read(Input* data, void* to, size_t size) noexcept:
    """Reads bytes, or skips them if `to` is NULL."""
    if <size_t> (data.end - data.at) < size:
        return False
    if to != NULL:
        memcpy(to, data.at, size)
    data.at += size
    return True


cdef bint _load_nodes(Graph* graph, const Head* head, Input* data) noexcept:
    cdef uint32_t size, unused
    cdef uint32_t* links
    cdef int layer
    cdef uint8_t level
    cdef const char* key
    cdef Point point = Point(NULL, 0)
    cdef Node* node
    if head.form != <uint32_t> graph.form or head.dimensions != graph.dimensions or head.links_max != graph.links_max:
        return False
    if not (graph.links_max and graph.count == head.start < head.end <= head.count):
        return False
    while graph.count < head.end:
        if not _read(data, &size, sizeof(size)):
            return False
        key = data.at
        if not (_read(data, NULL, size) and _read(data, &level, 1) and level <= LEVEL_MAX and _read(data, NULL, graph.vector_bytes)):
            return False
        point.vector = data.at - graph.vector_bytes
        node = node_at(graph, new_node(graph, &point, _length_of(graph, point.vector), _new_owner(key, size, graph.count), level))
        for layer in range(level + 1):
            links = links_in(graph, node, layer, &unused)
            if not _read(data, &size, sizeof(size)) or size > graph.links_max << (layer == 0) or not _read(data, links, 4 * size):
                return False
            if layer:
                (links - 1)[0] = size
            else:
                node.count = <uint16_t> size
    graph.last_id, graph.top = head.last_id, node_at(graph, 0).level
    return data.at == data.end and (graph.count < head.count or _settle_links(graph))


cdef bint _settle_links(const Graph* graph) noexcept:
    """Validates the links of a loaded graph. False unless each link leads to another node of its layer, and only once."""
    cdef uint64_t* marks = <uint64_t*> memset(allocate(graph.count * sizeof(uint64_t)), 0, graph.count * sizeof(uint64_t))
    cdef uint64_t mark = 0
    cdef uint32_t position, count, at, link
    cdef uint32_t* links
    cdef int layer
    cdef bint is_sound = True
    for position in range(graph.count):
        is_sound &= node_at(graph, position).level <= graph.top
        for layer in range(node_at(graph, position).level + 1):
            links, mark = links_in(graph, node_at(graph, position), layer, &count), mark + 1
            marks[position] = mark
            for at in range(count):
                link = links[at]
                if link >= graph.count or marks[link] == mark or (layer and node_at(graph, link).level < layer):
                    is_sound = False
                else:
                    marks[link] = mark
    free(marks)
    for position in range(graph.count if is_sound else 0):
        make_mutual(graph, position)
    return is_sound
