// This file decodes GGUF weight blocks, in the same way as package kernel.

typedef global const uchar *bytes;

// A piece holds 16 decoded weights. The value of each weight is scale·integer - minimum. Four integers are packed per
// word.
typedef struct {
  uint4 ints;
  float scale, minimum;
} piece;

INLINE float half_at(bytes b) { return vload_half(0, (global const half *)b); }

// load16 reads 16 bytes from an address that is a multiple of align, which is 1, 2, 4 or 16. It reads whole words, because
// narrower loads cost as much, and operands are padded to whole words.
INLINE uint4 load16(bytes b, uint align) {
  if (align == 16) return *(global const uint4 *)b;
  uint odd = align == 4 ? 0 : (size_t)b & (4 - align);
  global const uint *words = (global const uint *)(b - odd);
  uint4 v = vload4(0, words);
  if (align == 4) return v;
  ulong4 pairs = upsample((uint4)(v.yzw, words[3 + (align == 1 ? odd != 0 : odd / 2)]), v);
  return convert_uint4(pairs >> 8 * odd);
}

// FIELD extracts a bit field from each of 16 bytes.
#define FIELD(b, shift, mask) (load16(b, align) >> (uint)(shift) & (mask) * 0x01010101u)

// less subtracts the zero point from each byte of v.
INLINE uint4 less(uint4 v, uint zero) { return (v + (128 - zero) * 0x01010101u) ^ 0x80808080u; }

// fifth spreads 16 bits over 16 bytes, as the fifth bit of each Q5 weight.
INLINE uint4 fifth(bytes b) {
  return (((uint4)(*(global const ushort *)b) >> (uint4)(0, 4, 8, 12) & 15u) * 0x00204081u & 0x01010101u) << 4;
}

// permute picks four of the eight bytes of low and high. Each nibble of the selector, at most 7, names one.
INLINE uint permute(uint low, uint high, uint selector) {
  uint v = 0;
#ifdef __NVPTX__
  __asm__("prmt.b32 %0, %1, %2, %3;" : "=r"(v) : "r"(low), "r"(high), "r"(selector));
#else
#pragma unroll
  for (uint i = 0; i < 4; i++) v |= (uint)(upsample(high, low) >> (selector >> 4 * i & 7) * 8 & 255) << 8 * i;
#endif
  return v;
}

// level replaces the 4-bit code in each byte of v by that byte of the table.
INLINE uint level(uint v, uint4 table) {
  uint codes = permute(v | v >> 4, 0, 0x4420);
  uint low = permute(table.x, table.y, codes & 0x7777), high = permute(table.z, table.w, codes & 0x7777);
  return permute(low, high, 0x3210 | (codes & 0x8888) >> 1);
}

INLINE uint4 look_up(uint4 v, uint4 table) {
  return (uint4)(level(v.x, table), level(v.y, table), level(v.z, table), level(v.w, table));
}

// levels returns the integers that IQ4_NL and IQ4_XS assign to codes.
INLINE uint4 levels(uint4 v) { return look_up(v, (uint4)(0xbfad9881, 0xf6eaddcf, 0x26190d01, 0x71594535)); }

// mxfp4_piece decodes half h of a block, which can start at any byte. The scale is mxfp4Scale of package kernel.
INLINE piece mxfp4_piece(bytes b, uint h) {
  uint4 codes = load16(b + 1, 1) >> 4 * h & 0x0f0f0f0fu, table = (uint4)(0x03020100, 0x0c080604, 0xfdfeff00, 0xf4f8fafc);
  int e = b[0];
  return (piece){look_up(codes, table), as_float(max((e - 1) * (1 << 23), (e + 1) << 21)), 0};
}

// has_small_blocks reports whether a block of a type has 32 weights instead of 256.
INLINE bool has_small_blocks(uint type) { return type < Q2_K || type == MXFP4; }

// piece_of decodes the i-th piece of the weights at b, whose blocks have size bytes. Except in MXFP4, the integers of
// every block start at a multiple of align.
INLINE piece piece_of(bytes b, uint type, uint size, uint align, uint i) {
  uint h = i % 2, g = i % 16, r = g / 2;
  b += (has_small_blocks(type) ? i / 2 : i / 16) * size;
  bytes v = b + 16 * h;
  switch (type) {
  case Q4_0: return (piece){less(FIELD(b + 2, 4 * h, 15), 8), half_at(b), 0};
  case Q4_1: return (piece){FIELD(b + 4, 4 * h, 15), half_at(b), -half_at(b + 2)};
  case Q5_0: return (piece){less(FIELD(b + 6, 4 * h, 15) | fifth(b + 2 + 2 * h), 16), half_at(b), 0};
  case Q5_1: return (piece){FIELD(b + 8, 4 * h, 15) | fifth(b + 4 + 2 * h), half_at(b), -half_at(b + 2)};
  case Q8_0: return (piece){FIELD(v + 2, 0, 255), half_at(b), 0};
  case IQ4_NL: return (piece){levels(FIELD(b + 2, 4 * h, 15)), half_at(b), 0};
  case MXFP4: return mxfp4_piece(b, h);
  case Q2_K:
    return (piece){FIELD(v + 16 + r / 4 * 32, r % 4 * 2, 3), half_at(b + 80) * (b[g] & 15),
                   half_at(b + 82) * (b[g] >> 4)};
  case Q3_K:
    return (piece){less(FIELD(v + 32 + r / 4 * 32, r % 4 * 2, 3) | FIELD(v, r, 1) << 2, 4),
                   half_at(b + 108) * (((b[96 + g % 8] >> g / 8 * 4 & 15) | (b[104 + g % 4] >> g / 4 * 2 & 3) << 4) - 32), 0};
  case Q6_K:
    return (piece){less(FIELD(v + r / 4 * 64 + r % 2 * 32, r / 2 % 2 * 4, 15) | FIELD(v + 128 + r / 4 * 32, r % 4 * 2, 3) << 4, 32),
                   half_at(b + 208) * (char)b[192 + g], 0};
  case IQ4_XS:
    return (piece){levels(FIELD(b + 8 + 16 * r, 4 * h, 15)),
                   half_at(b) * (((b[4 + r / 2] >> r % 2 * 4 & 15) | (b[2 + r / 4] >> r % 4 * 2 & 3) << 4) - 32), 0};
  }
  uint4 ints = FIELD(v + size - 128 + r / 2 * 32, r % 2 * 4, 15);
  if (type == Q5_K) ints |= FIELD(v + 16, r, 1) << 4;
  uint low = b[4 + r % 4], middle = b[8 + r % 4], high = b[12 + r % 4];
  return (piece){ints, half_at(b) * (r < 4 ? low & 63 : (high & 15) | low >> 6 << 4),
                 half_at(b + 2) * (r < 4 ? middle & 63 : high >> 4 | middle >> 6 << 4)};
}

INLINE uint word_of(uint4 v, uint i) {
  uint2 two = i & 2 ? v.hi : v.lo;
  return i & 1 ? two.y : two.x;
}

INLINE float float_of(float4 v, uint i) { return as_float(word_of(as_uint4(v), i)); }

INLINE float weight_of(bytes b, uint type, uint size, size_t i) {
  if (type <= F16) return element((global const float *)b, type, i);
  uint elements = has_small_blocks(type) ? 32 : 256;
  piece p = piece_of(b + i / elements * size, type, size, 2, i % elements / 16);
  return p.scale * (char)(word_of(p.ints, i / 4) >> i % 4 * 8) - p.minimum;
}

// has_halves reports whether a type has a scale for every 16 weights instead of every 32.
INLINE bool has_halves(uint type) { return type == Q2_K || type == Q3_K || type == Q6_K; }

INLINE bool has_minimum(uint type) {
  return type == Q4_1 || type == Q5_1 || type == Q2_K || type == Q4_K || type == Q5_K;
}

// weight_row returns the start of a row of k weights.
INLINE bytes weight_row(global const float *b, uint type, uint size, uint k, size_t row) {
  return (bytes)b + row * (k / (has_small_blocks(type) ? 32 : 256) * size);
}
