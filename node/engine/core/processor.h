/* Which vector instructions this processor has.
 *
 * A header that has loops for AVX2 makes them with SHOAL_AVX2 where SHOAL_HAS_X86 is defined, and chooses them when its module is
 * loaded. The processor is asked by CPUID: __builtin_cpu_supports needs a library that not every compiler brings. Everywhere
 * else the compiler makes what it can of the plain loops; on ARM that is NEON.
 */

#ifndef SHOAL_PROCESSOR_H
#define SHOAL_PROCESSOR_H

#define SHOAL_INLINE static inline __attribute__((always_inline))

#if defined(__x86_64__) && (defined(__GNUC__) || defined(__clang__))

#include <cpuid.h>
#include <immintrin.h>

#define SHOAL_HAS_X86
#define SHOAL_AVX2 __attribute__((target("avx2,popcnt")))

/* Whether the processor has AVX2 and POPCNT, and the kernel keeps their registers. */
static inline int shoal_has_avx2(void) {
    unsigned a, b, c, d, kept_low, kept_high;
    if (!__get_cpuid(1, &a, &b, &c, &d) || (c & (1u << 23 | 1u << 27)) != (1u << 23 | 1u << 27))
        return 0;
    __asm__ volatile("xgetbv" : "=a"(kept_low), "=d"(kept_high) : "c"(0));
    return (kept_low & 6) == 6 && __get_cpuid_count(7, 0, &a, &b, &c, &d) && (b & 1u << 5);
}

#endif

#endif
