# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The t-digest: a distribution as centroids, each a mean with a weight. They are small at both ends.

An observation is appended as a centroid of weight 1. When the array is full it is sorted, and neighbours are merged.
Nothing else merges them, so the data depends only on the writes. A read uses a *summary*: a merged copy. It is kept until the
next write if it fits into the unused end of the array, and else only for one command, so reading takes no memory.
Merging twice changes nothing, so a digest that Redis saved, which is merged, gives its answers.

Source: Dunning and Ertl, "Computing Extremely Accurate Quantiles Using t-Digests" (2019).
"""

from libc.float cimport DBL_MAX
from libc.math cimport M_PI, isfinite, log
from libc.string cimport memcpy

from node.engine.core.growth cimport grown_capacity
from node.engine.core.memory cimport allocate, free
from node.engine.sketches.value cimport (
    CENTROIDS, SUMMARY, Centroid, add_empty_parts, centroids_of, digest_capacity, digest_type, new_sketch, resize_part,
)

cdef enum:
    FIRST_CENTROIDS = 8


cdef struct Point:  # of the summary: the distribution runs straight from one to the next
    double mean, weight
    double before  # the weight of all earlier ones


cdef Digest* new_digest(uint64_t compression) noexcept nogil:
    cdef Digest* digest = <Digest*> new_sketch(&digest_type, sizeof(Digest))
    digest.compression = compression
    add_empty_parts(&digest.base, 2)
    empty_digest(digest)
    return digest


cdef void empty_digest(Digest* digest) noexcept nogil:
    digest.least, digest.greatest, digest.weight = DBL_MAX, -DBL_MAX, 0
    digest.compressions = digest.count = digest.sorted = digest.summarised = 0
    resize_part(&digest.base, CENTROIDS, 0)


# Sorting and merging


cdef inline size_t _precedes(const Centroid* one, const Centroid* other) noexcept nogil:
    """Returns 1 if one centroid sorts before the other, else 0, without a branch. Equal means go by weight."""
    return (one.mean < other.mean) | ((one.mean <= other.mean) & (one.weight < other.weight))


cdef void _interleave(const Centroid* start, size_t middle, size_t end, Centroid* out) noexcept nogil:
    """Sorts two sorted runs into `out`."""
    cdef size_t left = 0, right = middle, takes_right, takes_left
    cdef Centroid* back = out + end
    for _ in range(min(middle, end - middle)):  # from both ends: the processor overlaps the two
        takes_right = _precedes(&start[right], &start[left])
        takes_left = _precedes(&start[end - 1], &start[middle - 1])
        back -= 1
        out[0] = start[left + ((right - left) & -takes_right)]
        back[0] = start[end - 1 - ((end - middle) & -takes_left)]
        out += 1
        left, right = left + 1 - takes_right, right + takes_right
        middle, end = middle - takes_left, end - 1 + takes_left
    while out < back:
        takes_right = left == middle or (right < end and _precedes(&start[right], &start[left]))
        out[0] = start[right if takes_right else left]
        out += 1
        left, right = left + 1 - takes_right, right + takes_right


cdef void _sort(Centroid* start, Centroid* copy, size_t count) noexcept nogil:
    """A merge sort. `copy` has the same content, and is overwritten."""
    cdef size_t middle = count // 2
    if count > 2:
        _sort(copy, start, middle)
        _sort(copy + middle, start + middle, count - middle)
    _interleave(copy, middle, count, start)


cdef void sort_centroids(Digest* digest) noexcept nogil:
    if digest.sorted == digest.count:
        return
    cdef size_t size = digest.count * sizeof(Centroid)
    cdef Centroid* copy = <Centroid*> memcpy(allocate(size), centroids_of(digest), size)
    _sort(copy + digest.sorted, centroids_of(digest) + digest.sorted, digest.count - digest.sorted)
    _interleave(copy, digest.sorted, digest.count, centroids_of(digest))
    free(copy)
    digest.sorted = digest.count


cdef inline double _between(double low, double high, double part, double whole) noexcept nogil:
    """The point `part / whole` of the way, also where the distance overflows."""
    cdef double step = (high - low) * part / whole
    if isfinite(step):
        return min(low + step, high)
    return max(low, min(low * (1 - part / whole) + high * (part / whole), high))


cdef size_t _merge(const Digest* digest, Centroid* out) noexcept nogil:
    """Merges neighbours of the sorted centroids into `out`, which may be they. Returns how many there are.

    A centroid that reaches from quantile q to r may weigh in proportion to the lesser of q(1 - q) and r(1 - r).
    """
    cdef const Centroid* centroids = centroids_of(digest)
    cdef double total = digest.weight, before = 0, weight
    cdef double scale = digest.compression * total / (2 * M_PI * log(max(total, 2.0)))
    cdef Centroid last = centroids[0]
    cdef size_t at, count = 0
    for at in range(1, digest.count):
        weight = last.weight + centroids[at].weight
        if weight * scale <= min(before * (total - before), (before + weight) * (total - before - weight)):
            last = Centroid(_between(last.mean, centroids[at].mean, centroids[at].weight, weight), weight)
        else:
            before += last.weight
            out[count] = last
            count += 1
            last = centroids[at]
    out[count] = last
    return count + 1


cdef void add_centroid(Digest* digest, double mean, double weight) noexcept nogil:
    cdef size_t capacity = digest_capacity(digest.compression), room
    if digest.count >= capacity - 1:
        sort_centroids(digest)
        digest.count, digest.sorted = _merge(digest, centroids_of(digest)), 0
        sort_centroids(digest)  # merging may have put a heavier centroid before a lighter one with the same mean
        digest.compressions += 1
    if digest.count * sizeof(Centroid) == digest.base.parts[CENTROIDS].size:
        room = max(min(max(grown_capacity(digest.count + 1, 1), <size_t> FIRST_CENTROIDS), capacity), digest.count + 1)
        resize_part(&digest.base, CENTROIDS, room * sizeof(Centroid))
    mean += 0.0  # turns -0 into 0, so that equal centroids are identical
    centroids_of(digest)[digest.count] = Centroid(mean, weight)
    digest.count += 1
    digest.weight += weight
    digest.least, digest.greatest, digest.summarised = min(digest.least, mean), max(digest.greatest, mean), 0


cdef inline Point* _points(Digest* digest) noexcept nogil:
    if digest.base.parts[SUMMARY].size:
        return <Point*> digest.base.parts[SUMMARY].data
    return <Point*> (centroids_of(digest) + digest.count)


cdef void end_reading(Digest* digest) noexcept nogil:
    """Drops a summary that has memory of its own."""
    if digest.base.parts[SUMMARY].size:
        resize_part(&digest.base, SUMMARY, 0)
        digest.summarised = 0


cdef const Point* _summary(Digest* digest) noexcept nogil:
    cdef double before = 0
    cdef size_t at
    if digest.summarised:
        return _points(digest)
    sort_centroids(digest)
    cdef Centroid* merged = <Centroid*> allocate(digest.count * sizeof(Centroid))
    digest.summarised = _merge(digest, merged)
    if digest.count * sizeof(Centroid) + digest.summarised * sizeof(Point) > digest.base.parts[CENTROIDS].size:
        resize_part(&digest.base, SUMMARY, digest.summarised * sizeof(Point))
    cdef Point* points = _points(digest)
    for at in range(digest.summarised):
        points[at] = Point(merged[at].mean, merged[at].weight, before)
        before += merged[at].weight
    free(merged)
    return points


cdef void add_digest(Digest* digest, Digest* other) noexcept nogil:
    """Merges `other`, which must be a different digest, into `digest`."""
    cdef size_t at
    if not other.count:
        return
    cdef const Point* points = _summary(other)
    for at in range(other.summarised):
        add_centroid(digest, points[at].mean, points[at].weight)
    end_reading(other)
    digest.least, digest.greatest = min(digest.least, other.least), max(digest.greatest, other.greatest)


# Estimates. Half of a centroid's weight lies on either side of its mean, but a single observation is exactly there.


cdef inline double _middle(const Point* point) noexcept nogil:
    return point.before + point.weight / 2


cdef inline double _margin(const Point* point) noexcept nogil:
    return 0.5 if point.weight == 1 else 0


cdef double value_at(Digest* digest, double rank) noexcept nogil:
    cdef const Point* points = _summary(digest)
    cdef const Point* last = points + digest.summarised - 1
    cdef size_t low = 0, high = digest.summarised - 1, at
    if rank < 1:
        return digest.least
    if rank >= digest.weight - 1:
        return digest.greatest
    if rank < _middle(points):
        return _between(digest.least, points.mean, rank - 1, _middle(points) - 1)
    if rank >= _middle(last):
        return _between(last.mean, digest.greatest, rank - _middle(last), last.weight / 2 - 1)
    while high - low > 1:
        at = (low + high) // 2
        if _middle(&points[at]) <= rank:
            low = at
        else:
            high = at
    cdef double start = _middle(&points[low]) + _margin(&points[low]), end = _middle(&points[high]) - _margin(&points[high])
    if rank >= end:
        return points[high].mean
    if rank <= start:
        return points[low].mean
    cdef double mean = (points[low].mean * (end - rank) + points[high].mean * (rank - start)) / (end - start)  # rounds as in Redis
    if not isfinite(mean):
        return _between(points[low].mean, points[high].mean, rank - start, end - start)
    return max(points[low].mean, min(mean, points[high].mean))


cdef size_t _count_below(const Point* points, size_t count, double value, bint or_equal) noexcept nogil:
    cdef size_t low = 0, at
    while low < count:
        at = (low + count) // 2
        if points[at].mean < value or (or_equal and points[at].mean == value):
            low = at + 1
        else:
            count = at
    return low


cdef double _interpolated(double value, double low, double high, double low_rank, double high_rank) noexcept nogil:
    cdef double half_span = high / 2 - low / 2  # which cannot overflow
    return low_rank + (high_rank - low_rank) * ((value / 2 - low / 2) / half_span if half_span > 0 else 0.5)


cdef double rank_of(Digest* digest, double value) noexcept nogil:
    """The weight below the value, and half of that at it."""
    cdef const Point* points = _summary(digest)
    cdef const Point* last = points + digest.summarised - 1
    if not digest.least <= value <= digest.greatest:
        return 0 if value < digest.least else digest.weight
    cdef size_t below = _count_below(points, digest.summarised, value, False)
    cdef size_t end = _count_below(points, digest.summarised, value, True)
    if below < end:
        return (points[below].before + points[end - 1].before + points[end - 1].weight) / 2
    if not below:
        return 0.5 if value == digest.least else _interpolated(value, digest.least, points.mean, 1, _middle(points))
    if below == digest.summarised:
        if value == digest.greatest:
            return digest.weight - 0.5
        return _interpolated(value, last.mean, digest.greatest, _middle(last), digest.weight - 1)
    points += below - 1
    return _interpolated(
        value, points[0].mean, points[1].mean, _middle(points) + _margin(points), _middle(points + 1) - _margin(points + 1)
    )


cdef double mean_between(Digest* digest, double low_rank, double high_rank) noexcept nogil:
    cdef const Point* points = _summary(digest)
    cdef double total = 0, mean = 0, weight
    cdef size_t at
    for at in range(digest.summarised):
        weight = min(points[at].before + points[at].weight, high_rank) - max(points[at].before, low_rank)
        if weight > 0:
            total += points[at].mean * weight
            mean += points[at].mean * (weight / (high_rank - low_rank))  # less exact, but it does not overflow
    return total / (high_rank - low_rank) if isfinite(total) else mean
