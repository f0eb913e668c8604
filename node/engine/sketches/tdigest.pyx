# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The commands of t-digests: TDIGEST.*. See centroids.pyx."""

from libc.math cimport INFINITY, NAN, ceil, floor, isfinite
from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from node.engine.core.doubles cimport parse_double
from node.engine.core.values cimport release
from node.engine.replies cimport reply_map
from node.engine.request cimport Key, Request
from node.engine.sketches.centroids cimport (
    add_centroid, add_digest, empty_digest, end_reading, mean_between, new_digest, rank_of, value_at,
)
from node.engine.sketches.common cimport (
    DELETES, INSERTS, MERGES, READS, SLOW, create, declare, demand, integer_in, is_free, is_quick, reject_arity, reply_changed,
    reply_field, sketch_at,
)
from node.engine.sketches.value cimport COMPRESSION_MAX, COUNT_BITS, Digest, centroids_of, digest_capacity, digest_type, sketch_bytes

cdef enum:
    USUAL_COMPRESSION = 100
    CENTROID_STEPS = 32  # to sort and merge one

# Replies to one argument, or refuses the request. The digest may be empty.
ctypedef int (*Estimate)(Request request, Digest* digest, int arg) noexcept nogil


cdef Digest* _demand(Request request, const Key* key) noexcept nogil:
    return <Digest*> demand(request, key, &digest_type, b"ERR T-Digest: key does not exist")


cdef Digest* _read(Request request) noexcept nogil:
    cdef Key key
    request.read(&key, 1)
    return _demand(request, &key)


cdef inline bint _number(Request request, int arg, double* value, const char* invalid) noexcept nogil:
    return parse_double(request.argv[arg], request.sizes[arg], value) or request.reply_error(invalid)


cdef bint _read_compression(Request request, int arg, uint64_t* compression) noexcept nogil:
    if not request.arg_is(arg, b"compression"):
        return request.reply_error(b"ERR T-Digest: wrong keyword")
    if not integer_in(
        request, arg + 1, 1, INT64_MAX, compression, b"ERR T-Digest: error parsing compression parameter",
        b"ERR T-Digest: compression parameter needs to be a positive integer",
    ):
        return False
    return compression[0] <= COMPRESSION_MAX or request.reply_error(b"ERR T-Digest: compression must be at most 100000")


cdef bint _may_weigh(Request request, double weight) noexcept nogil:
    return weight < <double> (1ULL << COUNT_BITS) or request.reply_error(b"ERR T-Digest: overflow detected")


# Writing


cdef int tdigest_create(Request request) noexcept nogil:
    cdef uint64_t compression = USUAL_COMPRESSION
    cdef Key key
    if request.argc != 2 and request.argc != 4:
        return reject_arity(request, b"tdigest.create")
    if request.argc == 4 and not _read_compression(request, 2, &compression):
        return 0
    if is_free(request, &key, &digest_type, b"ERR T-Digest: key already exists"):
        create(request, &key, &new_digest(compression).base, b"tdigest.create")
    return 0


cdef int tdigest_reset(Request request) noexcept nogil:
    cdef Key key
    request.find(&key, 1)
    cdef Digest* digest = _demand(request, &key)
    if digest == NULL:
        return 0
    empty_digest(digest)
    return reply_changed(request, &key, b"tdigest.reset")


cdef int tdigest_add(Request request) noexcept nogil:
    cdef Key key
    cdef double value = 0
    cdef int arg
    request.find(&key, 1)
    cdef Digest* digest = _demand(request, &key)
    if digest == NULL or not _may_weigh(request, digest.weight + (request.argc - 2)):
        return 0
    for arg in range(2, request.argc):
        if not _number(request, arg, &value, b"ERR T-Digest: error parsing val parameter"):
            return 0
        if not isfinite(value):
            return request.reply_error(b"ERR T-Digest: val parameter needs to be a finite number")
    for arg in range(2, request.argc):
        if request.argc > 3:  # else it is still there
            parse_double(request.argv[arg], request.sizes[arg], &value)
        add_centroid(digest, value, 1)
    return reply_changed(request, &key, b"tdigest.add")


cdef uint64_t _check_sources(Request request, int end, const Digest* kept) noexcept nogil:
    """The highest compression of the sources before argument `end`; 0 if the request is refused."""
    cdef Key key
    cdef const Digest* source
    cdef uint64_t compression = 0
    cdef double weight = 0 if kept == NULL else kept.weight, centroids = 0
    cdef int arg
    for arg in range(3, end):
        request.find(&key, arg)
        if (source := _demand(request, &key)) == NULL:
            return 0
        compression = max(compression, source.compression)
        weight += source.weight
        centroids += source.count
    return compression if _may_weigh(request, weight) and is_quick(request, centroids * <double> CENTROID_STEPS) else 0


cdef int tdigest_merge(Request request) noexcept nogil:
    cdef Key key, source
    cdef uint64_t count, compression = 0, highest
    cdef bint overrides = False
    if not integer_in(
        request, 2, 1, INT64_MAX, &count, b"ERR T-Digest: error parsing numkeys",
        b"ERR T-Digest: numkeys needs to be a positive integer",
    ):
        return 0
    if count > <uint64_t> (request.argc - 3):
        return reject_arity(request, b"tdigest.merge")
    cdef int end = 3 + count, arg = end
    while arg < request.argc:
        if request.arg_is(arg, b"override"):
            overrides = True
        elif _read_compression(request, arg, &compression):
            arg += 1
        else:
            return 0
        arg += 1
    cdef Digest* old = NULL
    if request.find(&key, 1) and (old := _demand(request, &key)) == NULL:
        return 0
    cdef Digest* kept = NULL if overrides else old
    if not (highest := _check_sources(request, end, kept)):
        return 0
    cdef Digest* merged = new_digest(compression if compression else highest if kept == NULL else kept.compression)
    if kept != NULL:
        add_digest(merged, kept)
    for arg in range(3, end):
        request.find(&source, arg)
        add_digest(merged, <Digest*> sketch_at(&source, &digest_type))
    if old == NULL:
        return create(request, &key, &merged.base, b"tdigest.merge")
    old[0], merged[0] = merged[0], old[0]  # the key keeps its value's struct, and so its expiry time
    old.base.head, merged.base.head = merged.base.head, old.base.head
    release(&merged.base.head)
    return reply_changed(request, &key, b"tdigest.merge")


# Reading


cdef int _reply_estimates(Request request, Estimate estimate) noexcept nogil:
    cdef Digest* digest = _read(request)
    cdef int arg = 2
    if digest == NULL:
        return 0
    request.reply_length(c"*", request.argc - 2)
    while arg < request.argc and not request.error.size:
        estimate(request, digest, arg)
        arg += 1
    end_reading(digest)
    return 0


cdef int _quantile(Request request, Digest* digest, int arg) noexcept nogil:
    cdef double quantile
    if not _number(request, arg, &quantile, b"ERR T-Digest: error parsing quantile"):
        return 0
    if not 0 <= quantile <= 1:
        return request.reply_error(b"ERR T-Digest: quantile should be in [0,1]")
    return request.reply_double(value_at(digest, quantile * digest.weight) if digest.count else NAN)


cdef int _cdf(Request request, Digest* digest, int arg) noexcept nogil:
    cdef double value
    if not _number(request, arg, &value, b"ERR T-Digest: error parsing cdf"):
        return 0
    return request.reply_double(rank_of(digest, value) / digest.weight if digest.count else NAN)


cdef int _reply_rank(Request request, Digest* digest, int arg, bint reverse) noexcept nogil:
    cdef double value, rank
    if not _number(request, arg, &value, b"ERR T-Digest: error parsing value"):
        return 0
    if not digest.count:
        return request.reply_integer(-2)
    if value > digest.greatest if reverse else value < digest.least:
        return request.reply_integer(-1)
    rank = rank_of(digest, value)
    return request.reply_integer(<int64_t> ceil((digest.weight - rank if reverse else rank) - 0.5))


cdef int _rank(Request request, Digest* digest, int arg) noexcept nogil:
    return _reply_rank(request, digest, arg, False)


cdef int _revrank(Request request, Digest* digest, int arg) noexcept nogil:
    return _reply_rank(request, digest, arg, True)


cdef int _reply_by_rank(Request request, Digest* digest, int arg, bint reverse) noexcept nogil:
    cdef uint64_t rank
    if not integer_in(
        request, arg, 0, INT64_MAX, &rank, b"ERR T-Digest: error parsing rank", b"ERR T-Digest: rank needs to be non negative"
    ):
        return 0
    if not digest.count:
        return request.reply_double(NAN)
    if rank >= digest.weight:
        return request.reply_double(-INFINITY if reverse else INFINITY)
    return request.reply_double(value_at(digest, digest.weight - 1 - rank if reverse else <double> rank))


cdef int _byrank(Request request, Digest* digest, int arg) noexcept nogil:
    return _reply_by_rank(request, digest, arg, False)


cdef int _byrevrank(Request request, Digest* digest, int arg) noexcept nogil:
    return _reply_by_rank(request, digest, arg, True)


cdef int tdigest_quantile(Request request) noexcept nogil:
    return _reply_estimates(request, _quantile)


cdef int tdigest_cdf(Request request) noexcept nogil:
    return _reply_estimates(request, _cdf)


cdef int tdigest_rank(Request request) noexcept nogil:
    return _reply_estimates(request, _rank)


cdef int tdigest_revrank(Request request) noexcept nogil:
    return _reply_estimates(request, _revrank)


cdef int tdigest_byrank(Request request) noexcept nogil:
    return _reply_estimates(request, _byrank)


cdef int tdigest_byrevrank(Request request) noexcept nogil:
    return _reply_estimates(request, _byrevrank)


cdef int tdigest_min(Request request) noexcept nogil:
    cdef const Digest* digest = _read(request)
    return 0 if digest == NULL else request.reply_double(digest.least if digest.count else NAN)


cdef int tdigest_max(Request request) noexcept nogil:
    cdef const Digest* digest = _read(request)
    return 0 if digest == NULL else request.reply_double(digest.greatest if digest.count else NAN)


cdef int tdigest_trimmed_mean(Request request) noexcept nogil:
    cdef double low, high
    cdef Digest* digest = _read(request)
    if not (
        digest != NULL and _number(request, 2, &low, b"ERR T-Digest: error parsing low_cut_percentile")
        and _number(request, 3, &high, b"ERR T-Digest: error parsing high_cut_percentile")
    ):
        return 0
    if not (0 <= low <= 1 and 0 <= high <= 1):
        return request.reply_error(b"ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]")
    if low >= high:
        return request.reply_error(b"ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile")
    low, high = floor(low * digest.weight), ceil(high * digest.weight)
    request.reply_double(mean_between(digest, low, high) if low < high else NAN)
    end_reading(digest)
    return 0


cdef int tdigest_info(Request request) noexcept nogil:
    """Centroids count as merged once they are sorted."""
    cdef const Digest* digest = _read(request)
    cdef double unmerged_weight = 0
    cdef size_t at
    if digest == NULL:
        return 0
    for at in range(digest.sorted, digest.count):
        unmerged_weight += centroids_of(digest)[at].weight
    reply_map(request, 9, 2)
    reply_field(request, b"Compression", digest.compression)
    reply_field(request, b"Capacity", digest_capacity(digest.compression))
    reply_field(request, b"Merged nodes", digest.sorted)
    reply_field(request, b"Unmerged nodes", digest.count - digest.sorted)
    reply_field(request, b"Merged weight", <int64_t> (digest.weight - unmerged_weight))
    reply_field(request, b"Unmerged weight", <int64_t> unmerged_weight)
    reply_field(request, b"Observations", <int64_t> digest.weight)
    reply_field(request, b"Total compressions", digest.compressions)
    reply_field(request, b"Memory usage", sketch_bytes(&digest.base.head, 0))
    return 0


cdef const char* EACH = b"O(C+N*log(C)), N: arguments, C: compression"
cdef const char* ALL = b"O(C), C: compression"
declare(tdigest_create, b"TDIGEST.CREATE", -2, INSERTS, b"O(1)", b"Creates an empty t-digest.")
declare(tdigest_reset, b"TDIGEST.RESET", 2, DELETES, b"O(1)", b"Removes all observations from a t-digest.")
declare(tdigest_add, b"TDIGEST.ADD", -3, INSERTS, b"O(N), N: values", b"Adds observations to a t-digest.")
declare(tdigest_merge, b"TDIGEST.MERGE", -4, MERGES | SLOW, b"O(N), N: centroids", b"Adds t-digests to another, or replaces it.")
declare(tdigest_quantile, b"TDIGEST.QUANTILE", -3, READS, EACH, b"Estimates the value at each quantile.")
declare(tdigest_cdf, b"TDIGEST.CDF", -3, READS, EACH, b"Estimates the fraction of observations below each value.")
declare(tdigest_rank, b"TDIGEST.RANK", -3, READS, EACH, b"Estimates the number of observations below each value.")
declare(tdigest_revrank, b"TDIGEST.REVRANK", -3, READS, EACH, b"Estimates the number of observations above each value.")
declare(tdigest_byrank, b"TDIGEST.BYRANK", -3, READS, EACH, b"Estimates the value at each rank, from the smallest.")
declare(tdigest_byrevrank, b"TDIGEST.BYREVRANK", -3, READS, EACH, b"Estimates the value at each rank, from the largest.")
declare(tdigest_min, b"TDIGEST.MIN", 2, READS, b"O(1)", b"Returns the smallest observation of a t-digest.")
declare(tdigest_max, b"TDIGEST.MAX", 2, READS, b"O(1)", b"Returns the largest observation of a t-digest.")
declare(tdigest_trimmed_mean, b"TDIGEST.TRIMMED_MEAN", 4, READS | SLOW, ALL, b"Estimates the mean between two quantiles.")
declare(tdigest_info, b"TDIGEST.INFO", 2, READS, ALL, b"Returns the parameters and counters of a t-digest.")
