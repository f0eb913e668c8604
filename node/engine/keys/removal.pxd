"""How the removal of a key is propagated where a lazyfree-lazy-… directive decides it."""

from node.engine.disposal cimport may_wait
from node.engine.request cimport Key, Request


cdef inline void retell_lazy_removal(Request request, const Key* key, int reason) noexcept nogil:
    """UNLINK in place of the request where what goes for this reason is freed later, else DEL."""
    if not may_wait(reason):
        request.retell_removal(key)
        return
    request.retell(2)
    request.retell_word(b"UNLINK", 6)
    request.retell_word(key.name, key.size)
