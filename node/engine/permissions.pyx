# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""A cache of a user's ACL permissions, so that they need not be evaluated for each request.

Nearly every application has a restricted user. That user's permissions for a command are worked out once
(`node.acl.user`). The command is either always allowed, allowed for certain databases or key patterns, or
left to the ACL, which checks each request in full.
"""

from libc.limits cimport INT_MAX
from libc.string cimport memcmp

from node.base.borrowed cimport bytes_data, bytes_len, list_item, list_len
from node.engine.core.glob cimport matches

from array import array


cdef class Selector:
    cdef bytes databases  # an array of int; None: all
    cdef list patterns  # None: all keys


cdef class Patterns:
    """Allows a command if one of the `selectors` covers its database and all its keys. A selector is a set of
    database numbers and a list of key patterns with their permissions. None for either allows everything.
    """

    def __init__(self, list selectors not None, int needed):
        """`needed` is the access that the command needs to its keys, as bits of node.acl.uses."""
        cdef Selector selector
        self._selectors = []
        for databases, patterns in selectors:
            self._selectors.append(selector := Selector())
            selector.databases = None if databases is None else array("i", [each for each in databases if each <= INT_MAX]).tobytes()
            selector.patterns = None if patterns is None else [each for each, allowed in patterns if allowed & needed == needed]

    cdef bint allow(self, int database, const char** argv, const size_t* sizes, const int* keys, int count) noexcept nogil:
        """Whether the keys at the argument indexes `keys` are allowed in a database."""
        cdef Py_ssize_t number
        cdef int at
        for number in range(list_len(self._selectors)):
            if _has_database(<Selector> list_item(self._selectors, number), database):
                for at in range(count):
                    if not _has_key(<Selector> list_item(self._selectors, number), argv[keys[at]], sizes[keys[at]]):
                        break
                else:
                    return True
        return False


cdef bint _has_database(Selector selector, int database) noexcept nogil:
    cdef size_t at
    if selector.databases is None:
        return True
    for at in range(bytes_len(selector.databases) // sizeof(int)):
        if memcmp(bytes_data(selector.databases) + at * sizeof(int), &database, sizeof(int)) == 0:
            return True
    return False


cdef bint _has_key(Selector selector, const char* key, size_t size) noexcept nogil:
    cdef Py_ssize_t at
    cdef void* pattern
    if selector.patterns is None:
        return True
    for at in range(list_len(selector.patterns)):
        pattern = list_item(selector.patterns, at)
        if matches(bytes_data(<bytes> pattern), bytes_len(<bytes> pattern), key, size, False):
            return True
    return False


cdef class PermissionCache:
    """The current permissions of one user."""

    def __init__(self, find, find_sorting):
        """`find` returns for a command True, Patterns, or False if each request must be checked. `find_sorting`
        returns the Patterns for a command, by name, that reads keys which it does not name: see node.acl.user.
        """
        self._find, self._find_sorting = find, find_sorting
        self.forget()

    def forget(self):
        """Clears the cache. Call it when the set of commands or the meaning of rules changes."""
        self.known, self.sort, self.sort_ro = [], self._find_sorting(b"SORT"), self._find_sorting(b"SORT_RO")

    cdef int learn(self, object command, int number) except -1:
        self.known += [None] * (number + 1 - len(self.known))
        self.known[number] = self._find(command)
        return 0
