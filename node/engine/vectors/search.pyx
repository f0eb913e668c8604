# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Nearest-neighbour search in a graph.

A search always continues from the nearest node whose links it has not followed yet. It ends when that node is
farther away than all of its results. The upper layers bring it close to the target in a few steps.

A search does not modify the graph and keeps all its state in a `Search`, so several can run at the same time.
The graph may change between two steps: see shared.pyx.

Source: Malkov and Yashunin, Efficient and robust approximate nearest neighbor search using Hierarchical Navigable Small
World graphs, algorithms 2 and 5.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memset

from node.base.atomics cimport peek_int
from node.engine.core.memory cimport free, prefetch, resized
from node.engine.vectors.nodes cimport LINKS_MAX, MEASURED_MAX, are_copies, distance_to, distances_to, links_in, node_at, slot_at

cdef enum:
    LINE_BYTES = 64
    LINES_AHEAD = 8  # cache lines prefetched per vector; the processor prefetches the rest itself
    KEPT_CAPACITY = 1 << 15  # larger buffers are freed after a search


# Heaps of keys


cdef inline void _push(Heap* heap, uint64_t key) noexcept nogil:
    """Adds a key to the min-heap."""
    cdef size_t at = heap.count, above
    if heap.count == heap.capacity:
        heap.capacity = 2 * heap.capacity + 64
        heap.keys = <uint64_t*> resized(heap.keys, heap.capacity * sizeof(uint64_t))
    heap.count += 1
    while at:
        above = (at - 1) >> 1
        if heap.keys[above] <= key:
            break
        heap.keys[at] = heap.keys[above]
        at = above
    heap.keys[at] = key


cdef inline void _sink(Heap* heap, size_t at, uint64_t key) noexcept nogil:
    """Replaces the key at index `at` and sifts the new one down. The subtrees below must be heaps."""
    cdef size_t below = 2 * at + 1, count = heap.count
    cdef uint64_t* keys = heap.keys
    while below < count:
        if below + 1 < count:
            below += keys[below + 1] < keys[below]
        if keys[below] >= key:
            break
        keys[at] = keys[below]
        at = below
        below = 2 * at + 1
    keys[at] = key


cdef void _make_heap(Heap* heap) noexcept nogil:
    cdef size_t above
    for above in range(heap.count // 2, 0, -1):
        _sink(heap, above - 1, heap.keys[above - 1])


cdef inline void _replace_first(Heap* heap, uint64_t key) noexcept nogil:
    """Replaces the smallest key."""
    _sink(heap, 0, key)


cdef inline uint64_t _pop(Heap* heap) noexcept nogil:
    """Removes and returns the smallest key."""
    cdef uint64_t key = heap.keys[0]
    heap.count -= 1
    if heap.count:
        _replace_first(heap, heap.keys[heap.count])
    return key


cdef bint keep(Heap* found, uint64_t key, size_t count) noexcept nogil:
    """Keeps a key if it is among the `count` smallest. Keys are negated, so the largest is evicted first."""
    if found.count < count:
        _push(found, ~key)
    elif ~key > found.keys[0]:
        _replace_first(found, ~key)
    else:
        return False
    return True


cdef void _sort_heap(Heap heap) noexcept nogil:
    """Turns a heap of negated keys into a sorted array of plain ones."""
    cdef uint64_t key
    while heap.count:
        key = _pop(&heap)
        heap.keys[heap.count] = ~key


cdef void finish(Search* search) noexcept nogil:
    """Turns `search.found` into a sorted array of plain keys."""
    _make_heap(&search.found)  # nodes that swapped indices during the search may have disturbed it
    _sort_heap(search.found)


cdef void sort_keys(uint64_t* keys, size_t count) noexcept nogil:
    """Sorts keys, nearest first."""
    cdef Heap heap = Heap(keys, count, count)
    cdef size_t at
    for at in range(count):
        keys[at] = ~keys[at]
    _make_heap(&heap)
    _sort_heap(heap)


cdef void take_position(Heap* heap, uint32_t position, bint is_negated) noexcept nogil:
    """Removes the key of node `position`, if the heap has it."""
    cdef size_t at
    for at in range(heap.count):
        if position_in(~heap.keys[at] if is_negated else heap.keys[at]) == position:
            heap.count -= 1
            heap.keys[at] = heap.keys[heap.count]
            _make_heap(heap)
            return


# Searches


cdef inline void _fetch(const char* start, size_t size) noexcept nogil:
    """Prefetches memory into the processor's cache."""
    cdef size_t at = 0
    while at < size and at < LINES_AHEAD * LINE_BYTES:
        prefetch(start + at)
        at += LINE_BYTES


cdef uint32_t descend(const Graph* graph, const Point* point, uint32_t position, int layer, int end) noexcept nogil:
    """Walks greedily from a node through layers `layer` down to `end` + 1; returns the nearest node found."""
    cdef float nearest = distance_to(graph, point, position), distance
    cdef uint32_t count, at, start
    cdef uint32_t* links
    while layer > end:
        start = position
        links = links_in(graph, node_at(graph, start), layer, &count)
        for at in range(count):
            _fetch(slot_at(graph, links[at]), graph.slot_bytes)
        for at in range(count):
            distance = distance_to(graph, point, links[at])
            if distance < nearest:
                nearest, position = distance, links[at]
        if position == start:
            layer -= 1
    return position


cdef void make_seen_capacity(Search* search, uint32_t capacity) noexcept nogil:
    """Grows the `seen` bitmap to cover `capacity` nodes. The new bits are clear."""
    cdef size_t argv = (<size_t> capacity + 63) >> 6
    if argv > search.seen_capacity:
        search.seen = <uint64_t*> resized(search.seen, argv * sizeof(uint64_t))
        memset(search.seen + search.seen_capacity, 0, (argv - search.seen_capacity) * sizeof(uint64_t))
        search.seen_capacity = argv


cdef void _begin(const Graph* graph, Search* search) noexcept nogil:
    make_seen_capacity(search, graph.count)
    memset(search.seen, 0, search.seen_capacity * sizeof(uint64_t))
    search.ahead.count = search.found.count = search.copies.count = 0
    search.next = graph.count


cdef inline uint32_t _see(uint64_t* seen, uint32_t position) noexcept nogil:
    """Marks a node; 1 if it was not seen before."""
    cdef uint64_t word = seen[position >> 6]
    seen[position >> 6] = word | <uint64_t> 1 << (position & 63)
    return ~word >> (position & 63) & 1


cdef inline uint32_t _unseen(const Graph* graph, Search* search, uint32_t position, int layer, uint32_t* chosen) noexcept nogil:
    """Collects a node's unseen neighbours in `chosen` and prefetches their vectors; returns how many."""
    cdef uint32_t count, at, found = 0
    cdef uint32_t* links = links_in(graph, node_at(graph, position), layer, &count)
    cdef uint64_t* seen = search.seen
    for at in range(count):  # without a branch, which the processor could not predict
        chosen[found] = links[at]
        found += _see(seen, links[at])
    for at in range(found):
        _fetch(slot_at(graph, chosen[at]), graph.slot_bytes)
    return found


cdef inline void _consider(
    const Graph* graph, Search* search, const Point* point, const uint32_t* positions, uint32_t size, size_t count,
    const Condition* condition, const uint64_t* origin
) noexcept nogil:
    """Keeps the nodes that are among the `count` nearest so far.

    `origin` is the key of the node that links to them, and their links will be followed too. It is NULL in a scan.
    """
    cdef float[MEASURED_MAX] distances
    cdef uint64_t[MEASURED_MAX] keys
    cdef Heap* found = &search.found
    cdef uint64_t key, farthest = ~found.keys[0] if found.count == count else <uint64_t> -1
    cdef uint32_t at, near = 0
    cdef const Node* node
    distances_to(graph, point, positions, size, distances)
    for at in range(size):
        keys[near] = key = key_of(distances[at], positions[at])
        near += key <= farthest
    for at in range(near):
        key = keys[at]
        if found.count == count and key > ~found.keys[0]:
            continue
        node = node_at(graph, position_in(key))
        if origin != NULL:
            if key >> 32 == origin[0] >> 32 and graph.chains_copies and are_copies(graph, position_in(key), position_in(origin[0])):
                _push(&search.copies, key)
                continue
            _push(&search.ahead, key)
            if search.ahead.keys[0] == key:
                _fetch(<const char*> node, graph.node_bytes)
        if condition == NULL or condition.accepts(condition.what, node):
            keep(found, key, count)


cdef void begin_layer(
    const Graph* graph, Search* search, const Point* point, uint32_t start, const Condition* condition
) noexcept nogil:
    """Starts a search at the node `start`; `follow` and `finish` do the rest."""
    cdef uint64_t key = key_of(distance_to(graph, point, start), start)
    _begin(graph, search)
    search.effort = condition.effort if condition != NULL else <size_t> -1
    _see(search.seen, start)
    _push(&search.ahead, key)
    if condition == NULL or condition.accepts(condition.what, node_at(graph, start)):
        _push(&search.found, ~key)


cdef bint follow(
    const Graph* graph, Search* search, const Point* point, int layer, size_t count, const Condition* condition
) noexcept nogil:
    """Follows the links of one node; False when the search has ended."""
    cdef uint32_t[2 * LINKS_MAX] chosen
    cdef uint32_t size, at = 0
    cdef uint64_t key
    cdef Heap* found = &search.found
    if not search.ahead.count or not search.effort or peek_int(&search.is_stopped):
        return False
    search.effort -= 1
    key = _pop(&search.ahead)
    if found.count == count and key > ~found.keys[0]:
        return False
    size = _unseen(graph, search, position_in(key), layer, chosen)
    if search.ahead.count:  # prefetch the next node, unless one of these neighbours turns out nearer
        _fetch(<const char*> node_at(graph, position_in(search.ahead.keys[0])), graph.node_bytes)
    while at < size:
        _consider(graph, search, point, chosen + at, min(size - at, <uint32_t> MEASURED_MAX), count, condition, &key)
        at += MEASURED_MAX
    return True


cdef void search_layer(
    const Graph* graph, Search* search, const Point* point, uint32_t start, int layer, size_t count,
    const Condition* condition
) noexcept nogil:
    """Finds approximately the `count` nearest nodes in a layer, starting at the node `start`.

    Only members that meet `condition` count (NULL: all). Leaves their keys, sorted, in `search.found`.
    """
    begin_layer(graph, search, point, start, condition)
    while follow(graph, search, point, layer, count, condition):
        pass
    finish(search)


cdef void follow_copies(
    const Graph* graph, Search* search, const Point* point, size_t count, size_t wanted, const Condition* condition
) noexcept nogil:
    """Like `follow` in the lowest layer until the search ends, and then also from the copies that it has put off.

    Taken earlier, they would fill the results, and end the search before it has come near the point.
    Copies that cannot be among the `wanted` nearest are left out.
    """
    cdef Heap* found = &search.found
    cdef uint64_t key, checked = 0
    cdef size_t at, nearer
    while True:
        while follow(graph, search, point, 0, count, condition):
            pass
        if not search.copies.count:
            return
        key = _pop(&search.copies)
        if found.count == count and key >> 32 >= ~found.keys[0] >> 32:
            return
        if key >> 32 > checked:
            checked, nearer = key >> 32, 0
            for at in range(found.count):
                nearer += ~found.keys[at] >> 32 < checked
            if nearer >= wanted:
                return
        _push(&search.ahead, key)
        if condition == NULL or condition.accepts(condition.what, node_at(graph, position_in(key))):
            keep(found, key, count)


cdef void begin_scan(const Graph* graph, Search* search) noexcept nogil:
    """Starts a linear scan of all nodes; `scan` and `finish` do the rest."""
    _begin(graph, search)


cdef bint scan(const Graph* graph, Search* search, const Point* point, size_t count, const Condition* condition) noexcept nogil:
    """Scans a batch of nodes; False when done. Goes backwards, because removals move the last node down."""
    cdef uint32_t[MEASURED_MAX] chosen
    cdef uint32_t size = 0, _
    search.next = min(search.next, graph.count)
    for _ in range(min(search.next, <uint32_t> MEASURED_MAX)):
        search.next -= 1
        chosen[size] = search.next
        size += _see(search.seen, search.next)
    if size:
        _consider(graph, search, point, chosen, size, count, condition, NULL)
    return search.next != 0 and not peek_int(&search.is_stopped)


cdef void _shrink(Heap* heap) noexcept nogil:
    if heap.capacity > KEPT_CAPACITY:
        free(heap.keys)
        heap.keys, heap.capacity = NULL, 0


cdef void close_search(Search* search) noexcept nogil:
    """Frees the buffers of a large search. Small ones are kept for the next search."""
    if search.seen_capacity > KEPT_CAPACITY:
        free(search.seen)
        search.seen, search.seen_capacity = NULL, 0
    _shrink(&search.ahead)
    _shrink(&search.found)
    _shrink(&search.copies)


cdef void forget_search(Search* search) noexcept nogil:
    """Frees all buffers of a search."""
    free(search.seen)
    free(search.ahead.keys)
    free(search.found.keys)
    free(search.copies.keys)
    memset(search, 0, sizeof(Search))
