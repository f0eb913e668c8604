# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What all databases of a node have counted, for INFO."""

from libc.stdint cimport int64_t

from node.base.clock cimport time_of_day, timespec
from node.engine.keyspace.field_expiry cimport FieldExpiries
from node.engine.keyspace.key_expiry cimport KeyExpiries, Sample
from node.engine.keyspace.database cimport Keyspace
from node.engine.core.records cimport integer_of
from node.engine.core.table cimport following

cdef enum:
    SAMPLES = 100


cdef Sample _sample_of_hashes(FieldExpiries expiries, int64_t now_ms) noexcept:
    """Of the first expiry times of their fields, without the mean."""
    cdef size_t index = 0, position = 0
    cdef Sample found = Sample(0, 0, 0)
    cdef char* record = following(expiries.at.data, &index, &position) if expiries.at.data.count else NULL
    while record != NULL and found.looked_at < SAMPLES:
        found.looked_at += 1
        found.over += integer_of(record) <= now_ms
        record = following(expiries.at.data, &index, &position)
    return found


cdef int64_t _now_ms() noexcept:
    cdef timespec now = time_of_day()
    return <int64_t> now.tv_sec * 1000 + now.tv_nsec // 1000000


cdef class KeyspaceTotals:
    """Sums, as the last `add_up` found them. Of 100 keys with a time to live `stale_percent` are over and still there; of 100
    hashes whose fields expire, `stale_hashes_percent` have such a field.
    """

    cdef list _databases
    cdef readonly int64_t hits, misses, expired_keys, expired_fields
    cdef readonly double stale_percent, stale_hashes_percent

    def __init__(self, list databases not None):
        self._databases = databases

    def add_up(self) -> None:
        cdef int64_t now_ms = _now_ms()
        cdef int64_t looked_at = 0, over = 0, hashes = 0, hashes_over = 0
        cdef Keyspace each
        cdef Sample sample
        self.hits = self.misses = self.expired_keys = self.expired_fields = 0
        for each in self._databases:
            self.hits += each.hits
            self.misses += each.misses
            self.expired_keys += each.expired_total
            self.expired_fields += each.expired_fields_total
            if each.count:
                sample = (<KeyExpiries> each.expiries).sample(now_ms)
                looked_at += sample.looked_at
                over += sample.over
                sample = _sample_of_hashes(each.field_expiries, now_ms)
                hashes += sample.looked_at
                hashes_over += sample.over
        self.stale_percent = 100.0 * over / max(1, looked_at)
        self.stale_hashes_percent = 100.0 * hashes_over / max(1, hashes)

    def keyspace(self) -> list[tuple[str, str]]:
        """INFO keyspace."""
        cdef int64_t now_ms = _now_ms(), left_ms
        cdef list fields = []
        cdef Keyspace each
        cdef KeyExpiries expiries
        cdef FieldExpiries of_fields
        for each in self._databases:
            if each.count:
                expiries, of_fields = each.expiries, each.field_expiries
                left_ms = expiries.sample(now_ms).mean_left_ms
                hashes = of_fields.at.data.count  # that have fields which expire
                fields.append((
                    f"db{each.index}",
                    f"keys={each.count},expires={expiries.count},avg_ttl={left_ms},subexpiry={hashes}",
                ))
        return fields
