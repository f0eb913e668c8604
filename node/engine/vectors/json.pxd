"""Fields of attributes in JSON: see json.pyx."""

cdef enum:
    NUMBER = 0
    TEXT = 1
    ESCAPED = 2  # text that contains a backslash
    ITEMS = 3  # a JSON array, unparsed
    NOTHING = 4  # null
    OPERANDS = 5  # a list in an expression


cdef struct Operand:
    int kind
    double number  # for NUMBER: the value; for OPERANDS: the index of the first item
    const char* text  # for ITEMS: starts after the opening bracket
    size_t size  # for OPERANDS: the number of items


cdef bint read_number(const char* text, size_t size, bint is_escaped, double* number) noexcept nogil
cdef char next_letter(const char** text, bint is_escaped) noexcept nogil
cdef bint find_field(const char* json, size_t size, const char* name, size_t name_size, Operand* found) noexcept nogil
cdef bint next_item(Operand* items, Operand* item) noexcept nogil
