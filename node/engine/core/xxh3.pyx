# cython: language_level=3
"""The XXH3 hash, for handlers: the C functions in the library of the `xxhash` package, without its Python wrappers."""

from node.engine.core.exports cimport exported

from xxhash import _xxhash

xxh3_64 = <uint64_t (*)(const void*, size_t) noexcept nogil> exported(_xxhash, b"XXH3_64bits")
xxh3_128 = <Hash128 (*)(const void*, size_t) noexcept nogil> exported(_xxhash, b"XXH3_128bits")
