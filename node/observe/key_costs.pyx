# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The cost of calls per key, while HOTKEYS is tracking: see node.observe.hot_keys.

A node has too many keys to count them all, so only the heaviest are kept. The algorithm is Space-Saving by
Metwally, Agrawal and El Abbadi, with many keys dropped at a time. When there are too many keys, the lighter
half is dropped, and `_floor` records an upper bound on their weight. A new or returning key starts at
`_floor`, since it may have weighed that much before. This keeps it from being dropped next, and is subtracted
in reports. So no key's weight is overstated, and a key with over a thousandth of the total is always present.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.dict cimport PyDict_GetItem
from cpython.object cimport PyObject
from libc.stdint cimport int64_t

from node.engine.core.crc16 cimport slot_of
from node.engine.core.random cimport below

from heapq import nsmallest

cdef enum:
    KEYS_MAX = 4096
    KEPT = 2048


cdef class Weight:
    cdef int64_t total  # upper bound; the lower bound is `total - unseen`
    cdef int64_t unseen


cdef class Heaviest:
    def __init__(self):
        self._weights = {}

    cdef int add(self, bytes key, int64_t weight) except -1:
        cdef PyObject* found = PyDict_GetItem(self._weights, key)
        cdef Weight known
        if found != NULL:
            (<Weight> found).total += weight
            return 0
        if len(self._weights) == KEYS_MAX:
            self._forget()
        known = Weight()
        known.unseen = self._floor
        known.total = self._floor + weight
        self._weights[key] = known
        return 0

    def _forget(self):
        cdef Weight weight
        cdef list totals = sorted([weight.total for weight in self._weights.values()])
        self._floor = totals[KEYS_MAX - KEPT]
        self._weights = {key: weight for key, weight in self._weights.items() if weight.total > self._floor}

    def record(self, bytes key not None, int64_t weight):
        self.add(key, weight)

    def first(self, count: int):
        """The heaviest keys, the heaviest first, each with its weight."""
        cdef Weight weight
        seen = [(weight.unseen - weight.total, key) for key, weight in self._weights.items()]
        return [(key, -less) for less, key in nsmallest(count, seen)]


cdef class KeyCosts:
    """Per-key costs: nanoseconds, and bytes of requests and replies. A call's keys share its cost evenly.

    The `all_…` totals cover every call with keys, `selected_…` the calls in the selected slots, and
    `sampled_…` a random sample of those. Only sampled calls are attributed to keys.
    """

    def __init__(self, times: bool, sizes: bool, int64_t sample_ratio, bytes selected, seed: int):
        """`selected` has a byte for each slot, None for all."""
        self.by_time = Heaviest() if times else None
        self.by_bytes = Heaviest() if sizes else None
        self._sample_ratio, self._selected, self._chance = sample_ratio, selected, seed

    cdef int add(
        self, const char** argv, const size_t* sizes, const int* key_args, int count, int slot, int64_t elapsed_ns, int64_t size
    ) except -1:
        """Records a call; `key_args` has the indexes of its keys, and `slot` is that of the first."""
        cdef int at, arg
        if count and self._is_sampled(slot, elapsed_ns, size):
            for at in range(count):
                arg = key_args[at]
                self._add_key(PyBytes_FromStringAndSize(argv[arg], sizes[arg]), elapsed_ns // count, size // count)
        return 0

    def record(self, keys, int64_t elapsed_ns, int64_t size):
        """Like `add`, for a call that Python ran."""
        cdef bytes first = keys[0] if keys else None
        if first is not None and self._is_sampled(slot_of(first, len(first)), elapsed_ns, size):
            for key in keys:
                self._add_key(key, elapsed_ns // len(keys), size // len(keys))

    cdef bint _is_sampled(self, int slot, int64_t elapsed_ns, int64_t size) noexcept:
        """Adds the call to the totals; True if it is to be attributed to its keys."""
        self.all_ns += elapsed_ns
        self.all_bytes += size
        if self._selected is not None and not (<const char*> self._selected)[slot]:
            return False
        self.selected_ns += elapsed_ns
        self.selected_bytes += size
        if self._sample_ratio > 1 and below(&self._chance, self._sample_ratio):
            return False
        self.sampled_ns += elapsed_ns
        self.sampled_bytes += size
        return True

    cdef int _add_key(self, bytes key, int64_t elapsed_ns, int64_t size) except -1:
        if self.by_time is not None:
            self.by_time.add(key, elapsed_ns)
        if self.by_bytes is not None:
            self.by_bytes.add(key, size)
            self.tracked_bytes += size
        return 0
