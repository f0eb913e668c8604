# cython: language_level=3, boundscheck=False, wraparound=False
"""A cache of a user's ACL permissions, so that they need not be evaluated for each request.

Nearly every application has a restricted user. That user's permissions for a command are worked out once
(`node.acl.user`). The command is either always allowed, allowed for certain databases or key patterns, or
left to the ACL, which checks each request in full.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.dict cimport PyDict_GetItem
from cpython.object cimport PyObject

from node.engine.core.glob cimport matches


cdef class Patterns:
    """Allows a command if one of the `selectors` covers its database and all its keys. A selector is a set of
    database numbers and a list of key patterns with their permissions. None for either allows everything.
    """

    def __init__(self, list selectors not None, int needed):
        """`needed` is the access that the command needs to its keys, as bits of node.acl.uses."""
        self.selectors, self.needed = selectors, needed

    cdef bint allow(self, int database, const char** keys, const size_t* sizes, const int* argv, int count) except -1:
        """Whether the keys at the argument indexes `argv` are allowed in a database."""
        cdef int at
        for databases, patterns in self.selectors:
            if databases is not None and database not in <frozenset> databases:
                continue
            if patterns is None:
                return True
            for at in range(count):
                if not self._has(<list> patterns, keys[argv[at]], sizes[argv[at]]):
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


cdef class PermissionCache:
    """The current permissions of one user."""

    def __init__(self, find, reads_every_key):
        """`find` returns for a command True, Patterns, or False if each request must be checked. Commands
        that read keys they do not name call `reads_every_key`: see node.acl.user.
        """
        self._find, self.reads_every_key = find, reads_every_key
        self._known = {}

    def forget(self):
        """Clears the cache. Call it when the set of commands or the meaning of rules changes."""
        self._known.clear()

    cdef object of(self, object command):
        cdef PyObject* known = PyDict_GetItem(self._known, command)
        if known != NULL:
            return <object> known
        found = self._known[command] = self._find(command)
        return found
