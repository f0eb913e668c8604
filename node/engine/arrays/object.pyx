# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Arrays for Python code, which reads them to write files and reports, and builds them from files."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint64_t
from libc.string cimport memset

from node.engine.arrays.cells cimport DIGITS_MAX, HEAD_BYTES, NO_CELLS, Args, read_cell
from node.engine.arrays.value cimport (
    NO_INDEX, SMALL_ARRAY, Walk, array_cursor, array_length, big_array, check_slices, is_array, next_element,
    open_walk, remove_elements, set_cursor, set_elements,
)
from node.engine.core.limits cimport Limits, limits_of
from node.engine.lists.runs cimport Item
from node.engine.core.records cimport is_big, new_record
from node.engine.request cimport Key
from node.engine.core.values cimport Held

from node.engine.core.values import show

cdef enum:
    STEP_ELEMENTS = 256


cdef class Array(Held):
    """Byte strings at indices."""

    @classmethod
    def from_items(cls, items, limits, cursor=None):
        """Builds an array from (index, string) pairs. `cursor` is the index of the last insert."""
        cdef Array made = Array()
        made.record = new_record(NULL, 0, SMALL_ARRAY, NO_CELLS, HEAD_BYTES, 0, NULL)
        for index, text in items:
            made.set(index, text, limits)
        made.cursor = cursor
        return made

    cdef Key _key(self, uint64_t* entry):
        """Wraps the array in a `Key`, as handlers use it. `entry` serves as its table entry."""
        cdef Key key
        memset(&key, 0, sizeof(Key))
        entry[0] = <uint64_t> self.record
        key.entry, key.record = entry, self.record
        return key

    def set(self, uint64_t index, bytes text not None, limits):
        """Puts a string at an index."""
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        cdef Limits small = limits_of(limits)
        cdef const char* start = PyBytes_AS_STRING(text)
        cdef size_t size = PyBytes_GET_SIZE(text)
        cdef Args arg
        arg.texts, arg.sizes, arg.count = &start, &size, 1
        set_elements(&key, &small, index, &arg, array_cursor(key.record))
        self.record = key.record

    def remove(self, uint64_t low, uint64_t high, limits):
        """Removes the strings between two indices, both included; returns how many."""
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        cdef Limits small = limits_of(limits)
        removed = remove_elements(&key, &small, low, high)
        self.record = key.record
        return removed

    @property
    def cursor(self):
        """The index of the last insert; None if there was none."""
        cdef uint64_t cursor = array_cursor(self.record)
        return None if cursor == NO_INDEX else cursor

    @cursor.setter
    def cursor(self, index):
        cdef uint64_t entry
        cdef Key key = self._key(&entry)
        set_cursor(&key, NO_INDEX if index is None else <uint64_t> index)
        self.record = key.record

    def __iter__(self):
        """Yields (index, string) pairs in order. The array must not change meanwhile."""
        found = self.items(0, STEP_ELEMENTS)
        while found:
            yield from found
            last = found[len(found) - 1]
            found = self.items(last[0] + 1, STEP_ELEMENTS)

    def items(self, uint64_t start, size_t count):
        """The first `count` (index, string) pairs at or after index `start`."""
        cdef char[DIGITS_MAX] digits
        cdef list found = []
        cdef uint64_t index
        cdef Walk walk
        cdef Item item
        open_walk(&walk, self.record, start, NO_INDEX)
        while count and next_element(&walk, &index, &item):
            read_cell(&item, digits)
            found.append((index, PyBytes_FromStringAndSize(item.text, item.size)))
            count -= 1
        return found

    def check(self):
        """Asserts the invariants."""
        items = list(self)
        indices = [index for index, _ in items]
        assert is_array(self.record)
        assert indices == sorted(set(indices))
        assert len(items) == len(self)
        assert not items or array_length(self.record) == max(indices) + 1
        if is_big(self.record):
            assert check_slices(big_array(self.record))


show("array", Array)
