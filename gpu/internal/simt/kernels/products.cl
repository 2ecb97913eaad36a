// This file has the matrix multiplication kernels.

// The threads of a work-group form a square of SIDE × SIDE.
enum { SIDE = SIZE == 256 ? 16 : 8, TILE = 4 * SIDE, DEEP = 16, DEPTH = 384 };

// A view is a strided matrix.
typedef struct {
  global const float *v;
  uint type;
  size_t row_stride, col_stride;
} view;

static float at(const view *m, size_t row, size_t column) {
  size_t i = row * m->row_stride + column * m->col_stride;
  return m->type == BF16 ? as_float((uint)((global const ushort *)m->v)[i] << 16) : m->v[i];
}

static view matrix(global const float *v, uint type, uint rows, uint columns, uint ld, uint trans, size_t from) {
  view m = {type == BF16 ? (global const float *)((global const ushort *)v + from) : v + from, type};
  m.row_stride = trans ? 1 : ld ? ld : columns;
  m.col_stride = !trans ? 1 : ld ? ld : rows;
  return m;
}

static view left(global const float *a, const call *x, size_t batch) {
  return matrix(a, x->a, x->m, x->k, x->p[0], x->flags & TRANS_A, batch * x->p[3]);
}

static view col_stride(global const float *b, const call *x, size_t batch) {
  return matrix(b, x->b, x->k, x->n, x->p[1], x->flags & TRANS_B, batch * x->p[4]);
}

// store_result applies beta, the bias and the activation to the sum v, and stores it in dst[column].
static void store_result(global float *dst, global const float *bias, size_t column, float v, float beta, uint flags) {
  if (beta != 0) v = fma(beta, dst[column], v);
  if (bias) v += bias[column];
  dst[column] = canon(activate(flags, v));
}

static void keep_gemm(global float *dst, global const float *bias, const call *x, size_t batch, size_t row, size_t column, float v) {
  size_t ld = x->p[2] ? x->p[2] : x->n, from = x->p[5] ? x->p[5] : x->m * ld;
  if (x->p[6] && param(x, 6) != 1) v *= param(x, 6);
  store_result(dst + batch * from + row * ld, bias, column, v, param(x, 7), x->flags);
}

// multiply adds the product of the tiles ta and tb to the partial sums in part[]. That array is this thread's 4 × 4
// block, at (ty, tx), of the work-group's TILE × TILE output.
static void multiply(local const float (*ta)[TILE + 4], local const float (*tb)[TILE + 4], uint ty, uint tx, float *part) {
#pragma unroll
  for (uint k = 0; k < DEEP; k++)
#pragma unroll
    for (uint i = 0; i < 16; i++) part[i] = fma(ta[k][ty + i / 4], tb[k][tx + i % 4], part[i]);
}

// flush_partial adds each partial sum in part[] to its total in all[], and then resets the partial sum to zero.
static void flush_partial(float *part, float *all) {
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    all[i] += part[i];
    part[i] = 0;
  }
}

KERNEL(gemm) {
  local float ta[DEEP][TILE + 4], tb[DEEP][TILE + 4];
  size_t across = (x.n + (size_t)TILE - 1) / TILE, row_stride = (x.m + (size_t)TILE - 1) / TILE, g = get_group_id(0);
  size_t c0 = g % across * TILE, r0 = g / across % row_stride * TILE, batch = g / across / row_stride;
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4;
  view va = left(a, &x, batch), vb = col_stride(b, &x, batch);
  float part[16] = {0}, all[16] = {0};
  for (size_t k0 = 0; k0 < x.k; k0 += DEEP) {
    for (uint i = t; i < TILE * DEEP; i += SIZE) { // adjacent threads read adjacent words
      uint r = va.col_stride == 1 ? i / DEEP : i % TILE, ka = va.col_stride == 1 ? i % DEEP : i / TILE;
      uint n = vb.col_stride == 1 ? i % TILE : i / DEEP, kb = vb.col_stride == 1 ? i / TILE : i % DEEP;
      ta[ka][r] = r0 + r < x.m && k0 + ka < x.k ? at(&va, r0 + r, k0 + ka) : 0;
      tb[kb][n] = c0 + n < x.n && k0 + kb < x.k ? at(&vb, k0 + kb, c0 + n) : 0;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    multiply(ta, tb, ty, tx, part);
    barrier(CLK_LOCAL_MEM_FENCE);
    if ((k0 + DEEP) % DEPTH == 0 || k0 + DEEP >= x.k) flush_partial(part, all);
  }
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    size_t row = r0 + ty + i / 4, column = c0 + tx + i % 4;
    if (row < x.m && column < x.n) keep_gemm(dst, c, &x, batch, row, column, all[i]);
  }
}

// gemm_end applies the bias and the activation to a product that cuBLAS computed.
KERNEL(gemm_end) {
  size_t i = get_global_id(0), column = i % x.n, row = i / x.n % x.m, batch = i / x.n / x.m;
  if (batch >= max(x.l, 1u)) return;
  size_t ld = x.p[2] ? x.p[2] : x.n, from = x.p[5] ? x.p[5] : x.m * ld;
  store_result(dst + batch * from + row * ld, c, column, dst[batch * from + row * ld + column], 0, x.flags);
}

// gemm_few handles GEMMs with few rows or few outputs. Each work-group computes q[0] elements of one row, with
// many threads per element.
KERNEL(gemm_few) {
  local float s[SIZE];
  uint columns = x.q[0];
  size_t across = (x.n + (size_t)columns - 1) / columns, g = get_group_id(0), t = get_local_id(0);
  size_t column = g % across * columns + t % columns, row = g / across % x.m, batch = g / across / x.m;
  view va = left(a, &x, batch), vb = col_stride(b, &x, batch);
  float v = 0;
  for (size_t k = t / columns; column < x.n && k < x.k; k += SIZE / columns) v = fma(at(&va, row, k), at(&vb, k, column), v);
  v = sum(v, columns, s);
  if (t < columns && column < x.n) keep_gemm(dst, c, &x, batch, row, column, v);
}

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

// gemm_blocks multiplies Q8 by Q8 or Q4.
KERNEL(gemm_blocks) {
  local float s[SIZE];
  size_t across = (x.n + (size_t)COLUMNS - 1) / COLUMNS, blocks = x.k / 32, t = get_local_id(0);
  size_t column = get_group_id(0) % across * COLUMNS + t % COLUMNS, row = get_group_id(0) / across;
  bool small = x.op == GEMM_Q4;
  uint words = small ? Q4_WORDS : Q8_WORDS;
  global const uint *va = (global const uint *)a + row * blocks * Q8_WORDS, *vb = (global const uint *)b + column * blocks * words;
  float v = 0;
  for (size_t i = t / COLUMNS; column < x.n && i < blocks; i += SIZE / COLUMNS) {
    global const uint *p = va + i * Q8_WORDS, *q = vb + i * words;
    int d = 0;
    if (small)
      for (int j = 1; j < 5; j++) {
        d = dot4(p[j], q[j] & 0x0f0f0f0f, d);
        d = dot4(p[j + 4], q[j] >> 4 & 0x0f0f0f0f, d);
        d -= 8 * dot4(p[j], 0x01010101, dot4(p[j + 4], 0x01010101, 0));
      }
    else
      for (int j = 1; j < 9; j++) d = dot4(p[j], q[j], d);
    v = fma(as_float(p[0]) * as_float(q[0]), (float)d, v);
  }
  v = sum(v, COLUMNS, s);
  if (t < COLUMNS && column < x.n) store_result(dst + row * x.n, c, column, v, param(&x, 0), x.flags);
}

KERNEL(gemm_i8) {
  local int s[SIZE];
  size_t across = (x.n + (size_t)COLUMNS - 1) / COLUMNS, words = x.k / 4, t = get_local_id(0);
  size_t column = get_group_id(0) % across * COLUMNS + t % COLUMNS, row = get_group_id(0) / across;
  int v = 0;
  for (size_t i = t / COLUMNS; column < x.n && i < words; i += SIZE / COLUMNS)
    v = dot4(((global const uint *)a)[row * words + i], ((global const uint *)b)[column * words + i], v);
  s[t] = v;
  barrier(CLK_LOCAL_MEM_FENCE);
  if (t >= COLUMNS || column >= x.n) return;
  for (uint i = t + COLUMNS; i < SIZE; i += COLUMNS) v += s[i];
  ((global int *)dst)[row * x.n + column] = v;
}

static __attribute__((always_inline)) void quantize_block(global uint *to, global const float *a, bool small) {
  float limit = small ? 7 : 127, m = 0;
  for (int e = 0; e < 32; e++) m = join(LARGEST, m, fabs(a[e]));
  float scale = m / limit;
  bool plain = scale > 0 && m < INFINITY;
  to[0] = plain || scale == 0 ? as_uint(scale) : 0x7fc00000;
  for (int j = 0; j < (small ? 4 : 8); j++) to[1 + j] = 0;
  for (int e = 0; e < 32; e++) {
    int q = plain ? (int)fmax(fmin(rint(a[e] / scale), limit), -limit) : 0;
    if (small) to[1 + e % 16 / 4] |= (uint)(q + 8) << (e % 4 * 8 + e / 16 * 4);
    else to[1 + e / 4] |= (uint)(q & 255) << (e % 4 * 8);
  }
}

// quantize quantizes one block per thread.
KERNEL(quantize) {
  size_t i = get_global_id(0);
  if (i < area(&x) / 32) quantize_block((global uint *)dst + i * (x.dst == Q4 ? Q4_WORDS : Q8_WORDS), a + i * 32, x.dst == Q4);
}
