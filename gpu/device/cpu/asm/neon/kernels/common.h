// The arm64 kernels are written with NEON intrinsics. They perform the operations of the plain Go code on several sums
// at once, so the results have the same bits. See ../main.go for what a kernel may do.
#include <arm_neon.h>

#define KERNEL __attribute__((preserve_none)) void
#define INLINE static inline __attribute__((always_inline))
#define UNROLL _Pragma("unroll")
#define LOOP _Pragma("nounroll")

typedef float32x4_t floats;
typedef int8x16_t ints;

// These constants must match package kernel.
enum { F32, BF16, Q8 = 3, Q4 };
enum { F16 = 16, Q4_0, Q4_1, Q5_0, Q5_1, Q8_0, IQ4_NL, Q2_K, Q3_K, Q4_K, Q5_K, Q6_K, IQ4_XS, MXFP4 };

INLINE long least(long x, long y) { return x < y ? x : y; }

INLINE floats all(float v) { return vdupq_n_f32(v); }

// pair returns a vector with the given bits. Unlike a vector literal, it needs no constant in memory.
INLINE uint8x16_t pair(uint64_t low, uint64_t high) {
  __asm__("" : "+r"(low), "+r"(high));
  return vreinterpretq_u8_u64(vcombine_u64(vcreate_u64(low), vcreate_u64(high)));
}

// fold adds lane j + 2 to lane j, and then lane 1 to lane 0.
INLINE float fold(floats v) { return vpadds_f32(vadd_f32(vget_low_f32(v), vget_high_f32(v))); }

// transpose transposes a 4 × 4 matrix of words.
INLINE void transpose(uint32x4_t v[4]) {
  uint64x2_t a = (uint64x2_t)vtrn1q_u32(v[0], v[1]), b = (uint64x2_t)vtrn2q_u32(v[0], v[1]);
  uint64x2_t c = (uint64x2_t)vtrn1q_u32(v[2], v[3]), d = (uint64x2_t)vtrn2q_u32(v[2], v[3]);
  v[0] = (uint32x4_t)vtrn1q_u64(a, c), v[1] = (uint32x4_t)vtrn1q_u64(b, d);
  v[2] = (uint32x4_t)vtrn2q_u64(a, c), v[3] = (uint32x4_t)vtrn2q_u64(b, d);
}
