# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Finds the values that a path matches, depth first, in the order of RFC 9535.

Each segment goes down at least one level, so the recursion is bounded by the depth of documents times the nesting of filters.
Work is counted in steps, about one for each value that is looked at, and ends when they run out.

Where Redis differs from the RFC, it is followed: a negative index before the start is the first element, and two missing
values are not equal. A comparison of queries with several matches holds if it holds for any pair.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memset

from node.engine.core.memory cimport allocate, free
from node.engine.json.comparing cimport STEP_BYTES, Pattern, are_equal, close_pattern, is_found, is_less
from node.engine.json.items cimport (
    DEPTH_MAX, INTEGER, IS_ARRAY, IS_CONTAINER, IS_OBJECT, IS_STRING, NOWHERE, Children, Span, count_in, kind_of, next_child,
    open_children, text_in,
)
from node.engine.json.members cimport child_at, find_member, open_children_at
from node.engine.json.paths cimport (
    ABSOLUTE, ALL, ALL_OF, ANY_OF, COUNT, EQUAL, INDEX, LENGTH, LESS, LITERAL, MATCHES, NAME, NONE, NOT, NOT_MORE, ONLY, RELATIVE,
    SLICE, Node, literal_of, node_at,
)
from node.engine.json.piles cimport Pile, add, close_pile, has_room, open_pile


cdef struct Walk:  # what the queries of one path share
    const Path* path
    Item root
    int64_t steps_left
    Pile operands  # of the comparisons in progress
    Pattern* patterns


cdef struct Query:
    Walk* walk
    int until
    Visit visit
    void* context
    uint32_t* positions  # NULL within a filter, where routes are not needed


cdef struct Operand:
    Item item  # without a payload, if it is the result of a function
    uint64_t word  # that payload


cdef struct Tally:
    size_t count, count_max
    Item last


# Segments. These functions return whether to go on.


cdef inline bint _enter(const Query* query, int segment, Item child, int depth, int64_t position) noexcept nogil:
    if query.positions != NULL:
        query.positions[depth] = <uint32_t> position
    return _follow(query, segment, child, depth + 1)


cdef inline int64_t _bounded(int64_t index, int64_t count, int64_t low) noexcept nogil:
    return min(max(index + count if index < 0 else index, low), count + low)


cdef bint _select_slice(const Query* query, const Node* slice, int segment, Item array, int depth) noexcept nogil:
    cdef int64_t count = count_in(array), low = -1 if slice.step < 0 else 0
    cdef int64_t position = _bounded(slice.start, count, low), end = _bounded(slice.end, count, low)
    cdef Children children
    cdef Item name, child = array
    cdef bint is_open = False
    while (slice.step > 0 and position < end) or (slice.step < 0 and position > end):
        if not is_open:
            open_children_at(&children, array, position)
        next_child(&children, &name, &child)
        if not _enter(query, segment, child, depth, position):
            return False
        position, is_open = position + slice.step, slice.step == 1
    return True


cdef bint _select_each(const Query* query, int condition, int segment, Item container, int depth) noexcept nogil:
    """Follows `segment` from the children that meet a condition, or from all."""
    cdef int64_t position = 0
    cdef Children children
    cdef Item name, child
    open_children(&children, container)
    while next_child(&children, &name, &child):
        if (condition == NONE or _holds(query.walk, condition, child)) and not _enter(query, segment, child, depth, position):
            return False
        if query.walk.steps_left < 0:
            return False
        position += 1
    return True


cdef inline bint _select(const Query* query, const Node* selector, int segment, Item container, int depth) noexcept nogil:
    cdef int64_t position
    cdef Item child
    cdef Span name
    if selector.kind >= ALL:
        return _select_each(query, selector.left, segment, container, depth)
    if kind_of(container) != (IS_OBJECT if selector.kind == NAME else IS_ARRAY):
        return True
    if selector.kind == SLICE:
        return _select_slice(query, selector, segment, container, depth)
    if selector.kind == INDEX:
        position = _bounded(selector.start, count_in(container), 0)
        return position == <int64_t> count_in(container) or _enter(query, segment, child_at(container, position), depth, position)
    name = text_in(literal_of(query.walk.path, selector))
    query.walk.steps_left -= <int64_t> (name.size // STEP_BYTES)
    position = find_member(container, name, &child)
    return position == NOWHERE or _enter(query, segment, child, depth, position)


cdef bint _follow(const Query* query, int segment, Item item, int depth) noexcept nogil:
    cdef Walk* walk = query.walk
    cdef const Node* first
    cdef int selector = segment
    walk.steps_left -= 1
    if walk.steps_left < 0:
        return False
    if segment == query.until:
        return query.visit(query.context, item, Route(query.positions, depth))
    if not kind_of(item) & IS_CONTAINER:
        return True
    first = node_at(walk.path, segment)
    while selector != NONE:
        walk.steps_left -= 1
        if not _select(query, node_at(walk.path, selector), first.next_segment, item, depth):
            return False
        selector = node_at(walk.path, selector).sibling
    return not first.descends or _select_each(query, NONE, segment, item, depth)


# Filters


cdef void _ask(Walk* walk, const Node* node, Item current, Visit visit, void* context) noexcept nogil:
    cdef Query query = Query(walk, NONE, visit, context, NULL)
    _follow(&query, node.left, walk.root if node.kind == ABSOLUTE else current, 0)


cdef bint _count(void* context, Item item, Route _route) noexcept nogil:
    cdef Tally* tally = <Tally*> context
    tally.count, tally.last = tally.count + 1, item
    return tally.count != tally.count_max


cdef inline Tally _tally(Walk* walk, const Node* node, Item current, size_t count_max) noexcept nogil:
    """Counts a query's matches up to `count_max`; 0: all."""
    cdef Tally tally = Tally(0, count_max, current)
    _ask(walk, node, current, _count, &tally)
    return tally


cdef bint _push(void* context, Item item, Route _route) noexcept nogil:
    cdef Walk* walk = <Walk*> context
    cdef Operand operand = Operand(item, 0)
    if not has_room(&walk.operands, sizeof(Operand)):
        walk.steps_left = -1
        return False
    add(&walk.operands, &operand, sizeof(Operand))
    return True


cdef inline Item _operand_at(const Walk* walk, size_t offset) noexcept nogil:
    cdef const Operand* operand = <const Operand*> (walk.operands.start + offset)
    return operand.item if operand.item.at != NULL else Item(<const char*> &operand.word, INTEGER | 8, True)


cdef inline void _push_count(Walk* walk, size_t count) noexcept nogil:
    cdef Operand operand = Operand(Item(NULL, INTEGER, True), count << 1)
    add(&walk.operands, &operand, sizeof(Operand))


cdef void _push_length(Walk* walk, Item item) noexcept nogil:
    cdef size_t count = 0, at
    cdef Span text
    if kind_of(item) & IS_CONTAINER:
        _push_count(walk, count_in(item))
    elif kind_of(item) == IS_STRING:
        text = text_in(item)
        for at in range(text.size):
            count += text.start[at] & 0xC0 != 0x80
        walk.steps_left -= <int64_t> (text.size // STEP_BYTES)
        _push_count(walk, count)


cdef void _push_values(Walk* walk, int number, Item current) noexcept nogil:
    """Pushes what an operand stands for: no value, one or several."""
    cdef const Node* node = node_at(walk.path, number)
    cdef size_t start = walk.operands.size
    cdef bint is_single
    cdef Tally tally
    if node.kind == LITERAL:
        _push(walk, literal_of(walk.path, node), Route(NULL, 0))
    elif node.kind == COUNT:
        _push_count(walk, _tally(walk, node_at(walk.path, node.left), current, 0).count)
    elif node.kind == ONLY:
        tally = _tally(walk, node_at(walk.path, node.left), current, 2)
        if tally.count == 1:
            _push(walk, tally.last, Route(NULL, 0))
    elif node.kind == LENGTH:
        _push_values(walk, node.left, current)
        is_single, walk.operands.size = walk.operands.size == start + sizeof(Operand), start
        if is_single:
            _push_length(walk, _operand_at(walk, start))
    else:
        _ask(walk, node, current, _push, walk)


cdef bint _relates(Walk* walk, const Node* node, Item left, Item right) noexcept nogil:
    walk.steps_left -= 1
    if node.kind == EQUAL:
        return are_equal(left, right, False, &walk.steps_left)
    if node.kind == LESS or node.kind == NOT_MORE:
        return is_less(left, right, &walk.steps_left) or (node.kind == NOT_MORE and are_equal(left, right, False, &walk.steps_left))
    if kind_of(left) != IS_STRING or kind_of(right) != IS_STRING:
        return False
    return is_found(&walk.patterns[node.start], text_in(right), text_in(left), node.kind == MATCHES, &walk.steps_left)


cdef bint _compares(Walk* walk, const Node* node, Item current) noexcept nogil:
    cdef size_t start = walk.operands.size, left = start, middle, right
    cdef bint holds = False
    _push_values(walk, node.left, current)
    middle = right = walk.operands.size
    _push_values(walk, node.right, current)
    while not holds and left < middle and right < walk.operands.size and walk.steps_left >= 0:
        holds = _relates(walk, node, _operand_at(walk, left), _operand_at(walk, right))
        right += sizeof(Operand)
        if right == walk.operands.size:
            left, right = left + sizeof(Operand), middle
    walk.operands.size = start
    return holds


cdef bint _holds(Walk* walk, int number, Item current) noexcept nogil:
    cdef const Node* node = node_at(walk.path, number)
    walk.steps_left -= 1
    if node.kind == RELATIVE or node.kind == ABSOLUTE:
        return _tally(walk, node, current, 1).count != 0
    if node.kind == NOT:
        return not _holds(walk, node.left, current)
    if node.kind != ANY_OF and node.kind != ALL_OF:
        return _compares(walk, node, current)
    number = node.left
    while number != NONE and _holds(walk, number, current) == (node.kind == ALL_OF):
        number = node_at(walk.path, number).sibling
    return (number == NONE) == (node.kind == ALL_OF)


cdef bint match(const Path* path, Item root, int until, int64_t* steps_left, Visit visit, void* context) noexcept nogil:
    """Visits what the segments before `until` match; NONE: the whole path. False if the steps have run out."""
    cdef uint32_t[DEPTH_MAX] positions
    cdef Walk walk
    cdef Query query = Query(&walk, until, visit, context, &positions[0])
    cdef int nth
    walk.path, walk.root, walk.steps_left, walk.patterns = path, root, steps_left[0], NULL
    open_pile(&walk.operands)
    if path.pattern_count:
        walk.patterns = <Pattern*> memset(allocate(path.pattern_count * sizeof(Pattern)), 0, path.pattern_count * sizeof(Pattern))
    _follow(&query, path.first, root, 0)
    if path.pattern_count:
        for nth in range(path.pattern_count):
            close_pattern(&walk.patterns[nth])
        free(walk.patterns)
    close_pile(&walk.operands)
    steps_left[0] = walk.steps_left
    return walk.steps_left >= 0
