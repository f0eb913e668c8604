"""The t-digest: see centroids.pyx."""

from libc.stdint cimport uint64_t

from node.engine.sketches.value cimport Digest


cdef Digest* new_digest(uint64_t compression) noexcept nogil
cdef void empty_digest(Digest* digest) noexcept nogil
cdef void add_centroid(Digest* digest, double mean, double weight) noexcept nogil
cdef void add_digest(Digest* digest, Digest* other) noexcept nogil
cdef void end_reading(Digest* digest) noexcept nogil
cdef void sort_centroids(Digest* digest) noexcept nogil

# These are for a digest that is not empty. A rank is a weight, from 0 to that of the digest. `end_reading` must follow.
cdef double value_at(Digest* digest, double rank) noexcept nogil
cdef double rank_of(Digest* digest, double value) noexcept nogil
cdef double mean_between(Digest* digest, double low_rank, double high_rank) noexcept nogil
