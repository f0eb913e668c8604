# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The JSON commands that put and remove whole values: SET, MSET, MERGE, DEL and CLEAR."""

from libc.stdint cimport int64_t, uint32_t
from libc.stdlib cimport qsort
from libc.string cimport memcmp, memcpy

from node.engine.command cimport engine_handler
from node.engine.core.records cimport VALUE
from node.engine.json.common cimport (
    Change, Job, Match, add_values, apply_changes, find_document, fits_depth, in_document_order, last_arg_or_root, match_at,
    order_changes, put_made, read_argument, read_path, refuse_missing_key, run, select,
)
from node.engine.json.containers cimport Splice, bytes_below, copy_below, free_below, seal
from node.engine.json.items cimport (
    CONTAINER_HEAD_BYTES, DEPTH_MAX, IS_ARRAY, IS_CONTAINER, IS_NULL, IS_NUMBER, IS_OBJECT, NOWHERE, Children, Item, count_in,
    is_big_tag, item_at, item_bytes, kind_of, next_child, open_children, payload_bytes, text_in,
)
from node.engine.json.matching cimport BASE_STEPS
from node.engine.json.members cimport find_member, open_children_at
from node.engine.json.numbers cimport Precision, add_integer, double_in
from node.engine.json.paths cimport INDEX, NONE, literal_of, node_at
from node.engine.json.piles cimport Pile, add, close_pile, open_pile, room
from node.engine.json.value cimport SMALL_DOCUMENT, Document, Route, document_for, item_on, remove_member_on, root_of, splice_on
from node.engine.request cimport FAILED, FOUND, MISSING, Request

from node.engine.json.declaring import GROWS, declare
from node.registry.keyspec import keys as keys_from
from node.registry.spec import ACCESS, RW, UPDATE, WRITE

cdef enum:
    # What setting a path comes to
    REFUSED = 0  # with an error
    SKIPS
    CREATES  # the key
    REPLACES  # the matches
    ADDS  # a member to the one match, which is the path's parent

    ONLY_NEW = 1
    ONLY_EXISTING = 2

    NEAR_BYTES = 65536  # elements within about this much of an array are removed together


cdef struct Triplet:  # of JSON.MSET
    size_t value_end
    int deepest
    bint is_skipped


cdef const char* PRECISION_NAMES[4]
PRECISION_NAMES[:] = [b"fp16", b"bf16", b"fp32", b"fp64"]
cdef Precision[3] PRECISIONS = [Precision(11, -13, 16), Precision(8, -125, 128), Precision(24, -125, 128)]


cdef inline void _add_item(Pile* out, Item item) noexcept nogil:
    cdef char tag = <char> item.tag
    add(out, &tag, 1)
    add(out, item.at, payload_bytes(item.tag, item.at))


cdef void _add_empty(Pile* out, bint is_object) noexcept nogil:
    room(out, CONTAINER_HEAD_BYTES)
    out.size += CONTAINER_HEAD_BYTES
    seal(out, out.size - CONTAINER_HEAD_BYTES, is_object, 0, False, False)


# Setting


cdef int _plan_member(Request request, Job* job) noexcept nogil:
    """Plans a new member for a path that matches nothing."""
    cdef int kind
    if not job.path.is_static:
        return request.reply_error(b"Err wrong static path")
    if not select(request, job, job.path.last, False):
        return REFUSED
    kind = kind_of(match_at(job, 0).item) if job.match_count else IS_NULL
    if node_at(&job.path, job.path.last).kind == INDEX:
        return request.reply_error(b"ERR array index out of range") if kind == IS_ARRAY else SKIPS
    return ADDS if kind == IS_OBJECT else SKIPS


cdef int _plan(Request request, Job* job, int arg, int condition, bint covers) noexcept nogil:
    """Plans to put the current value at the job's path in the key `arg`. See `order_changes` for `covers`."""
    cdef int found = find_document(request, job, arg, False)
    cdef size_t nth, size = job.value_end - job.value_start
    if found == FAILED:
        return REFUSED
    if found == MISSING:
        if condition == ONLY_EXISTING:
            return SKIPS
        return CREATES if job.path.first == NONE else request.reply_error(b"ERR new objects must be created at the root")
    if not select(request, job, NONE, True):
        return REFUSED
    if condition == (ONLY_NEW if job.match_count else ONLY_EXISTING):
        return SKIPS
    if not job.match_count:
        found = _plan_member(request, job)
        return REFUSED if found == ADDS and not fits_depth(request, job, job.path.depth) else found
    for nth in range(job.match_count):
        match_at(job, nth).changes = True
        if not fits_depth(request, job, match_at(job, nth).route.depth):
            return REFUSED
    if order_changes(job, covers) > 1:
        size += bytes_below(job.values.items.start + job.value_start, size)
        return REPLACES if request.has_memory(job.match_count * size) else REFUSED
    return REPLACES


cdef void _append_member(Job* job, Item parent, Route route) noexcept nogil:
    splice_on(&job.key, route, Splice(count_in(parent), 0, 1, job.made.start, job.made.size, False, False))


cdef void _carry_out(Request request, Job* job, int plan, Change change, const char* event) noexcept nogil:
    cdef Document* document
    job.made.size, job.is_last = 0, True
    if plan == REPLACES:
        apply_changes(job, change)
    elif plan == ADDS:
        _add_item(&job.made, literal_of(&job.path, node_at(&job.path, job.path.last)))
        add_values(job)
        _append_member(job, match_at(job, 0).item, match_at(job, 0).route)
    else:
        add_values(job)
        document = document_for(job.made.start, job.made.size)
        if document == NULL:
            request.put(&job.key, SMALL_DOCUMENT, job.made.start, job.made.size)
        else:
            request.put(&job.key, VALUE, &document, sizeof(document))
    request.changed(&job.key, c"d", event)


cdef void _replace(Job* job, Item old, Route route) noexcept nogil:
    add_values(job)
    put_made(job, old, route)


cdef int _put(Request request, Job* job, int condition, Change change, const char* event) noexcept nogil:
    cdef int plan
    if not read_path(request, job, 2) or not read_argument(request, job, 3, b""):
        return 0
    plan = _plan(request, job, 1, condition, change == _replace)
    if plan <= SKIPS:
        return plan == SKIPS and request.reply_null()
    _carry_out(request, job, plan, change, event)
    return request.reply(b"+OK\r\n", 5)


cdef int _set(Request request, Job* job) noexcept nogil:
    cdef int arg = 4, condition = 0, nth = NONE
    while arg < request.argc:
        if not condition and (request.arg_is(arg, b"nx") or request.arg_is(arg, b"xx")):
            condition = ONLY_NEW if request.arg_is(arg, b"nx") else ONLY_EXISTING
        elif nth == NONE and request.arg_is(arg, b"fpha") and arg + 1 < request.argc:
            arg, nth = arg + 1, 0
            while not request.arg_is(arg, PRECISION_NAMES[nth]):
                nth += 1
                if nth == 4:
                    return request.reply_error(b"ERR invalid FPHA type")
            job.values.precision = &PRECISIONS[nth] if nth < 3 else <Precision*> NULL
        else:
            return request.reply_syntax_error()
        arg += 1
    return _put(request, job, condition, _replace, b"json.set")


cdef void _propagate_without_skipped(Request request, const Triplet* triplets, int count) noexcept nogil:
    """Propagates JSON.MSET without its skipped triplets. A replica has no limits, so it might carry out what was skipped here."""
    cdef int arg
    request.rewrite(1 + 3 * count)
    for arg in range(request.argc):
        if not arg or not triplets[(arg - 1) // 3].is_skipped:
            request.rewrite_arg(request.argv[arg], request.sizes[arg])


cdef int _set_triplets(Request request, Job* job, Pile* checked) noexcept nogil:
    """Checks all triplets against the documents as they are, then sets one after the other."""
    cdef int count = request.argc // 3, done = 0, nth, plan
    cdef Triplet* triplets = <Triplet*> room(checked, count * sizeof(Triplet))
    cdef size_t needed_bytes = 0
    for nth in range(count):
        job.value_start, job.values.deepest = job.value_end, 0
        if not read_path(request, job, 3 * nth + 2) or not read_argument(request, job, 3 * nth + 3, b""):
            return 0
        plan = _plan(request, job, 3 * nth + 1, 0, True)
        if plan == REFUSED or (job.path.is_static and not fits_depth(request, job, job.path.depth)):
            return 0
        needed_bytes += request.sizes[3 * nth + 3] * (job.match_count if plan == REPLACES else 1)
        triplets[nth] = Triplet(job.value_end, job.values.deepest, False)
    if not request.has_memory(needed_bytes):
        return 0
    job.value_end, job.steps_left = 0, job.steps_left + BASE_STEPS
    for nth in range(count):
        job.value_start, job.value_end, job.values.deepest = job.value_end, triplets[nth].value_end, triplets[nth].deepest
        read_path(request, job, 3 * nth + 2)
        plan = _plan(request, job, 3 * nth + 1, 0, True)
        request.error.size, triplets[nth].is_skipped = 0, plan <= SKIPS  # an earlier triplet may have removed its place
        if plan > SKIPS:
            _carry_out(request, job, plan, _replace, b"json.mset")
            done += 1
    if 0 < done < count:
        _propagate_without_skipped(request, triplets, done)
    return request.reply(b"+OK\r\n", 5)


cdef int _mset(Request request, Job* job) noexcept nogil:
    cdef Pile checked
    if request.argc % 3 != 1:
        return request.reply_error(b"ERR wrong number of arguments for 'json.mset' command")
    open_pile(&checked)
    _set_triplets(request, job, &checked)
    close_pile(&checked)
    return 0


# Merging, by RFC 7396


cdef void _make_base(Job* job, Item patch) noexcept nogil:
    """Appends a copy of a patch to `made`; or an empty object, if the patch is one whose members are yet to be merged."""
    cdef size_t start = job.made.size
    if kind_of(patch) == IS_OBJECT:
        _add_empty(&job.made, True)
    else:
        _add_item(&job.made, patch)
        copy_below(job.made.start + start, job.made.size - start)


cdef void _merge_into(Job* job, Item target, Route route, Item patch) noexcept nogil:
    """Applies a merge patch. `route` has room for the deepest position."""
    cdef Route deeper = Route(route.positions, route.depth + 1)
    cdef Children members
    cdef Item name, value, old
    cdef int64_t position
    if kind_of(patch) != IS_OBJECT or kind_of(target) != IS_OBJECT:
        job.made.size = 0
        _make_base(job, patch)
        put_made(job, target, route)
    if kind_of(patch) != IS_OBJECT:
        return
    open_children(&members, patch)
    while next_child(&members, &name, &value):
        target = item_on(job.key.record, route)
        position = find_member(target, text_in(name), &old)
        route.positions[route.depth] = <uint32_t> (count_in(target) if position == NOWHERE else position)
        if position != NOWHERE and kind_of(value) == IS_NULL:
            remove_member_on(&job.key, deeper)
        elif position != NOWHERE:
            _merge_into(job, old, deeper, value)
        elif kind_of(value) != IS_NULL:
            job.made.size = 0
            _add_item(&job.made, name)
            _make_base(job, value)
            _append_member(job, target, route)
            if kind_of(value) == IS_OBJECT:
                _merge_into(job, item_on(job.key.record, deeper), deeper, value)


cdef void _merge_match(Job* job, Item target, Route route) noexcept nogil:
    cdef uint32_t[DEPTH_MAX] positions
    memcpy(positions, route.positions, route.depth * sizeof(uint32_t))
    _merge_into(job, target, Route(&positions[0], route.depth), item_at(job.values.items.start))


cdef int _merge(Request request, Job* job) noexcept nogil:
    return _put(request, job, 0, _merge_match, b"json.merge")


# Removing


cdef int _select_all(Request request, Job* job) noexcept nogil:
    """Reads a key and an optional path, and finds the matches. FAILED after an error."""
    cdef int found = FAILED
    if request.argc > 3:
        request.reply_syntax_error()
    elif read_path(request, job, last_arg_or_root(request, 2)):
        found = find_document(request, job, 1, False)
    return FAILED if found == FOUND and not select(request, job, NONE, True) else found


cdef int _by_depth(const void* one, const void* other) noexcept nogil:
    cdef int difference = (<const Match*> one).route.depth - (<const Match*> other).route.depth
    return difference if difference else in_document_order(one, other)


cdef inline size_t _position_of(const Job* job, size_t nth) noexcept nogil:
    return match_at(job, nth).route.positions[match_at(job, nth).route.depth - 1]


cdef size_t _first_neighbour(const Job* job, size_t last, Item array) noexcept nogil:
    """The first of the matches that are in the same array as match `last`, and near it."""
    cdef size_t first = last, near = NEAR_BYTES * count_in(array) // item_bytes(array)
    cdef Route route = match_at(job, last).route, other
    while first:
        other = match_at(job, first - 1).route
        if other.depth != route.depth or memcmp(other.positions, route.positions, (route.depth - 1) * sizeof(uint32_t)):
            break
        if _position_of(job, last) - _position_of(job, first - 1) > near:
            break
        first -= 1
    return first


cdef void _remove_elements(Job* job, Item array, Route route, size_t nth, size_t last) noexcept nogil:
    """Removes the matches from `nth` to `last` in one change, which puts the elements between them back."""
    cdef size_t start = _position_of(job, nth), position = start, count = last + 1 - nth
    cdef Children children
    cdef Item name, child
    cdef Pile removed
    cdef Pile* out
    open_pile(&removed)
    open_children_at(&children, array, start)
    job.made.size = 0
    while nth <= last and next_child(&children, &name, &child):
        out = &removed if position == _position_of(job, nth) else &job.made
        if out == &job.made or is_big_tag(child.tag):
            _add_item(out, child)
        nth += out == &removed
        position += 1
    splice_on(&job.key, route, Splice(start, position - start, position - start - count, job.made.start, job.made.size, False, True))
    free_below(removed.start, removed.size)
    close_pile(&removed)


cdef void _remove_matches(Job* job) noexcept nogil:
    """The deepest go first, so that those of one array follow each other. One at a time would take quadratic time."""
    cdef size_t left = job.match_count, first
    cdef Item parent
    cdef Route route
    qsort(job.matches.start, job.match_count, sizeof(Match), _by_depth)
    while left:
        route = Route(match_at(job, left - 1).route.positions, match_at(job, left - 1).route.depth - 1)
        parent = item_on(job.key.record, route)
        if kind_of(parent) == IS_OBJECT:
            left -= 1
            remove_member_on(&job.key, match_at(job, left).route)
        else:
            first = _first_neighbour(job, left - 1, parent)
            _remove_elements(job, parent, route, first, left - 1)
            left = first


cdef int _del(Request request, Job* job) noexcept nogil:
    """Deletes the matches. As in Redis, the key goes with the last child of its root."""
    cdef int found = _select_all(request, job)
    cdef size_t nth
    if found != FOUND or not job.match_count:
        return found != FAILED and request.reply_integer(0)
    for nth in range(job.match_count):
        match_at(job, nth).changes = True
    request.reply_integer(order_changes(job, True))
    request.changed(&job.key, c"d", b"json.del")
    if job.path.first != NONE:
        _remove_matches(job)
    if job.path.first == NONE or not count_in(root_of(job.key.record)):
        request.drop(&job.key)
    return 0


cdef void _empty(Job* job, Item item, Route route) noexcept nogil:
    if kind_of(item) & IS_NUMBER:
        add_integer(&job.made, 0)
    else:
        _add_empty(&job.made, kind_of(item) == IS_OBJECT)
    put_made(job, item, route)


cdef int _clear(Request request, Job* job) noexcept nogil:
    cdef int found = _select_all(request, job)
    cdef size_t nth
    cdef Item item
    if found != FOUND:
        return found == MISSING and refuse_missing_key(request)
    for nth in range(job.match_count):
        item = match_at(job, nth).item
        if kind_of(item) & IS_NUMBER:
            match_at(job, nth).changes = double_in(item) != 0
        elif kind_of(item) & IS_CONTAINER:
            match_at(job, nth).changes = count_in(item) != 0
    if order_changes(job, True):
        apply_changes(job, _empty)
        request.changed(&job.key, c"d", b"json.clear")
    return request.reply_integer(job.match_count)


# Handlers, and their declarations: see node.registry.spec


cdef int json_set(Request request) noexcept nogil:
    return run(request, _set)


cdef int json_mset(Request request) noexcept nogil:
    return run(request, _mset)


cdef int json_merge(Request request) noexcept nogil:
    return run(request, _merge)


cdef int json_del(Request request) noexcept nogil:
    return run(request, _del)


cdef int json_clear(Request request) noexcept nogil:
    return run(request, _clear)


OF_VALUE = "O(M + N), M: values that the path visits, N: size of the new values"

declare(
    engine_handler(json_set), b"SET", -4, GROWS, "Sets the values at a path of a JSON document, or creates the document.",
    complexity=OF_VALUE,
)
declare(
    engine_handler(json_mset), b"MSET", -4, GROWS, "Sets values in several JSON documents at once.",
    complexity=OF_VALUE, keys=[keys_from(1, RW | ACCESS | UPDATE, -1, 3)], since="2.6.0",
)
declare(
    engine_handler(json_merge), b"MERGE", 4, GROWS, "Applies a merge patch to the values at a path; null removes a member.",
    complexity=OF_VALUE, since="2.6.0",
)
declare(engine_handler(json_del), b"DEL", -2, WRITE, "Removes the values at a path; returns how many.")
declare(engine_handler(json_del), b"FORGET", -2, WRITE, "The same as JSON.DEL.")
declare(
    engine_handler(json_clear), b"CLEAR", -2, WRITE, "Empties arrays and objects at a path, and zeroes numbers; returns how many.",
    since="2.0.0",
)
