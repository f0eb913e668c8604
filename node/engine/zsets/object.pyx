# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sorted sets for Python code, which reads them to sort, save and report, and builds them from files."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint64_t
from libc.string cimport memcpy, memset

from node.engine.core.buffer cimport Buffer
from node.engine.core.limits cimport Limits, limits_of
from node.engine.core.records cimport DOUBLE, is_big, new_record, value_of
from node.engine.request cimport Key
from node.engine.core.table cimport find, hash_of, insert, record_at
from node.engine.core.values cimport Held, made_of
from node.engine.zsets.value cimport (
    BigZset, Cursor, Member, big_zset, find_score, finish_zset, is_zset, new_zset, next_member, open_cursor, order_all,
    remove_member, set_score, zset_length,
)

from node.engine.core.values import show


Entry = tuple[float, bytes]
"""Score and member."""


cdef class Zset(Held):
    """Members with scores, ordered by (score, member)."""

    @classmethod
    def from_entries(cls, entries, limits):
        """Builds a set in the most compact encoding allowed. For a repeated member, the last entry wins."""
        cdef BigZset* zset = new_zset()
        cdef Limits small = limits_of(limits)
        cdef Buffer value
        cdef bytes member
        cdef double score
        cdef uint64_t hashed
        cdef uint64_t* entry
        memset(&value, 0, sizeof(Buffer))
        for score, member in entries:
            hashed = hash_of(PyBytes_AS_STRING(member), PyBytes_GET_SIZE(member))
            entry = find(&zset.table, PyBytes_AS_STRING(member), PyBytes_GET_SIZE(member), hashed)
            if entry != NULL:
                memcpy(value_of(record_at(entry)), &score, 8)
            else:
                insert(
                    &zset.table,
                    new_record(
                        PyBytes_AS_STRING(member), PyBytes_GET_SIZE(member), DOUBLE, <const char*> &score, 8, 0, NULL
                    ),
                    hashed
                )
        order_all(zset)
        return made_of(finish_zset(zset, &small, &value), &value)

    def __iter__(self):
        """The entries in order; the set must not change meanwhile."""
        return iter(self.entries())

    def entries(self):
        """All (score, member) pairs, in order."""
        return self.slice(0, zset_length(self.record))

    def slice(self, Py_ssize_t start, Py_ssize_t stop, *, bint reverse=False):
        """The entries of a span of ranks; with `reverse`, the last one first."""
        cdef Cursor cursor
        cdef Member member
        cdef list found = []
        open_cursor(&cursor, self.record, start, min(stop, zset_length(self.record)))
        while next_member(&cursor, &member):
            found.append((member.score, PyBytes_FromStringAndSize(member.text, member.size)))
        if reverse:
            found.reverse()
        return found

    def score(self, bytes member not None):
        """The score of a member, None when there is none."""
        cdef double score
        return score if find_score(self.record, member, len(member), &score) else None

    cdef Key _key(self, uint64_t* entry):
        """Wraps the set in a `Key`, as handlers use it. `entry` serves as its table entry."""
        cdef Key key
        memset(&key, 0, sizeof(Key))
        entry[0] = <uint64_t> self.record
        key.entry, key.record = entry, self.record
        return key

    def set(self, bytes member not None, double score, limits):
        """Sets a member's score. Returns 1 if the member is new, 2 if its score changed, and 0 otherwise."""
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        cdef Limits small = limits_of(limits)
        outcome = set_score(&key, &small, member, len(member), score)
        self.record = key.record
        return outcome

    def remove(self, bytes member not None):
        """Removes a member; False if it does not exist."""
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        is_there = remove_member(&key, member, len(member))
        self.record = key.record
        return is_there

    def check(self):
        """Asserts the invariants."""
        entries = self.entries()
        assert is_zset(self.record)
        assert entries == sorted(entries)
        assert all(score == score for score, _ in entries)
        assert len({member for _, member in entries}) == len(entries) == len(self)
        assert all(self.score(member) == score for score, member in entries)
        if is_big(self.record):
            assert big_zset(self.record).table.count == len(entries)


show("zset", Zset)
