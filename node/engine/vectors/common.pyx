# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Helpers shared by the vector set commands: key lookup, parsing vectors, and a few replies."""

from libc.stdint cimport int64_t, uint32_t
from libc.stdio cimport snprintf
from libc.string cimport memcpy

from node.engine.core.doubles cimport parse_double
from node.engine.core.memory cimport allocate, free
from node.engine.core.numbers cimport parse_integer
from node.engine.request cimport of_type
from node.engine.vectors.nodes cimport DIMENSIONS_MAX, form_bytes, give_form
from node.engine.vectors.value cimport is_vector_set, reduce

cdef enum:
    MESSAGE_BYTES = 128


# Keys


cdef int read_vector_set(Request request, Key* key, int arg) noexcept nogil:
    """Looks up the key in argument `arg` for reading: FOUND, MISSING, or FAILED for another type."""
    request.read(key, arg)
    return of_type(request, key, is_vector_set)


cdef int find_vector_set(Request request, Key* key, int arg) noexcept nogil:
    """Like `read_vector_set`, but for writing: counts neither a hit nor a miss."""
    request.find(key, arg)
    return of_type(request, key, is_vector_set)


# Vectors


cdef int read_given(Request request, int arg, Given* given, bint may_reduce) noexcept nogil:
    """Parses `FP32 bytes` or `VALUES count number …`, after an optional `REDUCE dimensions` if `may_reduce`.

    Returns the index of the next argument, or 0 if the request is refused. Call `close_given` in either case.
    """
    cdef int64_t number
    cdef double component
    cdef uint32_t at
    given.vector, given.reduced = NULL, 0
    if may_reduce and arg + 2 < request.argc and request.arg_is(arg, b"reduce"):
        if not parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &number) or not 0 < number <= DIMENSIONS_MAX:
            return request.reply_error(b"ERR invalid vector specification")
        given.reduced = <uint32_t> number
        arg += 2
    if arg + 1 < request.argc and request.arg_is(arg, b"fp32"):
        number = request.sizes[arg + 1]
        if number % 4 == 0 and max(<uint32_t> 1, given.reduced) <= number // 4 <= DIMENSIONS_MAX:
            given.dimensions, given.vector = <uint32_t> (number // 4), <float*> allocate(number)
            memcpy(given.vector, request.argv[arg + 1], number)
            return arg + 2
    elif arg + 1 < request.argc and request.arg_is(arg, b"values"):
        if (
            parse_integer(request.argv[arg + 1], request.sizes[arg + 1], &number)
            and max(<uint32_t> 1, given.reduced) <= number <= min(DIMENSIONS_MAX, request.argc - arg - 2)
        ):
            arg += 2
            given.dimensions, given.vector = <uint32_t> number, <float*> allocate(number * sizeof(float))
            for at in range(given.dimensions):
                if not parse_double(request.argv[arg + at], request.sizes[arg + at], &component):
                    return request.reply_error(b"ERR invalid vector specification")
                given.vector[at] = <float> component
            return arg + given.dimensions
    return request.reply_error(b"ERR invalid vector specification")


cdef int reject_dimensions(Request request, const char* what, uint32_t given, const char* who, uint32_t wanted) noexcept nogil:
    cdef char[MESSAGE_BYTES] why
    snprintf(why, MESSAGE_BYTES, "ERR %s - got %u but %s %u", what, given, who, wanted)
    return request.reply_error(why)


cdef bint fits(Request request, const VectorSet* set, Given* given, bint may_be_reduced) noexcept nogil:
    """Applies the set's reduction to a vector. With `may_be_reduced`, also accepts an already reduced one.

    Refuses the request and returns False if the dimensions do not match.
    """
    if set.given_dimensions and given.dimensions == set.given_dimensions:
        reduce(set, given.vector)
        given.dimensions = set.graph.dimensions
        return True
    if given.dimensions == set.graph.dimensions and (may_be_reduced or not set.given_dimensions):
        return True
    if set.given_dimensions:
        reject_dimensions(
            request, b"Input dimension mismatch for projection", given.dimensions, b"projection expects", set.given_dimensions
        )
    else:
        reject_dimensions(request, b"Vector dimension mismatch", given.dimensions, b"set has", set.graph.dimensions)
    return False


cdef float make_point(const VectorSet* set, Given* given, Point* point) noexcept nogil:
    """Converts a vector to the set's form, in memory that `given` owns; returns its original length."""
    cdef size_t size = form_bytes(set.graph.form, set.graph.dimensions)
    cdef char* formed = <char*> allocate(size)
    cdef float length = give_form(set.graph.form, given.vector, given.dimensions, formed, &point.peak)
    free(given.vector)
    given.vector, point.vector = <float*> formed, formed
    return length


cdef void close_given(Given* given) noexcept nogil:
    free(given.vector)


# Replies


cdef int reject_arity(Request request) noexcept nogil:
    return request.reply_error_with_arg(b"ERR wrong number of arguments for '", 0, b"' command")
