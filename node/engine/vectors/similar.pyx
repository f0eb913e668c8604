# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""VSIM: finds the members of a vector set that are most similar to a query vector.

A small set is scanned linearly, which is exact and no slower than the graph, unless FILTER-EF says that fewer
members are enough. A filter is evaluated only for members that are near enough to be in the result.

Most searches take less time than handing them to a thread. A search that may take long runs in a thread
(shared.pyx) while its client is blocked: `vsim` leaves a `Task`, and node/dispatch/vsim_jobs.py takes it as a
`LongSearch` and assigns it a thread.

Source: Redis 8's page of the command, and its replies.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, int64_t, uint32_t
from libc.string cimport memmove, memset, strlen

from node.base.atomics cimport poke_int
from node.base.parallel cimport THREADS_MAX, add_count, is_parallel, thread_number
from node.engine.command cimport engine_handler
from node.engine.core.doubles cimport parse_double
from node.engine.core.memory cimport allocate
from node.engine.core.numbers cimport parse_integer
from node.engine.core.records cimport big_value, key_bytes, key_of
from node.engine.core.values cimport Value, release, shared
from node.engine.request cimport FAILED, MISSING, Key, Request
from node.engine.vectors.common cimport Given, close_given, fits, make_point, read_given, read_vector_set
from node.engine.vectors.filter cimport Filter, close_filter, is_met, read_filter
from node.engine.vectors.nodes cimport Graph, Node, Point, attributes_of, node_at, restore
from node.engine.vectors.search cimport (
    Condition, Search, begin_layer, begin_scan, close_search, descend, distance_in, finish, follow, forget_search, position_in,
    scan,
)
from node.engine.vectors.shared cimport begin_shared, end_shared, enter_graph, leave_graph, yield_to_writer
from node.engine.vectors.threads cimport Threads, Work
from node.engine.vectors.value cimport VectorSet, find_member, position_of_member, vector_set

from node.registry.keyspec import key as key_at
from node.registry.spec import ACCESS, READONLY, RO, Flag, compiled


cdef enum:
    USUAL_COUNT = 10
    USUAL_EFFORT = 100
    EFFORT_MAX = 1000000
    FILTERED_SHARE = 100  # default FILTER-EF: members examined per requested result
    SCANNED_SHARE = 8  # a set is scanned linearly if its size is at most this many times the search effort
    NODE_BYTES = 256  # the cost of reaching a vector, in equivalent bytes compared
    FILTER_BYTES = 512  # the cost of evaluating the filter for a member, in the same unit
    AT_ONCE_BYTES = 1 << 21  # the highest cost for a search without a thread: about half a millisecond


cdef struct Question:
    bint has_scores, has_attributes, is_exact, has_filter, stays  # `stays`: NOTHREAD
    int64_t count, effort, filter_effort  # 0: the default
    double farthest
    Filter filter


cdef Search[THREADS_MAX] _searches
cdef const char* WRONG_FILTER = b"ERR syntax error in FILTER expression near: "


# Options


cdef bint _read_options(Request request, int arg, Question* question) noexcept nogil:
    """Parses VSIM's options from `arg` on; False if the request is refused."""
    question.count, question.farthest = USUAL_COUNT, 2
    while arg < request.argc:
        if request.arg_is(arg, b"withscores"):
            question.has_scores = True
        elif request.arg_is(arg, b"withattribs"):
            question.has_attributes = True
        elif request.arg_is(arg, b"truth"):
            question.is_exact = True
        elif request.arg_is(arg, b"nothread"):
            question.stays = True
        else:
            arg += 1
            if arg == request.argc or not _read_value(request, arg, question):
                request.reply_error(b"ERR syntax error in VSIM command")
                return False
        arg += 1
    return True


cdef bint _read_value(Request request, int arg, Question* question) noexcept nogil:
    """Parses argument `arg` as the preceding option's value; False for an unknown option or a bad value."""
    if request.arg_is(arg - 1, b"count"):
        return _read_positive(request, arg, INT64_MAX, &question.count, b"ERR invalid COUNT")
    if request.arg_is(arg - 1, b"ef"):
        return _read_positive(request, arg, EFFORT_MAX, &question.effort, b"ERR invalid EF")
    if request.arg_is(arg - 1, b"filter-ef"):
        return _read_positive(request, arg, INT64_MAX, &question.filter_effort, b"ERR invalid FILTER-EF")
    if request.arg_is(arg - 1, b"filter"):
        return _read_filter(request, arg, question)
    if not request.arg_is(arg - 1, b"epsilon"):
        return False
    if not parse_double(request.argv[arg], request.sizes[arg], &question.farthest) or question.farthest <= 0:
        request.reply_error(b"ERR invalid EPSILON")
    return not request.error.size


cdef bint _read_positive(Request request, int arg, int64_t most, int64_t* number, const char* why) noexcept nogil:
    if parse_integer(request.argv[arg], request.sizes[arg], number) and 0 < number[0] <= most:
        return True
    request.reply_error(why)
    return False


cdef bint _read_filter(Request request, int arg, Question* question) noexcept nogil:
    cdef size_t error
    cdef char* near
    close_filter(&question.filter)
    memset(&question.filter, 0, sizeof(Filter))
    question.has_filter = True
    if read_filter(&question.filter, request.argv[arg], request.sizes[arg], &error):
        return True
    request.reply_error_with_arg(WRONG_FILTER, arg, b"")
    near = request.error.start + strlen(WRONG_FILTER)
    memmove(near, near + error, request.error.start + request.error.size - near - error)
    request.error.size -= error
    return False


cdef bint _accepts(void* what, const Node* node) noexcept nogil:
    cdef size_t size
    cdef const char* attributes = attributes_of(node, &size)
    return size and is_met(<const Filter*> what, attributes, size)


# Search and reply


cdef struct Plan:  # how a query is executed
    bint is_scan
    size_t count  # of members to search for
    Condition condition
    const Condition* asked  # points to `condition`; NULL without a filter


cdef void _make_plan(const Graph* graph, Question* question, Plan* plan) noexcept nogil:
    """Plans a query. The plan points into `question`, which must not move afterwards."""
    cdef int64_t effort = min(max(question.effort if question.effort else USUAL_EFFORT, question.count), <int64_t> graph.count)
    plan.asked = NULL
    if question.has_filter:
        plan.condition.accepts, plan.condition.what = _accepts, &question.filter
        plan.condition.effort = question.filter_effort
        if not plan.condition.effort:
            plan.condition.effort = min(question.count, INT64_MAX // FILTERED_SHARE) * FILTERED_SHARE
        plan.asked = &plan.condition
    plan.is_scan = question.is_exact or (
        graph.count <= SCANNED_SHARE * effort
        and (plan.asked == NULL or not question.filter_effort or question.filter_effort >= <int64_t> graph.count)
    )
    plan.count = min(question.count, <int64_t> graph.count) if plan.is_scan else effort


cdef size_t _heap_bytes(const Graph* graph, const Question* question) noexcept nogil:
    """The candidates and the results are in two heaps, which grow by doubling."""
    return 4 * sizeof(int64_t) * min(max(question.count, question.effort, question.filter_effort), <int64_t> graph.count)


cdef bint _is_long(const Graph* graph, const Plan* plan) noexcept nogil:
    """Whether the search would delay other clients too long, judged by the most vectors it may compare."""
    cdef size_t nodes = graph.count, each = graph.vector_bytes + NODE_BYTES, size = 0
    if plan.asked != NULL and nodes:
        attributes_of(node_at(graph, 0), &size)  # as a sample for all members
        each += FILTER_BYTES + size
    if not plan.is_scan:
        nodes = min(nodes, min(plan.condition.effort if plan.asked != NULL else plan.count, nodes) * graph.links_max)
    return nodes * each > AT_ONCE_BYTES


cdef void _run_search(const Graph* graph, Search* search, const Point* point, const Plan* plan, bint is_shared) noexcept nogil:
    """Finds the nearest members. The caller must then call `finish`. `is_shared`: see shared.pyx."""
    cdef uint32_t start
    if plan.is_scan:
        begin_scan(graph, search)
        while scan(graph, search, point, plan.count, plan.asked):
            if is_shared:
                yield_to_writer()
    else:
        start = descend(graph, point, 0, graph.top, 0)
        begin_layer(graph, search, point, start, plan.asked)
        while follow(graph, search, point, 0, plan.count, plan.asked):
            if is_shared:
                yield_to_writer()


cdef int _reply_found(Request request, const Graph* graph, const Search* search, const Question* question) noexcept nogil:
    cdef size_t at, size, replied = 0, start = request.out_bytes
    cdef bint is_map = request.version == 3 and (question.has_scores or question.has_attributes)
    cdef float distance
    cdef const Node* node
    cdef const char* attributes
    for at in range(min(search.found.count, <size_t> question.count)):
        distance = distance_in(search.found.keys[at])
        if distance / 2 > question.farthest:
            break
        node = node_at(graph, position_in(search.found.keys[at]))
        request.reply_bulk(key_of(node.record), key_bytes(node.record))
        if is_map and question.has_scores and question.has_attributes:
            request.reply_length(c"*", 2)
        if question.has_scores:
            request.reply_double(1 - <double> distance / 2)
        if question.has_attributes:
            attributes = attributes_of(node, &size)
            if size:
                request.reply_bulk(attributes, size)
            else:
                request.reply_null()
        replied += 1
    if is_map:
        request.put_head(start, c"%", replied)
    else:
        request.put_head(start, c"*", replied * (1 + question.has_scores + question.has_attributes))
    return 0


cdef int _read_vector(Request request, const VectorSet* set, Given* given, Point* point) noexcept nogil:
    """Parses the query vector; returns the index of the next argument, or 0 if the request is refused."""
    cdef const char* member
    cdef int arg
    given.vector = NULL
    if request.arg_is(2, b"ele"):
        member = find_member(set, request.argv[3], request.sizes[3])
        if member == NULL:
            return request.reply_error(b"ERR element not found in set")
        given.dimensions = set.graph.dimensions
        given.vector = <float*> allocate(given.dimensions * sizeof(float))
        # Quantisation has changed the stored vector's length, so it must be restored and normalised again.
        restore(&set.graph, position_of_member(member), given.vector)
        arg = 4
    else:
        arg = read_given(request, 2, given, False)
        if not arg or not fits(request, set, given, True):
            return 0
    make_point(set, given, point)
    return arg


cdef int vsim(Request request) noexcept nogil:
    cdef Key key
    cdef Question question
    cdef Given given
    cdef Point point
    cdef Plan plan
    cdef Graph* graph
    cdef Search* search = &_searches[thread_number()]
    cdef int arg, found = read_vector_set(request, &key, 1)
    if found == MISSING:
        return request.reply(b"*0\r\n", 4)
    if found == FAILED:
        return 0
    memset(&question, 0, sizeof(Question))
    graph = &vector_set(key.record).graph
    arg = _read_vector(request, vector_set(key.record), &given, &point)
    if arg and _read_options(request, arg, &question) and request.has_memory(_heap_bytes(graph, &question)):
        _make_plan(graph, &question, &plan)
        if not question.stays and not (request.in_unit and is_parallel) and _is_long(graph, &plan):
            request.waits = True
            if request.can_wait:
                _begin_long(&key, &question, &given, &point)
                return 0
            add_count(&request.db.hits, -1)  # the command will run again and count the hit then
        else:
            _run_search(graph, search, &point, &plan, False)
            finish(search)
            _reply_found(request, graph, search, &question)
            close_search(search)
    close_filter(&question.filter)
    close_given(&given)
    return 0


# Long searches


cdef struct Task:  # all that a search needs
    Work work
    Value* value  # a reference, which keeps the set alive if its key is deleted
    Graph* graph
    Question question
    Given given
    Point point
    Plan plan
    Search search


cdef Task _begun  # left by the last request, for `begun_search`


cdef void _run(Work* work) noexcept nogil:
    cdef Task* task = <Task*> work
    enter_graph()
    if task.graph.count:
        _run_search(task.graph, &task.search, &task.point, &task.plan, True)
    leave_graph()


cdef class _Answer(Request):
    """Builds a task's reply in a handler, so that its size is checked."""

    cdef Task* task


cdef int _answer(Request request) noexcept nogil:
    cdef Task* task = (<_Answer> request).task
    _reply_found(request, task.graph, &task.search, &task.question)
    return 0


cdef class LongSearch:
    """A search that can run in any thread. All methods but `run` and `stop` are for a thread that runs alone."""

    cdef list _args  # the request's arguments, which the filter points into
    cdef Task _task

    def run(self):
        """Runs the search in the calling thread."""
        with nogil:
            _run(&self._task.work)

    def run_in(self, Threads threads not None):
        """Queues the search in `threads`, which report when it is done."""
        threads.put(&self._task.work, self)

    def stop(self):
        """Cancels the search; it ends soon after."""
        poke_int(&self._task.search.is_stopped, True)

    def reply(self, int version):
        """The reply for the client. Call this after the search has run."""
        cdef _Answer request = _Answer()
        request.version, request.task = version, &self._task
        finish(&self._task.search)
        request.run(_answer)
        if request.error.size:
            return b"-%b\r\n" % request.error.start[:request.error.size]
        return PyBytes_FromStringAndSize(request.out, request.out_bytes)

    def close(self):
        """Must be called once, while the search is not running. Frees the set if it has no other owner."""
        end_shared(self._task.graph, &self._task.search)
        forget_search(&self._task.search)
        close_filter(&self._task.question.filter)
        close_given(&self._task.given)
        release(self._task.value)


cdef void _begin_long(const Key* key, const Question* question, const Given* given, const Point* point) noexcept nogil:
    """Leaves a task, which takes ownership of the parsed arguments."""
    _begun.work.run = _run
    _begun.value, _begun.graph = shared(big_value(key.record)), &vector_set(key.record).graph
    _begun.question, _begun.given, _begun.point = question[0], given[0], point[0]


def begun_search(list argv not None):
    """The search of the VSIM that has just blocked its client. `argv` are that command's arguments."""
    cdef LongSearch search = LongSearch()
    cdef Task* task = &search._task
    assert _begun.value != NULL, "no search was begun"
    search._task, search._args = _begun, argv
    _begun.value = NULL
    _make_plan(task.graph, &task.question, &task.plan)
    begin_shared(task.graph, &task.search)
    return search


compiled(
    engine_handler(vsim), b"VSIM", "Returns the members of a vector set that are most similar to a vector or to another member.",
    arity=-4, since="8.0.0", flags=READONLY | Flag.MODULE, keys=[key_at(1, RO | ACCESS)], group="module", categories=[],
    complexity="O(log N), N: members", waits=True,
)
