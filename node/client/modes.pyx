# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a client has asked for with MULTI and CLIENT TRACKING. `node.dispatch` acts on it."""

from libc.string cimport memset

from node.engine.core.buffer cimport close
from node.engine.core.memory cimport give_block, take_block
from node.engine.core.spliced cimport close_spliced, run_at
from node.resp.request cimport parse_encoded


cdef Transaction* new_transaction() noexcept nogil:
    cdef Transaction* transaction = <Transaction*> take_block(sizeof(Transaction))
    memset(transaction, 0, sizeof(Transaction))
    transaction.all_flags, transaction.slot = -1, NO_SLOT
    return transaction


cdef void free_transaction(Transaction* transaction) noexcept nogil:
    """NULL is ignored."""
    if transaction != NULL:
        close_spliced(&transaction.encoded)
        close(&transaction.commands)
        close(&transaction.slots)
        give_block(<char*> transaction, sizeof(Transaction))


cdef Run read_queued(const Transaction* transaction, Cursor* cursor, Request request) noexcept nogil:
    """Gives `request` the arguments of the next queued request, which must exist; returns its encoded form."""
    while not cursor.rest.size:
        cursor.rest = run_at(&transaction.encoded, cursor.runs)
        cursor.runs += 1
    cdef Run found = cursor.rest
    parse_encoded(request, found.start, &found.size)
    cursor.rest.start += found.size
    cursor.rest.size -= found.size
    return found


cdef list requests_of(const Transaction* transaction):
    """Each request's command and arguments."""
    cdef Request request = Request()
    cdef Cursor cursor = Cursor(Run(NULL, 0, NULL), 0)
    cdef size_t index
    cdef list found = []
    for index in range(queued_count(transaction)):
        read_queued(transaction, &cursor, request)
        found.append((<object> queued_command(transaction, index), request.arguments()))
    return found


cdef class Tracked:
    """How one client's cache is kept up to date.

    `redirect_id` is the client that receives this one's invalidations, 0 without redirection; `is_broken` is
    set once that client was missing for an invalidation. With `opts_in`, only reads after CLIENT CACHING YES
    are tracked; with `opts_out`, all except those after CLIENT CACHING NO. `caching` is set between that
    command and the next. `prefixes` are the prefixes of a client that `broadcasts`, in order.
    """

    def __cinit__(self):
        self.prefixes = []
