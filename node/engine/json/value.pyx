# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""JSON documents as the values of keys, and changes to them.

A small document is an item in its record. The root of any other is in a `Document`. A change rewrites the small containers
around the changed value, up to the first big one, and one run of that. So its cost does not depend on the document's size.

Functions that take an item with its size take over its big containers.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.core.memory cimport Progress, allocate, block_bytes, defragmented_block, free, give_block, take_block
from node.engine.core.records cimport VALUE, changed_record, stretched_record, value_bytes
from node.engine.core.table cimport put_back, replace
from node.engine.core.values cimport register_type
from node.engine.json.containers cimport add_spliced, bytes_below, copy_below, defragment_below, free_some, splice_big
from node.engine.json.items cimport (
    CONTAINER_HEAD_BYTES, DECIMAL, DEPTH_MAX, DOUBLE, FAMILY, INTEGER, IS_CONTAINER, RUN_BYTES_MAX, WIDTH, Big, Children, Run,
    behind, big_in, count_in, is_big_tag, kind_of, payload_bytes, run_with, word_at,
)
from node.engine.json.members cimport child_at, open_children_at
from node.engine.json.piles cimport Pile, add, close_pile, open_pile, room
from node.engine.json.strings cimport begin_string, end_string

cdef enum:
    COPIED_BYTES_MAX = 1 << 16  # of a member that moves
    FREED_RUNS = 256  # in one slice


cdef Document* _new_document(const char* item, size_t size) noexcept nogil:
    cdef Document* document = <Document*> allocate(sizeof(Document))
    document.head.type, document.head.owners = &json_type, 1
    document.root, document.size = <char*> memcpy(take_block(size), item, size), <uint32_t> size
    document.smallest_bytes = 0
    return document


cdef Document* document_for(const char* item, size_t size) noexcept nogil:
    """A big value with this root; NULL if the item belongs in the record."""
    if is_big_tag(item[0]) or size > CONTAINER_HEAD_BYTES + RUN_BYTES_MAX:
        return _new_document(item, size)
    return NULL


cdef Item item_on(const char* record, Route route) noexcept nogil:
    cdef Item item = root_of(record)
    cdef int level
    for level in range(route.depth):
        item = child_at(item, route.positions[level])
    return item


# Changes


cdef void _replace_root(Key* key, const char* item, size_t size) noexcept nogil:
    cdef Document* document = document_for(item, size)
    if document != NULL:
        key.record = changed_record(key.record, VALUE, <const char*> &document, sizeof(document))
        replace(key.entry, key.record)
    elif is_big(key.record):
        key.record = changed_record(key.record, SMALL_DOCUMENT, item, size)
        replace(key.entry, key.record)
    else:
        key.record = stretched_record(key.record, 0, value_bytes(key.record), size)
        memcpy(value_of(key.record), item, size)
        put_back(key.entry, key.record)


cdef bint overwrite(Item old, const char* item, size_t size) noexcept nogil:
    """Replaces a value where it is, if the new one fits exactly. Then all other `Item`s around it stay valid."""
    cdef int tag = <unsigned char> item[0]
    cdef uint64_t word
    if (tag & FAMILY in (INTEGER, DECIMAL) or tag == DOUBLE) and tag & FAMILY == old.tag & FAMILY and tag <= old.tag:
        word = word_at(item + 1, tag & WIDTH)
        memcpy(<char*> old.at, &word, old.tag & WIDTH)
        return True
    if old.is_packed or is_big_tag(tag) or is_big_tag(old.tag) or size != 1 + payload_bytes(old.tag, old.at):
        return False
    memcpy(<char*> old.at - 1, item, size)
    return True


cdef void splice_on(Key* key, Route route, Splice splice) noexcept nogil:
    """Changes the children of the container on a route."""
    cdef Item[DEPTH_MAX + 1] around
    cdef Pile[2] rewritten  # each container is made from the one within it
    cdef Pile* made
    cdef Big* big
    cdef size_t before
    cdef int level
    around[0] = root_of(key.record)
    for level in range(route.depth):
        around[level + 1] = child_at(around[level], route.positions[level])
    open_pile(&rewritten[0])
    open_pile(&rewritten[1])
    level = route.depth
    while level >= 0 and not is_big_tag(around[level].tag):
        made = &rewritten[level & 1]
        made.size = 0
        add_spliced(made, around[level], &splice)
        level -= 1
        splice = Splice(route.positions[level] if level >= 0 else 0, 1, 1, made.start, made.size, True, False)
    if level < 0:
        _replace_root(key, splice.items, splice.size)
    else:
        big = big_in(around[level])
        before = big.bytes
        splice_big(big, &splice)
        while level:
            level -= 1
            big_in(around[level]).bytes += big.bytes - before
    close_pile(&rewritten[0])
    close_pile(&rewritten[1])


cdef void replace_on(Key* key, Route route, const char* item, size_t size) noexcept nogil:
    if route.depth:
        route.depth -= 1
        splice_on(key, route, Splice(route.positions[route.depth], 1, 1, item, size, True, False))
    else:
        _replace_root(key, item, size)


cdef Run _set_aside(Run* run) noexcept nogil:
    """Takes the block of a long member's run. It leaves a stand-in with that name, which also needs a run of its own."""
    cdef Run taken = run[0]
    cdef Pile block
    open_pile(&block)
    add(&block, run.block, behind(run.block + 1) - run.block)
    cdef size_t head = begin_string(&block)
    memset(room(&block, RUN_BYTES_MAX), c" ", RUN_BYTES_MAX)
    block.size += RUN_BYTES_MAX
    end_string(&block, head)
    run.block, run.size = <char*> memcpy(take_block(block.size), block.start, block.size), <uint32_t> block.size
    close_pile(&block)
    return taken


cdef void _replace_stand_in(Run* run, Run taken) noexcept nogil:
    give_block(run.block, run.size)
    run.block, run.size = taken.block, taken.size


cdef void remove_member_on(Key* key, Route route) noexcept nogil:
    """Removes an object's member. As in Redis, the object's last member takes its place."""
    cdef size_t position = route.positions[route.depth - 1], last
    cdef Children children
    cdef Item container
    cdef Pile member
    cdef Run aside
    route.depth -= 1
    container = item_on(key.record, route)
    last = count_in(container) - 1
    if position == last:
        splice_on(key, route, Splice(position, 1, 0, NULL, 0, False, False))
        return
    cdef Big* big = big_in(container) if is_big_tag(container.tag) else NULL
    aside.block = NULL
    if big != NULL and big.runs[big.run_count - 1].size > COPIED_BYTES_MAX:
        aside = _set_aside(&big.runs[big.run_count - 1])
    open_children_at(&children, container, last)
    open_pile(&member)
    add(&member, children.at, behind(behind(children.at)) - children.at)
    splice_on(key, route, Splice(last, 1, 0, NULL, 0, False, True))
    splice_on(key, route, Splice(position, 1, 1, member.start, member.size, False, False))
    close_pile(&member)
    if aside.block != NULL:
        _replace_stand_in(&big.runs[run_with(big, position)], aside)


# The type


cdef const char* _encoding(const char* _) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* record) noexcept nogil:
    """A key that exists is never empty, so an empty container counts as one value."""
    cdef Item root = root_of(record)
    return max(count_in(root), <size_t> 1) if kind_of(root) & IS_CONTAINER else 1


cdef size_t _bytes(const Value* value, size_t _samples) noexcept nogil:
    cdef const Document* document = <const Document*> value
    return sizeof(Document) + block_bytes(document.size) + bytes_below(document.root, document.size)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef Document* other = _new_document((<const Document*> value).root, (<const Document*> value).size)
    copy_below(other.root, other.size)
    return &other.head


cdef bint _free(void* value, size_t* _at) noexcept nogil:
    cdef Document* document = <Document*> value
    cdef size_t runs_left = FREED_RUNS
    if not free_some(document.root, document.size, &runs_left):
        return True
    give_block(document.root, document.size)
    free(document)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    """The fields of `progress` serve as the positions in the outermost containers."""
    cdef Document* document = <Document*> value
    cdef size_t[5] positions = [progress.bucket, progress.position, progress.chunk, progress.part, progress.item]
    if is_big_tag(document.root[0]) and defragment_below(document.root, positions, 5):
        progress[0] = Progress(positions[0], positions[1], positions[2], positions[3], positions[4])
        return True
    document.root = defragmented_block(document.root, document.size)
    return False


json_type.name = b"ReJSON-RL"
json_type.encoding = _encoding
json_type.length = _length
json_type.bytes = _bytes
json_type.copy = _copy
json_type.free = _free
json_type.defragment = _defragment
register_type(&json_type, SMALL_DOCUMENT)
