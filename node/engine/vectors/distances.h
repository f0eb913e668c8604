/* Products of two vectors, with the instructions that this processor has (processor.h). */

#ifndef SHOAL_DISTANCES_H
#define SHOAL_DISTANCES_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "../core/processor.h"

typedef float shoal_eight __attribute__((vector_size(32)));  /* in as many registers as it takes */
typedef float shoal_four __attribute__((vector_size(16)));
typedef shoal_eight shoal_unaligned_eight __attribute__((aligned(1), may_alias));

/* Not a function: how a function returns a vector depends on the instructions that it is compiled for. */
#define shoal_load(from) (*(const shoal_unaligned_eight *) (from))

/* With `subtracts`, the difference of the two is multiplied with itself. */
#define shoal_term(one, other) (subtracts ? ((one) - (other)) * ((one) - (other)) : (one) * (other))

/* Of floats, with 1 or 4 others. The terms are added in the same order in both cases, so the results are equal. */
SHOAL_INLINE void shoal_some_floats(const float *one, const float **others, int ways, size_t count, int subtracts, float *to) {
    shoal_eight even[4] = {{0}}, odd[4] = {{0}};
    size_t at = 0;
    for (; at + 16 <= count; at += 16)
        for (int way = 0; way < ways; way++) {
            even[way] += shoal_term(shoal_load(one + at), shoal_load(others[way] + at));
            odd[way] += shoal_term(shoal_load(one + at + 8), shoal_load(others[way] + at + 8));
        }
    if (at + 8 <= count) {
        for (int way = 0; way < ways; way++)
            even[way] += shoal_term(shoal_load(one + at), shoal_load(others[way] + at));
        at += 8;
    }
    for (int way = 0; way < ways; way++) {
        const shoal_eight all = even[way] + odd[way];
        shoal_four sums = (shoal_four) {all[0], all[1], all[2], all[3]} + (shoal_four) {all[4], all[5], all[6], all[7]};
        sums += (shoal_four) {sums[2], sums[3], sums[2], sums[3]};
        to[way] = sums[0] + sums[1];
    }
    for (; at < count; at++)
        for (int way = 0; way < ways; way++)
            to[way] += shoal_term(one[at], others[way][at]);
}

/* Four at a time share the loads of `one`, and wait for memory together. */
SHOAL_INLINE void shoal_floats_body(const float *one, const float **others, size_t number, size_t count, int subtracts, float *to) {
    size_t at = 0;
    for (; at + 4 <= number; at += 4)
        shoal_some_floats(one, others + at, 4, count, subtracts, to + at);
    for (; at < number; at++)
        shoal_some_floats(one, others + at, 1, count, subtracts, to + at);
}

/* Of integers from -127 to 127. */
SHOAL_INLINE int32_t shoal_bytes_body(const int8_t *one, const int8_t *other, size_t count) {
    int32_t total = 0;
    for (size_t at = 0; at < count; at++)
        total += (int32_t) one[at] * other[at];
    return total;
}

/* How many bits differ. */
SHOAL_INLINE uint32_t shoal_bits_body(const uint64_t *one, const uint64_t *other, size_t words) {
    uint32_t total = 0;
    for (size_t at = 0; at < words; at++)
        total += (uint32_t) __builtin_popcountll(one[at] ^ other[at]);
    return total;
}

static void shoal_floats_plain(const float *one, const float **others, size_t number, size_t count, float *to) {
    shoal_floats_body(one, others, number, count, 0, to);
}

static void shoal_differences_plain(const float *one, const float **others, size_t number, size_t count, float *to) {
    shoal_floats_body(one, others, number, count, 1, to);
}

static int32_t shoal_bytes_plain(const int8_t *one, const int8_t *other, size_t count) {
    return shoal_bytes_body(one, other, count);
}

static uint32_t shoal_bits_plain(const uint64_t *one, const uint64_t *other, size_t words) {
    return shoal_bits_body(one, other, words);
}

static void (*shoal_floats)(const float *, const float **, size_t, size_t, float *) = shoal_floats_plain;
static void (*shoal_differences)(const float *, const float **, size_t, size_t, float *) = shoal_differences_plain;
static int32_t (*shoal_bytes)(const int8_t *, const int8_t *, size_t) = shoal_bytes_plain;
static uint32_t (*shoal_bits)(const uint64_t *, const uint64_t *, size_t) = shoal_bits_plain;

#ifdef SHOAL_HAS_X86

SHOAL_AVX2 static void shoal_floats_avx2(const float *one, const float **others, size_t number, size_t count, float *to) {
    shoal_floats_body(one, others, number, count, 0, to);
}

SHOAL_AVX2 static void shoal_differences_avx2(const float *one, const float **others, size_t number, size_t count, float *to) {
    shoal_floats_body(one, others, number, count, 1, to);
}

SHOAL_AVX2 static uint32_t shoal_bits_avx2(const uint64_t *one, const uint64_t *other, size_t words) {
    return shoal_bits_body(one, other, words);
}

/* |a| times b with a's sign: 32 products at once, whose sums of two fit into 16 bits while none is -128. */
SHOAL_AVX2 static inline __m256i shoal_products(const int8_t *one, const int8_t *other) {
    const __m256i first = _mm256_loadu_si256((const __m256i *) one);
    const __m256i second = _mm256_loadu_si256((const __m256i *) other);
    const __m256i pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(first), _mm256_sign_epi8(second, first));
    return _mm256_madd_epi16(pairs, _mm256_set1_epi16(1));
}

SHOAL_AVX2 static int32_t shoal_bytes_avx2(const int8_t *one, const int8_t *other, size_t count) {
    __m256i even = _mm256_setzero_si256(), odd = _mm256_setzero_si256();
    __m128i half;
    size_t at = 0;
    for (; at + 64 <= count; at += 64) {
        even = _mm256_add_epi32(even, shoal_products(one + at, other + at));
        odd = _mm256_add_epi32(odd, shoal_products(one + at + 32, other + at + 32));
    }
    if (at + 32 <= count) {
        even = _mm256_add_epi32(even, shoal_products(one + at, other + at));
        at += 32;
    }
    even = _mm256_add_epi32(even, odd);
    half = _mm_add_epi32(_mm256_castsi256_si128(even), _mm256_extracti128_si256(even, 1));
    half = _mm_add_epi32(half, _mm_shuffle_epi32(half, 0x4E));
    half = _mm_add_epi32(half, _mm_shuffle_epi32(half, 0xB1));
    return _mm_cvtsi128_si32(half) + shoal_bytes_body(one + at, other + at, count - at);
}

__attribute__((constructor)) static void shoal_choose(void) {
    if (shoal_has_avx2()) {
        shoal_floats = shoal_floats_avx2;
        shoal_differences = shoal_differences_avx2;
        shoal_bytes = shoal_bytes_avx2;
        shoal_bits = shoal_bits_avx2;
    }
}

#endif

#endif
