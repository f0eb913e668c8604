# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Trimming for XADD and XTRIM.

With DELREF and ACKED, which consult the groups, entries are removed one by one. This also holds with `~`,
which then only limits their number. ACKED may remove entries that come after one that stays.

Trimming is propagated as commands that every version knows: XTRIM to a length for entries removed from the
start of the stream, XDEL for the rest, and XACK for entries that are no longer pending. XTRIM does not change
`max-deleted-entry-id`, so an XSETID restores it after the XDEL.

Source: https://redis.io/commands/xtrim/; the running redis-server 8.8.
"""

from libc.stdint cimport INT64_MAX, int64_t

from node.engine.core.buffer cimport Buffer, append, close
from node.engine.request cimport LARGE_BYTES
from node.engine.streams.common cimport drop_references, exact_id, rewrite_id, rewrite_ids, rewrite_integer, rewrite_text
from node.engine.streams.groups cimport delivered_to_all, next_pending
from node.engine.streams.ids cimport LAST_ID
from node.engine.streams.value cimport (
    Cursor, Entry, Node, next_entry, open_cursor, remove_entry, stream_of, trim_below, trim_to_length,
)

cdef enum:
    NODES_AT_ONCE = 100  # removed at most when no LIMIT is given, to keep the command short
    TRIMMED_WITHOUT_NODES = 10000
    TRIMMED_MAX = 1000000
    BYTES_PER_ID = 128  # the buffer of IDs doubles, and their text is propagated


# Parsing options


cdef bint read_references(Request request, int arg, int* references) noexcept nogil:
    """Parses KEEPREF, DELREF or ACKED; False for any other argument, or if one was given already."""
    if references[0]:
        return False
    if request.arg_is(arg, b"keepref"):
        references[0] = KEEPREF
    elif request.arg_is(arg, b"delref"):
        references[0] = DELREF
    elif request.arg_is(arg, b"acked"):
        references[0] = ACKED
    return references[0] != NOT_SAID


cdef void begin_trimming(Trimming* trimming) noexcept nogil:
    trimming.strategy, trimming.limit, trimming.references = NOT_TRIMMED, 0, NOT_SAID
    trimming.is_rough = trimming.has_limit = False


cdef bint _read_strategy(Request request, int* arg, Trimming* trimming) noexcept nogil:
    if trimming.strategy:
        request.reply_error(b"ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
        return False
    trimming.strategy = MAXLEN if request.arg_is(arg[0], b"maxlen") else MINID
    arg[0] += 1
    if arg[0] + 1 < request.argc and (request.arg_is(arg[0], b"~") or request.arg_is(arg[0], b"=")):
        trimming.is_rough = request.argv[arg[0]][0] == c"~"
        arg[0] += 1
    if trimming.strategy == MINID:
        return exact_id(request, arg[0], &trimming.below)
    if not request.integer(arg[0], &trimming.length):
        return False
    if trimming.length < 0:
        request.reply_error(b"ERR The MAXLEN argument must be >= 0.")
        return False
    return True


cdef bint read_trimming(Request request, int* arg, Trimming* trimming) noexcept nogil:
    """Parses a trimming option and moves `arg` to its last argument; False if there is none or on error."""
    if read_references(request, arg[0], &trimming.references):
        return True
    if arg[0] + 1 == request.argc:
        return False
    if request.arg_is(arg[0], b"maxlen") or request.arg_is(arg[0], b"minid"):
        return _read_strategy(request, arg, trimming)
    if not request.arg_is(arg[0], b"limit"):
        return False
    arg[0] += 1
    trimming.has_limit = True
    if not request.integer(arg[0], &trimming.limit):
        return False
    if trimming.limit < 0:
        request.reply_error(b"ERR The LIMIT argument must be >= 0.")
        return False
    return True


cdef bint check_trimming(Request request, Trimming* trimming) noexcept nogil:
    """Refuses the request and returns False if the options conflict."""
    if trimming.limit and not trimming.strategy:
        request.reply_error(b"ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
    elif request.from_primary:
        trimming.limit = 0  # the primary has already trimmed all of this
    elif trimming.has_limit and not trimming.is_rough:
        request.reply_error(b"ERR syntax error, LIMIT cannot be used without the special ~ option")
    elif trimming.is_rough and not trimming.has_limit:
        trimming.limit = _trimmed_at_once(request.db.small.stream_entries)
    return not request.error.size


cdef int64_t _trimmed_at_once(int64_t node_entries) noexcept nogil:
    if node_entries == INT64_MAX:
        return TRIMMED_WITHOUT_NODES
    return min(node_entries, TRIMMED_MAX // NODES_AT_ONCE) * NODES_AT_ONCE


# Trimming


cdef bint has_memory_to_trim(Request request, const Stream* stream, const Trimming* trimming) noexcept nogil:
    """False if the request is refused. It counts the IDs that trimming would collect, unless they cannot be many."""
    cdef int64_t most = stream.length - trimming.length if trimming.strategy == MAXLEN else stream.length
    cdef size_t id_count = 0
    if not trimming.strategy or trimming.references < DELREF or not stream.groups.count or most <= LARGE_BYTES // BYTES_PER_ID:
        return True
    _find_surplus(stream, trimming, NULL, &id_count)
    return request.has_memory(BYTES_PER_ID * id_count)


cdef int64_t trim(Request request, Key* key, const Trimming* trimming, bint propagates) noexcept nogil:
    """Trims; returns the number removed. Propagates if `propagates` is set or groups were consulted."""
    cdef Stream* stream = stream_of(key.record)
    cdef bint asks_groups = trimming.references >= DELREF
    cdef int64_t removed
    if asks_groups and stream.groups.count:
        return _trim_with_groups(request, key, trimming)
    if trimming.strategy == MAXLEN:
        removed = trim_to_length(stream, trimming.length, trimming.limit, trimming.is_rough and not asks_groups)
    else:
        removed = trim_below(stream, trimming.below, trimming.limit, trimming.is_rough and not asks_groups)
    if removed:
        request.changed(key, c"t", b"xtrim")
        if propagates:
            _rewrite_trimming(request, key, trimming)
    return removed


cdef void rewrite_bound(Request request, const Stream* stream, const Trimming* trimming) noexcept nogil:
    """Propagates the three arguments that make a replica trim to exactly what is left here."""
    rewrite_text(request, b"MAXLEN" if trimming.strategy == MAXLEN else b"MINID")
    rewrite_text(request, b"=")
    if trimming.strategy == MAXLEN:
        rewrite_integer(request, stream.length)
    else:
        rewrite_id(request, stream.first_id if stream.length else LAST_ID)


cdef void _rewrite_trimming(Request request, const Key* key, const Trimming* trimming) noexcept nogil:
    request.rewrite(5)
    rewrite_text(request, b"XTRIM")
    request.rewrite_arg(key.name, key.size)
    rewrite_bound(request, stream_of(key.record), trimming)


# With groups


cdef int64_t _trim_with_groups(Request request, Key* key, const Trimming* trimming) noexcept nogil:
    cdef Stream* stream = stream_of(key.record)
    cdef Buffer ids
    cdef int64_t first, others = 0
    cdef size_t id_count = 0
    ids.start, ids.size, ids.capacity = NULL, 0, 0
    first = _find_surplus(stream, trimming, &ids, &id_count)
    if first:
        trim_to_length(stream, stream.length - first, 0, False)
        _rewrite_trimming(request, key, trimming)
    if ids.size and trimming.references == DELREF:
        drop_references(request, key, &ids)
    elif ids.size:
        others = id_count
        _remove(request, key, &ids)
    close(&ids)
    if first + others:
        request.changed(key, c"t", b"xtrim")
    return first + others


cdef int64_t _find_surplus(const Stream* stream, const Trimming* trimming, Buffer* ids, size_t* id_count) noexcept nogil:
    """Returns the number of entries to remove from the start of the stream.

    Also counts IDs, and collects them unless `ids` is NULL. With DELREF, these are the pending ones among those
    entries. With ACKED, they are the entries to remove after one that stays.
    """
    cdef StreamId delivered = delivered_to_all(&stream.groups) if trimming.references == ACKED else LAST_ID
    cdef StreamId pending = 0
    cdef int64_t first = 0, surplus = 0
    cdef const Node* node = NULL
    cdef bint has_gap = False
    cdef Cursor cursor
    cdef Entry entry
    open_cursor(&cursor, stream, 0)
    while next_entry(&cursor, &entry) and entry.id <= delivered:
        if stream.length - surplus <= trimming.length if trimming.strategy == MAXLEN else entry.id >= trimming.below:
            break
        if cursor.node != node:
            node = cursor.node
            if trimming.limit and surplus + node.live > trimming.limit:
                break
        if pending < entry.id:
            pending = next_pending(&stream.groups, entry.id)
        if pending == entry.id and trimming.references == ACKED:
            has_gap = True
            continue
        if pending == entry.id or has_gap:
            id_count[0] += 1
            if ids != NULL:
                append(ids, &entry.id, sizeof(StreamId))
        surplus += 1
        first += not has_gap
    return first


cdef void _remove(Request request, Key* key, const Buffer* ids) noexcept nogil:
    """Removes entries by ID without changing `max_deleted_id`."""
    cdef Stream* stream = stream_of(key.record)
    cdef StreamId max_deleted_id = stream.max_deleted_id
    cdef size_t nth
    for nth in range(ids.size // sizeof(StreamId)):
        remove_entry(stream, (<const StreamId*> ids.start)[nth])
    stream.max_deleted_id = max_deleted_id
    rewrite_ids(request, b"XDEL", key, NULL, ids)
    request.rewrite(7)
    rewrite_text(request, b"XSETID")
    request.rewrite_arg(key.name, key.size)
    rewrite_id(request, stream.last_id)
    rewrite_text(request, b"ENTRIESADDED")
    rewrite_integer(request, stream.entries_added)
    rewrite_text(request, b"MAXDELETEDID")
    rewrite_id(request, max(max_deleted_id, <StreamId> 1))  # 0 would be ignored, and no entry is below 1
