"""The labels of series, and the index of all of them: see labels.pyx."""


cdef struct Name:  # of a key, a label or a label's value
    const char* start  # NULL: there is none
    size_t size


cdef struct Pair:  # a name and a value, shared by all series that have this label
    char* record  # in the index
    Label* first
    size_t count


cdef struct Label:  # never moves
    Pair* pair
    Label* next
    Label* previous
    void* owner


cdef bint is_same(Name one, Name other) noexcept nogil
cdef void add_label(Label* label, void* owner, Name name, Name value) noexcept nogil
cdef void drop_label(Label* label) noexcept nogil
cdef Name label_name(const Label* label) noexcept nogil
cdef Name label_value(const Label* label) noexcept nogil
cdef size_t label_bytes(const Label* label) noexcept nogil
cdef void defragment_label(Label* label) noexcept nogil
cdef const Pair* find_pair(Name name, Name value) noexcept nogil
cdef const Pair* next_pair(size_t* bucket, size_t* position) noexcept nogil
