// This file multiplies by quantized weights. A vector holds the sums of four columns, so each sum stays in order.
#include "common.h"

// A block is 32 quantized elements of A. The sums of all its integers, and of each half, are negated.
typedef struct {
  float scale, all, low, high;
  int8_t ints[32];
} block;

// A group is 32 decoded weights of four columns. Types with a scale for every 16 weights use both scales and minimums.
typedef struct {
  ints low[4], high[4];
  floats scale[2], minimum[2];
} group;

// A quad points to the stored blocks of four columns.
typedef struct {
  const uint8_t *at[4];
} quad;

INLINE int has_halves(long type) { return type == Q2_K || type == Q3_K || type == Q6_K; }
INLINE int has_minimum(long type) { return type == Q4_1 || type == Q5_1 || type == Q2_K || type == Q4_K || type == Q5_K; }

INLINE floats halves_at(quad q, long at) {
  float16x4_t v = vdup_n_f16(0);
  UNROLL for (int c = 0; c < 4; c++) v[c] = *(const __fp16 *)(q.at[c] + at);
  return vcvt_f32_f16(v);
}

INLINE int32x4_t bytes_at(quad q, long at) {
  uint8x16_t v = vdupq_n_u8(0);
  UNROLL for (int c = 0; c < 4; c++) v[4 * c] = q.at[c][at];
  return (int32x4_t)v;
}

INLINE int32x4_t bits_at(quad q, long at, int shift, int mask) {
  return vshlq_s32(bytes_at(q, at), vdupq_n_s32(-shift)) & mask;
}

INLINE ints field(const uint8_t *b, int shift, uint8_t mask) {
  return (ints)(vshlq_u8(vld1q_u8(b), vdupq_n_s8(-shift)) & mask);
}

// fifth spreads 16 bits over 16 bytes, as the fifth bit of each Q5 weight.
INLINE ints fifth(const uint8_t *b) {
  uint8x16_t bits = vcombine_u8(vld1_dup_u8(b), vld1_dup_u8(b + 1));
  return (ints)(vtstq_u8(bits, pair(0x8040201008040201, 0x8040201008040201)) & 16);
}

// integers decodes half h of the r-th 32 weights of the stored block at b.
INLINE ints integers(long type, const uint8_t *b, unsigned r, unsigned h, ints levels) {
  const uint8_t *v = b + 16 * h;
  switch (type) {
  case Q4_0: return field(b + 2, 4 * h, 15) - 8;
  case Q4_1: return field(b + 4, 4 * h, 15);
  case Q5_0: return (field(b + 6, 4 * h, 15) | fifth(b + 2 + 2 * h)) - 16;
  case Q5_1: return field(b + 8, 4 * h, 15) | fifth(b + 4 + 2 * h);
  case Q8_0: return (ints)vld1q_u8(v + 2);
  case IQ4_NL: return vqtbl1q_s8(levels, (uint8x16_t)field(b + 2, 4 * h, 15));
  case MXFP4: return vqtbl1q_s8(levels, (uint8x16_t)field(b + 1, 4 * h, 15));
  case Q2_K: return field(v + 16 + r / 4 * 32, r % 4 * 2, 3);
  case Q3_K: return (field(v + 32 + r / 4 * 32, r % 4 * 2, 3) | field(v, r, 1) << 2) - 4;
  case Q4_K: return field(v + 16 + r / 2 * 32, r % 2 * 4, 15);
  case Q5_K: return field(v + 48 + r / 2 * 32, r % 2 * 4, 15) | field(v + 16, r, 1) << 4;
  case Q6_K:
    return (field(v + r / 4 * 64 + r % 2 * 32, r / 2 % 2 * 4, 15) | field(v + 128 + r / 4 * 32, r % 4 * 2, 3) << 4) - 32;
  }
  return vqtbl1q_s8(levels, (uint8x16_t)field(b + 8 + 16 * r, 4 * h, 15));
}

// powers_of_two returns the scales of MXFP4 blocks, as mxfp4Scale of package kernel does.
INLINE floats powers_of_two(int32x4_t e) { return (floats)vmaxq_s32((e - 1) << 23, (e + 1) << 21); }

// factors loads the scale and minimum of stored blocks.
INLINE void factors(long type, quad q, floats f[2]) {
  long at = type == Q2_K ? 80 : type == Q3_K ? 108 : type == Q6_K ? 208 : 0;
  f[0] = type == MXFP4 ? powers_of_two(bytes_at(q, 0)) : halves_at(q, at);
  f[1] = has_minimum(type) ? halves_at(q, at + 2) : all(0);
}

// scales decodes the scale and minimum of half h of the r-th 32 weights.
INLINE void scales(long type, quad q, unsigned r, unsigned h, const floats f[2], group *to) {
  unsigned g = 2 * r + h;
  int32x4_t scale, minimum = vdupq_n_s32(0);
  switch (type) {
  case Q2_K: scale = bytes_at(q, g) & 15, minimum = bytes_at(q, g) >> 4; break;
  case Q3_K: scale = (bits_at(q, 96 + g % 8, g / 8 * 4, 15) | bits_at(q, 104 + g % 4, g / 4 * 2, 3) << 4) - 32; break;
  case Q6_K: scale = bytes_at(q, 192 + g) << 24 >> 24; break;
  case IQ4_XS: scale = (bits_at(q, 4 + r / 2, r % 2 * 4, 15) | bits_at(q, 2 + r / 4, r % 4 * 2, 3) << 4) - 32; break;
  case Q4_K:
  case Q5_K:
    scale = bytes_at(q, 4 + r % 4), minimum = bytes_at(q, 8 + r % 4);
    if (r < 4) scale &= 63, minimum &= 63;
    else scale = (bytes_at(q, 8 + r) & 15) | scale >> 6 << 4, minimum = bytes_at(q, 8 + r) >> 4 | minimum >> 6 << 4;
    break;
  default: to->scale[h] = f[0], to->minimum[h] = -f[1]; return;
  }
  to->scale[h] = f[0] * vcvtq_f32_s32(scale), to->minimum[h] = f[1] * vcvtq_f32_s32(minimum);
}

// add_term adds the term of one scale to the sums.
INLINE floats add_term(long type, floats sums, int32x4_t products, floats scale, floats minimum, float a_scale,
                       float negated) {
  floats v = scale * vcvtq_f32_s32(products);
  return vfmaq_n_f32(sums, has_minimum(type) ? vfmaq_n_f32(v, minimum, negated) : v, a_scale);
}

INLINE int32x4_t totals(const int32x4_t v[4]) { return vpaddq_s32(vpaddq_s32(v[0], v[1]), vpaddq_s32(v[2], v[3])); }

INLINE floats add_group(long type, floats sums, const group *g, const block *a) {
  ints low = vld1q_s8(a->ints), high = vld1q_s8(a->ints + 16);
  int32x4_t d[4], e[4], zero = vdupq_n_s32(0);
  UNROLL for (int c = 0; c < 4; c++) {
    d[c] = vdotq_s32(zero, g->low[c], low);
    e[c] = vdotq_s32(has_halves(type) ? zero : d[c], g->high[c], high);
  }
  if (!has_halves(type)) return add_term(type, sums, totals(e), g->scale[0], g->minimum[0], a->scale, a->all);
  sums = add_term(type, sums, totals(d), g->scale[0], g->minimum[0], a->scale, a->low);
  return add_term(type, sums, totals(e), g->scale[1], g->minimum[1], a->scale, a->high);
}

// store_group stores a group with its integers transposed, so that each vector holds one word of every column.
INLINE void store_group(long type, group *to, group *g) {
  transpose((uint32x4_t *)g->low), transpose((uint32x4_t *)g->high);
  UNROLL for (int c = 0; c < 4; c++) to->low[c] = g->low[c], to->high[c] = g->high[c];
  UNROLL for (int h = 0; h <= has_halves(type); h++) to->scale[h] = g->scale[h], to->minimum[h] = g->minimum[h];
}

// decode decodes up to four of n columns. It stores either their groups or their products with a.
INLINE void decode(long type, long size, long n, long blocks, const block *a, const uint8_t *b, void *out, int store) {
  unsigned each = type < Q2_K || type == MXFP4 ? 1 : 8;
  ints levels = type == MXFP4 ? (ints)pair(0x0c08060403020100, 0xf4f8fafcfdfeff00)
                              : (ints)pair(0xf6eaddcfbfad9881, 0x7159453526190d01);
  floats sums = all(0), f[2];
  group *to = out;
  quad q;
  UNROLL for (int c = 0; c < 4; c++) q.at[c] = b + least(c, n - 1) * (blocks / each * size);
  LOOP for (; blocks > 0; blocks -= each) {
    factors(type, q, f);
    LOOP for (unsigned r = 0; r < each; r++) {
      group g;
      // Hiding the pointers keeps the compiler from holding every offset from them in a register of its own.
      UNROLL for (int c = 0; c < 4; c++) __asm__("" : "+r"(q.at[c]));
      UNROLL for (int c = 0; c < 4; c++)
        g.low[c] = integers(type, q.at[c], r, 0, levels), g.high[c] = integers(type, q.at[c], r, 1, levels);
      UNROLL for (int h = 0; h <= has_halves(type); h++) scales(type, q, r, h, f, &g);
      if (store) store_group(type, to++, &g);
      else sums = add_group(type, sums, &g, a++);
    }
    UNROLL for (int c = 0; c < 4; c++) q.at[c] += size;
  }
  if (!store) vst1q_f32(out, sums);
}

#define EACH_FORMAT(F) \
  F(Q4_0, 18) F(Q4_1, 20) F(Q5_0, 22) F(Q5_1, 24) F(Q8_0, 34) F(IQ4_NL, 18) \
  F(Q2_K, 84) F(Q3_K, 110) F(Q4_K, 144) F(Q5_K, 176) F(Q6_K, 210) F(IQ4_XS, 136) F(MXFP4, 17)

// dotColumns sets four sums to the products of a row of A with the first of n columns of b, or as many as there are.
KERNEL dotColumns(long format, long n, long blocks, const float *a, const uint8_t *b, float *sums) {
#define DOT(type, size) case type: decode(type, size, n, blocks, (const block *)a, b, sums, 0); break;
  switch (format) { EACH_FORMAT(DOT) }
}

// unpackColumns decodes the same columns as dotColumns into a panel, with 48 words for every 32 weights.
KERNEL unpackColumns(long format, long n, long blocks, const uint8_t *b, float *panel) {
#define UNPACK(type, size) case type: decode(type, size, n, blocks, 0, b, panel, 1); break;
  switch (format) { EACH_FORMAT(UNPACK) }
}

// dot_words adds to d the products of 16 elements of A with the transposed weights of four columns.
INLINE int32x4_t dot_words(int32x4_t d, const ints w[4], ints a) {
  d = vdotq_laneq_s32(d, w[0], a, 0), d = vdotq_laneq_s32(d, w[1], a, 1);
  return vdotq_laneq_s32(vdotq_laneq_s32(d, w[2], a, 2), w[3], a, 3);
}

enum { TILE_ROWS = 8 };

INLINE void tile(long type, long rows, long blocks, const block *a, const group *g, float *out, long stride) {
  floats sums[TILE_ROWS];
  const block *row[TILE_ROWS];
  UNROLL for (int r = 0; r < TILE_ROWS; r++) sums[r] = all(0), row[r] = a + least(r, rows - 1) * blocks;
  LOOP for (long i = 0; i < blocks; i++, g++)
    UNROLL for (int r = 0; r < TILE_ROWS; r++) {
      const block *x = row[r]++;
      floats h = vld1q_f32(&x->scale);
      int32x4_t zero = vdupq_n_s32(0), d = dot_words(zero, g->low, vld1q_s8(x->ints));
      int32x4_t e = dot_words(has_halves(type) ? zero : d, g->high, vld1q_s8(x->ints + 16));
      if (has_halves(type)) sums[r] = add_term(type, sums[r], d, g->scale[0], g->minimum[0], h[0], h[2]);
      int last = has_halves(type);
      sums[r] = add_term(type, sums[r], e, g->scale[last], g->minimum[last], h[0], h[last ? 3 : 1]);
    }
  UNROLL for (int r = 0; r < TILE_ROWS; r++) vst1q_f32(out + r * stride, sums[r]);
}

// tileColumns sets 8 × 4 sums, whose rows are stride apart, to the products of up to 8 rows of A with a panel.
KERNEL tileColumns(long format, long rows, long blocks, const float *a, const float *panel, float *sums, long stride) {
#define TILE(type) tile(type, rows, blocks, (const block *)a, (const group *)panel, sums, stride)
  if (has_halves(format) && has_minimum(format)) TILE(Q2_K);
  else if (has_halves(format)) TILE(Q6_K);
  else if (has_minimum(format)) TILE(Q4_K);
  else TILE(Q8_0);
}

// addSums converts n Q8 blocks to the form in which dotColumns and tileColumns take A, with 12 words per block.
KERNEL addSums(long n, const float *q8, float *out) {
  LOOP for (block *to = (block *)out; n > 0; n--, to++, q8 += 9) {
    ints low = vld1q_s8((const int8_t *)(q8 + 1)), high = vld1q_s8((const int8_t *)(q8 + 5));
    int first = -vaddlvq_s8(low), second = -vaddlvq_s8(high);
    to->scale = *q8, to->all = first + second, to->low = first, to->high = second;
    vst1q_s8(to->ints, low), vst1q_s8(to->ints + 16, high);
  }
}

// quantizeQ8 quantizes up to *n blocks and stores how many remain. It stops at a block whose scale is not a positive,
// finite number.
KERNEL quantizeQ8(long *n, const float *v, uint32_t *to) {
  long left = *n;
  LOOP for (; left > 0; left--, v += 32, to += 9) {
    floats m = all(0);
    UNROLL for (int i = 0; i < 8; i++) m = vmaxq_f32(m, vabsq_f32(vld1q_f32(v + 4 * i)));
    float scale = vmaxvq_f32(m) / 127;
    if (!(scale > 0 && scale < __builtin_inff())) break;
    int16x4_t q[8];
    UNROLL for (int i = 0; i < 8; i++) q[i] = vqmovn_s32(vcvtnq_s32_f32(vld1q_f32(v + 4 * i) / scale));
    UNROLL for (int i = 0; i < 8; i += 4) {
      ints bytes = vqmovn_high_s16(vqmovn_s16(vcombine_s16(q[i], q[i + 1])), vcombine_s16(q[i + 2], q[i + 3]));
      vst1q_s8((int8_t *)(to + 1 + i), vmaxq_s8(bytes, vdupq_n_s8(-127)));
    }
    *(float *)to = scale;
  }
  *n = left;
}

// dotBlocks sets n sums to the dot products of one row of Q8 blocks with n rows of Q8 or Q4 blocks.
KERNEL dotBlocks(long format, long n, long blocks, const uint32_t *a, const uint32_t *b, float *sums) {
  LOOP for (; n > 0; n--) {
    floats first = all(0), second = all(0);
    LOOP for (const uint32_t *x = a; x < a + 9 * blocks; x += 9) {
      const uint8_t *w = (const uint8_t *)(b + 1);
      float scale = *(const float *)x * *(const float *)b;
      int16x8_t low, high, a_low = (int16x8_t)vld1q_u32(x + 1), a_high = (int16x8_t)vld1q_u32(x + 5);
      if (format == Q4) low = (int16x8_t)(field(w, 0, 15) - 8), high = (int16x8_t)(field(w, 4, 15) - 8), b += 5;
      else low = (int16x8_t)vld1q_u8(w), high = (int16x8_t)vld1q_u8(w + 16), b += 9;
      // A lane has two elements from each half of the block.
      int32x4_t d = vdotq_s32(vdupq_n_s32(0), (ints)vzip1q_s16(low, high), (ints)vzip1q_s16(a_low, a_high));
      int32x4_t e = vdotq_s32(vdupq_n_s32(0), (ints)vzip2q_s16(low, high), (ints)vzip2q_s16(a_low, a_high));
      first = vfmaq_n_f32(first, vcvtq_f32_s32(d), scale), second = vfmaq_n_f32(second, vcvtq_f32_s32(e), scale);
    }
    *sums++ = fold(first + second);
  }
}

// dotBytes sets n sums to the dot products of k signed bytes, a multiple of 16, with rows of b that are stride apart.
KERNEL dotBytes(long n, long k, const uint8_t *a, const uint8_t *b, long stride, int32_t *sums) {
  LOOP for (; n > 0; n--, b += stride) {
    int32x4_t d = vdupq_n_s32(0);
    LOOP for (long i = 0; i < k; i += 16) d = vdotq_s32(d, (ints)vld1q_u8(a + i), (ints)vld1q_u8(b + i));
    *sums++ = vaddvq_s32(d);
  }
}
