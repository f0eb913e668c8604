# cython: language_level=3, boundscheck=True, wraparound=False, cdivision=True
"""Reading the arguments of FT commands."""

cimport cython
from libc.math cimport isnan
from libc.stdint cimport INT64_MAX, int64_t

from node.engine.core.numbers cimport parse_integer

from node.base.errors import CommandError

cdef enum:
    SHOWN_BYTES = 128

cdef bytes _MISSING = b"Bad arguments for %b: Expected an argument, but none provided"
cdef bytes _INVALID = b"Bad arguments for %b: Could not convert argument to expected type"


def shown(text):
    """A client's text, cut short for an error message."""
    return text[:SHOWN_BYTES]


def parse_number(text):
    """Infinities are numbers, and NaN is not."""
    try:
        number = float(text)
    except ValueError:
        return None
    return None if isnan(number) or b"_" in text else number


@cython.final
cdef class Arguments:
    """A cursor in a request. The methods raise CommandError, which names the option `of`."""

    cdef readonly list argv
    cdef public Py_ssize_t at

    def __cinit__(self, list argv not None, Py_ssize_t at):
        self.argv, self.at = argv, at

    def __bool__(self):
        return self.at < len(self.argv)

    def keyword(self):
        """The next argument, which must exist, in upper case."""
        self.at += 1
        return self.argv[self.at - 1].upper()

    def skips(self, keyword):
        """Takes the next argument if it is this keyword."""
        cdef bint is_next = self.at < len(self.argv) and self.argv[self.at].upper() == keyword
        self.at += is_next
        return is_next

    cpdef bytes text(self, of):
        if self.at == len(self.argv):
            raise CommandError(_MISSING % of)
        self.at += 1
        return self.argv[self.at - 1]

    cpdef integer(self, of, int64_t low=0, int64_t high=INT64_MAX):
        cdef bytes text = self.text(of)
        cdef int64_t value
        if not parse_integer(text, len(text), &value):
            raise CommandError(_INVALID % of)
        if not low <= value <= high:
            raise CommandError(b"Bad arguments for %b: Value is outside acceptable bounds" % of)
        return value

    def number(self, of):
        value = parse_number(self.text(of))
        if value is None:
            raise CommandError(_INVALID % of)
        return value

    def counted(self, of):
        """A count, and so many arguments."""
        cdef int64_t count = self.integer(of)
        if count > len(self.argv) - self.at:
            raise CommandError(_MISSING % of)
        self.at += count
        return self.argv[self.at - count:self.at]

    def unknown(self):
        """Returns the error that the last argument taken is unknown."""
        return CommandError(b"Unknown argument `%b` at position %d for <main>" % (shown(self.argv[self.at - 1]), self.at - 3))
