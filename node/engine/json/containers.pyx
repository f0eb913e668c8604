# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Makes, changes, copies and frees arrays and objects. items.pxd has the layout.

A change rewrites only the runs that it touches: their children are gathered with their tags, and cut into runs again.

The cuts affect the size, since one wide number widens or unpacks its whole run. Loading therefore searches for the cuts that
take the least memory: no history of edits has better ones. A deletion does the same if it joins or splits runs.
"""

from libc.stdint cimport SIZE_MAX, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove, memset

from node.engine.core.growth cimport grown_capacity
from node.engine.core.memory cimport block_bytes, defragmented_block, give_block, take_block
from node.engine.json.items cimport (
    ARRAY, BIG_ARRAY, BIG_OBJECT, CONTAINER_HEAD_BYTES, COUNT_BITS, DECIMAL, DOUBLE, FAMILY, INTEGER, MIXED, OBJECT, RUN_BYTES_MAX,
    RUN_CHILDREN_MAX, WIDTH, Children, Run, behind, big_in, count_in, is_big_tag, item_at, next_child, open_children, open_run,
    run_with, skip_children, word_at,
)
from node.engine.json.members cimport index_members, open_big_at, unindex_member
from node.engine.json.piles cimport add, close_pile, open_pile, room

cdef enum:
    RUN_MEMBERS_MAX = 16  # in a big object, where each lookup scans a run
    PACKED_MIN = 2  # numbers. With more, a deletion could enlarge a run by unpacking it
    PACKED_BYTES_MAX = 8 * (RUN_CHILDREN_MAX + 1)
    ROUNDING_BYTES = 16  # the coarsest step of `block_bytes`
    TINY_BYTES_MAX = 3  # of children that the smallest block rounds up by more than a step

cdef enum Cuts:
    FULL
    HALF_FULL  # unless all children fit one run
    SMALLEST


cdef struct Start:  # where the last run may start, in the search for the smallest cuts
    size_t position, offset
    size_t bytes_before  # of the smallest runs up to here
    size_t end_max  # the last position at which that run may end
    size_t width  # of its widest number


# Runs


cdef inline int _family_of(char tag) noexcept nogil:
    """Numbers of one family can be packed together. MIXED for any other item."""
    return tag & FAMILY if tag & FAMILY in (INTEGER, DECIMAL) or tag == DOUBLE else MIXED


cdef int _pack(const char* items, size_t* size, size_t count, char* packed) noexcept nogil:
    """Packs an array's run if that saves space, and updates `size`. Returns the run's first byte."""
    cdef int family, tag = MIXED, width
    cdef const char* at = items
    cdef uint64_t word
    cdef size_t nth
    if count < PACKED_MIN or (family := _family_of(items[0])) == MIXED:
        return MIXED
    while at < items + size[0]:
        if at[0] & FAMILY != family or not at[0] & WIDTH:
            return MIXED
        tag = max(tag, <int> at[0])
        at += 1 + (at[0] & WIDTH)
    width = tag & WIDTH
    if width * count >= size[0]:
        return MIXED
    for nth in range(count):
        word = word_at(items + 1, items[0] & WIDTH)
        memcpy(packed + nth * width, &word, 8)
        items += 1 + (items[0] & WIDTH)
    size[0] = width * count
    return tag


cdef void _gather(Pile* out, const Children* run, const char* start, const char* end) noexcept nogil:
    """Appends a part of a run, with tags."""
    cdef int width = run.packing & WIDTH
    cdef uint64_t word
    cdef char* to
    if not run.packing:
        add(out, start, end - start)
        return
    to = room(out, 2 * (end - start) + 8)
    while start < end:
        word = word_at(start, width)
        to[0] = <char> run.packing
        memcpy(to + 1, &word, 8)
        to += 1 + width
        start += width
    out.size = to - out.start


cdef void _gather_front(Pile* out, Children* run, size_t kept, size_t count, const Splice* splice) noexcept nogil:
    """Appends the first `kept` of a run's `count` children, and the new ones."""
    cdef const char* start = run.at
    if kept == count:
        run.at = run.end
    else:
        skip_children(run, kept)
    _gather(out, run, start, behind(run.at) if splice.keeps_name and run.is_object else run.at)
    if splice.size:
        add(out, splice.items, splice.size)


cdef inline size_t _children_max(const Big* big) noexcept nogil:
    return <size_t> RUN_MEMBERS_MAX if big.is_object else <size_t> RUN_CHILDREN_MAX


cdef inline size_t _first_of(const Big* big, size_t run) noexcept nogil:
    return big.runs[run].first if run < big.run_count else big.count


cdef inline const char* _behind_child(const Big* big, const char* at) noexcept nogil:
    return behind(behind(at) if big.is_object else at)


cdef void _find_last_runs(const Big* big, const char* items, size_t count, uint8_t* lengths) noexcept nogil:
    """Sets `lengths[n]` to the length of the last run in the smallest layout of the children up to number n.

    This is dynamic programming. A start is dropped once a later one is as good whatever follows, so only a few are open.
    """
    cdef Start[RUN_CHILDREN_MAX + 1] starts
    cdef size_t[RUN_CHILDREN_MAX + 1] bounds  # what each start has cost so far, at least
    cdef size_t open_count = 0, offset = 0, least = 0, packs_from = 0, end, nth, kept, width, size, length, best, tiny_end
    cdef int family = MIXED, previous
    cdef Start start
    for end in range(1, count + 1):
        starts[open_count], bounds[open_count] = Start(end - 1, offset, least, end - 1 + _children_max(big), 0), 0
        previous, family, width = family, _family_of(items[offset]), items[offset] & WIDTH
        if family == MIXED or family != previous:
            packs_from = end - (family != MIXED)
        offset, kept, best = _behind_child(big, items + offset) - items, 0, SIZE_MAX
        # The newest start replaces no other while its run is tiny, or is a number that is yet to be packed
        tiny_end = end - (family == MIXED)
        if offset - starts[open_count].offset <= TINY_BYTES_MAX:
            tiny_end = end - 1 + TINY_BYTES_MAX
        for nth in range(open_count + 1):
            start = starts[nth]
            length, size = end - start.position, offset - start.offset
            if bounds[nth] >= least and length > PACKED_MIN:
                start.end_max = min(start.end_max, tiny_end)
            if length > 1 and (start.bytes_before >= least or end > start.end_max or size > RUN_BYTES_MAX):
                continue
            start.width = max(start.width, width)
            if start.position >= packs_from and length >= PACKED_MIN:
                size = min(size, length * start.width)
            best = min(best, (start.bytes_before + block_bytes(1 + size)) << COUNT_BITS | length)
            starts[kept], bounds[kept] = start, start.bytes_before + size - size % ROUNDING_BYTES
            kept += 1
        open_count, least, lengths[end - 1] = kept, (best >> COUNT_BITS) + sizeof(Run), best & RUN_CHILDREN_MAX


cdef const uint8_t* _smallest_runs(Pile* out, const Big* big, const char* items, size_t count) noexcept nogil:
    """The lengths of the runs that take the least memory, in order. They are stored in `out`."""
    cdef uint8_t* lengths = <uint8_t*> room(out, count)
    cdef uint8_t* first = lengths + count
    _find_last_runs(big, items, count, lengths)
    while count:
        first -= 1
        first[0] = lengths[count - 1]
        count -= first[0]
    return first


cdef void _cut(Pile* runs, Big* big, const char* items, size_t size, size_t first, size_t count, Cuts cuts) noexcept nogil:
    """Makes runs of `count` children."""
    cdef size_t children_max = _children_max(big), taken, taken_bytes
    cdef bint leaves_room = cuts == HALF_FULL
    cdef char[PACKED_BYTES_MAX] packed
    cdef const char* end
    cdef int packing
    cdef Pile plan
    cdef Run run
    open_pile(&plan)
    cdef const uint8_t* lengths = _smallest_runs(&plan, big, items, count) if cuts == SMALLEST else NULL
    while count:
        if lengths != NULL:
            children_max, lengths = lengths[0], lengths + 1
        taken, taken_bytes = count, size
        if count > children_max or size > RUN_BYTES_MAX:
            taken = taken_bytes = 0
            while taken < min(count, children_max >> leaves_room):
                end = _behind_child(big, items + taken_bytes)
                if taken and end - items > RUN_BYTES_MAX >> leaves_room:
                    break
                taken, taken_bytes = taken + 1, end - items
        end, size = items + taken_bytes, size - taken_bytes
        packing = MIXED if big.is_object else _pack(items, &taken_bytes, taken, packed)
        run.block, run.size, run.first = take_block(1 + taken_bytes), <uint32_t> (1 + taken_bytes), <uint32_t> first
        run.block[0] = <char> packing
        memcpy(run.block + 1, <const char*> packed if packing else items, taken_bytes)
        big.bytes += block_bytes(run.size)
        add(runs, &run, sizeof(Run))
        items, first, count = end, first + taken, count - taken
    close_pile(&plan)


cdef void _replace_runs(Big* big, size_t low, size_t high, const Pile* runs, Cuts cuts) noexcept nogil:
    """Frees the runs from `low` to before `high`, and puts others in their place."""
    cdef size_t added = runs.size // sizeof(Run), run
    cdef size_t count = big.run_count - (high - low) + added, capacity = big.run_capacity
    cdef size_t wanted = count if cuts == SMALLEST or not capacity else grown_capacity(count, 2)
    cdef Run* old = big.runs
    for run in range(low, high):
        big.bytes -= block_bytes(old[run].size)
        give_block(old[run].block, old[run].size)
    if (count > big.run_count and wanted > capacity) or count < capacity // 4:
        big.run_capacity = <uint32_t> (wanted or 1)
        big.runs = <Run*> take_block(big.run_capacity * sizeof(Run))
        big.bytes += block_bytes(big.run_capacity * sizeof(Run)) - block_bytes(capacity * sizeof(Run))
    if old != NULL and (big.runs != old or low + added != high):
        memmove(big.runs + low + added, old + high, (big.run_count - high) * sizeof(Run))
    if old != NULL and big.runs != old:
        memcpy(big.runs, old, low * sizeof(Run))
        give_block(<char*> old, capacity * sizeof(Run))
    memcpy(big.runs + low, runs.start, runs.size)
    big.run_count = <uint32_t> count


# Making and changing


cdef Big* _new_big(const char* items, size_t size, bint is_object, size_t count, bint has_big, Cuts cuts) noexcept nogil:
    cdef Big* big = <Big*> take_block(sizeof(Big))
    cdef Pile runs
    memset(big, 0, sizeof(Big))
    big.is_object, big.count = is_object, <uint32_t> count
    big.bytes = sizeof(Big) + (bytes_below(items, size) if has_big else 0)
    open_pile(&runs)
    _cut(&runs, big, items, size, 0, count, cuts)
    _replace_runs(big, 0, 0, &runs, cuts)
    close_pile(&runs)
    if is_object:
        index_members(big, 0, count)
    return big


cdef bint seal(Pile* out, size_t head, bint is_object, size_t count, bint has_big, bint is_loading) noexcept nogil:
    """Turns the end of `out` into a container: CONTAINER_HEAD_BYTES at offset `head`, then children. True if it is big."""
    cdef char* at = out.start + head
    cdef size_t size = out.size - head - CONTAINER_HEAD_BYTES
    cdef char[PACKED_BYTES_MAX] packed
    cdef uint16_t sizes
    cdef Big* big
    if has_big or count > RUN_CHILDREN_MAX or size > RUN_BYTES_MAX:
        big = _new_big(at + CONTAINER_HEAD_BYTES, size, is_object, count, has_big, SMALLEST if is_loading else FULL)
        at[0] = BIG_OBJECT if is_object else BIG_ARRAY
        out.size = head + 1
        add(out, &big, sizeof(big))
        return True
    at[0] = OBJECT if is_object else ARRAY
    at[3] = <char> (MIXED if is_object else _pack(at + CONTAINER_HEAD_BYTES, &size, count, packed))
    if at[3]:
        memcpy(at + CONTAINER_HEAD_BYTES, packed, size)
        out.size = head + CONTAINER_HEAD_BYTES + size
    sizes = <uint16_t> (size << COUNT_BITS | count)
    memcpy(at + 1, &sizes, 2)
    return False


cdef void add_spliced(Pile* out, Item container, const Splice* splice) noexcept nogil:
    """Appends what becomes of a container that is not big."""
    cdef size_t head = out.size, count = count_in(container)
    cdef Children run
    open_children(&run, container)
    room(out, CONTAINER_HEAD_BYTES)
    out.size += CONTAINER_HEAD_BYTES
    _gather_front(out, &run, splice.position, count, splice)
    skip_children(&run, splice.removed)
    _gather(out, &run, run.at, run.end)
    seal(out, head, run.is_object, count - splice.removed + splice.added, bytes_below(splice.items, splice.size) != 0, False)


cdef void _let_go_of_removed(Big* big, const Splice* splice) noexcept nogil:
    cdef size_t position = splice.position
    cdef Children children
    cdef Item name, child
    open_big_at(&children, big, position)
    while position < splice.position + splice.removed and next_child(&children, &name, &child):
        if big.index != NULL and not splice.keeps_name:
            unindex_member(big, name, position)
        if is_big_tag(child.tag):
            big.bytes -= big_in(child).bytes
            if not splice.moves:
                free_below(<char*> child.at - 1, 1 + sizeof(Big*))
        position += 1


cdef void splice_big(Big* big, const Splice* splice) noexcept nogil:
    cdef size_t low = big.run_count, high = big.run_count, end = splice.position + splice.removed, first, count, run
    cdef Children children
    cdef Pile items, runs
    cdef Cuts cuts = HALF_FULL if splice.position < big.count else FULL
    open_pile(&items)
    open_pile(&runs)
    if splice.removed:
        _let_go_of_removed(big, splice)
    if splice.position < big.count:
        low = run_with(big, splice.position)
        high = 1 + (run_with(big, end - 1) if splice.removed > 1 else low)
    elif low and big.count - big.runs[low - 1].first < _children_max(big) and big.runs[low - 1].size + splice.size <= RUN_BYTES_MAX:
        low -= 1
    first = _first_of(big, low)
    if low == high:
        add(&items, splice.items, splice.size)
    else:
        open_run(&children, big, low)
        _gather_front(&items, &children, splice.position - first, _first_of(big, low + 1) - first, splice)
        if high > low + 1:
            open_run(&children, big, high - 1)
        skip_children(&children, end - max(splice.position, <size_t> big.runs[high - 1].first))
        _gather(&items, &children, children.at, children.end)
    count = _first_of(big, high) - first - splice.removed + splice.added
    if high < big.run_count and items.size + big.runs[high].size <= RUN_BYTES_MAX // 2:
        if count + _first_of(big, high + 1) - big.runs[high].first <= _children_max(big) // 2:  # two small runs become one
            count += _first_of(big, high + 1) - big.runs[high].first
            open_run(&children, big, high)
            _gather(&items, &children, children.at, children.end)
            high += 1
    if high > low + 1 or (splice.removed and not splice.keeps_name and items.size > RUN_BYTES_MAX):
        cuts = SMALLEST
    _cut(&runs, big, items.start, items.size, first, count, cuts)
    if splice.added != splice.removed:
        for run in range(high, big.run_count):
            big.runs[run].first += <uint32_t> (splice.added - splice.removed)
    _replace_runs(big, low, high, &runs, cuts)
    big.count += <uint32_t> (splice.added - splice.removed)
    big.bytes += bytes_below(splice.items, splice.size)
    if big.is_object and not splice.keeps_name:
        index_members(big, splice.position, splice.added)
    close_pile(&items)
    close_pile(&runs)


# The big containers among a sequence of items


cdef inline char* _next_big(const char* items, size_t size, size_t* offset) noexcept nogil:
    """The next big item from `offset` on, which is moved past it; NULL if there is none."""
    cdef const char* at
    while offset[0] < size:
        at = items + offset[0]
        offset[0] = behind(at) - items
        if is_big_tag(at[0]):
            return <char*> at
    return NULL


cdef size_t bytes_below(const char* items, size_t size) noexcept nogil:
    cdef size_t total = 0, offset = 0
    while (at := _next_big(items, size, &offset)) != NULL:
        total += big_in(item_at(at)).bytes
    return total


cdef void* _copied(const void* block, size_t size) noexcept nogil:
    return memcpy(take_block(size), block, size) if size else NULL


cdef void copy_below(char* items, size_t size) noexcept nogil:
    """Gives items that were copied as bytes big containers of their own."""
    cdef size_t offset = 0
    cdef Big* big
    cdef Run* run
    cdef uint32_t nth
    while (at := _next_big(items, size, &offset)) != NULL:
        big = <Big*> _copied(big_in(item_at(at)), sizeof(Big))
        memcpy(at + 1, &big, sizeof(big))
        big.index = <uint32_t*> _copied(big.index, big.index_capacity * sizeof(uint32_t))
        big.runs = <Run*> _copied(big.runs, big.run_capacity * sizeof(Run))
        for nth in range(big.run_count):
            run = &big.runs[nth]
            run.block = <char*> _copied(run.block, run.size)
            if run.block[0] == MIXED:
                copy_below(run.block + 1, run.size - 1)


cdef void disown(char* items, size_t size) noexcept nogil:
    """Leaves the big containers to a copy of the items. Numbers of the same size take their place."""
    cdef size_t offset = 0
    while (at := _next_big(items, size, &offset)) != NULL:
        at[0] = DOUBLE


cdef bint free_some(char* items, size_t size, size_t* runs_left) noexcept nogil:
    """Frees up to `runs_left` runs. True if all is freed; if not, the items are only good for another call."""
    cdef size_t offset = 0
    cdef Big* big
    cdef Run* run
    while (at := _next_big(items, size, &offset)) != NULL:
        big = big_in(item_at(at))
        while big.run_count:
            run = &big.runs[big.run_count - 1]
            if not runs_left[0] or (run.block[0] == MIXED and not free_some(run.block + 1, run.size - 1, runs_left)):
                return False
            give_block(run.block, run.size)
            big.run_count -= 1
            runs_left[0] -= runs_left[0] != 0
        if big.index != NULL:
            give_block(<char*> big.index, big.index_capacity * sizeof(uint32_t))
        give_block(<char*> big.runs, big.run_capacity * sizeof(Run))
        give_block(<char*> big, sizeof(Big))
        at[0] = DOUBLE
    return True


cdef void free_below(char* items, size_t size) noexcept nogil:
    cdef size_t runs_left = SIZE_MAX
    free_some(items, size, &runs_left)


cdef bint defragment_below(char* item, size_t* positions, int levels) noexcept nogil:
    """One step for a big item; False after the last. `positions` has the child to resume at for each of `levels` levels,
    and is all zeros at the start and at the end. A container below those levels takes a single step.
    """
    cdef Big* big = big_in(item_at(item))
    cdef size_t run, deeper = 0
    cdef Children children
    cdef Item name, child
    if positions[0] >= big.count:
        big = <Big*> defragmented_block(<char*> big, sizeof(Big))
        memcpy(item + 1, &big, sizeof(big))
        big.runs = <Run*> defragmented_block(<char*> big.runs, big.run_capacity * sizeof(Run))
        if big.index != NULL:
            big.index = <uint32_t*> defragmented_block(<char*> big.index, big.index_capacity * sizeof(uint32_t))
        memset(positions, 0, levels * sizeof(size_t))
        return False
    run = run_with(big, positions[0])
    open_big_at(&children, big, positions[0])
    while children.at != children.end and next_child(&children, &name, &child):
        if is_big_tag(child.tag):
            if levels == 1:
                while defragment_below(<char*> child.at - 1, &deeper, 1):
                    pass
            elif defragment_below(<char*> child.at - 1, positions + 1, levels - 1):
                return True
        positions[0] += 1
    big.runs[run].block = defragmented_block(big.runs[run].block, big.runs[run].size)
    return True
