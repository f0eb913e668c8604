"""What the JSON commands share: see common.pyx."""

from libc.stdint cimport int64_t

from node.engine.json.items cimport Item
from node.engine.json.parsing cimport Parser
from node.engine.json.paths cimport Path
from node.engine.json.piles cimport Pile
from node.engine.json.value cimport Route
from node.engine.json.writing cimport Writer
from node.engine.request cimport Key, Request

cdef enum:
    ROOT = 0  # in place of the argument with the path


cdef struct Match:
    Item item
    Route route
    bint changes  # whether the command is to change it


cdef struct Job:  # the state of one command
    Key key
    Path path
    int path_arg  # NONE: `path` is not open
    Pile matches, positions  # the routes of the matches point into `positions`
    size_t match_count
    int64_t steps_left
    Parser values  # from the arguments
    size_t value_start, value_end  # those that the current change uses
    Pile made  # a new value, on its way into the document
    Writer writer  # its `bytes_max` limits the whole reply; 0 for a primary's command, which has no limits
    bint is_last  # no later change needs the values, so they need not be copied
    int64_t first, second  # the command's numeric arguments
    size_t value_bytes  # the memory of the values that go into each array
    size_t needed_bytes  # for the changes


ctypedef int (*Work)(Request request, Job* job) noexcept nogil
ctypedef void (*Change)(Job* job, Item item, Route route) noexcept nogil


cdef inline Match* match_at(const Job* job, size_t nth) noexcept nogil:
    return <Match*> job.matches.start + nth


cdef inline int last_arg_or_root(Request request, int arg) noexcept nogil:
    return arg if arg < request.argc else <int> ROOT


cdef int run(Request request, Work work) noexcept nogil
cdef int find_document(Request request, Job* job, int arg, bint is_read) noexcept nogil
cdef bint read_path(Request request, Job* job, int arg) noexcept nogil
cdef bint read_argument(Request request, Job* job, int arg, const char* code) noexcept nogil
cdef bint read_integer(Request request, int arg, int64_t* number) noexcept nogil
cdef bint select(Request request, Job* job, int until, bint wants_all) noexcept nogil
cdef bint fits_depth(Request request, Job* job, int depth) noexcept nogil

cdef int in_document_order(const void* one, const void* other) noexcept nogil
cdef size_t order_changes(Job* job, bint covers) noexcept nogil
cdef void apply_changes(Job* job, Change change) noexcept nogil
cdef void add_values(Job* job) noexcept nogil
cdef void put_made(Job* job, Item old, Route route) noexcept nogil

cdef const char* kind_name(Item item) noexcept nogil
cdef int refuse(Request request, const Job* job, const char* wording, const char* found) noexcept nogil
cdef int refuse_missing_key(Request request) noexcept nogil
cdef int refuse_steps(Request request) noexcept nogil
cdef int refuse_long_reply(Request request) noexcept nogil
cdef int reply_written(Request request, Job* job) noexcept nogil
