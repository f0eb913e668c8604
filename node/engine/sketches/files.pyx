# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The probabilistic types in RDB files and DUMP payloads, in the layouts of Redis 8.

Each `_save_…` function shows its layout. A loader keeps its value in `draft`, which the caller frees after a failure.
"""

from libc.math cimport floor, isfinite
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.core.buffer cimport Buffer, append
from node.engine.core.limits cimport Limits
from node.engine.core.records cimport VALUE, big_value
from node.engine.core.values cimport Loaded, Saving
from node.engine.files.listpacks cimport Text
from node.engine.files.module_values cimport (
    MODULE_CODE, put_double, put_end, put_identifier, put_number, put_string, put_terminated, register_module_type, take_double,
    take_end, take_number, take_string,
)
from node.engine.files.reading cimport Input, has, reply_error
from node.engine.files.steps cimport ends_step
from node.engine.sketches.centroids cimport new_digest, sort_centroids
from node.engine.sketches.value cimport (
    CELLS, CENTROIDS, COMPRESSION_MAX, COUNT_BITS, DEPTH_MAX, FIRST_BITS, TOP_MAX, Bloom, Cell, Centroid, CountMin, Cuckoo,
    Digest, Layer, Leader, Part, Sketch, TopK, add_layer, add_part, bloom_type, centroids_of, count_min_type, cuckoo_type,
    digest_capacity, digest_type, heap_of, is_valid_bloom, is_valid_cuckoo, is_valid_layer, layer_count, layers_of, new_bloom,
    new_cuckoo, new_sketch, new_top_k, resize_part, top_k_type,
)

from node.engine.core.values import show
from node.engine.files.module_values import ModuleValue

cdef enum:
    FILTER_VERSION = 4


cdef struct SavedLeader:
    uint32_t fingerprint, name_bytes
    uint64_t unused
    uint32_t count
    uint32_t draws  # padding to Redis; our first entry has `TopK.draws` here


cdef void _put_numbers(Buffer* out, const uint64_t* numbers, int count) noexcept nogil:
    cdef int at
    for at in range(count):
        put_number(out, numbers[at])


cdef bint _take_numbers(Input* data, uint64_t* numbers, int count) noexcept nogil:
    cdef int at
    for at in range(count):
        if not take_number(data, &numbers[at]):
            return False
    return True


cdef void _put_part(Saving* to, const Sketch* sketch, size_t index) noexcept nogil:
    put_string(to, sketch.parts[index].data, sketch.parts[index].size)


cdef bint _invalid(Input* data) noexcept nogil:
    return reply_error(data, b"a filter or sketch with invalid parameters")


cdef bint _is_table(uint64_t width, uint64_t depth, size_t cell_bytes, size_t size) noexcept nogil:
    return width > 0 and not width >> 32 and 1 <= depth <= DEPTH_MAX and width * depth * cell_bytes == size


cdef bint _finish(Input* data, Loaded* value) noexcept nogil:
    if not take_end(data):
        return False
    value.kind = VALUE
    append(&value.bytes, &value.draft, sizeof(value.draft))
    value.draft = NULL
    return True


cdef int _save_bloom(const char* record, Saving* to) noexcept nogil:
    cdef const Bloom* bloom = <const Bloom*> big_value(record)
    cdef const Layer* layer
    if not to.goes_on:
        put_identifier(&to.out, &bloom_type, FILTER_VERSION)
        _put_numbers(&to.out, [bloom.items, layer_count(bloom), bloom.options, bloom.growth], 4)
    while to.position < layer_count(bloom) and not ends_step(to):
        layer = &layers_of(bloom)[to.position]
        _put_numbers(&to.out, &layer.capacity, 1)
        put_double(&to.out, layer.rate)
        _put_numbers(&to.out, &layer.probes, 1)
        put_double(&to.out, layer.item_bits)
        _put_numbers(&to.out, [layer.bits, 0], 2)  # 0: the size is not rounded to a power of two
        _put_part(to, &bloom.base, FIRST_BITS + to.position)
        _put_numbers(&to.out, &layer.items, 1)
        to.position += 1
    return MODULE_CODE if to.goes_on else put_end(&to.out)


cdef bint _load_bloom(Input* data, int _version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef uint64_t[4] head
    cdef uint64_t exponent
    cdef Layer layer
    cdef Text bits
    if not _take_numbers(data, head, 4):
        return False
    if not is_valid_bloom(head[1], head[2], head[3]):
        return _invalid(data)
    value.draft = &new_bloom(head[0], head[2], head[3]).base.head
    for _ in range(head[1]):
        if not (
            _take_numbers(data, &layer.capacity, 1) and take_double(data, &layer.rate) and _take_numbers(data, &layer.probes, 1)
            and take_double(data, &layer.item_bits) and _take_numbers(data, &layer.bits, 1) and _take_numbers(data, &exponent, 1)
            and take_string(data, &value.text, &bits) and _take_numbers(data, &layer.items, 1)
        ):
            return False
        if exponent or not is_valid_layer(&layer, bits.size):
            return _invalid(data)
        add_layer(<Bloom*> value.draft, &layer, bits.start)
    return _finish(data, value)


cdef int _save_cuckoo(const char* record, Saving* to) noexcept nogil:
    cdef const Cuckoo* cuckoo = <const Cuckoo*> big_value(record)
    if not to.goes_on:
        put_identifier(&to.out, &cuckoo_type, FILTER_VERSION)
        _put_numbers(&to.out, [cuckoo.base.count, cuckoo.buckets, cuckoo.items, cuckoo.deletions], 4)
        _put_numbers(&to.out, [cuckoo.bucket_slots, cuckoo.evictions, cuckoo.growth], 3)
    while to.position < cuckoo.base.count and not ends_step(to):
        put_number(&to.out, cuckoo.base.parts[to.position].size // cuckoo.bucket_slots)
        _put_part(to, &cuckoo.base, to.position)
        to.position += 1
    return MODULE_CODE if to.goes_on else put_end(&to.out)


cdef bint _load_cuckoo(Input* data, int _version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef uint64_t[7] head
    cdef uint64_t buckets, expected
    cdef Cuckoo shape
    cdef Text slots
    if not _take_numbers(data, head, 7):
        return False
    shape.buckets, shape.items, shape.deletions = head[1], head[2], head[3]
    shape.bucket_slots, shape.evictions, shape.growth = head[4], head[5], head[6]
    if not is_valid_cuckoo(&shape, head[0]):
        return _invalid(data)
    value.draft, expected = &new_cuckoo(&shape).base.head, shape.buckets
    for _ in range(head[0]):
        if not _take_numbers(data, &buckets, 1) or not take_string(data, &value.text, &slots):
            return False
        if buckets != expected or slots.size != buckets * shape.bucket_slots:
            return _invalid(data)
        add_part(<Sketch*> value.draft, slots.start, slots.size)
        expected *= shape.growth
    return _finish(data, value)


cdef int _save_count_min(const char* record, Saving* to) noexcept nogil:
    cdef const CountMin* sketch = <const CountMin*> big_value(record)
    put_identifier(&to.out, &count_min_type, 0)
    _put_numbers(&to.out, [sketch.width, sketch.depth, sketch.total], 3)
    _put_part(to, &sketch.base, 0)
    return put_end(&to.out)


cdef bint _load_count_min(Input* data, int _version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef uint64_t[3] head
    cdef Text counters
    if not _take_numbers(data, head, 3) or not take_string(data, &value.text, &counters):
        return False
    if not _is_table(head[0], head[1], sizeof(uint32_t), counters.size):
        return _invalid(data)
    cdef CountMin* sketch = <CountMin*> new_sketch(&count_min_type, sizeof(CountMin))
    sketch.width, sketch.depth, sketch.total = head[0], head[1], head[2]
    add_part(&sketch.base, counters.start, counters.size)
    value.draft = &sketch.base.head
    return _finish(data, value)


cdef int _save_top_k(const char* record, Saving* to) noexcept nogil:
    """Passes over the heap twice: its entries are one string, and their names follow."""
    cdef const TopK* top = <const TopK*> big_value(record)
    cdef const Leader* leader
    cdef const Part* name
    cdef SavedLeader saved
    if not to.goes_on:
        put_identifier(&to.out, &top_k_type, 0)
        _put_numbers(&to.out, [top.k, top.width, top.depth], 3)
        put_double(&to.out, top.decay)
        _put_part(to, &top.base, CELLS)
        to.pack.size = 0
    while to.position < 2 * top.k and not ends_step(to):
        leader = &heap_of(top)[to.position % top.k]
        name = &top.base.parts[leader.name]
        if to.position < top.k:
            saved = SavedLeader(leader.fingerprint, name.size, 0, leader.count, 0 if to.position else top.draws)
            append(&to.pack, &saved, sizeof(saved))
        else:
            put_terminated(to, name.data, name.size)
        if to.position + 1 == top.k:
            put_string(to, to.pack.start, to.pack.size)
        to.position += 1
    return MODULE_CODE if to.goes_on else put_end(&to.out)


cdef bint _load_top_k(Input* data, int _version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef uint64_t[3] head
    cdef TopK shape
    cdef Text cells, entries, name
    cdef SavedLeader saved
    cdef Leader* leader
    cdef size_t at
    if not (
        _take_numbers(data, head, 3) and take_double(data, &shape.decay) and take_string(data, &value.text, &cells)
        and take_string(data, &value.more, &entries)
    ):
        return False
    shape.k, shape.width, shape.depth = head[0], head[1], head[2]
    if not (
        1 <= shape.k <= TOP_MAX and 0 < shape.decay <= 1 and entries.size == shape.k * sizeof(SavedLeader)
        and _is_table(shape.width, shape.depth, sizeof(Cell), cells.size)
    ):
        return _invalid(data)
    memcpy(&saved, entries.start, sizeof(saved))
    shape.draws = saved.draws
    cdef TopK* top = new_top_k(&shape, cells.start)
    value.draft = &top.base.head
    for at in range(top.k):
        if not take_string(data, &value.name, &name):
            return False
        memcpy(&saved, entries.start + at * sizeof(saved), sizeof(saved))
        leader = &heap_of(top)[at]
        leader.fingerprint, leader.count = saved.fingerprint, saved.count
        if name.size > 1:
            memcpy(resize_part(&top.base, leader.name, name.size - 1), name.start, name.size - 1)
    return _finish(data, value)


cdef int _save_digest(const char* record, Saving* to) noexcept nogil:
    """Writes all means, then all weights."""
    cdef Digest* digest = <Digest*> big_value(record)
    cdef const Centroid* centroid
    if not to.goes_on:
        sort_centroids(digest)  # so a read between steps finds nothing to sort
        put_identifier(&to.out, &digest_type, 0)
        put_double(&to.out, digest.compression)
        put_double(&to.out, digest.least)
        put_double(&to.out, digest.greatest)
        _put_numbers(&to.out, [digest_capacity(digest.compression), digest.count, 0, digest.compressions], 4)  # 0: none unmerged
        put_double(&to.out, digest.weight)
        put_double(&to.out, 0)
    while to.position < 2 * digest.count and not ends_step(to):
        centroid = &centroids_of(digest)[to.position % digest.count]
        put_double(&to.out, centroid.mean if to.position < digest.count else centroid.weight)
        to.position += 1
    return MODULE_CODE if to.goes_on else put_end(&to.out)


cdef bint _load_digest(Input* data, int _version, const Limits* _limits, Loaded* value) noexcept nogil:
    cdef double compression, least, greatest, weight, unmerged_weight
    cdef uint64_t[4] head
    if not (
        take_double(data, &compression) and take_double(data, &least) and take_double(data, &greatest)
        and _take_numbers(data, head, 4) and take_double(data, &weight) and take_double(data, &unmerged_weight)
    ):
        return False
    if not 1 <= compression <= <double> COMPRESSION_MAX or head[1] > digest_capacity(COMPRESSION_MAX):
        return _invalid(data)
    cdef Digest* digest = new_digest(<uint64_t> compression)
    value.draft, digest.compressions = &digest.base.head, head[3]
    if head[1]:
        if not (isfinite(least) and isfinite(greatest) and least <= greatest):
            return _invalid(data)
        digest.least, digest.greatest = least, greatest
        if not _take_centroids(data, digest, head[1]):
            return False
    return _finish(data, value)


cdef bint _take_centroids(Input* data, Digest* digest, size_t count) noexcept nogil:
    cdef size_t at
    cdef double weight
    if not has(data, count * sizeof(Centroid)):
        return False
    cdef Centroid* centroids = <Centroid*> resize_part(&digest.base, CENTROIDS, count * sizeof(Centroid))
    for at in range(count):
        if not take_double(data, &centroids[at].mean):
            return False
        centroids[at].mean += 0.0  # turns -0 into 0
    for at in range(count):
        if not take_double(data, &weight):
            return False
        centroids[at].weight = weight
        digest.weight += weight
        if not (isfinite(centroids[at].mean) and 1 <= weight == floor(weight) and digest.weight < <double> (1ULL << COUNT_BITS)):
            return _invalid(data)
    digest.count = count
    sort_centroids(digest)
    return True


bloom_type.save, cuckoo_type.save, count_min_type.save = _save_bloom, _save_cuckoo, _save_count_min
top_k_type.save, digest_type.save = _save_top_k, _save_digest
register_module_type(&bloom_type, FILTER_VERSION, FILTER_VERSION, _load_bloom)
register_module_type(&cuckoo_type, FILTER_VERSION, FILTER_VERSION, _load_cuckoo)
register_module_type(&count_min_type, 0, 0, _load_count_min)
register_module_type(&top_k_type, 0, 0, _load_top_k)
register_module_type(&digest_type, 0, 0, _load_digest)
for name in (bloom_type.name, cuckoo_type.name, count_min_type.name, top_k_type.name, digest_type.name):
    show(name.decode(), ModuleValue)
