# cython: language_level=3, boundscheck=False, wraparound=False
"""Finds the offsets of the Python attributes that the data plane uses: see places.pxd."""

from cpython.object cimport PyObject

from node.compiled.attributes cimport place_of

cdef tuple _kept


def learn(type connection, type session, type call, type database, type command, type changes, resp2):
    """To be called before the first Plane is made."""
    global _kept
    _kept = connection, database, resp2
    at.connection, at.database = <PyObject*> connection, <PyObject*> database
    at.resp2 = <PyObject*> resp2
    at.connection_session = place_of(connection, "session")
    at.connection_out = place_of(connection, "_out")
    at.connection_queued = place_of(connection, "_queued")
    at.connection_partial = place_of(connection, "partial")
    at.connection_careful = place_of(connection, "careful")
    at.connection_fd = place_of(connection, "fd")
    at.connection_mask = place_of(connection, "_mask")
    at.connection_closing = place_of(connection, "_closing")
    at.connection_on_sent = place_of(connection, "_on_sent")
    at.connection_ssl = place_of(connection, "ssl_handle")
    at.connection_soft_since = place_of(connection, "_soft_since_ms")
    at.session_call = place_of(session, "call")
    at.session_id, at.session_blocked = place_of(session, "id"), place_of(session, "blocked")
    at.session_authenticated = place_of(session, "authenticated")
    at.session_peculiar = place_of(session, "peculiar")
    at.session_rights = place_of(session, "rights")
    at.session_seen = place_of(session, "last_seen_ms")
    at.session_total = place_of(session, "total_commands")
    at.session_last = place_of(session, "last_command")
    at.session_watch = place_of(session, "watch")
    at.session_subscriptions = place_of(session, "subscriptions")
    at.session_tracked = place_of(session, "tracked")
    at.session_no_touch = place_of(session, "no_touch")
    at.session_transport = place_of(session, "transport")
    at.call_db = place_of(call, "db")
    at.call_reply = place_of(call, "reply")
    at.call_served = place_of(call, "served")
    at.call_slot = place_of(call, "slot")
    at.call_now = place_of(call, "now_ms")
    at.command_counts = place_of(command, "counts")
    at.changes_total = place_of(changes, "total")
