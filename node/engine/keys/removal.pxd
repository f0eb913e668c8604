"""Propagates a key's removal as DEL or UNLINK, depending on a lazyfree-lazy-… directive."""

from node.engine.core.lazyfree cimport may_wait
from node.engine.request cimport Key, Request


cdef inline void rewrite_lazy_removal(Request request, const Key* key, int reason) noexcept nogil:
    """Propagates UNLINK instead of the request if lazy freeing is on for this reason, else DEL."""
    if not may_wait(reason):
        request.rewrite_as_del(key)
        return
    request.rewrite(2)
    request.rewrite_arg(b"UNLINK", 6)
    request.rewrite_arg(key.name, key.size)
