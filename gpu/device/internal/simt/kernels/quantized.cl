// This file has the kernels for the types Q8, Q4 and I8.

// dot4 adds the dot product of the four bytes of v and w to sum.
static int dot4(uint v, uint w, int sum) {
#ifdef __NVPTX__
  __asm__("dp4a.s32.s32 %0, %1, %2, %0;" : "+r"(sum) : "r"(v), "r"(w));
  return sum;
#else
  int4 p = convert_int4(as_char4(v)) * convert_int4(as_char4(w));
  return sum + p.x + p.y + p.z + p.w;
#endif
}

enum { COLUMNS = 8, Q8_WORDS = 9, Q4_WORDS = 5 }; // columns per work-group, and words per block

// lane_of returns the four integers of a Q8 or Q4 block that belong to lane j.
INLINE uint lane_of(global const uint *block, uint j, bool small) {
  global const ushort *pairs = (global const ushort *)(block + 1);
  if (!small) return pairs[j] | (uint)pairs[8 + j] << 16;
  return (((pairs[j] | (uint)pairs[j] << 12) & 0x0f0f0f0f) + 0x78787878) ^ 0x80808080;
}

INLINE float add_block(float sum, global const uint *p, global const uint *q, uint lane, bool small) {
  return fma(as_float(*p) * as_float(*q), (float)dot4(lane_of(p, lane, false), lane_of(q, lane, small), 0), sum);
}

// gemm_blocks multiplies Q8 by Q8 or Q4, with one thread for each of an element's 8 lanes.
KERNEL(gemm_blocks) {
  enum { WIDTH = SIZE / 8 };
  local float s[SIZE];
  uint t = get_local_id(0), blocks = x.k / 32, row = group_id(&x) % x.m;
  size_t first = group_id(&x) / x.m * WIDTH, column = min(first + t / 8, (size_t)x.n - 1);
  bool small = x.op == GEMM_Q4;
  uint words = small ? Q4_WORDS : Q8_WORDS;
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, blocks, 4);
  uint i = u.from, end = u.to;
  global const uint *p = (global const uint *)a + ((size_t)row * blocks + i) * Q8_WORDS;
  global const uint *q = (global const uint *)b + (column * blocks + i) * words;
  float v = resume(&u, 0, 0);
  for (; i + 4 <= end; i += 4) // The loads of four blocks are in flight at a time.
#pragma unroll
    for (uint j = 0; j < 4; j++, p += Q8_WORDS, q += words) v = add_block(v, p, q, t % 8, small);
  for (; i < end; i++, p += Q8_WORDS, q += words) v = add_block(v, p, q, t % 8, small);
  suspend(&u, v);
  s[t] = v;
  barrier(CLK_LOCAL_MEM_FENCE);
  if (t >= WIDTH || first + t >= x.n || !is_last_slice(&u)) return;
  local const float *l = s + 8 * t;
  v = ((l[0] + l[4]) + (l[2] + l[6])) + ((l[1] + l[5]) + (l[3] + l[7]));
  store_result(dst + (size_t)row * x.n, c, first + t, v, param(&x, 0), x.flags);
}

KERNEL(gemm_i8) {
  local int s[SIZE];
  size_t across = (x.n + (size_t)COLUMNS - 1) / COLUMNS, words = x.k / 4, t = get_local_id(0);
  size_t column = group_id(&x) % across * COLUMNS + t % COLUMNS, row = group_id(&x) / across;
  int v = 0;
  for (size_t i = t / COLUMNS; column < x.n && i < words; i += SIZE / COLUMNS)
    v = dot4(((global const uint *)a)[row * words + i], ((global const uint *)b)[column * words + i], v);
  s[t] = v;
  barrier(CLK_LOCAL_MEM_FENCE);
  if (t >= COLUMNS || column >= x.n) return;
  for (uint i = t + COLUMNS; i < SIZE; i += COLUMNS) v += s[i];
  ((global int *)dst)[row * x.n + column] = v;
}

// block_scale returns the scale of a block of 32 elements whose integers have the given limit.
INLINE float block_scale(global const float *a, float limit) {
  float m = 0;
  for (int e = 0; e < 32; e++) m = join(LARGEST, m, fabs(a[e]));
  return m < INFINITY ? m / limit : as_float(0x7fc00000);
}

INLINE int quantized(float v, float scale, float limit) {
  return scale > 0 ? (int)fmax(fmin(rint(v / scale), limit), -limit) : 0;
}

INLINE void quantize_block(global uint *to, global const float *a, bool small) {
  float limit = small ? 7 : 127, scale = block_scale(a, limit);
  to[0] = as_uint(scale);
  for (int j = 0; j < (small ? 4 : 8); j++) to[1 + j] = 0;
  for (int e = 0; e < 32; e++) {
    int q = quantized(a[e], scale, limit);
    if (small) to[1 + e % 16 / 4] |= (uint)(q + 8) << (e % 4 * 8 + e / 16 * 4);
    else to[1 + e / 4] |= (uint)(q & 255) << (e % 4 * 8);
  }
}

// quantize quantizes one block per thread.
KERNEL(quantize) {
  size_t i = thread_id(&x);
  if (i < area(&x) / 32) quantize_block((global uint *)dst + i * (x.dst == Q4 ? Q4_WORDS : Q8_WORDS), a + i * 32, x.dst == Q4);
}
