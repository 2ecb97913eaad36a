// This file has the kernels of gemm_rotated and gemm_half. Their operands are the panelBlocks of package cpu.
#include "common.h"

enum { BLOCK_WORDS = 288, SCALES = 256, HALF_BLOCK_WORDS = 528, HALF_SCALES = 512 };

INLINE uint32x4_t bits(uint32_t v) {
  __asm__("" : "+r"(v)); // This keeps the constant out of memory.
  return vdupq_n_u32(v);
}

INLINE void hadamard8(floats v[8]) {
  UNROLL for (int h = 1; h < 8; h *= 2)
    UNROLL for (int i = 0; i < 8; i++)
      if (!(i & h)) {
        floats sum = v[i] + v[i + h];
        v[i + h] = v[i] - v[i + h], v[i] = sum;
      }
}

// rotate4Lines quantizes one block of 4 adjacent lines, whose elements are stride apart. It needs 256 floats of work.
KERNEL rotate4Lines(const float *from, long stride, float *work, uint32_t *block, long isB) {
  floats v[8];
  LOOP for (long group = 0; group < 8; group++) {
    UNROLL for (int i = 0; i < 8; i++, from += stride) v[i] = vld1q_f32(from);
    hadamard8(v);
    // The signs of a group only permute its results.
    UNROLL for (int i = 0; i < 8; i++) vst1q_f32(work + 4 * (8 * group + (i ^ group)), v[i]);
  }
  LOOP for (long i = 0; i < 8; i++) {
    UNROLL for (int group = 0; group < 8; group++) v[group] = vld1q_f32(work + 4 * (8 * group + i));
    hadamard8(v);
    UNROLL for (int group = 0; group < 8; group++) vst1q_f32(work + 4 * (8 * group + i), v[group]);
  }
  floats largest = all(0); // vmaxq_f32 propagates NaN.
  LOOP for (long i = 0; i < 64; i += 2) {
    floats even = vabsq_f32(vld1q_f32(work + 4 * i)), odd = vabsq_f32(vld1q_f32(work + 4 * i + 4));
    largest = vmaxq_f32(largest, isB ? even + odd : vmaxq_f32(even, odd));
  }
  floats factor = (floats)bits(0x42fe0000) / vmaxq_f32(largest, (floats)bits(0x0d800000));
  uint32x4_t scale = (uint32x4_t)(largest * (floats)bits(0x3a810204)) & bits(~3u);
  vst1q_u32(block + SCALES, vbslq_u32(vcltq_f32(largest, (floats)bits(0x71800000)), scale, bits(0x7fc00000)));
  uint32x4_t signs = bits(isB ? 0 : 0x80808080);
  LOOP for (long word = 0; word < 16; word++, work += 16) {
    uint32x4_t q[4];
    UNROLL for (int i = 0; i < 4; i++) q[i] = (uint32x4_t)vcvtnq_s32_f32(vld1q_f32(work + 4 * i) * factor);
    vst1q_u32(block + 16 * word, vsliq_n_u32(vsliq_n_u32(q[0], q[1], 8), vsliq_n_u32(q[2], q[3], 8), 16) ^ signs);
  }
}

// half_integer rounds to an integer and then to binary16.
INLINE uint32x4_t half_integer(floats v) {
  return (uint32x4_t)vcvtq_s32_f32(vcvt_f32_f16(vcvt_f16_f32(vrndnq_f32(v))));
}

// quantize4HalfLines quantizes one block of 4 adjacent lines, whose elements are stride apart.
KERNEL quantize4HalfLines(const float *from, long stride, uint32_t *block) {
  uint32x4_t mask = bits(0x7f800000), exponent = bits(0x0d800000);
  LOOP for (long i = 0; i < 64; i++) exponent = vmaxq_u32(exponent, (uint32x4_t)vld1q_f32(from + i * stride) & mask);
  floats r = (floats)(mask - exponent), s[4] = {0};
  LOOP for (long i = 0; i < 64; i += 4)
    UNROLL for (int j = 0; j < 4; j++) {
      floats u = vld1q_f32(from + (i + j) * stride) * r;
      s[j] = vfmaq_f32(s[j], u, u);
    }
  floats length = vsqrtq_f32((s[0] + s[1]) + (s[2] + s[3])), target = (floats)bits(0x457f0000);
  floats factor = target / vmaxq_f32(length, (floats)bits(0x3a800000)) * r;
  vst1q_u32(block + HALF_SCALES, (uint32x4_t)(length / target / r));
  LOOP for (long word = 0; word < 32; word++, from += 2 * stride) {
    uint32x4_t low = half_integer(vld1q_f32(from) * factor), high = half_integer(vld1q_f32(from + stride) * factor);
    vst1q_u32(block + 16 * word, vsliq_n_u32(low, high, 16));
  }
}

// balance4Lines is balanceBlock for 4 adjacent lines.
KERNEL balance4Lines(float *to, const float *from, long stride, const float *factors, int32_t *resolved) {
  floats s[4] = {0};
  uint32x4_t seen = {0}, count = {0};
  LOOP for (long i = 0; i < 64; i += 4)
    UNROLL for (int j = 0; j < 4; j++) {
      floats x = vld1q_f32(from + (i + j) * stride);
      uint32x4_t v = vbicq_u32((uint32x4_t)(x * all(factors[i + j])), vceqzq_f32(x));
      vst1q_f32(to + 16 * (i + j), (floats)v);
      seen |= v, s[j] = vfmaq_f32(s[j], (floats)v, (floats)v);
    }
  floats limit = vfmaq_f32((floats)bits(0x08800000), (s[0] + s[1]) + (s[2] + s[3]), (floats)bits(0x3a000000));
  LOOP for (long i = 0; i < 64; i++) {
    floats v = vld1q_f32(to + 16 * i);
    count -= vcgtq_f32(v * v, limit);
  }
  vst1q_s32(resolved, (int32x4_t)vbslq_u32(vceqzq_f32((floats)seen), bits(64), count));
}

#define FOR_EACH_ROW(statement) statement(0) statement(1) statement(2) statement(3)

INLINE void add_rotated(floats sums[4][2], const uint32_t *a, const uint32_t *b) {
  int32x4_t d[4][2] = {0};
  LOOP for (long word = 0; word < SCALES; word += 16) {
    ints rows = (ints)vld1q_u32(a + word) ^ vdupq_n_s8(-128);
    UNROLL for (int j = 0; j < 2; j++) {
      ints columns = (ints)vld1q_u32(b + word + 4 * j);
#define DOT(row) d[row][j] = vdotq_laneq_s32(d[row][j], columns, rows, row);
      FOR_EACH_ROW(DOT)
    }
  }
  floats of_rows = (floats)vld1q_u32(a + SCALES);
  UNROLL for (int j = 0; j < 2; j++) {
    floats of_columns = (floats)vld1q_u32(b + SCALES + 4 * j);
#define ADD(row) \
  sums[row][j] = vfmaq_f32(sums[row][j], vmulq_laneq_f32(vcvtq_f32_s32(d[row][j]), of_rows, row), of_columns);
    FOR_EACH_ROW(ADD)
  }
}

// add_halves separates the even terms of a word from the odd ones as it loads them.
INLINE void add_halves(floats sums[4][2], const uint32_t *a, const uint32_t *b) {
  int32x4_t d[4][2] = {0};
  LOOP for (long word = 0; word < HALF_SCALES; word += 16) {
    int16x8_t rows = (int16x8_t)vld1q_u32(a + word);
    int16x8x2_t columns = vld2q_s16((const int16_t *)(b + word));
#define TERM(row, term)                                                                          \
  d[row][0] = vmlal_laneq_s16(d[row][0], vget_low_s16(columns.val[term]), rows, 2 * row + term); \
  d[row][1] = vmlal_high_laneq_s16(d[row][1], columns.val[term], rows, 2 * row + term);
#define EVEN(row) TERM(row, 0)
#define ODD(row) TERM(row, 1)
    FOR_EACH_ROW(EVEN) FOR_EACH_ROW(ODD)
  }
  floats of_rows = (floats)vld1q_u32(a + HALF_SCALES);
  UNROLL for (int j = 0; j < 2; j++) {
    floats of_columns = (floats)vld1q_u32(b + HALF_SCALES + 4 * j);
#define ADD_HALVES(row) \
  sums[row][j] = vfmaq_f32(sums[row][j], vcvtq_f32_s32(d[row][j]), vmulq_laneq_f32(of_columns, of_rows, row));
    FOR_EACH_ROW(ADD_HALVES)
  }
}

// eight_columns computes half of a tile.
INLINE void eight_columns(int is_half, long blocks, const uint32_t *a, const uint32_t *b, float *dst, long stride,
                          const float *bias, long addTo) {
  long words = is_half ? HALF_BLOCK_WORDS : BLOCK_WORDS;
  floats sums[4][2];
  UNROLL for (int i = 0; i < 8; i++) sums[i / 2][i % 2] = addTo ? vld1q_f32(dst + i / 2 * stride + i % 2 * 4) : all(0);
  LOOP for (long at = 0; at < blocks * words; at += words) {
    if (is_half) add_halves(sums, a + at, b + at);
    else add_rotated(sums, a + at, b + at);
  }
  UNROLL for (int i = 0; i < 8; i++) {
    floats v = sums[i / 2][i % 2];
    if (bias) v += vld1q_f32(bias + i % 2 * 4);
    vst1q_f32(dst + i / 2 * stride + i % 2 * 4, vbslq_f32(vceqq_f32(v, v), v, (floats)bits(0x7fc00000)));
  }
}

// rotated4x16 is a scaledKernel.
KERNEL rotated4x16(long blocks, const uint32_t *a, const uint32_t *left, const uint32_t *right, float *dst, long stride,
                   const float *bias, long addTo) {
  LOOP for (long column = 0; column < 16; column += 8)
    eight_columns(0, blocks, a, column ? right : left, dst + column, stride, bias ? bias + column : 0, addTo);
}

// half4x16 is a scaledKernel.
KERNEL half4x16(long blocks, const uint32_t *a, const uint32_t *left, const uint32_t *right, float *dst, long stride,
                const float *bias, long addTo) {
  LOOP for (long column = 0; column < 16; column += 8)
    eight_columns(1, blocks, a, column ? right : left, dst + column, stride, bias ? bias + column : 0, addTo);
}
