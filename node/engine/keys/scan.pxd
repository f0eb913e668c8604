"""See scan.pyx."""

from libc.stdint cimport int64_t

from node.engine.request cimport Request


cdef struct ScanReach:  # SCAN reads the slots from `first` on until it has about `count` keys, and none from `end` on
    int first, end
    int64_t count


cdef ScanReach scan_reach(Request request) noexcept nogil
cdef ScanReach clusterscan_reach(Request request) noexcept nogil
