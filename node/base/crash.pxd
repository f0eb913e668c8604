"""See crash.pyx."""

cdef void set_command_writer(void (*writer)() noexcept nogil) noexcept nogil
cdef void write_text(const char* text, size_t size) noexcept nogil
cdef void write_number(const char* before, size_t number) noexcept nogil
