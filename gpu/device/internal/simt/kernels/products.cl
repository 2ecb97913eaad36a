// This file has the floating-point matrix multiplication kernels.

// The threads of a work-group form a square of SIDE × SIDE.
enum { SIDE = SIZE == 256 ? 16 : 8, TILE = 4 * SIDE, DEEP = 16 };

// A view is a strided matrix whose second index is the one that a product sums over.
typedef struct {
  global const float *v;
  uint type;
  size_t row_stride, k_stride;
} view;

static float element(global const float *v, uint type, size_t i) {
  if (type == F16) return vload_half(i, (global const half *)v);
  return type == BF16 ? as_float((uint)((global const ushort *)v)[i] << 16) : v[i];
}

static float at(const view *m, size_t row, size_t k) {
  return element(m->v, m->type, row * m->row_stride + k * m->k_stride);
}

static view matrix(global const float *v, uint type, uint rows, uint depth, uint ld, bool trans, size_t from) {
  view m = {type == F32 ? v + from : (global const float *)((global const ushort *)v + from), type};
  m.row_stride = trans ? 1 : ld ? ld : depth;
  m.k_stride = !trans ? 1 : ld ? ld : rows;
  return m;
}

static view left(global const float *a, const call *x, size_t batch) {
  return matrix(a, x->a, x->m, x->k, x->p[0], x->flags & TRANS_A, batch * x->p[3]);
}

static view right(global const float *b, const call *x, size_t batch) {
  return matrix(b, x->b, x->n, x->k, x->p[1], !(x->flags & TRANS_B), batch * x->p[4]);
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

// total adds a product's last chain to the earlier ones. A single sum, for which q[0] is zero, keeps a result of -0.
static float total(const call *x, float all, float part) { return x->q[0] ? all + part : part; }

// A tile is the part of a batch of products that one work-group computes.
typedef struct {
  size_t batch, row, column;
} tile;

static tile own_tile(const call *x, uint side) {
  uint across = (x->n - 1) / side + 1, down = (x->m - 1) / side + 1, g = group_id(x);
  return (tile){g / across / down, g / across % down * side, g % across * side};
}

// load_tile copies DEEP columns of some rows of m to local memory, transposed and padded with zeros. Adjacent threads
// read adjacent elements.
INLINE void load_tile(local float *to, uint side, const view *m, size_t r0, size_t rows, size_t k0, size_t depth) {
  uint t = get_local_id(0);
  bool along = m->k_stride == 1;
  uint r = along ? t / DEEP : t % side, k = along ? t % DEEP : t / side;
  uint dr = along ? SIZE / DEEP : 0, dk = along ? 0 : SIZE / side;
  uint last_r = min(rows - r0, (size_t)side), last_k = min(depth - k0, (size_t)DEEP);
  size_t from = (r0 + r) * m->row_stride + (k0 + k) * m->k_stride, step = dr * m->row_stride + dk * m->k_stride;
#pragma unroll
  for (uint i = 0; i < side * DEEP / SIZE; i++, r += dr, k += dk, from += step)
    to[k * (side + 4) + r] = r < last_r && k < last_k ? element(m->v, m->type, from) : 0;
}

// gemm starts a new chain after every q[0] terms, a multiple of DEEP. If q[0] is zero, there is a single sum, which
// cannot be sliced.
KERNEL(gemm) {
  local float ta[DEEP][TILE + 4], tb[DEEP][TILE + 4];
  tile o = own_tile(&x, TILE);
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4, chained = 0;
  view va = left(a, &x, o.batch), vb = right(b, &x, o.batch);
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, x.k, DEPTH);
  float part[16] = {0}, all[16];
  resume16(&u, all);
  for (size_t k0 = u.from; k0 < u.to; k0 += DEEP) {
    if (x.a == F32 && x.b == F32) { // Without a branch on the type of each element, all loads are in flight together.
      view fa = {va.v, F32, va.row_stride, va.k_stride}, fb = {vb.v, F32, vb.row_stride, vb.k_stride};
      load_tile(ta[0], TILE, &fa, o.row, x.m, k0, x.k);
      load_tile(tb[0], TILE, &fb, o.column, x.n, k0, x.k);
    } else {
      load_tile(ta[0], TILE, &va, o.row, x.m, k0, x.k);
      load_tile(tb[0], TILE, &vb, o.column, x.n, k0, x.k);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    multiply(ta, tb, ty, tx, part);
    barrier(CLK_LOCAL_MEM_FENCE);
    if ((chained += DEEP) == x.q[0]) flush_partial(part, all), chained = 0;
  }
#pragma unroll
  for (uint i = 0; i < 16; i++) all[i] = total(&x, all[i], part[i]);
  suspend16(&u, all);
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    size_t row = o.row + ty + i / 4, column = o.column + tx + i % 4;
    if (row < x.m && column < x.n && is_last_slice(&u)) keep_gemm(dst, c, &x, o.batch, row, column, all[i]);
  }
}

// gemm_few handles GEMMs with few rows or few outputs. Each work-group computes q[0] elements of one row, with one
// thread per chain.
KERNEL(gemm_few) {
  local float s[SIZE];
  uint columns = x.q[0];
  size_t across = (x.n + (size_t)columns - 1) / columns, g = group_id(&x), t = get_local_id(0);
  size_t column = g % across * columns + t % columns, row = g / across % x.m, batch = g / across / x.m;
  view va = left(a, &x, batch), vb = right(b, &x, batch);
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, x.k, SIZE / columns * DEPTH);
  float all = resume(&u, 0, 0);
  for (size_t from = u.from; from < u.to; from += SIZE / columns * DEPTH) {
    size_t k = from + t / columns * DEPTH, end = column < x.n ? min(k + DEPTH, (size_t)x.k) : 0;
    float v = 0;
    for (; x.a == F32 && x.b == F32 && k + 8 <= end; k += 8) // Eight loads are in flight at a time.
#pragma unroll
      for (uint i = 0; i < 8; i++)
        v = fma(va.v[row * va.row_stride + (k + i) * va.k_stride],
                vb.v[column * vb.row_stride + (k + i) * vb.k_stride], v);
    for (; k < end; k++) v = fma(at(&va, row, k), at(&vb, column, k), v);
    all = add_chains(all, v, columns, s);
  }
  suspend(&u, all);
  if (t < columns && column < x.n && is_last_slice(&u)) keep_gemm(dst, c, &x, batch, row, column, all);
}
