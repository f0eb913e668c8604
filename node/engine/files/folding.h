/* The long part of a CRC-64 by carry-less multiplication, where the processor has it.
 *
 * The checksum is a remainder of polynomials. So 16 bytes may be replaced by their product with the remainder of a power of x, added to
 * the 16 bytes that stand so much further on: the data get shorter, and keep their checksum.
 */

#include <stddef.h>
#include <stdint.h>

#include "../core/processor.h"

#define SHOAL_FOLDED_BYTES 64

#ifdef SHOAL_HAS_X86

static int shoal_can_fold(void) {
    unsigned a, b, c, d;
    return __get_cpuid(1, &a, &b, &c, &d) && (c & 1u << 1);
}

/* Writes 64 bytes whose checksum from 0 is that of `blocks` times 64 bytes from `crc`. `powers` are x^575 and x^511, reflected. */
__attribute__((target("pclmul"))) static void shoal_fold(
    const unsigned char* data, size_t blocks, uint64_t crc, const uint64_t* powers, unsigned char* folded
) {
    const __m128i* at = (const __m128i*) data;
    __m128i factors = _mm_loadu_si128((const __m128i*) powers), lanes[4];
    for (int lane = 0; lane < 4; lane++)
        lanes[lane] = _mm_loadu_si128(at++);
    lanes[0] = _mm_xor_si128(lanes[0], _mm_cvtsi64_si128((long long) crc));
    while (--blocks)
        for (int lane = 0; lane < 4; lane++) {
            __m128i low = _mm_clmulepi64_si128(lanes[lane], factors, 0x00), high = _mm_clmulepi64_si128(lanes[lane], factors, 0x11);
            lanes[lane] = _mm_xor_si128(_mm_xor_si128(low, high), _mm_loadu_si128(at++));
        }
    for (int lane = 0; lane < 4; lane++)
        _mm_storeu_si128((__m128i*) folded + lane, lanes[lane]);
}

#else

#define shoal_can_fold() 0
#define shoal_fold(data, blocks, crc, powers, folded) __builtin_unreachable()

#endif
