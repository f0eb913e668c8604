# cython: language_level=3
"""The memory of queries: a limit for each, and twice that for all together.

A query charges its `Budget` with an upper estimate of what it holds, before it yields. Eviction does not
count what is charged, so a query evicts no key.
"""

cimport cython
from libc.stdint cimport int64_t

from node.base.free_memory cimport can_allocate

from node.base.errors import CommandError
from node.config import table as directives

REPLY_COPIES = 3
"""A reply is in memory as its rows, as one string, and in the client's output buffer."""

cdef int64_t _DEFAULT_BYTES_MIN = 32 << 20, _DEFAULT_BYTES_MAX = 256 << 20
cdef int64_t _BASE_BYTES = 16 << 10  # the objects that every query has
cdef int64_t _SMALL_BYTES = 1 << 20  # a client may hold this much, whatever the others hold, if the system has it
cdef int64_t _STEP_BYTES = _SMALL_BYTES // 4

_REMEDY = b"ask for fewer rows or fields, or read them with FT.AGGREGATE WITHCURSOR"
_TOO_LARGE = b"The query needs more than %d bytes of memory: %b, or raise search-max-query-memory"
_TOO_MANY = (
    b"Queries, cursors and unread replies need more than %d bytes of memory together: "
    b"try again later, or raise search-max-query-memory"
)


@cython.final
cdef class QueryMemory:
    """The total of a node's budgets and unread replies."""

    cdef object _config
    cdef public int64_t charged_bytes, released_bytes
    cdef int64_t _unchecked_bytes, _cursor_bytes
    cdef readonly dict unread  # by client: the most that replies take of its output buffer

    def __cinit__(self, config):
        self._config, self.unread = config, {}

    def budget(self, client=None):
        return Budget(self, client)

    def limit_bytes(self):
        """The limit of one query."""
        share = self._config[directives.MAXMEMORY] // 4 or _DEFAULT_BYTES_MAX
        chosen = self._config[directives.SEARCH_MAX_QUERY_MEMORY]
        return chosen or min(max(share, _DEFAULT_BYTES_MIN), _DEFAULT_BYTES_MAX)

    cdef _check_system(self, int64_t more_bytes):
        """Many small queries add up, since those of a cluster all wait for other shards.

        Much of their charges is for replies yet to be built. A cursor has its memory already.
        """
        cdef int64_t wanted_bytes = self.charged_bytes - self._cursor_bytes + more_bytes
        self._unchecked_bytes += more_bytes
        if self._unchecked_bytes < _STEP_BYTES or wanted_bytes <= _SMALL_BYTES:
            return
        if not can_allocate(wanted_bytes):
            raise CommandError(b"OOM The system has too little memory for the query: " + _REMEDY)
        self._unchecked_bytes = 0

    def held_bytes(self):
        """Returns the total, and forgets the replies that have been sent."""
        if not self.unread:
            return self.charged_bytes
        return self.charged_bytes + sum(map(self.unread_bytes, list(self.unread)))

    def unread_bytes(self, client):
        most = self.unread.pop(client, 0)
        if not most or not (output := client.output_bytes()):
            return 0
        size = self.unread[client] = min(most, output + output // 64 + 8 * _BASE_BYTES)  # in whole chunks
        return size


@cython.final
cdef class Budget:
    """The memory of one query or cursor. It is released with the last reference to this object.

    What is still charged then stands for the reply, until `client` has read it.
    """

    cdef QueryMemory _memory
    cdef object _client
    cdef int64_t _checked_bytes
    cdef bint _is_cursor
    cdef readonly int64_t size_bytes

    def __cinit__(self, QueryMemory memory not None, client=None, *, bint is_cursor=False):
        self._memory, self._client, self._is_cursor = memory, client, is_cursor
        self.size_bytes = _BASE_BYTES
        self._checked_bytes = _SMALL_BYTES
        self._count(_BASE_BYTES)
        if client is not None and client.output_bytes() > _SMALL_BYTES:
            self._checked_bytes = 0

    def __del__(self):
        cdef QueryMemory memory = self._memory
        if memory is None:  # the constructor has refused its arguments
            return
        self._count(-self.size_bytes)
        memory.released_bytes += self.size_bytes - _BASE_BYTES
        if self._client is not None:
            memory.unread[self._client] = memory.unread.get(self._client, 0) + self.size_bytes

    cpdef charge(self, int64_t size_bytes):
        """Adds memory to the budget. Raises CommandError, and charges nothing, if that would exceed a limit."""
        if size_bytes > 0:
            if self.size_bytes + size_bytes > self._checked_bytes:
                self._check(size_bytes)
            self._memory._check_system(size_bytes)
        self.size_bytes += size_bytes
        self._count(size_bytes)
        if size_bytes < 0:
            self._memory.released_bytes -= size_bytes

    def check(self, int64_t size_bytes):
        """Like `charge`, for memory that is freed or charged before the step ends."""
        self.charge(size_bytes)
        self.release(size_bytes)

    def release(self, int64_t size_bytes):
        self.charge(-size_bytes)

    cdef void _count(self, int64_t size_bytes) noexcept:
        self._memory.charged_bytes += size_bytes
        self._memory._cursor_bytes += size_bytes if self._is_cursor else 0

    cdef _check(self, int64_t more_bytes):
        size, limit = self.size_bytes + more_bytes, self._memory.limit_bytes()
        if size > limit:
            raise CommandError(_TOO_LARGE % (limit, _REMEDY))
        if self._memory.held_bytes() + more_bytes > 2 * limit:
            raise CommandError(_TOO_MANY % (2 * limit))
        self._checked_bytes = min(size + _STEP_BYTES, limit)
