"""Calling the engine's handlers from Python: see command.pyx."""

from node.engine.request cimport Handler, Request


cdef class EngineHandler:
    cdef Handler run


cdef Request called  # shared by all calls from Python


cdef EngineHandler engine_handler(Handler handler)
cdef Request run_args(EngineHandler command, client, list argv)
cdef list changes_in(Request request)
cdef list rewritten_in(Request request, int db)
