// This file has the arithmetic of the block-scaled matmuls, gemm_rotated and gemm_half, for one block in a thread's
// registers. With a scale of NaN, the integers of a block do not matter.

enum { BLOCK_TERMS = 64 };

INLINE void hadamard(float *v) {
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i++) {
    uint both = i / 8 & i % 8;
    if ((both ^ both >> 1 ^ both >> 2) & 1) v[i] = -v[i];
  }
#pragma unroll
  for (uint level = 0; level < 6; level++)
#pragma unroll
    for (uint pair = 0; pair < BLOCK_TERMS / 2; pair++) {
      uint h = 1 << level, i = pair / h * 2 * h + pair % h;
      float sum = v[i] + v[i + h];
      v[i + h] = v[i] - v[i + h], v[i] = sum;
    }
}

// balance multiplies the nonzero elements of a block by their factors, and reports whether it is then coarse. A dead
// term has a factor of zero in A, and an infinite one in B.
INLINE bool balance(float *v, global const float4 *factors, bool is_b) {
  float s[4] = {0};
  uint live = 0, resolved = 0, seen = 0;
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i++) {
    float factor = float_of(factors[i / 4], i);
    live += factor != (is_b ? INFINITY : 0);
    v[i] = v[i] != 0 ? v[i] * factor : 0;
    s[i % 4] = fma(v[i], v[i], s[i % 4]), seen |= as_uint(v[i]);
  }
  float limit = fma((s[0] + s[1]) + (s[2] + s[3]), 0x1p-11f, 0x1p-110f);
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i++) resolved += v[i] * v[i] > limit;
  return seen << 1 != 0 && BLOCK_TERMS * resolved < max(1u, live * (is_b ? 42 : 23));
}

// SUM_BIAS is 1.5·2^23. A sum with it is rounded to an integer, which is in its low bits.
#define SUM_BIAS 0x1.8p23f

// four_bytes returns the integers of four rotated elements.
INLINE uint four_bytes(const float *v, float factor) {
  uint low = permute(as_uint(v[0] * factor + SUM_BIAS), as_uint(v[1] * factor + SUM_BIAS), 0x40);
  uint high = permute(as_uint(v[2] * factor + SUM_BIAS), as_uint(v[3] * factor + SUM_BIAS), 0x40);
  return permute(low, high, 0x5410);
}

// quantize_rotated stores four quads of integers, and returns their scale.
INLINE float quantize_rotated(uint4 *ints, float *v, bool is_b) {
  hadamard(v);
  uint largest = 0; // The bits of magnitudes have their order, and those of a NaN are above all others.
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i += 2) {
    float even = fabs(v[i]), odd = fabs(v[i + 1]);
    largest = max(largest, max(as_uint(is_b ? even + odd : even), as_uint(odd)));
  }
  float m = as_float(largest), factor = 127 / fmax(m, 0x1p-100f);
#pragma unroll
  for (uint i = 0; i < 4; i++)
    ints[i] = (uint4)(four_bytes(v + 16 * i, factor), four_bytes(v + 16 * i + 4, factor),
                      four_bytes(v + 16 * i + 8, factor), four_bytes(v + 16 * i + 12, factor));
  return m < 0x1p100f ? as_float(as_uint(m * 0x1.020408p-10f) & ~3u) : NAN;
}

// add_rotated adds a block to a sum. Its integer products have been added to the bits of SUM_BIAS, which spares a
// conversion. The product of SUM_BIAS and a scale is exact, because the last two bits of a scale are zero.
INLINE float add_rotated(float sum, int biased, float scale_a, float scale_b) {
  return fma(fma(as_float(biased), scale_a, -SUM_BIAS * scale_a), scale_b, sum);
}

// pack_halves rounds two floats to binary16, with the first in the low bits.
INLINE uint pack_halves(float low, float high) {
  uint both;
#ifdef __NVPTX__
  __asm__("{.reg .b16 l, h; cvt.rn.f16.f32 l, %1; cvt.rn.f16.f32 h, %2; mov.b32 %0, {l, h};}"
          : "=r"(both) : "f"(low), "f"(high));
#else
  vstore_half2_rte((float2)(low, high), 0, (half *)&both);
#endif
  return both;
}

// two_halves returns the integers of two elements in binary16.
INLINE uint two_halves(const float *v, float factor) {
  return pack_halves(v[0] * factor + SUM_BIAS - SUM_BIAS, v[1] * factor + SUM_BIAS - SUM_BIAS);
}

// quantize_halves stores eight quads of integers, and returns their scale.
INLINE float quantize_halves(uint4 *ints, const float *v) {
  const uint exponent = 0x7f800000;
  const float target = 4080;
  float m = 0x1p-100f, s[4] = {0};
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i++) m = fmax(m, fabs(v[i])); // A NaN reaches the scale through its square.
  float r = as_float(exponent - (as_uint(m) & exponent));
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i++) s[i % 4] = fma(v[i] * r, v[i] * r, s[i % 4]);
  float n = sqrt((s[0] + s[1]) + (s[2] + s[3])), factor = target / fmax(n, 0x1p-10f) * r;
#pragma unroll
  for (uint i = 0; i < 8; i++)
    ints[i] = (uint4)(two_halves(v + 8 * i, factor), two_halves(v + 8 * i + 2, factor),
                      two_halves(v + 8 * i + 4, factor), two_halves(v + 8 * i + 6, factor));
  return n / target / r;
}

INLINE float half_of(uint4 v, uint i) {
  ushort bits = word_of(v, i / 2) >> i % 2 * 16;
  return vload_half(0, (half *)&bits);
}

// dot_halves adds the products of two quads of binary16 values to d.
INLINE float dot_halves(uint4 v, uint4 w, float d) {
#pragma unroll
  for (uint i = 0; i < 8; i++) d = fma(half_of(v, i), half_of(w, i), d);
  return d;
}

// add_halves adds a block, whose integer products have the sum d.
INLINE float add_halves(float sum, float d, float scale_a, float scale_b) { return fma(d, scale_a * scale_b, sum); }
