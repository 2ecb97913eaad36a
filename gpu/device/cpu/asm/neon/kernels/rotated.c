// This file has the kernels of gemm_rotated. Their operands are the panelBlocks of package cpu.
#include "common.h"

enum { BLOCK_WORDS = 288, SCALES = 256 };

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

#define FOR_EACH_ROW(statement) statement(0) statement(1) statement(2) statement(3)

// rotated4x16 is a rotatedKernel.
KERNEL rotated4x16(long blocks, const uint32_t *a, const uint32_t *b, float *dst, long stride, const float *bias,
                   long addTo) {
  LOOP for (long column = 0; column < 16; column += 8) {
    floats sums[4][2];
    UNROLL for (int i = 0; i < 8; i++)
      sums[i / 2][i % 2] = addTo ? vld1q_f32(dst + i / 2 * stride + column + i % 2 * 4) : all(0);
    LOOP for (long at = 0; at < blocks * BLOCK_WORDS; at += BLOCK_WORDS) {
      int32x4_t d[4][2] = {0};
      LOOP for (long word = at; word < at + SCALES; word += 16) {
        ints rows = (ints)vld1q_u32(a + word) ^ vdupq_n_s8(-128);
        UNROLL for (int j = 0; j < 2; j++) {
          ints columns = (ints)vld1q_u32(b + word + column + 4 * j);
#define DOT(row) d[row][j] = vdotq_laneq_s32(d[row][j], columns, rows, row);
          FOR_EACH_ROW(DOT)
        }
      }
      floats of_rows = (floats)vld1q_u32(a + at + SCALES);
      UNROLL for (int j = 0; j < 2; j++) {
        floats of_columns = (floats)vld1q_u32(b + at + SCALES + column + 4 * j);
#define ADD(row) \
  sums[row][j] = vfmaq_f32(sums[row][j], vmulq_laneq_f32(vcvtq_f32_s32(d[row][j]), of_rows, row), of_columns);
        FOR_EACH_ROW(ADD)
      }
    }
    UNROLL for (int i = 0; i < 8; i++) {
      floats v = sums[i / 2][i % 2];
      if (bias) v += vld1q_f32(bias + column + i % 2 * 4);
      vst1q_f32(dst + i / 2 * stride + column + i % 2 * 4, vbslq_f32(vceqq_f32(v, v), v, (floats)bits(0x7fc00000)));
    }
  }
}
