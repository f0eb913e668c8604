/* Counting the bits of long strings, with the instructions that this processor has. */

#ifndef SHOAL_BITS_H
#define SHOAL_BITS_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include "../core/processor.h"

enum {
    SHOAL_PIECES_AT_ONCE = 31,  /* of eight bits each: their sums fit into a byte */
};

/* How many bits are set in each byte. */
SHOAL_INLINE uint64_t shoal_ones(uint64_t word) {
    word -= word >> 1 & 0x5555555555555555;
    word = (word & 0x3333333333333333) + (word >> 2 & 0x3333333333333333);
    return (word + (word >> 4)) & 0x0f0f0f0f0f0f0f0f;
}

/* The sum of eight bytes. */
SHOAL_INLINE uint64_t shoal_bytes_sum(uint64_t bytes) {
    return ((bytes & 0x00ff00ff00ff00ff) + (bytes >> 8 & 0x00ff00ff00ff00ff)) * 0x0001000100010001 >> 48;
}

static uint64_t shoal_count_plain(const uint8_t *data, size_t size) {
    uint64_t total = 0, word;
    for (; size >= 8 * SHOAL_PIECES_AT_ONCE; data += 8 * SHOAL_PIECES_AT_ONCE, size -= 8 * SHOAL_PIECES_AT_ONCE) {
        uint64_t sums = 0;
        for (size_t at = 0; at < SHOAL_PIECES_AT_ONCE; at++) {
            memcpy(&word, data + 8 * at, 8);
            sums += shoal_ones(word);
        }
        total += shoal_bytes_sum(sums);
    }
    for (; size; data += size < 8 ? size : 8, size -= size < 8 ? size : 8) {
        word = 0;
        memcpy(&word, data, size < 8 ? size : 8);
        total += shoal_bytes_sum(shoal_ones(word));
    }
    return total;
}

static uint64_t (*shoal_count)(const uint8_t *, size_t) = shoal_count_plain;

#ifdef SHOAL_HAS_X86

SHOAL_AVX2 static uint64_t shoal_count_avx2(const uint8_t *data, size_t size) {
    const __m256i ones = _mm256_setr_epi8(  /* in half a byte */
        0, 1, 1, 2, 1, 2, 2, 3, 1, 2, 2, 3, 2, 3, 3, 4, 0, 1, 1, 2, 1, 2, 2, 3, 1, 2, 2, 3, 2, 3, 3, 4
    );
    const __m256i half = _mm256_set1_epi8(15);
    __m256i total = _mm256_setzero_si256();
    uint64_t parts[4];
    while (size >= 32) {
        const size_t pieces = size / 32 < SHOAL_PIECES_AT_ONCE ? size / 32 : SHOAL_PIECES_AT_ONCE;
        __m256i sums = _mm256_setzero_si256();
        for (size_t at = 0; at < pieces; at++) {
            const __m256i here = _mm256_loadu_si256((const __m256i *) (data + 32 * at));
            sums = _mm256_add_epi8(sums, _mm256_shuffle_epi8(ones, _mm256_and_si256(here, half)));
            sums = _mm256_add_epi8(sums, _mm256_shuffle_epi8(ones, _mm256_and_si256(_mm256_srli_epi16(here, 4), half)));
        }
        total = _mm256_add_epi64(total, _mm256_sad_epu8(sums, _mm256_setzero_si256()));
        data += 32 * pieces;
        size -= 32 * pieces;
    }
    memcpy(parts, &total, sizeof(parts));
    return parts[0] + parts[1] + parts[2] + parts[3] + shoal_count_plain(data, size);
}

__attribute__((constructor)) static void shoal_choose_counting(void) {
    if (shoal_has_avx2())
        shoal_count = shoal_count_avx2;
}

#endif

#endif
