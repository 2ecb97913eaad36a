// This file decodes and multiplies GGUF weight blocks, in the same way as package kernel. Blocks are only
// guaranteed to be 2-byte aligned.

enum { F16 = 16, Q4_0, Q4_1, Q5_0, Q5_1, Q8_0, IQ4_NL, Q2_K, Q3_K, Q4_K, Q5_K, Q6_K, IQ4_XS };

#define INLINE static __attribute__((always_inline))

typedef global const uchar *bytes;

// A piece holds 16 decoded weights. The value of each weight is scale·integer - minimum. Four integers are packed per
// word.
typedef struct {
  uint4 ints;
  float scale, minimum;
} piece;

INLINE float half_at(bytes b) { return vload_half(0, (global const half *)b); }

INLINE uint word_at(bytes b) { return ((global const ushort *)b)[0] | (uint)((global const ushort *)b)[1] << 16; }

// field extracts a bit field from each of 16 bytes.
INLINE uint4 field(bytes b, uint shift, uint mask) {
  return (uint4)(word_at(b), word_at(b + 4), word_at(b + 8), word_at(b + 12)) >> shift & mask * 0x01010101u;
}

// less subtracts the zero point from each byte of v.
INLINE uint4 less(uint4 v, uint zero) { return (v + (128 - zero) * 0x01010101u) ^ 0x80808080u; }

// fifth spreads 16 bits over 16 bytes, as the fifth bit of each Q5 weight.
INLINE uint4 fifth(bytes b) {
  return (((uint4)(*(global const ushort *)b) >> (uint4)(0, 4, 8, 12) & 15u) * 0x00204081u & 0x01010101u) << 4;
}

INLINE uint level(uint v) {
  uint w = 0;
#pragma unroll
  for (uint i = 0; i < 32; i += 8) w |= (uint)((v >> i & 8 ? 0x7159453526190d01ul : 0xf6eaddcfbfad9881ul) >> (v >> i & 7) * 8 & 255) << i;
  return w;
}

INLINE uint4 levels(uint4 v) { return (uint4)(level(v.x), level(v.y), level(v.z), level(v.w)); }

// piece_of decodes the i-th piece of the weights at b, whose blocks have size bytes.
INLINE piece piece_of(bytes b, uint type, uint size, size_t i) {
  uint h = i % 2, g = i % 16, r = g / 2;
  b += (type < Q2_K ? i / 2 : i / 16) * size;
  bytes v = b + 16 * h;
  switch (type) {
  case Q4_0: return (piece){less(field(b + 2, 4 * h, 15), 8), half_at(b), 0};
  case Q4_1: return (piece){field(b + 4, 4 * h, 15), half_at(b), -half_at(b + 2)};
  case Q5_0: return (piece){less(field(b + 6, 4 * h, 15) | fifth(b + 2 + 2 * h), 16), half_at(b), 0};
  case Q5_1: return (piece){field(b + 8, 4 * h, 15) | fifth(b + 4 + 2 * h), half_at(b), -half_at(b + 2)};
  case Q8_0: return (piece){field(v + 2, 0, 255), half_at(b), 0};
  case IQ4_NL: return (piece){levels(field(b + 2, 4 * h, 15)), half_at(b), 0};
  case Q2_K: return (piece){field(v + 16 + r / 4 * 32, r % 4 * 2, 3), half_at(b + 80) * (b[g] & 15), half_at(b + 82) * (b[g] >> 4)};
  case Q3_K:
    return (piece){less(field(v + 32 + r / 4 * 32, r % 4 * 2, 3) | field(v, r, 1) << 2, 4),
                   half_at(b + 108) * (((b[96 + g % 8] >> g / 8 * 4 & 15) | (b[104 + g % 4] >> g / 4 * 2 & 3) << 4) - 32), 0};
  case Q6_K:
    return (piece){less(field(v + r / 4 * 64 + r % 2 * 32, r / 2 % 2 * 4, 15) | field(v + 128 + r / 4 * 32, r % 4 * 2, 3) << 4, 32),
                   half_at(b + 208) * (char)b[192 + g], 0};
  case IQ4_XS:
    return (piece){levels(field(b + 8 + 16 * r, 4 * h, 15)),
                   half_at(b) * (((b[4 + r / 2] >> r % 2 * 4 & 15) | (b[2 + r / 4] >> r % 4 * 2 & 3) << 4) - 32), 0};
  }
  uint4 ints = field(v + size - 128 + r / 2 * 32, r % 2 * 4, 15);
  if (type == Q5_K) ints |= field(v + 16, r, 1) << 4;
  return (piece){ints, half_at(b) * (r < 4 ? b[4 + r] & 63 : (b[8 + r] & 15) | b[r] >> 6 << 4),
                 half_at(b + 2) * (r < 4 ? b[8 + r] & 63 : b[8 + r] >> 4 | b[4 + r] >> 6 << 4)};
}

INLINE float number_of(bytes b, uint type, size_t i) {
  return type == F16 ? half_at(b + 2 * i) : as_float((uint)((global const ushort *)b)[i] << 16);
}

INLINE float weight_of(bytes b, uint type, uint size, size_t i) {
  if (type <= F16) return number_of(b, type, i);
  piece p = piece_of(b, type, size, i / 16);
  uint2 two = i & 8 ? p.ints.hi : p.ints.lo;
  return p.scale * (char)((i & 4 ? two.y : two.x) >> i % 4 * 8) - p.minimum;
}

INLINE int dot16(uint4 v, uint4 w) { return dot4(v.x, w.x, dot4(v.y, w.y, dot4(v.z, w.z, dot4(v.w, w.w, 0)))); }

enum { WARP = 32, WARPS = SIZE / WARP, ROWS = 8 };

// gemm_gguf_rows quantizes q[1] rows of A, starting at row q[0], to Q8 in scratch.
KERNEL(gemm_gguf_rows) {
  size_t i = get_global_id(0);
  if (i < (size_t)x.q[1] * x.k / 32) quantize_block((global uint *)scratch + i * Q8_WORDS, a + (size_t)x.q[0] * x.k + i * 32, false);
}

// gemm_gguf multiplies the rows that gemm_gguf_rows has quantized by weight blocks of q[2] bytes. Each warp reads one
// row of weights in its stored format and decodes it once for ROWS rows of A.
KERNEL(gemm_gguf) {
  local float s[ROWS][WARPS][WARP + 1];
  uint t = get_local_id(0), down = (x.q[1] + ROWS - 1) / ROWS, first = get_group_id(0) % down * ROWS, rows = min((uint)ROWS, x.q[1] - first);
  size_t column = get_group_id(0) / down * WARPS + t / WARP;
  float v[ROWS] = {0};
  for (uint i = t % WARP; x.b <= F16 && column < x.n && i < x.k; i += WARP) {
    float w = number_of((bytes)b, x.b, column * x.k + i);
#pragma unroll
    for (uint r = 0; r < ROWS; r++)
      if (r < rows) v[r] = fma(a[(size_t)(x.q[0] + first + r) * x.k + i], w, v[r]);
  }
  for (uint i = t % WARP; x.b > F16 && column < x.n && i < x.k / 16; i += WARP) {
    piece p = piece_of((bytes)b, x.b, x.q[2], column * (x.k / 16) + i);
#pragma unroll
    for (uint r = 0; r < ROWS; r++)
      if (r < rows) {
        global const uint *block = (global const uint *)scratch + ((first + r) * (x.k / 32) + i / 2) * Q8_WORDS;
        uint4 q = vload4(i % 2, block + 1);
        v[r] = fma(as_float(block[0]), fma(p.minimum, (float)dot16(q, (uint4)(~0u)), p.scale * dot16(q, p.ints)), v[r]);
      }
  }
#pragma unroll
  for (uint r = 0; r < ROWS; r++) s[r][t / WARP][t % WARP] = v[r];
  barrier(CLK_LOCAL_MEM_FENCE);
  if (t % WARP >= rows || column >= x.n) return;
  float all = 0;
  for (uint i = 0; i < WARP; i++) all += s[t % WARP][t / WARP][i];
  store_result(dst + (size_t)(x.q[0] + first + t % WARP) * x.n, c, column, all, param(&x, 0), x.flags);
}
