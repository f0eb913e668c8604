"""Where the values of INFO's fields come from: see info_sources.pyx."""


cdef class Source:
    cdef object value(self)


cdef Source source_of(object given)
