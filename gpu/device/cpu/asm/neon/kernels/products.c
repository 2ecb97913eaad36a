// This file has the floating-point matmul and attention kernels.
#include "common.h"

INLINE floats load4(long type, const uint8_t *b, long i) {
  if (type == F32) return vld1q_f32((const float *)b + i);
  uint16x4_t v = vld1_u16((const uint16_t *)b + i);
  return type == F16 ? vcvt_f32_f16((float16x4_t)v) : (floats)vshll_n_u16(v, 16);
}

INLINE void pack(long type, long n, long k, const uint8_t *b, long stride, float *panel) {
  LOOP for (long j = 0; j < 16; j += 4)
    LOOP for (long i = 0; i < k; i += 4) {
      uint32x4_t v[4];
      UNROLL for (int c = 0; c < 4; c++) v[c] = (uint32x4_t)load4(type, b, least(j + c, n - 1) * stride + i);
      transpose(v);
      UNROLL for (int c = 0; c < 4; c++) vst1q_f32(panel + 16 * (i + c) + j, (floats)v[c]);
    }
}

// packTransposed converts k elements, a multiple of 4, from up to 16 of n rows that are stride elements apart. The
// panel has 16 floats for each k. The format is F32, F16 or BF16.
KERNEL packTransposed(long format, long n, long k, const uint8_t *b, long stride, float *panel) {
  if (format == F32) pack(F32, n, k, b, stride, panel);
  else if (format == F16) pack(F16, n, k, b, stride, panel);
  else pack(BF16, n, k, b, stride, panel);
}

INLINE void tile(int height, long rows, long k, const float *a, long row_stride, long k_stride, const float *panel,
                 float *out) {
  floats sums[6][4];
  const float *row[6];
  UNROLL for (int r = 0; r < height; r++) {
    row[r] = a + least(r, rows - 1) * row_stride;
    UNROLL for (int j = 0; j < 4; j++) sums[r][j] = all(0);
  }
  LOOP for (long at = 0; k > 0; k--, at += k_stride, panel += 16)
    UNROLL for (int r = 0; r < height; r++)
      UNROLL for (int j = 0; j < 4; j++) sums[r][j] = vfmaq_n_f32(sums[r][j], vld1q_f32(panel + 4 * j), row[r][at]);
  UNROLL for (int r = 0; r < height; r++)
    UNROLL for (int j = 0; j < 4; j++) vst1q_f32(out + 16 * r + 4 * j, sums[r][j]);
}

// tilePanel sets 16 sums for each of up to 6 rows of a to chains of k products with a panel.
KERNEL tilePanel(long rows, long k, const float *a, long rowStride, long kStride, const float *panel, float *sums) {
  if (rows == 1) tile(1, rows, k, a, rowStride, kStride, panel, sums);
  else tile(6, rows, k, a, rowStride, kStride, panel, sums);
}

INLINE void lanes32(long type, long n, long k, const float *a, const uint8_t *b, float *sums) {
  LOOP for (; n > 0; n--, b += 2 * k) {
    floats l[8];
    UNROLL for (int j = 0; j < 8; j++) l[j] = all(0);
    LOOP for (long i = 0; i < k; i += 32)
      UNROLL for (int j = 0; j < 8; j++) l[j] = vfmaq_f32(l[j], vld1q_f32(a + i + 4 * j), load4(type, b, i + 4 * j));
    *sums++ = fold(((l[0] + l[4]) + (l[2] + l[6])) + ((l[1] + l[5]) + (l[3] + l[7])));
  }
}

// dotHalves sets n sums to the dot products, in 32 lanes, of a with n rows of k F16 or BF16 weights.
KERNEL dotHalves(long format, long n, long k, const float *a, const uint8_t *b, float *sums) {
  if (format == F16) lanes32(F16, n, k, a, b, sums);
  else lanes32(BF16, n, k, a, b, sums);
}

// dotRows sets out[i] to *scale times the lane sum of the products of q and row i, for n rows that are width elements
// apart. The length dim is a multiple of 4.
KERNEL dotRows(long n, long dim, const float *q, const float *rows, long width, const float *scale, float *out) {
  LOOP for (float by = *scale; n > 0; n--, rows += width) {
    floats l[4] = {all(0), all(0), all(0), all(0)};
    long i = 0;
    LOOP for (; i + 16 <= dim; i += 16)
      UNROLL for (int j = 0; j < 4; j++) l[j] = vfmaq_f32(l[j], vld1q_f32(q + i + 4 * j), vld1q_f32(rows + i + 4 * j));
    UNROLL for (int j = 0; j < 3; j++)
      if (i + 4 * j < dim) l[j] = vfmaq_f32(l[j], vld1q_f32(q + i + 4 * j), vld1q_f32(rows + i + 4 * j));
    *out++ = by * fold((l[0] + l[2]) + (l[1] + l[3]));
  }
}

INLINE void chains(int vectors, long k, const float *x, const float *b, long stride, float *sums) {
  floats v[16];
  UNROLL for (int j = 0; j < vectors; j++) v[j] = all(0);
  LOOP for (long i = 0; i < k; i++, b += stride)
    UNROLL for (int j = 0; j < vectors; j++) v[j] = vfmaq_n_f32(v[j], vld1q_f32(b + 4 * j), x[i]);
  UNROLL for (int j = 0; j < vectors; j++) vst1q_f32(sums + 4 * j, vld1q_f32(sums + 4 * j) + v[j]);
}

// addChains adds to n sums, a multiple of 4, the product of k elements of x with k rows of b that are stride apart.
KERNEL addChains(long n, long k, const float *x, const float *b, long stride, float *sums) {
  LOOP for (; n >= 64; n -= 64, b += 64, sums += 64) chains(16, k, x, b, stride, sums);
  LOOP for (; n >= 16; n -= 16, b += 16, sums += 16) chains(4, k, x, b, stride, sums);
  LOOP for (; n > 0; n -= 4, b += 4, sums += 4) chains(1, k, x, b, stride, sums);
}
