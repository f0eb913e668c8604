# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Copies a long reply into output chunks in steps. The client gets them all at once, so no push comes between."""

cimport cython

from node.client.client cimport Client
from node.client.output cimport Output, append_output, move_output

cdef enum:
    STEP_BYTES = 1 << 18


@cython.final
cdef class StagedReply:
    cdef Output _output

    def __dealloc__(self):
        move_output(&self._output, NULL, self._output.size)

    def fill(self, bytes reply not None):
        cdef Py_ssize_t at
        for at in range(0, len(reply), <Py_ssize_t> STEP_BYTES):
            append_output(&self._output, <const char*> reply + at, min(len(reply) - at, <Py_ssize_t> STEP_BYTES))
            yield

    def answer(self, Client client not None):
        """Like `Client.answer_paced`."""
        if not (client.admits_answer(self._output.size, False) and client.is_connected and self._output.size):
            return
        cdef Output* output = client.open_output()
        if output.last == NULL:
            output.first = self._output.first
        else:
            output.last.next = self._output.first
        output.last, client.is_paced = self._output.last, True
        output.size += self._output.size
        self._output = Output(NULL, NULL, 0, 0, 0)
