"""Reads and writes of single words that another thread may write or read at the same time.

`peek` and `poke` order nothing else, except for pointers: whoever peeks a pointer also sees what it points to.
On x86 and ARM they cost no more than plain accesses.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t


cdef extern from * nogil:
    """
    #define shoal_peek(word) __atomic_load_n(word, __ATOMIC_RELAXED)
    #define shoal_poke(word, value) __atomic_store_n(word, value, __ATOMIC_RELAXED)
    #define shoal_acquire(word) __atomic_load_n(word, __ATOMIC_ACQUIRE)
    #define shoal_release(word, value) __atomic_store_n(word, value, __ATOMIC_RELEASE)
    #define shoal_peek_pointer(word) shoal_acquire((void *const *) (word))
    #define shoal_poke_pointer(word, value) shoal_release((void **) (word), value)
    #define shoal_add(word, change) __atomic_add_fetch(word, change, __ATOMIC_ACQ_REL)
    #define shoal_exchange(word, value) __atomic_exchange_n(word, value, __ATOMIC_SEQ_CST)
    #define shoal_replace(word, old, value) __sync_bool_compare_and_swap(word, old, value)
    #if defined(__x86_64__)
    #define shoal_relax() __builtin_ia32_pause()
    #elif defined(__aarch64__)
    #define shoal_relax() __asm__ volatile("isb")
    #else
    #define shoal_relax() ((void) 0)
    #endif
    """
    int peek_int "shoal_peek"(const int* word)
    void poke_int "shoal_poke"(int* word, int value)
    uint32_t peek_uint32 "shoal_peek"(const uint32_t* word)
    void poke_uint32 "shoal_poke"(uint32_t* word, uint32_t value)
    int64_t peek_int64 "shoal_peek"(const int64_t* word)
    void poke_int64 "shoal_poke"(int64_t* word, int64_t value)
    uint64_t peek_uint64 "shoal_peek"(const uint64_t* word)
    size_t peek_size "shoal_peek"(const size_t* word)
    void poke_size "shoal_poke"(size_t* word, size_t value)
    uint8_t peek_byte "shoal_peek"(const uint8_t* word)
    void* peek_pointer "shoal_peek_pointer"(const void* word)
    void poke_pointer "shoal_poke_pointer"(void* word, void* value)

    # These also order the accesses around them. `add` returns the sum, `exchange` the old value.
    int acquire_int "shoal_acquire"(const int* word)
    void release_byte "shoal_release"(uint8_t* word, uint8_t value)
    int add_int "shoal_add"(int* word, int change)
    int64_t add_int64 "shoal_add"(int64_t* word, int64_t change)
    int exchange_int "shoal_exchange"(int* word, int value)
    bint replace_byte "shoal_replace"(uint8_t* word, uint8_t old, uint8_t value)
    bint replace_int64 "shoal_replace"(int64_t* word, int64_t old, int64_t value)
    bint replace_uint64 "shoal_replace"(uint64_t* word, uint64_t old, uint64_t value)

    void relax "shoal_relax"()  # in a loop that waits for another thread
