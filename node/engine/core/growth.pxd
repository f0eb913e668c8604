"""How much spare capacity a growing value gets.

A loaded value has none. If it then grew by a share of its size, it would overtake its original, which last grew at a smaller
size. So capacities come from a fixed series, and both reach the same one.

An exact capacity is not in that series. If removals can leave room in it, compare it with `grown_capacity` at every addition.
"""

cdef extern from * nogil:
    int _leading_zeros "__builtin_clzll"(unsigned long long bits)


cdef inline size_t grown_capacity(size_t size, size_t share) noexcept nogil:
    """Rounds `size` up by less than `size / share`. The series has `share` steps, a power of two, for each doubling."""
    cdef size_t mask = (<size_t> 1 << (63 - _leading_zeros(size // share | 1))) - 1
    return (size + mask) & ~mask
