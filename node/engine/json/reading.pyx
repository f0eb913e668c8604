# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The JSON commands that change nothing.

A path of the new kind gets a list with an answer for each match, and null for a match of another type. An old path gets the
answer for its first match, or an error. Each command words its errors in its own way, as in Redis.
"""

from libc.stdint cimport int64_t
from libc.string cimport memcmp, strlen

from node.engine.command cimport engine_handler
from node.engine.core.index cimport Index, add_new, close_index, open_index
from node.engine.json.common cimport (
    ROOT, Job, find_document, kind_name, last_arg_or_root, match_at, read_argument, read_integer, read_path, refuse,
    refuse_long_reply, refuse_steps, reply_written, run, select,
)
from node.engine.json.comparing cimport are_equal
from node.engine.json.formats cimport MARKED, TEXT, format_named, read_format, reply_item
from node.engine.json.items cimport (
    IS_ANY, IS_ARRAY, IS_OBJECT, IS_STRING, Children, Item, Span, count_in, item_at, item_bytes, kind_of, next_child,
    open_children, text_in,
)
from node.engine.json.members cimport open_children_at
from node.engine.json.paths cimport NONE, is_old_path
from node.engine.json.piles cimport add
from node.engine.json.writing cimport Layout, write_closing, write_item, write_name, write_opening, write_separator
from node.engine.request cimport FAILED, FOUND, MISSING, Request

from node.engine.json.declaring import declare
from node.registry.keyspec import key as key_at, keys as keys_from
from node.registry.spec import ACCESS, READONLY, RO, Route

cdef const char* NO_KEY = b"ERR could not perform this operation on a key that doesn't exist"
cdef const char* NO_PATH = b"ERR Path '&' does not exist"
cdef const char* NO_PATH_AS_GIVEN = b"ERR Path '%' does not exist"
cdef const char* NO_OBJECT = b"ERR Path '&' does not exist or not an object"
cdef const char* EXPECTED_STRING = b"WRONGTYPE wrong type of path value - expected string but found #"
cdef const char* EXPECTED_OBJECT = b"WRONGTYPE wrong type of path value - expected object but found #"
cdef const char* EXPECTED_ARRAY = b"WRONGTYPE wrong type of path value - expected array but found #"
cdef const char* HELP = b"*2\r\n+MEMORY <key> [<path>]: the memory in bytes of the values at a path\r\n+HELP: this text\r\n"

ctypedef int (*Answer)(Request request, Job* job, Item item) noexcept nogil


# Text


cdef void _write_matches(Job* job, bint as_list) noexcept nogil:
    cdef size_t nth
    if not as_list:
        write_item(&job.writer, match_at(job, 0).item)
        return
    write_opening(&job.writer, c"[")
    for nth in range(job.match_count):
        write_separator(&job.writer, nth == 0)
        write_item(&job.writer, match_at(job, nth).item)
    write_closing(&job.writer, c"]", job.match_count == 0)


cdef bint _write_path(Request request, Job* job, bint as_list, const char* no_path) noexcept nogil:
    if not select(request, job, NONE, as_list):
        return False
    if not as_list and not job.match_count:
        return refuse(request, job, no_path, NULL)
    _write_matches(job, as_list)
    return True


cdef bint _write_paths(Request request, Job* job, const int* args, size_t count) noexcept nogil:
    """Writes an object with a member for each path. One path of the new kind makes all of them lists."""
    cdef bint as_list = False, is_fine = True
    cdef Index seen
    cdef size_t nth
    for nth in range(count):
        as_list |= not is_old_path(request.argv[args[nth]], request.sizes[args[nth]])
    open_index(&seen, count)
    write_opening(&job.writer, c"{")
    for nth in range(count):
        if is_fine and add_new(&seen, request.argv[args[nth]], request.sizes[args[nth]]):
            write_separator(&job.writer, nth == 0)
            write_name(&job.writer, Span(request.argv[args[nth]], request.sizes[args[nth]]))
            is_fine = read_path(request, job, args[nth]) and _write_path(request, job, as_list, NO_PATH_AS_GIVEN)
    write_closing(&job.writer, c"}", False)
    close_index(&seen)
    return is_fine


cdef int _reply_expanded(Request request, Job* job, const int* args, size_t count, int format) noexcept nogil:
    """Replies with a list of matches for each path, of either kind. No path stands for the root."""
    cdef size_t path, nth, start = request.out_bytes
    request.reply_length(c"*", max(count, <size_t> 1))
    for path in range(max(count, <size_t> 1)):
        if not read_path(request, job, args[path] if count else <int> ROOT) or not select(request, job, NONE, True):
            return 0
        request.reply_length(c"*", job.match_count)
        for nth in range(job.match_count):
            reply_item(request, job, match_at(job, nth).item, format)
            if request.error.size or _is_too_long(request, job, start):
                return refuse_long_reply(request)
    return 0


cdef inline bint _is_too_long(Request request, const Job* job, size_t start) noexcept nogil:
    return request.is_cut or (job.writer.bytes_max and request.out_bytes - start > job.writer.bytes_max)


cdef bint _is_format_option(Request request, int arg) noexcept nogil:
    """`format` is also an old path. It is the option in capitals, or before the name of a format."""
    return arg + 1 < request.argc and request.arg_is(arg, b"format") and (
        memcmp(request.argv[arg], b"FORMAT", 6) == 0 or format_named(request, arg + 1, b"string")
    )


cdef int _get(Request request, Job* job) noexcept nogil:
    cdef Layout layout = Layout(Span(b"", 0), Span(b"", 0), Span(b"", 0))
    cdef int arg = 2, format = TEXT, found
    cdef Span* option
    while arg < request.argc:  # `made` collects the arguments that are paths
        option = NULL
        if request.sizes[arg] < 5 or request.argv[arg][0] < c"A":
            add(&job.made, &arg, sizeof(int))
        elif request.arg_is(arg, b"indent"):
            option = &layout.indent
        elif request.arg_is(arg, b"newline"):
            option = &layout.newline
        elif request.arg_is(arg, b"space"):
            option = &layout.space
        elif _is_format_option(request, arg):
            arg += 1
            if not (format := read_format(request, arg, b"string")):
                return 0
        elif not request.arg_is(arg, b"noescape"):  # old clients ask for what is now always so
            add(&job.made, &arg, sizeof(int))
        arg += 1 + (option != NULL)
        if arg > request.argc:
            return request.reply_error(b"ERR wrong number of arguments for 'json.get' command")
        if option != NULL:
            option[0], job.writer.layout = Span(request.argv[arg - 1], request.sizes[arg - 1]), &layout
    found = find_document(request, job, 1, True)
    if found != FOUND:
        return 0 if found == FAILED else request.reply_null()
    if format != TEXT:
        return _reply_expanded(request, job, <int*> job.made.start, job.made.size // sizeof(int), format)
    if job.made.size > sizeof(int):
        return _write_paths(request, job, <int*> job.made.start, job.made.size // sizeof(int)) and reply_written(request, job)
    if not read_path(request, job, (<int*> job.made.start)[0] if job.made.size else <int> ROOT):
        return 0
    return _write_path(request, job, not job.path.is_old, NO_PATH) and reply_written(request, job)


cdef int _mget(Request request, Job* job) noexcept nogil:
    cdef int arg
    if not read_path(request, job, request.argc - 1):
        return 0
    request.reply_length(c"*", request.argc - 2)
    for arg in range(1, request.argc - 1):
        if request.error.size or request.is_cut:
            break
        if find_document(request, job, -arg, True) != FOUND:
            request.reply_null()
        elif _write_path(request, job, not job.path.is_old, NULL):
            reply_written(request, job)
    return 0


# An answer for each match


cdef int _answer_matches(
    Request request, Job* job, int kinds, Answer answer, const char* no_path, const char* wrong_type
) noexcept nogil:
    """The last two are the errors for an old path: see `refuse`."""
    cdef size_t nth, start = request.out_bytes
    cdef Item item
    if not select(request, job, NONE, not job.path.is_old):
        return 0
    if not job.path.is_old:
        request.reply_length(c"*", job.match_count)
    elif not job.match_count:
        return refuse(request, job, no_path, NULL)
    for nth in range(job.match_count):
        item = match_at(job, nth).item
        if kind_of(item) & kinds:
            answer(request, job, item)
        else:
            refuse(request, job, wrong_type if job.path.is_old else <const char*> NULL, kind_name(item))
        if job.steps_left < 0:
            return refuse_steps(request)
        if _is_too_long(request, job, start):
            return refuse_long_reply(request)
    return 0


cdef int _open(Request request, Job* job, int arg) noexcept nogil:
    """Reads a key and an optional path, which are the last arguments. FAILED after an error."""
    if request.argc > arg + 2:
        request.reply_syntax_error()
        return FAILED
    return find_document(request, job, arg, True) if read_path(request, job, last_arg_or_root(request, arg + 1)) else <int> FAILED


cdef int _ask(
    Request request, int kinds, Answer answer, Job* job, const char* no_key, const char* no_path, const char* wrong_type
) noexcept nogil:
    """`no_key` is the error for a path of the new kind; an old one gets null."""
    cdef int found = _open(request, job, 1)
    if found == MISSING:
        return refuse(request, job, <const char*> NULL if job.path.is_old else no_key, NULL)
    return found == FOUND and _answer_matches(request, job, kinds, answer, no_path, wrong_type)


cdef int _reply_size(Request request, Job* _job, Item item) noexcept nogil:
    return request.reply_integer(text_in(item).size if kind_of(item) == IS_STRING else count_in(item))


cdef int _reply_names(Request request, Job* _job, Item item) noexcept nogil:
    cdef Children children
    cdef Item name, child
    request.reply_length(c"*", count_in(item))
    open_children(&children, item)
    while next_child(&children, &name, &child):
        request.reply_bulk(text_in(name).start, text_in(name).size)
    return 0


cdef int _reply_kind(Request request, Job* _job, Item item) noexcept nogil:
    return request.reply_bulk(kind_name(item), strlen(kind_name(item)))


cdef int _reply_bytes(Request request, Job* _job, Item item) noexcept nogil:
    return request.reply_integer(item_bytes(item))


cdef int _reply_value(Request request, Job* job, Item item) noexcept nogil:
    return reply_item(request, job, item, MARKED)


cdef int _reply_position(Request request, Job* job, Item array) noexcept nogil:
    """Searches from index `job.first` to before `job.second`, where 0 is the end."""
    cdef int64_t count = count_in(array)
    cdef int64_t position = max(job.first + count if job.first < 0 else min(job.first, count - 1), 0)
    cdef int64_t end = job.second + count if job.second <= 0 else min(job.second, count)
    cdef Children children
    cdef Item name, child
    if position < end:
        open_children_at(&children, array, position)
        while position < end and job.steps_left >= 0 and next_child(&children, &name, &child):
            if are_equal(child, item_at(job.values.items.start), True, &job.steps_left):
                return request.reply_integer(position)
            position += 1
    return request.reply_integer(-1)


cdef int _strlen(Request request, Job* job) noexcept nogil:
    return _ask(request, IS_STRING, _reply_size, job, NO_KEY, NO_PATH, EXPECTED_STRING)


cdef int _arrlen(Request request, Job* job) noexcept nogil:
    return _ask(request, IS_ARRAY, _reply_size, job, NO_KEY, NO_PATH_AS_GIVEN, b"ERR Path '%' does not exist or not an array")


cdef int _objlen(Request request, Job* job) noexcept nogil:
    return _ask(request, IS_OBJECT, _reply_size, job, NO_OBJECT, NULL, EXPECTED_OBJECT)


cdef int _objkeys(Request request, Job* job) noexcept nogil:
    return _ask(request, IS_OBJECT, _reply_names, job, NO_KEY, NULL, NO_OBJECT)


cdef int _resp(Request request, Job* job) noexcept nogil:
    return _ask(request, IS_ANY, _reply_value, job, NULL, NO_PATH, NULL)


cdef int _type(Request request, Job* job) noexcept nogil:
    if request.version == 3:
        request.reply_length(c"*", 1)
    return _ask(request, IS_ANY, _reply_kind, job, NULL, NULL, NULL)


cdef int _debug(Request request, Job* job) noexcept nogil:
    cdef int found
    if request.arg_is(1, b"help"):
        return request.reply(HELP, strlen(HELP))
    if not request.arg_is(1, b"memory"):
        return request.reply_error(b"ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if request.argc < 3:
        return request.reply_error(b"ERR wrong number of arguments for 'json.debug' command")
    found = _open(request, job, 2)
    if found == MISSING:
        return request.reply_length(c":" if job.path.is_old else c"*", 0)
    return found == FOUND and _answer_matches(request, job, IS_ANY, _reply_bytes, NO_PATH, NULL)


cdef int _arrindex(Request request, Job* job) noexcept nogil:
    cdef int found
    job.first = job.second = 0
    if request.argc > 6:
        return request.reply_syntax_error()
    if not read_path(request, job, 2) or not read_argument(request, job, 3, b""):
        return 0
    if request.argc > 4 and not read_integer(request, 4, &job.first):
        return 0
    if request.argc > 5 and not read_integer(request, 5, &job.second):
        return 0
    found = find_document(request, job, 1, True)
    if found == MISSING:
        return refuse(request, job, NO_PATH, NULL)
    return found == FOUND and _answer_matches(request, job, IS_ARRAY, _reply_position, NO_PATH, EXPECTED_ARRAY)


# Handlers, and their declarations: see node.registry.spec


cdef int json_get(Request request) noexcept nogil:
    return run(request, _get)


cdef int json_mget(Request request) noexcept nogil:
    return run(request, _mget)


cdef int json_strlen(Request request) noexcept nogil:
    return run(request, _strlen)


cdef int json_arrlen(Request request) noexcept nogil:
    return run(request, _arrlen)


cdef int json_objlen(Request request) noexcept nogil:
    return run(request, _objlen)


cdef int json_objkeys(Request request) noexcept nogil:
    return run(request, _objkeys)


cdef int json_resp(Request request) noexcept nogil:
    return run(request, _resp)


cdef int json_type(Request request) noexcept nogil:
    return run(request, _type)


cdef int json_arrindex(Request request) noexcept nogil:
    return run(request, _arrindex)


cdef int json_debug(Request request) noexcept nogil:
    return run(request, _debug)


declare(engine_handler(json_get), b"GET", -2, READONLY, "Returns the values at paths of a JSON document, as JSON text.")
declare(
    engine_handler(json_mget), b"MGET", -3, READONLY, "Returns the values at one path of several JSON documents.",
    keys=[keys_from(1, RO | ACCESS, -2)], route=Route.SPLIT_VALUES,
)
declare(engine_handler(json_strlen), b"STRLEN", -2, READONLY, "Returns the length in bytes of the strings at a path.")
declare(engine_handler(json_arrlen), b"ARRLEN", -2, READONLY, "Returns how many elements the arrays at a path have.")
declare(engine_handler(json_objlen), b"OBJLEN", -2, READONLY, "Returns how many members the objects at a path have.")
declare(engine_handler(json_objkeys), b"OBJKEYS", -2, READONLY, "Returns the names in the objects at a path.")
declare(engine_handler(json_resp), b"RESP", -2, READONLY, "Returns the values at a path as nested replies.")
declare(engine_handler(json_type), b"TYPE", -2, READONLY, "Returns the types of the values at a path.")
declare(engine_handler(json_arrindex), b"ARRINDEX", -4, READONLY, "Returns where a value first occurs in the arrays at a path, or -1.")
declare(
    engine_handler(json_debug), b"DEBUG", -2, READONLY, "Returns the memory in bytes of the values at a path, or a help text.",
    keys=[key_at(2, RO | ACCESS)], route=Route.ANYWHERE,
)
