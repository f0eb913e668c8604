/* The 16384 registers of a dense HyperLogLog, 6 bits each with the lowest first, with the instructions that this processor has.
 *
 * Registers are compared as they are packed, without making bytes of them. Three words of 16 bits have eight registers. Six lie
 * within a word, two at most, and the other two within a word that begins a byte earlier. Masked for one of them, words compare
 * as the registers do. So the byte before the first register is read too, of which no mask lets anything pass.
 */

#ifndef SHOAL_REGISTERS_H
#define SHOAL_REGISTERS_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "../core/processor.h"

enum {
    SHOAL_REGISTERS = 16384,
    SHOAL_PACKED_BYTES = SHOAL_REGISTERS * 6 / 8,
    SHOAL_BLOCK_BYTES = 96,  /* three of the longest vectors, after which the masks are the same again */
    SHOAL_BLOCK_WORDS = SHOAL_BLOCK_BYTES / 2,
    SHOAL_WEIGHED_MAX = 39,  /* the highest rank up to which a sum of 16384 weights is exact in a double */
};

#define SHOAL_FOUR(a, b, c) a, b, c, a, b, c, a, b, c, a, b, c
#define SHOAL_MASKS(a, b, c) {SHOAL_FOUR(a, b, c), SHOAL_FOUR(a, b, c), SHOAL_FOUR(a, b, c), SHOAL_FOUR(a, b, c)}

static const uint16_t shoal_lower[SHOAL_BLOCK_WORDS] = SHOAL_MASKS(0x003f, 0x00fc, 0x03f0);
static const uint16_t shoal_upper[SHOAL_BLOCK_WORDS] = SHOAL_MASKS(0x0fc0, 0x3f00, 0xfc00);
static const uint16_t shoal_across[SHOAL_BLOCK_WORDS] = SHOAL_MASKS(0x0000, 0x03f0, 0x0fc0);  /* a byte earlier */

/* The highest of each register among some strings. `out` may be one of them. */

SHOAL_INLINE void shoal_raise(uint16_t *highest, const uint8_t *from, const uint16_t *masks) {
    uint16_t words[SHOAL_BLOCK_WORDS];
    memcpy(words, from, SHOAL_BLOCK_BYTES);
    for (int at = 0; at < SHOAL_BLOCK_WORDS; at++) {
        const uint16_t masked = words[at] & masks[at];
        highest[at] = masked > highest[at] ? masked : highest[at];
    }
}

static void shoal_unite_plain(uint8_t *out, const uint8_t *const *from, size_t count) {
    uint8_t behind = 0;
    for (size_t place = SHOAL_PACKED_BYTES; place;) {
        uint16_t lower[SHOAL_BLOCK_WORDS] = {0}, upper[SHOAL_BLOCK_WORDS] = {0}, across[SHOAL_BLOCK_WORDS] = {0};
        uint8_t within[SHOAL_BLOCK_BYTES], earlier[SHOAL_BLOCK_BYTES + 1];
        place -= SHOAL_BLOCK_BYTES;
        for (size_t nth = 0; nth < count; nth++) {
            shoal_raise(lower, from[nth] + place, shoal_lower);
            shoal_raise(upper, from[nth] + place, shoal_upper);
            shoal_raise(across, from[nth] + place - 1, shoal_across);
        }
        for (int at = 0; at < SHOAL_BLOCK_WORDS; at++)
            lower[at] |= upper[at];
        memcpy(within, lower, SHOAL_BLOCK_BYTES);
        memcpy(earlier, across, SHOAL_BLOCK_BYTES);
        earlier[SHOAL_BLOCK_BYTES] = behind;
        behind = earlier[0];
        for (int at = 0; at < SHOAL_BLOCK_BYTES; at++)
            out[place + at] = within[at] | earlier[at + 1];
    }
}

/* Each register as a byte. */
static void shoal_unpack_plain(const uint8_t *from, uint8_t *ranks) {
    for (size_t nth = 0; nth < SHOAL_REGISTERS; nth += 4, from += 3) {
        const unsigned four = from[0] | from[1] << 8 | from[2] << 16;
        ranks[nth] = four & 63;
        ranks[nth + 1] = four >> 6 & 63;
        ranks[nth + 2] = four >> 12 & 63;
        ranks[nth + 3] = four >> 18;
    }
}

/* How many registers of bytes are 0, and what 2 to the power of minus their rank is for all others together, in units of the
 * least one. It is 0 where ranks are higher than SHOAL_WEIGHED_MAX.
 */
static uint64_t shoal_weigh_plain(const uint8_t *ranks, int *zeros) {
    uint64_t weight = 0;
    int highest = 0, empty = 0;
    for (size_t nth = 0; nth < SHOAL_REGISTERS; nth++) {
        highest = ranks[nth] > highest ? ranks[nth] : highest;
        empty += !ranks[nth];
        weight += (uint64_t) !!ranks[nth] << ((SHOAL_WEIGHED_MAX - ranks[nth]) & 63);
    }
    *zeros = empty;
    return highest > SHOAL_WEIGHED_MAX ? 0 : weight;
}

/* Passes over runs of a sparse one that end before a register, as many as is quick, and returns how many bytes they take. `first` is
 * the register at which the first run begins, and becomes that of what follows; `last` becomes the place of the last one passed.
 */
static size_t shoal_pass_plain(const uint8_t *runs, size_t size, int index, int *first, size_t *last) {
    (void) runs, (void) size, (void) index, (void) first, (void) last;
    return 0;
}

static size_t (*shoal_pass)(const uint8_t *, size_t, int, int *, size_t *) = shoal_pass_plain;
static void (*shoal_unite)(uint8_t *, const uint8_t *const *, size_t) = shoal_unite_plain;
static void (*shoal_unpack)(const uint8_t *, uint8_t *) = shoal_unpack_plain;
static uint64_t (*shoal_weigh)(const uint8_t *, int *) = shoal_weigh_plain;

#ifdef SHOAL_HAS_X86

SHOAL_AVX2 static inline __m256i shoal_load_32(const void *from) {
    return _mm256_loadu_si256((const __m256i *) from);
}

SHOAL_AVX2 static inline __m256i shoal_raised(__m256i highest, const uint8_t *from, __m256i mask) {
    return _mm256_max_epu16(highest, _mm256_and_si256(shoal_load_32(from), mask));
}

SHOAL_AVX2 static void shoal_unite_avx2(uint8_t *out, const uint8_t *const *from, size_t count) {
    __m256i behind = _mm256_setzero_si256();
    size_t place = SHOAL_PACKED_BYTES, phase = 3;
    while (place) {
        __m256i lower = _mm256_setzero_si256(), upper = lower, across = lower, earlier;
        place -= 32;
        phase = phase ? phase - 1 : 2;
        const __m256i lower_mask = shoal_load_32(shoal_lower + 16 * phase), upper_mask = shoal_load_32(shoal_upper + 16 * phase);
        const __m256i across_mask = shoal_load_32(shoal_across + 16 * phase);
        for (size_t nth = 0; nth < count; nth++) {
            lower = shoal_raised(lower, from[nth] + place, lower_mask);
            upper = shoal_raised(upper, from[nth] + place, upper_mask);
            across = shoal_raised(across, from[nth] + place - 1, across_mask);
        }
        earlier = _mm256_alignr_epi8(_mm256_permute2x128_si256(across, behind, 0x21), across, 1);
        behind = across;
        _mm256_storeu_si256((__m256i *) (out + place), _mm256_or_si256(_mm256_or_si256(lower, upper), earlier));
    }
}

/* Of four registers in three bytes the second byte is taken twice: then each word has two whole ones. */
SHOAL_AVX2 static void shoal_unpack_avx2(const uint8_t *from, uint8_t *ranks) {
    const __m256i spread = _mm256_setr_epi8(
        0, 1, 1, 2, 3, 4, 4, 5, 6, 7, 7, 8, 9, 10, 10, 11, 4, 5, 5, 6, 7, 8, 8, 9, 10, 11, 11, 12, 13, 14, 14, 15
    );
    const __m256i shifts = _mm256_set1_epi32(1 << 16 | 1 << 4);  /* so that both are where those of the other words are */
    for (size_t nth = 0; nth < SHOAL_REGISTERS; nth += 32, from += 24) {
        const __m256i halves = _mm256_inserti128_si256(
            _mm256_castsi128_si256(_mm_loadu_si128((const __m128i *) from)), _mm_loadu_si128((const __m128i *) (from + 8)), 1
        );
        const __m256i pairs = _mm256_mullo_epi16(_mm256_shuffle_epi8(halves, spread), shifts);
        const __m256i lower = _mm256_and_si256(_mm256_srli_epi16(pairs, 4), _mm256_set1_epi16(0x003f));
        const __m256i upper = _mm256_and_si256(_mm256_srli_epi16(pairs, 2), _mm256_set1_epi16(0x3f00));
        _mm256_storeu_si256((__m256i *) (ranks + nth), _mm256_or_si256(lower, upper));
    }
}

/* The sum of the bytes of `from` where `chosen` has ones, added to four others. */
SHOAL_AVX2 static inline __m256i shoal_summed(__m256i sums, __m256i from, __m256i chosen) {
    return _mm256_add_epi64(sums, _mm256_sad_epu8(_mm256_and_si256(from, chosen), _mm256_setzero_si256()));
}

SHOAL_AVX2 static inline uint64_t shoal_total(__m256i sums) {
    uint64_t parts[4];
    memcpy(parts, &sums, sizeof(parts));
    return parts[0] + parts[1] + parts[2] + parts[3];
}

/* Eight ranks have weights that fit into a byte; these are summed apart from those of the next eight. */
SHOAL_AVX2 static uint64_t shoal_weigh_avx2(const uint8_t *ranks, int *zeros) {
    const __m256i weights = _mm256_set1_epi64x(0x0102040810204080);
    __m256i sums[5] = {0}, empty = _mm256_setzero_si256(), highest = empty;
    uint64_t weight = 0;
    for (size_t nth = 0; nth < SHOAL_REGISTERS; nth += 32) {
        const __m256i here = shoal_load_32(ranks + nth);
        const __m256i weighed = _mm256_shuffle_epi8(weights, _mm256_and_si256(here, _mm256_set1_epi8(7)));
        const __m256i eights = _mm256_and_si256(_mm256_srli_epi16(here, 3), _mm256_set1_epi8(7));
        highest = _mm256_max_epu8(highest, here);
        empty = shoal_summed(empty, _mm256_set1_epi8(1), _mm256_cmpeq_epi8(here, _mm256_setzero_si256()));
        for (int eight = 0; eight < 5; eight++)
            sums[eight] = shoal_summed(sums[eight], weighed, _mm256_cmpeq_epi8(eights, _mm256_set1_epi8(eight)));
    }
    highest = _mm256_cmpgt_epi8(highest, _mm256_set1_epi8(SHOAL_WEIGHED_MAX));
    *zeros = (int) shoal_total(empty);
    if (!_mm256_testz_si256(highest, highest))
        return 0;
    for (int eight = 0; eight < 5; eight++)
        weight += shoal_total(sums[eight]) << (32 - 8 * eight);
    return weight - ((uint64_t) *zeros << SHOAL_WEIGHED_MAX);
}

/* Which of 32 bytes are the second of a run, where `longs` look like the first of one that has two, and the first byte is a second
 * one if `begins_within`. Bit 32 tells that of the next. Of bytes in a row that look so every other one is a second one.
 */
static inline uint64_t shoal_seconds(uint64_t longs, uint64_t begins_within) {
    const uint64_t even = 0x5555555555555555;
    longs &= ~begins_within;
    const uint64_t from_even = longs & ~(longs + (longs & ~(longs << 1) & even));  /* rows that begin at an even place */
    return (from_even << 1 & ~even) | ((longs & ~from_even) << 1 & even) | begins_within;
}

/* The sum of 32 bytes. */
SHOAL_AVX2 static inline int shoal_sum(__m256i bytes) {
    return (int) shoal_total(_mm256_sad_epu8(bytes, _mm256_setzero_si256()));
}

SHOAL_AVX2 static size_t shoal_pass_avx2(const uint8_t *runs, size_t size, int index, int *first, size_t *last) {
    const __m256i byte_of = _mm256_setr_epi64x(0, 0x0101010101010101, 0x0202020202020202, 0x0303030303030303);
    const __m256i bit_of = _mm256_set1_epi64x((long long) 0x8040201008040201);
    uint64_t begins_within = 0;
    size_t at = 0;
    for (; at + 32 < size; at += 32) {
        const __m256i here = shoal_load_32(runs + at);
        const __m256i are_long = _mm256_cmpeq_epi8(_mm256_and_si256(here, _mm256_set1_epi8(-64)), _mm256_set1_epi8(0x40));
        const uint64_t seconds = shoal_seconds((uint32_t) _mm256_movemask_epi8(are_long), begins_within);
        const __m256i spread = _mm256_shuffle_epi8(_mm256_set1_epi32((int) seconds), byte_of);
        const __m256i are_seconds = _mm256_cmpeq_epi8(_mm256_and_si256(spread, bit_of), bit_of);
        const __m256i lengths = _mm256_and_si256(here, _mm256_blendv_epi8(_mm256_set1_epi8(63), _mm256_set1_epi8(3), here));
        const __m256i of_long = _mm256_andnot_si256(are_seconds, _mm256_and_si256(lengths, are_long));
        const __m256i of_others = _mm256_blendv_epi8(_mm256_andnot_si256(are_long, lengths), here, are_seconds);
        const uint32_t starts = ~(uint32_t) seconds;
        const int next = *first + __builtin_popcount(starts) + shoal_sum(of_others) + (shoal_sum(of_long) << 8);
        const uint64_t ends_within = seconds >> 32;
        if (next + (ends_within ? runs[at + 32] : 0) > index)
            break;
        *first = next;
        *last = at + 31 - (size_t) __builtin_clz(starts);
        begins_within = ends_within;
    }
    if (begins_within)
        *first += runs[at++];
    return at;
}

__attribute__((constructor)) static void shoal_choose_registers(void) {
    if (shoal_has_avx2()) {
        shoal_pass = shoal_pass_avx2;
        shoal_unite = shoal_unite_avx2;
        shoal_unpack = shoal_unpack_avx2;
        shoal_weigh = shoal_weigh_avx2;
    }
}

#endif

#endif
