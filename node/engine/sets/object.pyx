# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Sets for Python code, which sorts, saves, inspects and loads them."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint64_t
from libc.string cimport memset

from node.engine.core.limits cimport Limits, limits_of
from node.engine.core.records cimport is_big, key_bytes, key_of, new_record
from node.engine.request cimport Key
from node.engine.sets.value cimport (
    DIGITS_MAX, Cursor, Draft, Member, add_member, big_set, close_draft, draft_member, finish_draft, has_ints, has_member,
    is_set, next_member, open_cursor, set_length, spell,
)
from node.engine.core.table cimport following
from node.engine.core.values cimport Held

from node.engine.core.values import show


cdef Member _member(bytes text):
    return Member(text=PyBytes_AS_STRING(text), size=PyBytes_GET_SIZE(text), number=0, hashed=0)


cdef class Set(Held):
    """A set of distinct byte strings."""

    @classmethod
    def from_members(cls, members, limits):
        """A set in the most compact encoding allowed. `members` may contain duplicates."""
        cdef Set made = Set()
        cdef Limits small = limits_of(limits)
        cdef Draft draft
        cdef Member member
        cdef const void* value
        cdef size_t size
        memset(&draft, 0, sizeof(Draft))
        for text in dict.fromkeys(members):
            member = _member(text)
            draft_member(&draft, &small, &member)
        kind = finish_draft(&draft, &small, &value, &size)
        made.record = new_record(NULL, 0, kind, <const char*> value, size, 0, NULL)
        close_draft(&draft)
        return made

    def __iter__(self):
        """The members; the set must not change meanwhile. Raises RuntimeError, as a dict does, when it has grown."""
        cdef size_t count = set_length(self.record), bucket = 0, position = 0
        cdef const char* record
        if not is_big(self.record):
            yield from self.members()
            return
        while set_length(self.record) == count:
            record = following(&big_set(self.record).table, &bucket, &position)
            if record == NULL:
                return
            yield PyBytes_FromStringAndSize(key_of(record), key_bytes(record))
        raise RuntimeError("set changed size during iteration")

    def __contains__(self, bytes text not None):
        cdef Member member = _member(text)
        return has_member(self.record, &member)

    def members(self):
        """All members: ascending for an intset, in insertion order for other small sets."""
        cdef Cursor cursor
        cdef Member member
        cdef char[DIGITS_MAX] digits
        cdef list found = []
        open_cursor(&cursor, self.record)
        while next_member(&cursor, &member):
            spell(&member, digits)
            found.append(PyBytes_FromStringAndSize(member.text, member.size))
        return found

    cdef Key _key(self, uint64_t* entry):
        """A `Key` for this set, as handlers use it, with `entry` as its table entry."""
        cdef Key key
        memset(&key, 0, sizeof(Key))
        entry[0] = <uint64_t> self.record
        key.entry, key.record = entry, self.record
        return key

    def add(self, bytes text not None, limits):
        """Adds a member; False if it is already present."""
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        cdef Limits small = limits_of(limits)
        cdef Member member = _member(text)
        is_new = add_member(&key, &small, &member)
        self.record = key.record
        return is_new

    def check(self):
        """Asserts the invariants."""
        members = self.members()
        assert is_set(self.record)
        assert len(set(members)) == len(members) == len(self)
        assert all(member in self for member in members)
        if has_ints(self.record):
            assert list(map(int, members)) == sorted(map(int, members))


show("set", Set)
