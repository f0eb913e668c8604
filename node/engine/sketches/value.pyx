# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The five probabilistic types in memory.

Each is a struct of numbers and a list of parts, which are arrays without pointers. So one set of functions copies,
measures, defragments and frees them all. The checks here are for values that come from outside: from a file, RESTORE
or LOADCHUNK.
"""

from libc.string cimport memcpy, memset

from node.engine.core.memory cimport Progress, allocate, allocate_movable, defragmented, free, resized

cdef enum:
    STEP_PARTS = 256
    HEADER_BYTES = 8  # of an allocation


cdef Sketch* new_sketch(const Type* type, size_t own_bytes) noexcept nogil:
    """A struct of zeros without parts."""
    cdef Sketch* sketch = <Sketch*> memset(allocate(own_bytes), 0, own_bytes)
    sketch.head.type, sketch.head.owners, sketch.own_bytes = type, 1, own_bytes
    return sketch


cdef void* _resized(void* memory, size_t size) noexcept nogil:
    return allocate_movable(size) if memory == NULL else resized(memory, size)


cdef void add_empty_parts(Sketch* sketch, size_t count) noexcept nogil:
    sketch.parts = <Part*> _resized(sketch.parts, (sketch.count + count) * sizeof(Part))
    memset(sketch.parts + sketch.count, 0, count * sizeof(Part))
    sketch.count += count


cdef char* resize_part(Sketch* sketch, size_t index, size_t size) noexcept nogil:
    """Keeps the content that fits, and returns its address."""
    cdef Part* part = &sketch.parts[index]
    if size:
        part.data = <char*> _resized(part.data, size)
    else:
        free(part.data)
        part.data = NULL
    sketch.part_bytes += size - part.size
    part.size = size
    return part.data


cdef char* add_part(Sketch* sketch, const char* content, size_t size) noexcept nogil:
    """Appends a part that is not empty: a copy of `content`, or zeros for NULL."""
    add_empty_parts(sketch, 1)
    cdef char* data = resize_part(sketch, sketch.count - 1, size)
    return <char*> (memset(data, 0, size) if content == NULL else memcpy(data, content, size))


cdef void drop_last_part(Sketch* sketch) noexcept nogil:
    resize_part(sketch, sketch.count - 1, 0)
    sketch.count -= 1


# Each type's own


cdef bint is_valid_bloom(uint64_t layers, uint64_t options, uint64_t growth) noexcept nogil:
    return (
        1 <= layers <= LAYERS_MAX and options | FIXED == USUAL_OPTIONS | FIXED
        and growth <= GROWTH_MAX and (growth > 0 or options & FIXED != 0)
    )


cdef bint is_valid_layer(const Layer* layer, uint64_t size) noexcept nogil:
    """Validates a layer of a Bloom filter. `size` is the length of its bits in bytes."""
    return (
        layer.capacity > 0 and not layer.capacity >> CAPACITY_BITS
        and 1 <= layer.probes <= PROBES_MAX and 0 < layer.rate < 1 and layer.bits > 0 and (layer.bits - 1) // 8 + 1 == size
    )


cdef Bloom* new_bloom(uint64_t items, uint64_t options, uint64_t growth) noexcept nogil:
    """The caller adds a layer."""
    cdef Bloom* bloom = <Bloom*> new_sketch(&bloom_type, sizeof(Bloom))
    bloom.items, bloom.options, bloom.growth = items, options, growth
    add_empty_parts(&bloom.base, 1)
    return bloom


cdef void add_layer(Bloom* bloom, const Layer* layer, const char* bits) noexcept nogil:
    """Adds a layer to a Bloom filter. `bits` is NULL for an empty layer."""
    cdef size_t count = layer_count(bloom)
    (<Layer*> resize_part(&bloom.base, LAYERS, (count + 1) * sizeof(Layer)))[count] = layer[0]
    add_part(&bloom.base, bits, (layer.bits + 7) // 8)


cdef bint is_valid_cuckoo(const Cuckoo* shape, uint64_t layers) noexcept nogil:
    return (
        1 <= layers <= LAYERS_MAX
        and shape.buckets > 0 and not shape.buckets >> CAPACITY_BITS and not shape.buckets & (shape.buckets - 1)
        and 1 <= shape.bucket_slots <= BUCKET_SLOTS_MAX and 1 <= shape.evictions <= EVICTIONS_MAX
        and shape.growth <= GROWTH_MAX and not shape.growth & (shape.growth - 1) and (shape.growth > 0 or layers == 1)
    )


cdef Sketch* _shaped(const Type* type, const void* shape, size_t own_bytes) noexcept nogil:
    """A value without parts that has the numbers of `shape`."""
    cdef Sketch* sketch = new_sketch(type, own_bytes)
    memcpy(sketch + 1, <const Sketch*> shape + 1, own_bytes - sizeof(Sketch))
    return sketch


cdef Cuckoo* new_cuckoo(const Cuckoo* shape) noexcept nogil:
    """The caller adds a layer."""
    return <Cuckoo*> _shaped(&cuckoo_type, shape, sizeof(Cuckoo))


cdef TopK* new_top_k(const TopK* shape, const char* cells) noexcept nogil:
    """Creates a top-k with an empty heap. `cells` is NULL for zeros."""
    cdef TopK* top = <TopK*> _shaped(&top_k_type, shape, sizeof(TopK))
    cdef size_t at
    add_part(&top.base, cells, top.width * top.depth * sizeof(Cell))
    add_part(&top.base, NULL, top.k * sizeof(Leader))
    add_empty_parts(&top.base, top.k)
    for at in range(top.k):
        heap_of(top)[at].name = FIRST_NAME + at
    return top


# The functions of a type


cdef const char* _encoding(const char* _record) noexcept nogil:
    return b"raw"


cdef size_t _length(const char* _record) noexcept nogil:
    return 1


cdef size_t sketch_bytes(const Value* value, size_t _samples) noexcept nogil:
    cdef const Sketch* sketch = <const Sketch*> value
    return sketch.own_bytes + sketch.part_bytes + sketch.count * (sizeof(Part) + HEADER_BYTES)


cdef Value* _copy(const Value* value) noexcept nogil:
    cdef const Sketch* sketch = <const Sketch*> value
    cdef Sketch* copy = _shaped(value.type, sketch, sketch.own_bytes)
    cdef size_t at
    add_empty_parts(copy, sketch.count)
    for at in range(sketch.count):
        if sketch.parts[at].size:
            memcpy(resize_part(copy, at, sketch.parts[at].size), sketch.parts[at].data, sketch.parts[at].size)
    return &copy.head


cdef bint _free(void* value, size_t* _at) noexcept nogil:
    cdef Sketch* sketch = <Sketch*> value
    for _ in range(min(sketch.count, <uint32_t> STEP_PARTS)):
        drop_last_part(sketch)
    if sketch.count:
        return True
    free(sketch.parts)
    free(sketch)
    return False


cdef bint _defragment(Value* value, Progress* progress) noexcept nogil:
    cdef Sketch* sketch = <Sketch*> value
    if progress.part >= sketch.count:
        sketch.parts = <Part*> defragmented(sketch.parts)
        return False
    if sketch.parts[progress.part].size:
        sketch.parts[progress.part].data = <char*> defragmented(sketch.parts[progress.part].data)
    progress.part += 1
    return True


cdef void _describe(Type* type, const char* name) noexcept:
    type.name, type.encoding, type.length, type.bytes = name, _encoding, _length, sketch_bytes
    type.copy, type.free, type.defragment = _copy, _free, _defragment


_describe(&bloom_type, b"MBbloom--")
_describe(&cuckoo_type, b"MBbloomCF")
_describe(&count_min_type, b"CMSk-TYPE")
_describe(&top_k_type, b"TopK-TYPE")
_describe(&digest_type, b"TDIS-TYPE")
