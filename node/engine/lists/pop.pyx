# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""List commands that pop elements from an end, including the blocking ones.

Popping the last element removes the key. LMPOP and the blocking commands are propagated by their effect: as
LPOP, RPOP, LMOVE or RPOPLPUSH. LMOVEM and BLMOVEM, which servers before Redis 8.10 lack, become a pop and a push.

Source: the pages of these commands; t_list.c of Redis 7.2 for the order of checks.
"""

from libc.stdint cimport INT32_MAX, int64_t

from node.engine.command cimport engine_handler
from node.engine.core.buffer cimport Buffer, append, close
from node.engine.core.memory cimport allocate, free
from node.engine.core.records cimport is_big
from node.engine.lists.chunks cimport span_bytes
from node.engine.lists.common cimport create_list, drop_if_empty, find_list
from node.engine.lists.runs cimport Item
from node.engine.lists.value cimport (
    Cursor, big_list, drop_ends, item_before, list_length, next_item, open_cursor, push_items, shrink,
)
from node.engine.core.numbers cimport parse_integer, write_integer
from node.engine.popping cimport Wanted, is_refused, read_positive_count, read_wanted
from node.engine.request cimport BULK_FRAME_BYTES, FOUND, MISSING, FAILED, Key, Request
from node.engine.rewriting cimport PROPAGATED_COPIES

from node.registry.keyspec import counted_keys, key as key_at, keys
from node.registry.spec import ACCESS, BLOCKING, DELETE, DENYOOM, FAST, INSERT, RW, WRITE, Trait, compiled


cdef Item _end_item(const char* record, bint left) noexcept nogil:
    """The first or last element."""
    cdef Cursor cursor
    cdef Item item = Item(NULL, 0)
    if left:
        open_cursor(&cursor, record, 0, 1)
        next_item(&cursor, &item)
    else:
        open_cursor(&cursor, record, list_length(record), 1)
        item_before(&cursor, &item)
    return item


cdef void _take_one(Request request, Key* key, bint left) noexcept nogil:
    """Pops the first or last element and replies with it."""
    cdef Item item = _end_item(key.record, left)
    request.reply_bulk(item.text, item.size)
    if not is_refused(request):
        drop_ends(key, &request.db.small, left, not left)
        _taken(request, key, left)


cdef void _taken(Request request, Key* key, bint left) noexcept nogil:
    request.changed(key, c"l", b"lpop" if left else b"rpop")
    drop_if_empty(request, key)


cdef void _take(Request request, Key* key, bint left, int64_t count) noexcept nogil:
    """Pops `count` elements, which must exist, and replies with them in that order."""
    cdef Cursor cursor
    cdef Item item
    request.reply_length(c"*", count)
    open_cursor(&cursor, key.record, 0 if left else list_length(key.record), count)
    while next_item(&cursor, &item) if left else item_before(&cursor, &item):
        request.reply_bulk(item.text, item.size)
    if not is_refused(request):
        drop_ends(key, &request.db.small, count if left else 0, 0 if left else count)
        _taken(request, key, left)


cdef void _rewrite_pop(Request request, Key* key, bint left, int64_t count) noexcept nogil:
    """Propagates the effect as LPOP or RPOP; without a count argument if `count` is 0."""
    cdef char[20] digits
    request.rewrite(3 if count else 2)
    request.rewrite_arg(b"LPOP" if left else b"RPOP", 4)
    request.rewrite_arg(key.name, key.size)
    if count:
        request.rewrite_arg(digits, write_integer(digits, count))


cdef int _pop(Request request, bint left) noexcept nogil:
    cdef Key key
    cdef int64_t count = 0
    cdef int found
    if request.argc > 3:
        return request.reply_error(
            b"ERR wrong number of arguments for 'lpop' command" if left
            else b"ERR wrong number of arguments for 'rpop' command"
        )
    if request.argc == 3 and (not parse_integer(request.argv[2], request.sizes[2], &count) or count < 0):
        return request.reply_error(b"ERR value is out of range, must be positive")
    found = find_list(request, &key, 1)
    if found == FAILED:
        return 0
    if not found:
        return request.reply_null() if request.argc == 2 else request.reply_null_array()
    if request.argc == 2:
        _take_one(request, &key, left)
    elif count:
        _take(request, &key, left, min(count, <int64_t> list_length(key.record)))
    else:
        request.reply(b"*0\r\n", 4)
    return 0


cdef int lpop(Request request) noexcept nogil:
    return _pop(request, True)


cdef int rpop(Request request) noexcept nogil:
    return _pop(request, False)


# From one of several lists


cdef bint _read_side(Request request, int arg, bint* left) noexcept nogil:
    """Parses LEFT or RIGHT; False if the request is refused."""
    left[0] = request.arg_is(arg, b"left")
    if left[0] or request.arg_is(arg, b"right"):
        return True
    request.reply_syntax_error()
    return False


cdef bint _pop_first(Request request, const Wanted* wanted) noexcept nogil:
    """Pops from the first list that exists; False if there is none."""
    cdef Key key
    cdef int arg, found
    cdef int64_t count
    for arg in range(wanted.first, wanted.end):
        found = find_list(request, &key, arg)
        if found == FAILED:
            return True
        if found:
            count = min(wanted.count, <int64_t> list_length(key.record))
            request.reply(b"*2\r\n", 4)
            request.reply_bulk(key.name, key.size)
            _take(request, &key, wanted.from_start, count)
            _rewrite_pop(request, &key, wanted.from_start, count)
            return True
    return False


cdef int lmpop(Request request) noexcept nogil:
    cdef Wanted wanted
    if read_wanted(request, 1, b"left", b"right", &wanted) and not _pop_first(request, &wanted):
        request.reply_null_array()
    return 0


cdef int blmpop(Request request) noexcept nogil:
    cdef Wanted wanted
    if read_wanted(request, 2, b"left", b"right", &wanted) and request.may_wait_s(1) and not _pop_first(request, &wanted):
        request.waits = True
    return 0


cdef int _pop_or_wait(Request request, bint left) noexcept nogil:
    cdef Key key
    cdef int arg, found
    if not request.may_wait_s(request.argc - 1):
        return 0
    for arg in range(1, request.argc - 1):
        found = find_list(request, &key, arg)
        if found == FAILED:
            return 0
        if found:
            request.reply(b"*2\r\n", 4)
            request.reply_bulk(key.name, key.size)
            _take_one(request, &key, left)
            _rewrite_pop(request, &key, left, 0)
            return 0
    request.waits = True
    return 0


cdef int blpop(Request request) noexcept nogil:
    return _pop_or_wait(request, True)


cdef int brpop(Request request) noexcept nogil:
    return _pop_or_wait(request, False)


# From one list to another


cdef bint _move(Request request, bint from_left, bint to_left) noexcept nogil:
    """Moves an element between the lists in arguments 1 and 2 (may be the same), and replies with it.

    False when there is nothing to take.
    """
    cdef Key source, target
    cdef const char* text
    cdef size_t size
    cdef bint is_same
    cdef int found = find_list(request, &source, 1)
    if found != FOUND:
        return found == FAILED
    found = find_list(request, &target, 2)
    if found == FAILED:
        return True
    if not request.reserve(_end_item(source.record, from_left).size + BULK_FRAME_BYTES):
        return True  # the element is pushed from the reply, so that must be whole
    if found == MISSING:
        create_list(request, &target)
        request.find(&source, 1)  # its entry may have moved
    is_same = source.entry == target.entry
    item = _end_item(source.record, from_left)
    request.reply_bulk(item.text, item.size)
    drop_ends(&target if is_same else &source, &request.db.small, from_left, not from_left)
    text, size = request.out + request.out_bytes - item.size - 2, item.size  # in the reply
    push_items(&target, &request.db.small, &text, &size, 1, to_left)
    if is_same:  # Redis checks the source's encoding after the push
        shrink(&target, &request.db.small)
    request.changed(&target, c"l", b"lpush" if to_left else b"rpush")
    _taken(request, &target if is_same else &source, from_left)
    return True


cdef int lmove(Request request) noexcept nogil:
    cdef bint from_left, to_left
    if (
        _read_side(request, 3, &from_left) and _read_side(request, 4, &to_left)
        and not _move(request, from_left, to_left)
    ):
        request.reply_null()
    return 0


cdef int rpoplpush(Request request) noexcept nogil:
    return 0 if _move(request, False, True) else request.reply_null()


cdef void _rewrite_move(Request request, const char* name, size_t size, int end) noexcept nogil:
    """Propagates the non-blocking command `name`, with the arguments before index `end`."""
    cdef int arg
    if request.error.size:
        return
    request.rewrite(end)
    request.rewrite_arg(name, size)
    for arg in range(1, end):
        request.rewrite_arg(request.argv[arg], request.sizes[arg])


cdef int blmove(Request request) noexcept nogil:
    cdef bint from_left, to_left
    if not _read_side(request, 3, &from_left) or not _read_side(request, 4, &to_left) or not request.may_wait_s(5):
        return 0
    if _move(request, from_left, to_left):
        _rewrite_move(request, b"LMOVE", 5, 5)
    else:
        request.waits = True
    return 0


cdef int brpoplpush(Request request) noexcept nogil:
    if not request.may_wait_s(3):
        return 0
    if _move(request, False, True):
        _rewrite_move(request, b"RPOPLPUSH", 9, 3)
    else:
        request.waits = True
    return 0


# Several elements from one list to another


cdef struct Block:  # the elements that LMOVEM moves, in the order in which they are pushed
    bint from_left, to_left
    bint keeps_order  # that of the source
    int count
    const char** texts
    size_t* sizes
    Buffer content


cdef void _copy_block(Block* block, const char* record) noexcept nogil:
    cdef Cursor cursor
    cdef Item item
    cdef Py_ssize_t first = 0 if block.from_left else list_length(record) - block.count
    cdef bint forwards = block.keeps_order != block.to_left
    cdef int nth = 0
    block.content = Buffer(NULL, 0, 0)
    block.texts = <const char**> allocate(block.count * sizeof(char*))
    block.sizes = <size_t*> allocate(block.count * sizeof(size_t))
    open_cursor(&cursor, record, first if forwards else first + block.count, block.count)
    while next_item(&cursor, &item) if forwards else item_before(&cursor, &item):
        append(&block.content, item.text, item.size)
        block.sizes[nth] = item.size
        nth += 1
    cdef const char* text = block.content.start
    for nth in range(block.count):
        block.texts[nth] = text
        text += block.sizes[nth]


cdef void _rewrite_push(Request request, const Key* key, const Block* block) noexcept nogil:
    cdef int nth
    request.rewrite(2 + block.count)
    request.rewrite_arg(b"LPUSH" if block.to_left else b"RPUSH", 5)
    request.rewrite_arg(key.name, key.size)
    for nth in range(block.count):
        request.rewrite_arg(block.texts[nth], block.sizes[nth])


cdef void _move_block(Request request, Key* source, Key* target, Block* block) noexcept nogil:
    """Moves a block of elements between lists.

    The keys are one struct if they are the same. The reply has the elements in their new order.
    """
    cdef int nth, at
    _copy_block(block, source.record)
    if source == target and block.count == list_length(source.record):
        _rewrite_push(request, target, block)  # first, or the pop would remove the key with its expiry time
        _rewrite_pop(request, source, not block.to_left, block.count)
    else:
        _rewrite_pop(request, source, block.from_left, block.count)
        _rewrite_push(request, target, block)
    drop_ends(source, &request.db.small, block.count if block.from_left else 0, 0 if block.from_left else block.count)
    push_items(target, &request.db.small, block.texts, block.sizes, block.count, block.to_left)
    request.changed(target, c"l", b"lpush" if block.to_left else b"rpush")
    _taken(request, source, block.from_left)
    request.reply_length(c"*", block.count)
    for nth in range(block.count):
        at = block.count - 1 - nth if block.to_left else nth
        request.reply_bulk(block.texts[at], block.sizes[at])
    free(block.texts)
    free(block.sizes)
    close(&block.content)


cdef bint _read_block(Request request, int arg, Block* block, int64_t* count, bint* is_exact) noexcept nogil:
    """Parses the two sides, and the options from argument `arg` on; False if the request is refused."""
    cdef bint is_bulk = True
    count[0], is_exact[0] = 1, False
    if not _read_side(request, 3, &block.from_left) or not _read_side(request, 4, &block.to_left):
        return False
    if request.argc > arg:
        if request.argc != arg + 3:
            return request.reply_syntax_error()
        is_exact[0], is_bulk = request.arg_is(arg, b"exactly"), request.arg_is(arg + 2, b"bulk")
        if not (is_exact[0] or request.arg_is(arg, b"count")) or not (is_bulk or request.arg_is(arg + 2, b"obo")):
            return request.reply_syntax_error()
        if not read_positive_count(request, arg + 1, count):
            return False
    block.keeps_order = is_bulk or block.from_left != block.to_left
    return True


cdef int _move_several(Request request, bint blocks) noexcept nogil:
    cdef Key source, target
    cdef Block block
    cdef int64_t count, length
    cdef bint is_exact
    if not _read_block(request, 5 + blocks, &block, &count, &is_exact) or (blocks and not request.may_wait_s(5)):
        return 0
    cdef int found = find_list(request, &source, 1)
    if found == FAILED or (found == FOUND and (found := find_list(request, &target, 2)) == FAILED):
        return 0
    length = 0 if source.record == NULL else list_length(source.record)
    if length < (count if is_exact else 1):
        request.waits = blocks and not request.in_unit
        return request.reply_null_array()
    count = min(count, length)
    if count > INT32_MAX - 2:
        return request.reply_error(b"ERR count is too large for one command")
    cdef size_t copies = 1 + (PROPAGATED_COPIES if request.is_followed else 0)
    cdef int64_t start = 0 if block.from_left else length - count
    if count > 1 and is_big(source.record):
        if not request.has_memory(copies * (span_bytes(big_list(source.record), start, start + count) + sizeof(Item) * count)):
            return 0
    block.count = <int> count
    if found == MISSING:
        create_list(request, &target)
        request.find(&source, 1)  # its entry may have moved
    _move_block(request, &source, &source if source.entry == target.entry else &target, &block)
    return 0


cdef int lmovem(Request request) noexcept nogil:
    return _move_several(request, False)


cdef int blmovem(Request request) noexcept nogil:
    return _move_several(request, True)


# Command declarations: see node.registry.spec


OF_LISTS = {"group": "list", "categories": ["list"]}
TAKES = RW | ACCESS | DELETE
MOVES = [key_at(1, TAKES), key_at(2, RW | INSERT)]

compiled(
    engine_handler(lpop), b"LPOP", "Removes and returns the first elements of a list.",
    arity=-2, since="1.0.0", flags=WRITE | FAST, keys=[key_at(1, TAKES)], complexity="O(M), M: elements removed",
    traits=Trait.SHORT_WITHOUT_COUNT, **OF_LISTS,
)
compiled(
    engine_handler(rpop), b"RPOP", "Removes and returns the last elements of a list, the last one first.",
    arity=-2, since="1.0.0", flags=WRITE | FAST, keys=[key_at(1, TAKES)], complexity="O(M), M: elements removed",
    traits=Trait.SHORT_WITHOUT_COUNT, **OF_LISTS,
)
compiled(
    engine_handler(lmpop), b"LMPOP", "Removes and returns elements from either end of the first non-empty list.",
    arity=-4, since="7.0.0", flags=WRITE, keys=[counted_keys(1, TAKES)],
    complexity="O(K + M), K: keys given, M: elements removed", **OF_LISTS,
)
compiled(
    engine_handler(lmove), b"LMOVE",
    "Moves an element from either end of a list to either end of another (or the same) list, and returns it.",
    arity=5, since="6.2.0", flags=WRITE | DENYOOM, keys=MOVES, complexity="O(1)", traits=Trait.SHORT, **OF_LISTS,
)
compiled(
    engine_handler(lmovem), b"LMOVEM", "Moves several elements from either end of a list to either end of another, and returns them.",
    arity=-5, since="8.10.0", flags=WRITE | DENYOOM, keys=MOVES, complexity="O(M), M: elements moved", **OF_LISTS,
)
compiled(
    engine_handler(rpoplpush), b"RPOPLPUSH",
    "Moves the last element of a list to the head of another (or the same) list, and returns it.",
    arity=3, since="1.2.0", flags=WRITE | DENYOOM, keys=MOVES, complexity="O(1)",
    deprecated_since="6.2.0", replaced_by="`LMOVE` with the `RIGHT` and `LEFT` arguments", traits=Trait.SHORT, **OF_LISTS,
)
compiled(
    engine_handler(blpop), b"BLPOP", "Removes and returns the first element of the first non-empty list; blocks while all are empty.",
    arity=-3, since="2.0.0", flags=WRITE | BLOCKING, keys=[keys(1, TAKES, last=-2)], takes=b"list",
    complexity="O(K), K: keys given", **OF_LISTS,
)
compiled(
    engine_handler(brpop), b"BRPOP", "Removes and returns the last element of the first non-empty list; blocks while all are empty.",
    arity=-3, since="2.0.0", flags=WRITE | BLOCKING, keys=[keys(1, TAKES, last=-2)], takes=b"list",
    complexity="O(K), K: keys given", **OF_LISTS,
)
compiled(
    engine_handler(blmpop), b"BLMPOP",
    "Removes and returns elements from either end of the first non-empty list; blocks while all are empty.",
    arity=-5, since="7.0.0", flags=WRITE | BLOCKING, keys=[counted_keys(2, TAKES)], takes=b"list",
    complexity="O(K + M), K: keys given, M: elements removed", **OF_LISTS,
)
compiled(
    engine_handler(blmove), b"BLMOVE",
    "Moves an element from either end of a list to either end of another; blocks while the source is empty.",
    arity=6, since="6.2.0", flags=WRITE | BLOCKING | DENYOOM, keys=MOVES, takes=b"list", complexity="O(1)", **OF_LISTS,
)
compiled(
    engine_handler(blmovem), b"BLMOVEM",
    "Moves several elements from either end of a list to either end of another; blocks while the source has too few.",
    arity=-6, since="8.10.0", flags=WRITE | BLOCKING | DENYOOM, keys=MOVES, takes=b"list", complexity="O(M), M: elements moved",
    **OF_LISTS,
)
compiled(
    engine_handler(brpoplpush), b"BRPOPLPUSH",
    "Moves the last element of a list to the head of another; blocks while the source is empty.",
    arity=4, since="2.2.0", flags=WRITE | BLOCKING | DENYOOM, keys=MOVES, takes=b"list", complexity="O(1)",
    deprecated_since="6.2.0", replaced_by="`BLMOVE` with the `RIGHT` and `LEFT` arguments", **OF_LISTS,
)
