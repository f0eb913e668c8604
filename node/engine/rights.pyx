# cython: language_level=3, boundscheck=False, wraparound=False
"""What a user may do, without asking again for each request.

Nearly every application has a user that may not do everything. What such a user may do with a command is found out once
(`node.acl.user`): run it in any way, in some databases or with keys of some patterns, or only after a closer look, which is the
gate's.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.dict cimport PyDict_GetItem
from cpython.object cimport PyObject

from node.engine.glob cimport matches


cdef class Patterns:
    """A command may be run if one of the `selectors` has its database and all of its keys: each is the numbers of databases, and a
    list of patterns with what they allow. None in place of either allows all.
    """

    def __init__(self, list selectors not None, int needed):
        """`needed` is what the command does to its keys, in the bits of node.acl.uses."""
        self.selectors, self.needed = selectors, needed

    cdef bint allow(self, int database, const char** keys, const size_t* sizes, const int* words, int count) except -1:
        """Whether the keys that stand at these words are allowed in a database."""
        cdef int at
        for databases, patterns in self.selectors:
            if databases is not None and database not in <frozenset> databases:
                continue
            if patterns is None:
                return True
            for at in range(count):
                if not self._has(<list> patterns, keys[words[at]], sizes[words[at]]):
                    break
            else:
                return True
        return False

    cdef bint _has(self, list selector, const char* key, size_t size):
        cdef bytes pattern
        cdef int allowed
        for pattern, allowed in selector:
            if allowed & self.needed == self.needed and matches(
                PyBytes_AS_STRING(pattern), PyBytes_GET_SIZE(pattern), key, size, False
            ):
                return True
        return False


cdef class Rights:
    """Those of one user, as they are now."""

    def __init__(self, find, reads_every_key):
        """`find` tells of a command: True, Patterns, or False when each request must be looked at. `reads_every_key` is asked by
        a command that reads keys which it does not name: see node.acl.user.
        """
        self._find, self.reads_every_key = find, reads_every_key
        self._known = {}

    def forget(self):
        """To be called when there are other commands, or rules have another meaning."""
        self._known.clear()
        self._fast = None

    cdef object of(self, object command):
        cdef PyObject* known = PyDict_GetItem(self._known, command)
        if known != NULL:
            return <object> known
        found = self._known[command] = self._find(command)
        return found

    def fast(self, commands):
        """Those of `commands` that the user may run in any way; the same dict as before for the same ones."""
        if self._fast is None or self._fast[0] is not commands:
            allowed = {name: command for name, command in commands.items() if self.of(command) is True}
            self._fast = (commands, allowed)
        return self._fast[1]
