# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Searches that run in threads while their graph changes.

Only commands change graphs, and only a thread that runs alone starts and ends these searches. A change waits
until every search is between two steps. That takes microseconds, so searching a million vectors delays no
other client. The change then updates each search's state for nodes that moved or were removed. So a search
finds members that existed from its start to its end. It may or may not find those added or removed meanwhile.

Searches hold a read lock and check between steps whether a writer is waiting (`is_wanted`). If so, they
release the lock and let the writer take it before they acquire it again.
"""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.vectors.search cimport Heap, make_seen_capacity, position_in, take_position


cdef extern from "<pthread.h>" nogil:
    ctypedef struct pthread_rwlock_t:
        pass
    ctypedef struct pthread_mutex_t:
        pass
    int pthread_rwlock_init(pthread_rwlock_t* lock, const void* attributes)
    int pthread_rwlock_rdlock(pthread_rwlock_t* lock)
    int pthread_rwlock_wrlock(pthread_rwlock_t* lock)
    int pthread_rwlock_unlock(pthread_rwlock_t* lock)
    int pthread_mutex_init(pthread_mutex_t* lock, const void* attributes)
    int pthread_mutex_lock(pthread_mutex_t* lock)
    int pthread_mutex_unlock(pthread_mutex_t* lock)


cdef extern from *:
    """
    static int shoal_wants;
    #define shoal_want(is_so) __atomic_store_n(&shoal_wants, is_so, __ATOMIC_RELEASE)
    #define shoal_is_wanted() __atomic_load_n(&shoal_wants, __ATOMIC_ACQUIRE)
    """
    void want "shoal_want"(int is_so) nogil
    bint is_wanted "shoal_is_wanted"() nogil


cdef pthread_rwlock_t _graphs
cdef pthread_mutex_t _turn  # its holder is the next to get `_graphs`
pthread_rwlock_init(&_graphs, NULL)
pthread_mutex_init(&_turn, NULL)


# For search threads


cdef void enter_graph() noexcept nogil:
    pthread_mutex_lock(&_turn)
    pthread_mutex_unlock(&_turn)
    pthread_rwlock_rdlock(&_graphs)


cdef void leave_graph() noexcept nogil:
    pthread_rwlock_unlock(&_graphs)


cdef void yield_to_writer() noexcept nogil:
    """Yields the lock to a waiting writer. Call this between two steps."""
    if is_wanted():
        leave_graph()
        enter_graph()


# For commands


cdef void begin_shared(Graph* graph, Search* search) noexcept nogil:
    """Registers a search with its graph, before the search runs in a thread."""
    search.other = <Search*> graph.searches
    graph.searches = search


cdef void end_shared(Graph* graph, Search* search) noexcept nogil:
    """Unregisters a search, after it has finished and its result was read."""
    cdef Search* before = <Search*> graph.searches
    if before == search:
        graph.searches = search.other
        return
    while before.other != search:
        before = before.other
    before.other = search.other


cdef bint hold_searches(const Graph* graph) noexcept nogil:
    """Pauses the graph's searches for a change. Returns whether there are any; if so, call `resume_searches`."""
    if graph.searches == NULL:
        return False
    pthread_mutex_lock(&_turn)
    want(1)
    pthread_rwlock_wrlock(&_graphs)
    want(0)
    pthread_mutex_unlock(&_turn)
    return True


cdef void resume_searches(const Graph* graph) noexcept nogil:
    cdef Search* search = <Search*> graph.searches
    while search != NULL:
        make_seen_capacity(search, graph.count)
        search = search.other
    pthread_rwlock_unlock(&_graphs)


cdef inline bint _is_seen(const Search* search, uint32_t position) noexcept nogil:
    return search.seen[position >> 6] >> (position & 63) & 1


cdef void _rename(Heap* heap, uint32_t one, uint32_t other, bint is_negated) noexcept nogil:
    """Swaps two node indices in a heap. This may reorder nodes at equal distance, which is harmless."""
    cdef uint32_t flip = <uint32_t> -1 if is_negated else 0, position
    cdef size_t at
    for at in range(heap.count):
        position = position_in(heap.keys[at]) ^ flip
        if position == one or position == other:
            heap.keys[at] ^= one ^ other


cdef void node_moved(const Graph* graph, uint32_t position, uint32_t to) noexcept nogil:
    """Updates the searches after two nodes have swapped indices."""
    cdef Search* search = <Search*> graph.searches
    cdef bint one, other
    while search != NULL:
        make_seen_capacity(search, max(position, to) + 1)
        one, other = _is_seen(search, position), _is_seen(search, to)
        if one or other:
            _rename(&search.ahead, position, to, False)
            _rename(&search.found, position, to, True)
        if one != other:
            search.seen[position >> 6] ^= <uint64_t> 1 << (position & 63)
            search.seen[to >> 6] ^= <uint64_t> 1 << (to & 63)
        if not one or not other:  # a scan must not skip a node that it has not seen yet
            search.next = max(search.next, (max(position, to) if not one and not other else position if one else to) + 1)
        search = search.other


cdef void remove_last_node(const Graph* graph) noexcept nogil:
    """Removes the last node from all searches. Call this before removing it from the graph."""
    cdef Search* search = <Search*> graph.searches
    cdef uint32_t position = graph.count - 1
    while search != NULL:
        make_seen_capacity(search, graph.count)
        if _is_seen(search, position):
            search.seen[position >> 6] ^= <uint64_t> 1 << (position & 63)
            take_position(&search.ahead, position, False)
            take_position(&search.found, position, True)
        search = search.other
