// Finds the cell of a duration in a histogram of calls.
#pragma once

#include <math.h>

// The Linux wheels must load with glibc 2.17, but the default version of log2 needs 2.29.
#if defined(__GLIBC__) && defined(__x86_64__)
__asm__(".symver log2, log2@GLIBC_2.2.5");
#elif defined(__GLIBC__) && defined(__aarch64__)
__asm__(".symver log2, log2@GLIBC_2.17");
#endif

enum { CELLS_PER_DOUBLING = 16 };

// The duration must be positive and finite.
static inline long cell_of(double duration_s) {
    return (long)floor(log2(duration_s) * CELLS_PER_DOUBLING);
}
