"""Fast random numbers, not suitable for secrets (splitmix64 by Vigna)."""

from libc.stdint cimport uint64_t


cdef inline uint64_t next_random(uint64_t* state) noexcept nogil:
    """Returns 64 random bits and advances `state`. Any seed will do."""
    cdef uint64_t mixed
    state[0] += <uint64_t> 0x9E3779B97F4A7C15
    mixed = state[0]
    mixed = (mixed ^ (mixed >> 30)) * <uint64_t> 0xBF58476D1CE4E5B9
    mixed = (mixed ^ (mixed >> 27)) * <uint64_t> 0x94D049BB133111EB
    return mixed ^ (mixed >> 31)


cdef inline size_t below(uint64_t* state, size_t end) noexcept nogil:
    """A random index below `end`, uniform to within 2^-32 for any collection that fits into memory."""
    cdef uint64_t high = next_random(state) >> 11
    return <size_t> (<double> high * (1.0 / 9007199254740992.0) * <double> end)
