# cython: language_level=3
"""Finds the offsets of attributes: see attributes.pxd."""


cdef extern from *:
    """
    #include <structmember.h>
    """
    ctypedef struct PyMemberDef:
        Py_ssize_t offset
        int type
    ctypedef struct PyMemberDescrObject:
        PyMemberDef* d_member
    int T_OBJECT_EX


cdef bint is_placed(type owner, str name) except -1:
    """Whether the attribute is in `__slots__`."""
    descriptor = getattr(owner, name, None)
    return (
        type(descriptor).__name__ == "member_descriptor"
        and (<PyMemberDescrObject*> descriptor).d_member.type == T_OBJECT_EX
    )


cdef Py_ssize_t place_of(type owner, str name) except -1:
    """The offset of attribute `name` in instances of `owner`. Raises TypeError if not in `__slots__`."""
    descriptor = getattr(owner, name)
    if not is_placed(owner, name):
        raise TypeError(f"{owner.__name__}.{name} is not in __slots__")
    return (<PyMemberDescrObject*> descriptor).d_member.offset
