# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The walks over a database that compress its strings and renew its dictionary. `node.memory.compression` runs them.

Commands run between a walk's slices, so it keeps positions and no pointers. It may miss a key, which the next walk finds.
"""

from libc.stdint cimport int64_t, uint16_t, uint64_t
from libc.string cimport memcpy

from node.base.clock cimport now_ns
from node.engine.core.buffer cimport Buffer, close
from node.engine.core.dictionaries cimport Dictionary, add_sample, compress, new_dictionary, retire
from node.engine.core.random cimport below
from node.engine.core.table cimport Table, following, random_record
from node.engine.keyspace.database cimport Keyspace
from node.engine.keyspace.slots cimport SLOTS, table_at
from node.engine.strings.compressed cimport (
    Context, compress_entry, context_of, dictionary_bytes, eligible_text, is_compressed, is_due,
)

from node.engine.strings.compressed import generation

cdef extern from "<string.h>":
    void* memmem(const void* text, size_t size, const void* part, size_t part_size)

cdef enum:
    UNTIMED_STEPS = 64  # the clock is read after this many keys that need no work
    TRIAL_STRINGS = 512
    TRIAL_EVERY_WORK = 16 << 20
    REPEATS_MAX = 1024  # among the skipped samples
    SKIPPED_SAMPLES_MAX = 16384
    FINGERPRINT_BITS = 15
    PROBES = 8  # in a sample
    PROBE_BYTES = 16


def needs_walk(int db):
    """Whether the database's dictionary is newer than its last walk."""
    return context_of(db).is_new


def needs_trial(int db):
    """Whether so many strings have arrived that the dictionary may no longer fit them."""
    return context_of(db).work >= TRIAL_EVERY_WORK


cdef class Walk:
    """`parts` are a database and the keys that slot imports have staged for it.

    `useful_ns` is the part of the last `run` that has paid off.
    """

    cdef tuple _parts
    cdef int _db
    cdef bint _is_done
    cdef readonly int64_t useful_ns

    def __init__(self, parts):
        self._parts, self._db = tuple(parts), parts[0].index

    cdef Table* _table(self, int slot) noexcept:
        """NULL if the slot has no keys."""
        cdef Keyspace part
        cdef Table* table
        for part in self._parts:
            if (table := table_at(part.slots, slot)) != NULL and table.count:
                return table
        return NULL

    def run(self, int64_t slice_us):
        """Works for about `slice_us` microseconds; returns whether anything is left."""
        cdef int64_t end_ns = now_ns() + 1000 * slice_us
        cdef Context* context = context_of(self._db)
        cdef size_t steps = 0
        self.useful_ns = 0
        while not self._is_done:
            steps += 1
            if (self._step(context) or steps % UNTIMED_STEPS == 0) and now_ns() >= end_ns:
                break
        return not self._is_done

    cdef bint _step(self, Context* _context) noexcept:
        """Looks at one key; returns whether that took any work."""
        return False


cdef class CompressionWalk(Walk):
    """Brings all strings to the database's current dictionary; without `may_grow`, except those that would grow."""

    cdef readonly bint has_left_some
    cdef bint _retries, _may_grow
    cdef int _slot
    cdef size_t _bucket, _position

    def __init__(self, parts, bint may_grow):
        super().__init__(parts)
        self._may_grow, self._retries = may_grow, context_of(self._db).is_new
        context_of(self._db).is_new = False

    cdef bint _step(self, Context* context) noexcept:
        cdef Table* table = self._table(self._slot)
        cdef const char* record = NULL if table == NULL else following(table, &self._bucket, &self._position)
        if record == NULL:
            self._slot, self._bucket, self._position = self._slot + 1, 0, 0
            self._is_done = self._slot == SLOTS
        if record == NULL or not is_due(context, record, self._retries):
            return False
        cdef int64_t start_ns = now_ns()
        record = compress_entry(context, &table.directory[self._bucket].entries[self._position - 1], self._may_grow)
        if is_compressed(record):
            self.has_left_some |= is_due(context, record, False)
            self.useful_ns += now_ns() - start_ns
        return True


cdef bint _is_repeat(const Buffer* samples, size_t start) noexcept:
    """Whether the samples before `start` have about half of the last one, or more."""
    cdef size_t size = samples.size - start, found = 0, probe
    cdef const char* earlier = samples.start + size  # the first sample of a full dictionary is just beyond LZ4's reach
    if not PROBE_BYTES <= size < start:
        return False
    for probe in range(<size_t> PROBES):
        found += memmem(earlier, start - size, samples.start + start + (size - PROBE_BYTES) * probe // PROBES, PROBE_BYTES) != NULL
    return 2 * found >= PROBES


cdef bint _is_stranger(uint16_t* fingerprints, const char* text, size_t size) noexcept:
    """Whether the text has little in common with the earlier ones. It adds every eighth word, chosen by its hash."""
    cdef size_t at, count = 0, found = 0
    cdef uint64_t word
    cdef uint16_t* known
    for at in range(sizeof(word), size):
        memcpy(&word, text + at - sizeof(word), sizeof(word))
        word *= 0x9E3779B97F4A7C15ULL
        if not word >> 61:
            known = &fingerprints[word >> (61 - FINGERPRINT_BITS)]
            count, found = count + 1, found + (known[0] == <uint16_t> (word >> 30))
            known[0] = <uint16_t> (word >> 30)
    return 8 * found < count


cdef class DictionaryTrial(Walk):
    """Samples a new dictionary, and compares it with the current one, or with none, on further samples.

    All keys are equally likely, old and new. So the data ends up in about the same memory, in whichever order it arrives.
    But few long samples fit, and chance decides which kinds of values they cover. A trial that `is_varied` skips repeats,
    and *strangers*, such as tokens, which would help no other value.
    """

    cdef uint64_t _random
    cdef size_t[SLOTS] _keys_up_to  # and including each slot
    cdef uint16_t[1 << FINGERPRINT_BITS] _fingerprints
    cdef Buffer _samples
    cdef Dictionary* _candidate
    cdef int64_t _generation  # at the start
    cdef size_t _draws_left, _skips_left, _repeats, _count, _current_bytes, _candidate_bytes

    def __init__(self, parts, uint64_t seed, bint is_varied):
        super().__init__(parts)
        cdef Table* table
        cdef size_t keys = 0
        cdef int slot
        for slot in range(SLOTS):
            table = self._table(slot)
            keys += 0 if table == NULL else table.count
            self._keys_up_to[slot] = keys
        self._random, self._draws_left, self._is_done = seed, keys, not keys
        self._skips_left = min(keys // 2, <size_t> SKIPPED_SAMPLES_MAX) if is_varied else 0
        self._generation = generation(self._db)

    def __dealloc__(self):
        close(&self._samples)
        retire(self._candidate)

    cdef const char* _draw(self) noexcept:
        """A random key; NULL if its slot has become empty."""
        cdef size_t key = below(&self._random, self._keys_up_to[SLOTS - 1])
        cdef int slot = 0, step = SLOTS // 2
        while step:
            slot += step if self._keys_up_to[slot + step - 1] <= key else 0
            step //= 2
        self._draws_left -= 1
        self._is_done = not self._draws_left
        cdef Table* table = self._table(slot)
        return NULL if table == NULL else random_record(table, &self._random)

    cdef bint _step(self, Context* context) noexcept:
        cdef const char* record = self._draw()
        cdef const char* text
        cdef const char* value
        cdef size_t size = 0 if record == NULL else eligible_text(record, &text), most = size - size // 4, shrunk
        cdef size_t start = self._samples.size
        if not size:
            return False
        if self._candidate == NULL:
            add_sample(&self._samples, text, size)
            if self._skips_left and self._adds_little(start):
                self._samples.size, self._skips_left = start, self._skips_left - 1
            if self._samples.size >= dictionary_bytes():
                self._candidate = new_dictionary(&self._samples)
            return True
        cdef int64_t start_ns = now_ns()
        shrunk = compress(self._candidate, text, size, most, &value)
        self._candidate_bytes += shrunk or size
        self._current_bytes += compress(context.dictionary, text, size, most, &value) or size
        self.useful_ns += now_ns() - start_ns if shrunk else 0
        self._count += 1
        self._is_done |= self._count == TRIAL_STRINGS
        return True

    cdef bint _adds_little(self, size_t start) noexcept:
        """For the last sample, which begins at `start`."""
        if _is_stranger(self._fingerprints, self._samples.start + start, self._samples.size - start):
            return True
        cdef bint is_repeat = self._repeats < REPEATS_MAX and _is_repeat(&self._samples, start)
        self._repeats += is_repeat
        return is_repeat

    def decide(self, double share):
        """Adopts the new dictionary if it has needed less than this share of the bytes."""
        cdef Context* context = context_of(self._db)
        context.work = 0
        if self._generation == generation(self._db) and self._candidate_bytes < share * self._current_bytes:
            close(&context.samples)
            context.dictionary, self._candidate = self._candidate, context.dictionary
            context.is_new = True
        retire(self._candidate)
        self._candidate = NULL
