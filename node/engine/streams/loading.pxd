"""Streams from RDB files: see loading.pyx."""

cdef enum:  # RDB type codes, one per format version
    STREAM_1 = 15
    STREAM_2 = 19
    STREAM_3 = 21
    STREAM_4 = 26
    STREAM_5 = 27


cdef int version_of(int code) noexcept nogil
