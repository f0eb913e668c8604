"""See natives.pyx."""

from node.compiled.plane cimport Handler, Native, Plane

cdef Native declare(Plane plane, bytes name, Handler run)
cdef Native find(Plane plane)
cdef Native native_of(spec)
cdef bint is_named(Plane plane, const char* name, size_t size) noexcept
