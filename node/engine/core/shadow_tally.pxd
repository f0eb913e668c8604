"""What a snapshot shares with its shadows (shadows.pyx)."""

from libc.stdint cimport int64_t


cdef struct ShadowTally:  # all atomic
    int64_t kept_bytes  # first, since `Shadow.tally` points here
    int64_t is_abandoned  # for lack of memory: nothing more is preserved, so nothing more may be encoded
    int64_t kept_bytes_max  # for tests: memory runs out beyond this
