"""The five probabilistic types in memory: see value.pyx."""

from libc.stdint cimport uint32_t, uint64_t

from node.engine.core.values cimport Type, Value

cdef enum:
    LAYERS_MAX = 1000  # of a filter
    GROWTH_MAX = 32768
    PROBES_MAX = 1100  # more than the lowest error rate needs
    BUCKET_SLOTS_MAX = 255
    EVICTIONS_MAX = 65535
    DEPTH_MAX = 1000
    TOP_MAX = 100000
    COMPRESSION_MAX = 100000
    COUNT_BITS = 53  # of the weight of a t-digest, so that a double holds it
    CAPACITY_BITS = 48  # of a layer

    # The options of a Bloom filter
    USUAL_OPTIONS = 5  # sizes are not rounded, and hashes have 64 bits
    FIXED = 8  # it does not grow

    # The parts of each type. A cuckoo filter has one for each layer, and a count-min sketch has just its counters.
    LAYERS = 0  # of a Bloom filter; the bits of each layer follow
    FIRST_BITS = 1
    CELLS = 0  # of a top-k
    HEAP = 1
    FIRST_NAME = 2
    CENTROIDS = 0  # of a t-digest
    SUMMARY = 1


cdef struct Part:
    char* data  # NULL if it is empty
    size_t size


cdef struct Sketch:  # the start of each type's struct
    Value head
    Part* parts
    uint32_t count  # of parts
    uint32_t own_bytes  # of the type's struct
    size_t part_bytes


cdef struct Layer:
    uint64_t capacity, items, bits, probes
    double rate, item_bits


cdef struct Bloom:
    Sketch base
    uint64_t items, options, growth


cdef struct Cuckoo:
    Sketch base
    uint64_t buckets  # of the first layer; a power of two, like `growth` unless that is 0
    uint64_t items, deletions, bucket_slots, evictions, growth


cdef struct CountMin:
    Sketch base
    uint64_t width, depth, total


cdef struct Cell:
    uint32_t fingerprint, count


cdef struct Leader:  # an entry of a top-k's heap
    uint32_t fingerprint
    uint32_t count  # 0: the entry is free
    uint32_t name  # the index of its part


cdef struct TopK:
    Sketch base
    uint64_t k, width, depth
    double decay
    uint32_t draws  # seeds the next random choice; saved, so that all copies choose alike


cdef struct Centroid:
    double mean, weight


cdef struct Digest:
    Sketch base
    uint64_t compression, compressions
    double least, greatest, weight
    size_t count  # of centroids
    size_t sorted  # how many of the first are in order
    size_t summarised  # the length of the summary; 0: it is out of date


cdef Type bloom_type, cuckoo_type, count_min_type, top_k_type, digest_type

cdef Sketch* new_sketch(const Type* type, size_t own_bytes) noexcept nogil
cdef char* add_part(Sketch* sketch, const char* content, size_t size) noexcept nogil
cdef void add_empty_parts(Sketch* sketch, size_t count) noexcept nogil
cdef char* resize_part(Sketch* sketch, size_t index, size_t size) noexcept nogil
cdef void drop_last_part(Sketch* sketch) noexcept nogil
cdef size_t sketch_bytes(const Value* value, size_t samples) noexcept nogil

cdef Bloom* new_bloom(uint64_t items, uint64_t options, uint64_t growth) noexcept nogil
cdef void add_layer(Bloom* bloom, const Layer* layer, const char* bits) noexcept nogil
cdef bint is_valid_bloom(uint64_t layers, uint64_t options, uint64_t growth) noexcept nogil
cdef bint is_valid_layer(const Layer* layer, uint64_t size) noexcept nogil
cdef Cuckoo* new_cuckoo(const Cuckoo* shape) noexcept nogil
cdef bint is_valid_cuckoo(const Cuckoo* shape, uint64_t layers) noexcept nogil
cdef TopK* new_top_k(const TopK* shape, const char* cells) noexcept nogil


cdef inline Layer* layers_of(const Bloom* bloom) noexcept nogil:
    return <Layer*> bloom.base.parts[LAYERS].data


cdef inline size_t layer_count(const Bloom* bloom) noexcept nogil:
    return bloom.base.count - FIRST_BITS


cdef inline Leader* heap_of(const TopK* top) noexcept nogil:
    return <Leader*> top.base.parts[HEAP].data


cdef inline Centroid* centroids_of(const Digest* digest) noexcept nogil:
    return <Centroid*> digest.base.parts[CENTROIDS].data


cdef inline uint64_t digest_capacity(uint64_t compression) noexcept nogil:
    return 6 * compression + 10
