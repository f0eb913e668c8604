"""The SCAN family: see scan.pyx."""

from libc.stdint cimport int64_t, uint64_t

from node.engine.request cimport Request
from node.engine.core.table cimport Table


cdef struct Scan:  # the parsed arguments
    uint64_t cursor
    int64_t count
    int pattern  # argument index; 0: match all
    int type_name  # argument index; 0: any type
    int slot  # -1: any
    bint no_values


cdef struct Records:  # all zeros: empty; the caller frees it
    char** records
    size_t size, capacity


cdef bint read_cursor(Request request, int arg, Scan* scan) noexcept nogil
cdef bint read_number(const char* text, size_t size, uint64_t* number) noexcept nogil
cdef bint read_options_of_keys(Request request, int arg, Scan* scan) noexcept nogil
cdef bint read_options_of_clusters(Request request, int arg, Scan* scan) noexcept nogil
cdef bint is_wanted(Request request, const Scan* scan, const char* text, size_t size) noexcept nogil
cdef void reply_cursor(Request request, uint64_t cursor) noexcept nogil
cdef bint begin_scan(
    Request request, int there, const Table* table, const char* no_values, Scan* scan, Records* found
) noexcept nogil
cdef uint64_t scan_table(const Table* table, uint64_t cursor, int64_t count, Records* found) noexcept nogil
cdef uint64_t pack_cursor(Request request, uint64_t cursor, int spare_bits) noexcept nogil
cdef uint64_t unpack_cursor(Request request, uint64_t packed, int spare_bits) noexcept nogil
