# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Adding nodes to a graph and removing them.

Links are bidirectional, so a removed node knows which nodes link to it. A new node is linked to neighbours in
different directions: a candidate is skipped if it is nearer to an already chosen node than to the new one. A
node with too many links selects among them again in the same way, but keeps links to nodes that have few.

With `chains_copies`, only the first of equal vectors gets such links. Its *copies* form a chain that starts at it,
in the lowest layer. Otherwise they would use up each other's links, and a search could not leave them.

A node's level is derived from the number of nodes added before it, and nothing is random. So the same
commands build the same graph on a primary, on its replicas, and when replayed from a file.

Source: Malkov and Yashunin, Efficient and robust approximate nearest neighbor search using Hierarchical Navigable Small
World graphs, algorithms 1 and 4.
"""

from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from node.engine.core.memory cimport allocate, free
from node.engine.core.random cimport next_random
from node.engine.core.records cimport value_of
from node.engine.vectors.nodes cimport (
    LEVEL_MAX, LINKS_MAX, Node, Watcher, are_copies, distance_to, free_last, links_in, new_node, node_at, own_slot,
    point_at, vector_at,
)
from node.engine.vectors.search cimport descend, key_of, position_in, search_layer, sort_keys
from node.engine.vectors.shared cimport remove_last_node, node_moved

cdef uint32_t NO_NODE = <uint32_t> -1

cdef enum:
    COPY_EFFORT = 32  # of the search for an equal vector, before a node gets a level above 0
    SMALL_SHARE = 4  # thinning leaves a neighbour at least `links_max` / SMALL_SHARE links

    # Bounds on the work for nodes with thousands of links; typical nodes have 32
    COMPARED = 64  # maximum other nodes that a node is compared with
    THINNED = 32  # maximum full neighbours thinned out to link a new node


cdef inline void _will_change(const Graph* graph, uint32_t position, bint leaves) noexcept nogil:
    """Calls the graph's watchers. Every change to an existing node begins with this."""
    cdef const Watcher* watcher = graph.watchers
    while watcher != NULL:
        watcher.before_change(watcher.owner, position, leaves)
        watcher = watcher.next


# Links


cdef inline uint32_t _capacity(const Graph* graph, int layer) noexcept nogil:
    """How many links a node can have in a layer."""
    return graph.links_max if layer else 2 * graph.links_max


cdef inline uint32_t _degree(const Graph* graph, uint32_t position, int layer) noexcept nogil:
    cdef uint32_t count
    links_in(graph, node_at(graph, position), layer, &count)
    return count


cdef inline void _set_degree(const Graph* graph, uint32_t position, int layer, uint32_t count) noexcept nogil:
    cdef Node* node = node_at(graph, position)
    if layer:
        node.upper[(layer - 1) * (graph.links_max + 1)] = count
    else:
        node.count = <uint16_t> count


cdef inline void _point(const Graph* graph, uint32_t position, int layer, uint32_t to) noexcept nogil:
    """Adds a link in one direction."""
    cdef uint32_t count
    cdef uint32_t* links = links_in(graph, node_at(graph, position), layer, &count)
    _will_change(graph, position, False)
    links[count] = to
    _set_degree(graph, position, layer, count + 1)


cdef inline void _link(const Graph* graph, uint32_t one, uint32_t other, int layer) noexcept nogil:
    """Links two nodes in both directions. Both must have a free link slot."""
    _point(graph, one, layer, other)
    _point(graph, other, layer, one)


cdef void _forget(const Graph* graph, uint32_t position, int layer, uint32_t gone) noexcept nogil:
    """Removes a node's links to `gone`. An unusual file may have created duplicates."""
    cdef uint32_t count, at, kept = 0
    cdef uint32_t* links = links_in(graph, node_at(graph, position), layer, &count)
    _will_change(graph, position, False)
    for at in range(count):
        links[kept] = links[at]
        kept += links[at] != gone
    _set_degree(graph, position, layer, kept)


cdef inline void _unlink(const Graph* graph, uint32_t one, uint32_t other, int layer) noexcept nogil:
    _forget(graph, one, layer, other)
    _forget(graph, other, layer, one)


cdef bint _is_linked(const Graph* graph, uint32_t one, uint32_t other, int layer) noexcept nogil:
    cdef uint32_t count, at
    cdef uint32_t* links = links_in(graph, node_at(graph, one), layer, &count)
    for at in range(count):
        if links[at] == other:
            return True
    return False


# Choosing links


cdef uint32_t _choose(const Graph* graph, uint64_t* keys, size_t count, uint32_t wanted, uint64_t* rest) noexcept nogil:
    """Moves up to `wanted` candidates in different directions to the front of `keys`; returns how many.

    `keys` must be sorted. The others follow the chosen ones, still sorted. `rest` is scratch space for
    `count` keys.
    """
    cdef uint32_t chosen = 0, left = 0, other
    cdef Point point
    cdef size_t position
    for position in range(count):
        if chosen < wanted:
            point = point_at(graph, position_in(keys[position]))
            for other in range(min(chosen, <uint32_t> COMPARED)):
                if key_of(distance_to(graph, &point, position_in(keys[other])), 0) < keys[position] >> 32 << 32:
                    break
            else:
                keys[chosen] = keys[position]
                chosen += 1
                continue
        rest[left] = keys[position]
        left += 1
    memcpy(keys + chosen, rest, left * sizeof(uint64_t))
    return chosen


cdef bint _thin_out(const Graph* graph, uint32_t position, int layer) noexcept nogil:
    """Removes links from a full node where both ends can do without them; False if it removed none."""
    cdef uint64_t[2 * LINKS_MAX] keys, rest
    cdef uint32_t count, at, chosen, fewest = graph.links_max // SMALL_SHARE
    cdef uint32_t* links = links_in(graph, node_at(graph, position), layer, &count)
    cdef Point point = point_at(graph, position)
    cdef bint is_thinner = False
    for at in range(count):
        keys[at] = key_of(distance_to(graph, &point, links[at]), links[at])
    sort_keys(keys, count)
    chosen = _choose(graph, keys, count, count - 1, rest)
    for at in range(count, chosen, -1):
        if _degree(graph, position_in(keys[at - 1]), layer) > fewest:
            _unlink(graph, position, position_in(keys[at - 1]), layer)
            is_thinner = True
    return is_thinner


cdef inline bint _has_capacity(const Graph* graph, uint32_t position, int layer) noexcept nogil:
    """Whether a node can take one more link. Thins out its links if necessary."""
    return _degree(graph, position, layer) < _capacity(graph, layer) or _thin_out(graph, position, layer)


cdef void _squeeze_in(const Graph* graph, uint32_t position, uint32_t into, int layer) noexcept nogil:
    """Inserts an unlinked node between the full node `into` and that node's farthest neighbour."""
    cdef uint32_t count, at, farthest = 0
    cdef uint32_t* links = links_in(graph, node_at(graph, into), layer, &count)
    cdef Point point = point_at(graph, into)
    cdef uint64_t key, greatest = 0
    for at in range(count):
        key = key_of(distance_to(graph, &point, links[at]), links[at])
        if key >= greatest:
            greatest = key
    farthest = position_in(greatest)
    _unlink(graph, into, farthest, layer)
    _link(graph, position, into, layer)
    _link(graph, position, farthest, layer)


cdef void _join(const Graph* graph, uint32_t position, int layer, uint64_t* keys, size_t count) noexcept nogil:
    """Links a new node to some of the candidates in `keys`, which must be sorted."""
    cdef uint64_t[8 * LINKS_MAX] rest
    cdef uint32_t at, near, thinned = 0
    count = min(count, <size_t> 8 * LINKS_MAX)
    _choose(graph, keys, count, graph.links_max, rest)
    for at in range(<uint32_t> min(count, <size_t> graph.links_max)):
        near = position_in(keys[at])
        if _degree(graph, near, layer) == _capacity(graph, layer):
            thinned += 1
            if thinned > THINNED or not _thin_out(graph, near, layer):
                continue
        _link(graph, position, near, layer)
    if not _degree(graph, position, layer):
        _squeeze_in(graph, position, position_in(keys[0]), layer)


# Copies


cdef uint32_t _equal_found(const Graph* graph, const Search* search, const Point* point) noexcept nogil:
    """The node with this very vector among the nearest of a search, or NO_NODE."""
    cdef size_t at
    for at in range(min(search.found.count, <size_t> COPY_EFFORT)):
        if memcmp(vector_at(graph, position_in(search.found.keys[at])), point.vector, graph.vector_bytes) == 0:
            return position_in(search.found.keys[at])
    return NO_NODE


cdef uint32_t _next_copy(const Graph* graph, uint32_t position) noexcept nogil:
    """A neighbour that is a copy in a chain, or NO_NODE."""
    cdef uint32_t count, at
    cdef uint32_t* links = links_in(graph, node_at(graph, position), 0, &count)
    for at in range(count):
        if _degree(graph, links[at], 0) <= 2 and are_copies(graph, position, links[at]):
            return links[at]
    return NO_NODE


cdef void _chain(const Graph* graph, uint32_t position, uint32_t original) noexcept nogil:
    """Links a new node as the first copy of another."""
    cdef uint32_t following = _next_copy(graph, original)
    if following != NO_NODE:
        _unlink(graph, original, following, 0)
        _link(graph, position, following, 0)
    if _has_capacity(graph, original, 0):
        _link(graph, position, original, 0)
    else:
        _squeeze_in(graph, position, original, 0)


cdef uint32_t _trade_with_copy(const Graph* graph, uint32_t position) noexcept nogil:
    """Swaps the records of a node and its next copy, if it has one. Returns where its record is then."""
    cdef uint32_t other = _next_copy(graph, position)
    if other == NO_NODE:
        return position
    _will_change(graph, other, True)
    node_at(graph, position).record, node_at(graph, other).record = node_at(graph, other).record, node_at(graph, position).record
    memcpy(value_of(node_at(graph, position).record), &position, sizeof(position))
    return other


# Nodes


cdef int _level_of(const Graph* graph) noexcept nogil:
    """The level for the next node to be added."""
    cdef uint64_t state = graph.last_id
    cdef uint64_t drawn = next_random(&state)
    cdef int level = 0
    while level < LEVEL_MAX and not drawn & ((<uint64_t> 1 << graph.level_bits) - 1):
        drawn = drawn >> graph.level_bits | <uint64_t> 1 << 63
        level += 1
    return level


cdef void move_node(const Graph* graph, uint32_t position, uint32_t to) noexcept nogil:
    """Swaps the node at `position` with the node at `to`, which must have no links."""
    cdef Node* node = node_at(graph, position)
    cdef uint32_t count, near_count, at, other
    cdef uint32_t* links
    cdef uint32_t* near_links
    cdef int layer
    if position == to:
        return
    _will_change(graph, position, True)
    _will_change(graph, to, True)
    for layer in range(node.level + 1):
        links = links_in(graph, node, layer, &count)
        for at in range(count):
            _will_change(graph, links[at], False)
            near_links = links_in(graph, node_at(graph, links[at]), layer, &near_count)
            for other in range(near_count):
                if near_links[other] == position:
                    near_links[other] = to
    _swap(<char*> node, <char*> node_at(graph, to), graph.node_bytes)
    _swap(own_slot(graph, position), own_slot(graph, to), graph.slot_bytes)
    memcpy(value_of(node_at(graph, to).record), &to, sizeof(to))
    memcpy(value_of(node_at(graph, position).record), &position, sizeof(position))
    if graph.searches != NULL:
        node_moved(graph, position, to)


cdef void _swap(char* one, char* other, size_t size) noexcept nogil:
    cdef char[256] held
    cdef size_t part
    while size:
        part = min(size, sizeof(held))
        memcpy(held, one, part)
        memcpy(one, other, part)
        memcpy(other, held, part)
        one += part
        other += part
        size -= part


cdef uint32_t add_node(
    Graph* graph, Search* search, const Point* point, float length, char* record, size_t effort
) noexcept nogil:
    """Adds a member's vector, searching for `effort` neighbours. Returns its index, also set in `record`."""
    cdef int level = _level_of(graph), layer = graph.top
    cdef uint32_t position, original, start = 0
    if level and graph.chains_copies and graph.count:
        search_layer(graph, search, point, descend(graph, point, 0, layer, 0), 0, COPY_EFFORT, NULL)
        level *= _equal_found(graph, search, point) == NO_NODE
    position = new_node(graph, point, length, record, level)
    graph.last_id += 1
    if position and level > graph.top:  # searches start at node 0
        move_node(graph, 0, position)
        start, position = position, 0
    memcpy(value_of(record), &position, sizeof(position))
    if graph.count > 1:
        start = descend(graph, point, start, layer, min(level, layer))
        for layer in range(min(level, layer), -1, -1):
            search_layer(graph, search, point, start, layer, effort, NULL)
            start = position_in(search.found.keys[0])
            if graph.chains_copies and not level and (original := _equal_found(graph, search, point)) != NO_NODE:
                _chain(graph, position, original)
            else:
                _join(graph, position, layer, search.found.keys, search.found.count)
    graph.top = max(graph.top, level)
    return position


# Removing nodes


cdef uint32_t _root(uint32_t* above, uint32_t at) noexcept nogil:
    while above[at] != at:
        above[at] = above[above[at]]
        at = above[at]
    return at


cdef void _mend(const Graph* graph, const uint32_t* near, uint32_t count, int layer) noexcept nogil:
    """Links the former neighbours of a removed node with each other, nearest pairs first.

    Each gets one new link, or more where that is needed to connect them. If there are very many, each is
    compared only with the ones that follow it closely in `near` (see COMPARED).
    """
    cdef uint32_t[2 * LINKS_MAX] above  # a union-find forest of the connected nodes
    cdef char[2 * LINKS_MAX] is_mended
    cdef uint64_t* pairs = <uint64_t*> allocate(max(count, 1) * min(count, <uint32_t> COMPARED) * sizeof(uint64_t))
    cdef size_t pair_count = 0, at
    cdef uint32_t one, other, root, other_root
    cdef Point point
    memset(is_mended, 0, count)
    for one in range(count):
        above[one] = one
        point = point_at(graph, near[one])
        for other in range(one + 1, min(count, one + COMPARED)):
            pairs[pair_count] = key_of(distance_to(graph, &point, near[other]), one << 16 | other)
            pair_count += 1
    sort_keys(pairs, pair_count)
    for at in range(pair_count):
        one, other = position_in(pairs[at]) >> 16, position_in(pairs[at]) & 0xFFFF
        root, other_root = _root(above, one), _root(above, other)
        if root == other_root and is_mended[one] and is_mended[other]:
            continue
        if not _is_linked(graph, near[one], near[other], layer):
            if not _has_capacity(graph, near[one], layer) or not _has_capacity(graph, near[other], layer):
                continue
            _link(graph, near[one], near[other], layer)
            is_mended[one] = is_mended[other] = True
        above[root] = other_root
    free(pairs)


cdef uint32_t _first_after(Graph* graph) noexcept nogil:
    """The new entry point for when node 0 is removed: its neighbour with the highest level."""
    cdef uint32_t count = 0, at, best = graph.count - 1
    cdef uint32_t* links
    cdef Node* node = node_at(graph, 0)
    cdef int layer = node.level
    while layer >= 0:
        links = links_in(graph, node, layer, &count)
        if count:
            best = links[0]
            for at in range(1, count):
                if node_at(graph, links[at]).level > node_at(graph, best).level:
                    best = links[at]
            break
        layer -= 1
    return best


cdef void remove_node(Graph* graph, uint32_t position) noexcept nogil:
    """Removes a node. The caller frees its record."""
    cdef uint32_t[2 * LINKS_MAX] near
    _will_change(graph, position, True)
    if graph.chains_copies:
        position = _trade_with_copy(graph, position)
    cdef Node* node = node_at(graph, position)
    cdef uint32_t count, at, first = _first_after(graph) if position == 0 and graph.count > 1 else 0
    cdef int layer
    for layer in range(node.level + 1):
        links = links_in(graph, node, layer, &count)
        memcpy(near, links, count * sizeof(uint32_t))
        for at in range(count):
            _forget(graph, near[at], layer, position)
        _set_degree(graph, position, layer, 0)
        _mend(graph, near, count, layer)
    if first:
        move_node(graph, first, 0)
        graph.top = node_at(graph, 0).level
        position = first
    if graph.count > 1:
        move_node(graph, graph.count - 1, position)
    if graph.searches != NULL:
        remove_last_node(graph)
    free_last(graph)
    if not graph.count:
        graph.top = 0


cdef void make_mutual(const Graph* graph, uint32_t position) noexcept nogil:
    """Removes a node's one-way links. Loading leaves these if a file has more links per node than fit."""
    cdef uint32_t count, at, kept
    cdef uint32_t* links
    cdef int layer
    for layer in range(node_at(graph, position).level + 1):
        links = links_in(graph, node_at(graph, position), layer, &count)
        kept = 0
        for at in range(count):
            links[kept] = links[at]
            kept += _is_linked(graph, links[at], position, layer)
        _set_degree(graph, position, layer, kept)
