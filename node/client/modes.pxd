"""See modes.pyx."""

from node.engine.core.buffer cimport Buffer
from node.engine.keyspace.database cimport Keyspace


cdef class Transaction:
    cdef Buffer encoded  # the requests
    cdef list commands  # one for each request
    cdef public bint is_broken
    cdef readonly Keyspace selected
    cdef readonly size_t size_bytes
    cdef int any_flags, all_flags  # that at least one request has; that all have
    cdef bint has_script
    cdef int slot  # of the first key, in a cluster; NO_SLOT: none
    cdef bint is_cross_slot


cdef class Watch:
    cdef readonly dict keys
    cdef readonly bint is_touched


cdef class Subscriptions:
    cdef readonly dict channels, patterns, shard_channels


cdef class Tracked:
    cdef public object redirect_id
    cdef public bint broadcasts, opts_in, opts_out, no_loop, caching, is_broken
    cdef public list prefixes

    cdef inline bint tracks_reads(self) noexcept:
        """Whether the keys that the client reads now are remembered."""
        return not self.broadcasts and (self.caching if self.opts_in else not (self.opts_out and self.caching))


cdef enum:
    NO_SLOT = -1
