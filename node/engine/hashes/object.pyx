# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Hashes for Python code, which saves, inspects and loads them."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from node.engine.core.templates cimport HAS_TEMPLATE, SMALL_HASH, Template, head_of, names_of, template_of
from node.engine.hashes.packed cimport PLAIN_HEAD_BYTES
from node.engine.hashes.value cimport (
    Cursor, Field, due_count, find_field, hash_length, is_hash, make_big,
    next_expiry, next_field, open_cursor, set_field, set_field_expiry,
)
from node.engine.core.limits cimport Limits, limits_of
from node.engine.core.records cimport is_big, new_record, value_of
from node.engine.request cimport Key
from node.engine.core.values cimport Held

from node.engine.core.values import show


cdef enum:
    STEP_FIELDS = 256


cdef class Steps:
    """Iterates over a hash in steps, each a list of a few hundred (name, value, expiry time or 0) tuples.

    Raises RuntimeError if the number of fields changes during iteration, or a small hash changes at all.
    """

    cdef Hash _hash
    cdef Cursor _cursor
    cdef const char* _record
    cdef Py_ssize_t _count

    def __iter__(self):
        return self

    def __next__(self):
        cdef Field field
        cdef list found = []
        if self._record != self._hash.record or self._count != hash_length(self._record):
            raise RuntimeError("hash changed during iteration")
        while len(found) < STEP_FIELDS and next_field(&self._cursor, &field):
            found.append((
                PyBytes_FromStringAndSize(field.name, field.name_size), PyBytes_FromStringAndSize(field.text, field.size),
                field.expire_at_ms
            ))
        if not found:
            raise StopIteration
        return found


cdef class Hash(Held):
    """Fields with values. A method that takes a time ignores fields that have expired by then."""

    @classmethod
    def from_pairs(cls, pairs, limits):
        """A hash of these pairs, in the most compact encoding allowed. A field's last value wins."""
        cdef Hash made = Hash()
        made.record = new_record(NULL, 0, SMALL_HASH, b"\0\0\0\0", PLAIN_HEAD_BYTES, 0, NULL)
        made.set_many(pairs, limits)
        return made

    # Reading

    def template(self):
        """The names that it shares, as `templates.adopt` takes them; None if it has its own."""
        if is_big(self.record) or not head_of(value_of(self.record)) & HAS_TEMPLATE:
            return None
        cdef const Template* shared = template_of(value_of(self.record))
        return names_of(shared)[:shared.size]

    def steps(self, int64_t now_ms=0):
        """All fields, a few hundred at a time: see Steps."""
        cdef Steps walk = Steps()
        walk._hash, walk._record, walk._count = self, self.record, hash_length(self.record)
        open_cursor(&walk._cursor, self.record, now_ms)
        return walk

    def fields(self, int64_t now_ms=0):
        """All fields: name, value and expiry time (Unix milliseconds, 0 for none) each."""
        return [field for step in self.steps(now_ms) for field in step]

    def pairs(self, int64_t now_ms=0):
        """All fields with their values."""
        return [(name, text) for name, text, _ in self.fields(now_ms)]

    def __iter__(self):
        return iter([name for name, _, _ in self.fields()])

    def get(self, bytes field not None, int64_t now_ms=0):
        """The value of a field, None when there is none."""
        cdef Field found
        if not find_field(self.record, field, len(field), &found) or 0 < found.expire_at_ms <= now_ms:
            return None
        return PyBytes_FromStringAndSize(found.text, found.size)

    def expiry(self, bytes field not None):
        """When a field expires, Unix milliseconds; None when it does not."""
        cdef Field found
        return (find_field(self.record, field, len(field), &found) and found.expire_at_ms) or None

    def next_expiry(self):
        """The earliest expiry time of a field, Unix milliseconds; None without any."""
        return next_expiry(self.record) or None

    # Writing

    cdef Key _key(self, uint64_t* entry):
        """A `Key` for this hash, as handlers use it, with `entry` as its table entry."""
        cdef Key key
        memset(&key, 0, sizeof(Key))
        entry[0] = <uint64_t> self.record
        key.entry, key.record = entry, self.record
        return key

    def set_many(self, pairs not None, limits):
        """Sets the values of fields and clears their expiry times."""
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        cdef Limits small = limits_of(limits)
        cdef bytes name, text
        if len(pairs) > small.hash_entries and not is_big(key.record):
            make_big(&key)
        for name, text in pairs:
            set_field(
                &key, &small, PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name), PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text),
                False
            )
        self.record = key.record

    def set_expiry(self, bytes field not None, int64_t expire_at_ms):
        """Sets the expiry time of an existing field, in Unix milliseconds above 0."""
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        cdef Field found
        assert expire_at_ms > 0
        assert find_field(self.record, field, len(field), &found)
        set_field_expiry(&key, field, len(field), expire_at_ms)
        self.record = key.record

    def check(self):
        """Asserts the invariants."""
        cdef list fields = self.fields()
        cdef list expiries = sorted(expire_at_ms for _, _, expire_at_ms in fields if expire_at_ms)
        assert is_hash(self.record)
        assert len({name for name, _, _ in fields}) == len(fields) == len(self)
        assert all(self.get(name) == text for name, text, _ in fields)
        assert self.next_expiry() == (expiries[0] if expiries else None)
        for at in expiries:
            assert due_count(self.record, at) == <size_t> len([other for other in expiries if other <= at])


show("hash", Hash)
