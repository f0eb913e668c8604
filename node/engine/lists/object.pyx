# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Lists for Python code, which sorts, saves, inspects and loads them."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint64_t
from libc.string cimport memset

from node.engine.core.buffer cimport Buffer
from node.engine.core.limits cimport Limits, limits_of
from node.engine.lists.chunks cimport COMPRESSED, PLAIN, BigList, Chunk, chunks_of, push_item, run_in
from node.engine.lists.runs cimport Item, text_at
from node.engine.lists.value cimport (
    UNKNOWN, Cursor, big_list, finish_list, is_list, list_length, new_list, next_item, open_cursor, packed_bytes, push_items,
    small_run,
)
from node.engine.core.records cimport is_big
from node.engine.request cimport Key
from node.engine.core.values cimport Held, made_of

from node.engine.core.values import show


cdef enum:
    STEP_ITEMS = 256


cdef class List(Held):
    """A sequence of byte strings."""

    @classmethod
    def from_items(cls, items, limits):
        """A list in the most compact encoding allowed."""
        cdef Limits small = limits_of(limits)
        cdef BigList* big = new_list(small.list_depth)
        cdef Buffer value
        cdef bytes text
        cdef Item item
        memset(&value, 0, sizeof(Buffer))
        for text in items:
            item.text, item.size = PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text)
            push_item(big, &item, False)
        return made_of(finish_list(big, &small, &value), &value)

    def __iter__(self):
        """The elements; the list must not change meanwhile."""
        cdef Py_ssize_t start
        for start in range(0, list_length(self.record), STEP_ITEMS):
            yield from self.slice(start, start + STEP_ITEMS)

    def slice(self, Py_ssize_t start, Py_ssize_t stop):
        """The elements from index `start` up to but not including `stop`."""
        cdef Cursor cursor
        cdef Item item
        cdef list found = []
        open_cursor(&cursor, self.record, start, max(min(stop, list_length(self.record)) - start, 0))
        while next_item(&cursor, &item):
            found.append(PyBytes_FromStringAndSize(item.text, item.size))
        return found

    def push_right(self, items, limits):
        """Appends elements at the tail."""
        cdef uint64_t entry = <uint64_t> self.record
        cdef Key key
        cdef Limits small = limits_of(limits)
        cdef bytes text
        cdef const char* start
        cdef size_t size
        key.entry, key.record = &entry, self.record
        for text in items:
            start, size = PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text)
            push_items(&key, &small, &start, &size, 1, False)
        self.record = key.record

    def check(self):
        """Asserts the invariants."""
        cdef Py_ssize_t at, count = 0
        cdef Chunk* chunk
        assert is_list(self.record)
        assert len(list(self)) == len(self)
        if not is_big(self.record):
            run = small_run(self.record)
            assert text_at(&run, run.count) == run.end
            return
        big = big_list(self.record)
        assert 0 <= big.first and big.first + big.size <= big.capacity
        for at in range(big.size):
            chunk, run = chunks_of(big) + at, run_in(chunks_of(big) + at)
            assert chunk.count
            assert not 0 < big.depth <= at < big.size - big.depth if chunk.state == PLAIN else big.depth
            if chunk.state == COMPRESSED:
                assert not chunk.slots
            else:
                assert chunk.first + chunk.count <= chunk.slots
                assert chunk.start <= chunk.end <= chunk.capacity
            assert text_at(&run, run.count) == run.end
            assert chunk.number == chunks_of(big).number + count
            count += chunk.count
        assert count == big.count
        assert big.packed_bytes in (UNKNOWN, packed_bytes(big))


show("list", List)
