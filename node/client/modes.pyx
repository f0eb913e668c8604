# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What a client has asked for with MULTI, WATCH, SUBSCRIBE and CLIENT TRACKING. `node.dispatch` acts on it."""

from node.engine.core.buffer cimport close
from node.engine.request cimport Request
from node.resp.request cimport parse_encoded


cdef class Transaction:
    """The requests queued since MULTI. It `is_broken` once a request was rejected: EXEC will then run nothing.

    `selected` is the database of the last queued SELECT, or None. `size_bytes` is the size of all arguments.
    """

    def __cinit__(self):
        self.commands, self.all_flags, self.slot = [], -1, NO_SLOT

    def __dealloc__(self):
        close(&self.encoded)

    def __len__(self):
        return len(self.commands)

    def requests(self):
        """Each request's command and arguments."""
        cdef Request request = Request()
        cdef size_t at = 0, length
        cdef list found = []
        for command in self.commands:
            length = self.encoded.size - at
            parse_encoded(request, self.encoded.start + at, &length)
            found.append((command, request.arguments()))
            at += length
        return found


cdef class Watch:
    """`keys` says, by database index and key, whether each key existed; None: it had already expired.

    Once it `is_touched`, it no longer watches anything.
    """

    def __cinit__(self):
        self.keys = {}


cdef class Subscriptions:
    """Channels, patterns and shard channels, each in order of subscription."""

    def __cinit__(self):
        self.channels, self.patterns, self.shard_channels = {}, {}, {}


cdef class Tracked:
    """How one client's cache is kept up to date.

    `redirect_id` is the client that receives this one's invalidations, 0 without redirection; `is_broken` is
    set once that client was missing for an invalidation. With `opts_in`, only reads after CLIENT CACHING YES
    are tracked; with `opts_out`, all except those after CLIENT CACHING NO. `caching` is set between that
    command and the next. `prefixes` are the prefixes of a client that `broadcasts`, in order.
    """

    def __cinit__(self):
        self.redirect_id, self.prefixes = 0, []
