# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""What the JSON commands share: arguments, matches, errors, and the order of changes.

A write takes two passes. The first looks at each match, writes the reply, and may refuse the request. The second changes the
matches and cannot fail. It goes backwards through the document, so that no change spoils the route to the next one.
"""

from libc.stdint cimport INT64_MAX, uint32_t
from libc.stdlib cimport qsort
from libc.string cimport memcmp, strlen

from node.engine.core.buffer cimport append
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.json.containers cimport copy_below, disown
from node.engine.json.items cimport DEPTH_MAX, IS_ARRAY, IS_BOOLEAN, IS_FLOAT, IS_INTEGER, IS_NULL, IS_STRING, item_bytes, kind_of
from node.engine.json.matching cimport BASE_STEPS, match, steps_for
from node.engine.json.parsing cimport MEMORY_FACTOR, close_parser, open_parser, parse
from node.engine.json.paths cimport NONE, close_path, open_path
from node.engine.json.piles cimport add, close_pile, has_room, open_pile, room
from node.engine.json.value cimport is_document, item_on, overwrite, replace_on, root_of
from node.engine.json.writing cimport open_writer
from node.engine.request cimport FAILED, FOUND, MISSING

cdef enum:
    # The length that a reply may have
    BASE_REPLY_BYTES = 64 << 20
    REPLY_BYTES_FOR_BYTE = 16

    MATCH_BYTES_FOR_STEP = 16  # the memory that matches may take, for each step that the command may take
    SHOWN_BYTES = 128  # of a path, in an error


cdef int run(Request request, Work work) noexcept nogil:
    """Runs a command with a `Job`."""
    cdef Job job
    job.path_arg, job.needed_bytes, job.value_start, job.value_end = NONE, 0, 0, 0
    job.steps_left = INT64_MAX // 2 if request.from_primary else BASE_STEPS
    open_pile(&job.matches)
    open_pile(&job.positions)
    open_pile(&job.made)
    open_parser(&job.values)
    open_writer(&job.writer, 0 if request.from_primary else BASE_REPLY_BYTES)
    work(request, &job)
    if job.path_arg != NONE:
        close_path(&job.path)
    close_pile(&job.matches)
    close_pile(&job.positions)
    close_pile(&job.made)
    close_parser(&job.values)
    close_pile(&job.writer.text)
    return 0


# Errors


cdef inline void _say(Request request, const char* text) noexcept nogil:
    append(&request.error, text, strlen(text))


cdef void _say_number(Request request, int64_t number) noexcept nogil:
    cdef char[20] digits
    append(&request.error, digits, write_integer(digits, number))


cdef void _say_text(Request request, const char* text, size_t size) noexcept nogil:
    cdef size_t at
    for at in range(min(size, <size_t> SHOWN_BYTES)):
        append(&request.error, <const char*> b" " if <unsigned char> text[at] < 32 else text + at, 1)


cdef const char* _path_prefix(Request request, const Job* job) noexcept nogil:
    """What turns an old path into one of the new kind."""
    if not job.path.is_old:
        return b""
    if job.path_arg == ROOT or (request.sizes[job.path_arg] and request.argv[job.path_arg][0] == c"."):
        return b"$"
    return b"$."


cdef int refuse(Request request, const Job* job, const char* wording, const char* found) noexcept nogil:
    """Replies with an error about a path.

    In `wording`, % stands for the path as it was given, & for the same with its `$`, and # for `found`. NULL: replies null.
    """
    cdef const char* text = <const char*> b"." if job.path_arg == ROOT else request.argv[job.path_arg]
    cdef size_t size = 1 if job.path_arg == ROOT else request.sizes[job.path_arg]
    if wording == NULL:
        return request.reply_null()
    while wording[0]:
        if wording[0] == c"&":
            _say(request, _path_prefix(request, job))
            _say_text(request, text, size - (size == 1 and text[0] == c"."))
        elif wording[0] == c"%":
            _say_text(request, text, size)
        elif wording[0] == c"#":
            _say_text(request, found, strlen(found))
        else:
            append(&request.error, wording, 1)
        wording += 1
    return 0


cdef void _refuse_path(Request request, const Job* job, const char* text, size_t size) noexcept nogil:
    cdef size_t position = job.path.literals.error_end - text
    _say(request, b"Error occurred on position ")
    _say_number(request, position + strlen(_path_prefix(request, job)))
    _say(request, b', "')
    _say(request, _path_prefix(request, job))
    _say_text(request, text, position)
    _say(request, <const char*> b" <<<<----" if position == size else <const char*> b" ---->>>> ")
    _say_text(request, text + position, size - position)
    _say(request, b'", expected one of the following: ')
    _say(request, job.path.literals.error)
    _say(request, b".")


cdef void _refuse_text(Request request, const Parser* parser, const char* at, const char* code) noexcept nogil:
    cdef const char* line_start = at
    cdef int64_t line = 1
    while at < parser.error_end:
        at += 1
        if (at - 1)[0] == c"\n":
            line, line_start = line + 1, at
    _say(request, code)
    _say(request, parser.error)
    _say(request, b" at line ")
    _say_number(request, line)
    _say(request, b" column ")
    _say_number(request, at - line_start)


cdef int refuse_missing_key(Request request) noexcept nogil:
    return request.reply_error(b"ERR could not perform this operation on a key that doesn't exist")


cdef int refuse_steps(Request request) noexcept nogil:
    return request.reply_error(b"ERR the path takes too many steps or too much memory on this document")


cdef int refuse_long_reply(Request request) noexcept nogil:
    return request.reply_error(b"ERR the reply is too long for this document or for the available memory")


cdef const char* kind_name(Item item) noexcept nogil:
    cdef int kind = kind_of(item)
    if kind <= IS_BOOLEAN:
        return <const char*> b"null" if kind == IS_NULL else <const char*> b"boolean"
    if kind <= IS_FLOAT:
        return <const char*> b"integer" if kind == IS_INTEGER else <const char*> b"number"
    return <const char*> b"string" if kind == IS_STRING else <const char*> b"array" if kind == IS_ARRAY else <const char*> b"object"


cdef int reply_written(Request request, Job* job) noexcept nogil:
    """Replies with the writer's text, which is then taken from its limit."""
    cdef size_t size = job.writer.text.size
    if job.writer.has_failed:
        return refuse_long_reply(request)
    job.writer.text.size = 0
    if job.writer.bytes_max:
        job.writer.bytes_max -= min(size, job.writer.bytes_max - 1)
    return request.reply_bulk(job.writer.text.start, size)


# Arguments


cdef int find_document(Request request, Job* job, int arg, bint is_read) noexcept nogil:
    """FOUND, MISSING, or FAILED without a reply if `arg` is negated. Each document raises the command's limits."""
    if not (request.read(&job.key, abs(arg)) if is_read else request.find(&job.key, abs(arg))):
        return MISSING
    if not is_document(job.key.record):
        if arg > 0:
            request.reply_error(b"Existing key has wrong Redis type")
        return FAILED
    job.steps_left += steps_for(root_of(job.key.record))
    if job.writer.bytes_max:
        job.writer.bytes_max += REPLY_BYTES_FOR_BYTE * item_bytes(root_of(job.key.record))
    return FOUND


cdef bint read_path(Request request, Job* job, int arg) noexcept nogil:
    """Compiles an argument, or `.` for ROOT, in place of the job's last path."""
    if job.path_arg != NONE:
        close_path(&job.path)
    job.path_arg = arg
    if arg == ROOT:
        return open_path(&job.path, b".", 1)
    if open_path(&job.path, request.argv[arg], request.sizes[arg]):
        return True
    _refuse_path(request, job, request.argv[arg], request.sizes[arg])
    return False


cdef bint read_argument(Request request, Job* job, int arg, const char* code) noexcept nogil:
    """Adds a JSON text to the values of the current change. An error starts with `code`."""
    if not request.has_memory(MEMORY_FACTOR * request.sizes[arg] + job.values.items.size):
        return False
    if not parse(&job.values, request.argv[arg], request.sizes[arg]):
        _refuse_text(request, &job.values, request.argv[arg], code)
        return False
    job.value_end = job.values.items.size
    return True


cdef bint read_integer(Request request, int arg, int64_t* number) noexcept nogil:
    return parse_integer(request.argv[arg], request.sizes[arg], number) or request.reply_error(b"Couldn't parse as integer")


cdef bint fits_depth(Request request, Job* job, int depth) noexcept nogil:
    """Whether the values may be put within `depth` containers."""
    return depth + job.values.deepest <= DEPTH_MAX or request.reply_error(b"ERR recursion limit exceeded")


# Matches


cdef inline bint _may_keep(Job* job, Route route) noexcept nogil:
    if <int64_t> ((job.matches.size + job.positions.size) // MATCH_BYTES_FOR_STEP) > job.steps_left:
        return False
    return has_room(&job.matches, sizeof(Match)) and has_room(&job.positions, route.depth * sizeof(uint32_t))


cdef bint _keep(void* context, Item item, Route route) noexcept nogil:
    cdef Job* job = <Job*> context
    cdef int level
    cdef uint32_t* positions
    if job.writer.bytes_max and not _may_keep(job, route):
        job.match_count = 0
        return False
    positions = <uint32_t*> room(&job.positions, route.depth * sizeof(uint32_t))
    for level in range(route.depth):
        positions[level] = route.positions[level]
    job.positions.size += route.depth * sizeof(uint32_t)
    (<Match*> room(&job.matches, sizeof(Match)))[0] = Match(item, route, False)
    job.matches.size += sizeof(Match)
    job.match_count += 1
    return True


cdef bint _keep_first(void* context, Item item, Route route) noexcept nogil:
    _keep(context, item, route)
    return False


cdef bint select(Request request, Job* job, int until, bint wants_all) noexcept nogil:
    """Finds the matches of the job's path in its document, or only the first. See `match` for `until`."""
    cdef uint32_t* positions
    cdef size_t nth
    job.matches.size = job.positions.size = job.match_count = 0
    if not match(&job.path, root_of(job.key.record), until, &job.steps_left, _keep if wants_all else _keep_first, job):
        return refuse_steps(request)
    if job.matches.size and not job.match_count:  # the memory has run out
        return refuse_steps(request)
    positions = <uint32_t*> job.positions.start
    for nth in range(job.match_count):
        match_at(job, nth).route.positions = positions
        positions += match_at(job, nth).route.depth
    return True


cdef int in_document_order(const void* one, const void* other) noexcept nogil:
    """Compares two matches, for `qsort`."""
    cdef Route first = (<const Match*> one).route, second = (<const Match*> other).route
    cdef int level
    for level in range(min(first.depth, second.depth)):
        if first.positions[level] != second.positions[level]:
            return -1 if first.positions[level] < second.positions[level] else 1
    return first.depth - second.depth


cdef size_t order_changes(Job* job, bint covers) noexcept nogil:
    """Keeps the matches that change, each once and in the document's order; returns how many.

    With `covers`, a change to a container makes those within it needless.
    """
    cdef size_t nth, count = 0
    cdef Route route, last = Route(NULL, 0)
    for nth in range(1, job.match_count):
        if in_document_order(match_at(job, nth - 1), match_at(job, nth)) > 0:
            qsort(job.matches.start, job.match_count, sizeof(Match), in_document_order)
            break
    for nth in range(job.match_count):
        route = match_at(job, nth).route
        if not match_at(job, nth).changes:
            continue
        if count and (route.depth == last.depth or (covers and route.depth > last.depth)):
            if memcmp(route.positions, last.positions, last.depth * sizeof(uint32_t)) == 0:
                continue
        match_at(job, count)[0], last = match_at(job, nth)[0], route
        count += 1
    job.match_count = count
    return count


cdef void apply_changes(Job* job, Change change) noexcept nogil:
    """Follows `order_changes`."""
    cdef size_t left = job.match_count
    cdef const Match* one
    while left:
        one = match_at(job, left - 1)
        job.made.size, job.is_last = 0, left == 1
        change(job, one.item if left == job.match_count else item_on(job.key.record, one.route), one.route)
        left -= 1


cdef void add_values(Job* job) noexcept nogil:
    """Appends the values of the current change to `made`, which then owns their big containers."""
    cdef char* values = job.values.items.start + job.value_start
    cdef size_t size = job.value_end - job.value_start
    add(&job.made, values, size)
    if job.values.big_count and job.is_last:
        disown(values, size)
    elif job.values.big_count:
        copy_below(job.made.start + job.made.size - size, size)


cdef void put_made(Job* job, Item old, Route route) noexcept nogil:
    """Replaces a value with the one in `made`."""
    if not overwrite(old, job.made.start, job.made.size):
        replace_on(&job.key, route, job.made.start, job.made.size)
