"""See frames.pyx."""

cdef enum:
    REPLY_COPIES = 3  # further ones, of a reply that passes through Python


cdef struct Scanner:  # all zeros: between two frames
    size_t values  # that have not begun yet
    size_t bulk_bytes  # that the current string lacks, with its line end


cdef inline bint is_inside(const Scanner* scanner) noexcept nogil:
    return scanner.values or scanner.bulk_bytes


cdef size_t scan(Scanner* scanner, const char* data, size_t size) noexcept nogil
cpdef list split(bytes data)
