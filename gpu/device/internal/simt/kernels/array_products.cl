// This file has the sums of products in F64 and I64.

enum { ARRAY_CHAIN = 256 };

INLINE value add_product(uint type, value sum, value x, value y) {
  return type == F64 ? as_ulong(fma(as_double(x), as_double(y), as_double(sum))) : sum + x * y;
}

// A work-group of array_gemm has a square of threads, each with 4 × 4 results. It stages so many terms at a time.
enum { THREAD_SIDE = SIZE == 256 ? 16 : 8, ARRAY_TILE = 4 * THREAD_SIDE, STAGED_TERMS = 16, TERM_PITCH = ARRAY_TILE + 1 };

// stage_terms copies some terms of ARRAY_TILE rows, with adjacent threads along the axis that is adjacent in memory.
INLINE void stage_terms(local value *to, global const value *from, uint rows, uint lead, uint terms, uint step) {
  for (uint i = get_local_id(0); i < ARRAY_TILE * STAGED_TERMS; i += SIZE) {
    uint row = step == 1 ? i / STAGED_TERMS : i % ARRAY_TILE, term = step == 1 ? i % STAGED_TERMS : i / ARRAY_TILE;
    to[term * TERM_PITCH + row] = row < rows && term < terms ? from[(size_t)row * lead + (size_t)term * step] : 0;
  }
}

INLINE void multiply_values(uint type, global float *dst, global const value *a, global const value *b, const call *x,
                            local value *s) {
  uint across = (x->n + ARRAY_TILE - 1) / ARRAY_TILE, down = (x->m + ARRAY_TILE - 1) / ARRAY_TILE;
  size_t group = group_id(x), batch = group / across / down;
  size_t top = group / across % down * ARRAY_TILE, left = group % across * ARRAY_TILE;
  uint row = get_local_id(0) / THREAD_SIDE, column = get_local_id(0) % THREAD_SIDE;
  local value *rows = s, *columns = s + STAGED_TERMS * TERM_PITCH;
  a += batch * x->p[0] + top * x->p[1];
  b += batch * x->p[3] + left * x->p[5];
  value sums[16], chains[16];
#pragma unroll
  for (uint i = 0; i < 16; i++) sums[i] = chains[i] = 0;
  for (uint first = 0; first < x->k; first += STAGED_TERMS) {
    uint terms = min(x->k - first, (uint)STAGED_TERMS);
    stage_terms(rows, a + (size_t)first * x->p[2], x->m - top, x->p[1], terms, x->p[2]);
    stage_terms(columns, b + (size_t)first * x->p[4], x->n - left, x->p[5], terms, x->p[4]);
    barrier(CLK_LOCAL_MEM_FENCE);
    for (uint at = 0; at < terms * TERM_PITCH; at += TERM_PITCH) {
#pragma unroll
      for (uint i = 0; i < 16; i++)
        chains[i] = add_product(type, chains[i], rows[at + i / 4 * THREAD_SIDE + row], columns[at + i % 4 * THREAD_SIDE + column]);
    }
    if ((first + terms) % ARRAY_CHAIN == 0 || first + terms == x->k) {
#pragma unroll
      for (uint i = 0; i < 16; i++) sums[i] = fold_values(type, PLUS, sums[i], chains[i]), chains[i] = 0;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    size_t m = top + i / 4 * THREAD_SIDE + row, n = left + i % 4 * THREAD_SIDE + column;
    if (m < x->m && n < x->n) store_value(dst, type, (batch * x->m + m) * x->n + n, sums[i]);
  }
  RECONVERGE
}

KERNEL(array_gemm) {
  local value s[2 * STAGED_TERMS * TERM_PITCH];
  multiply_values(F64, dst, (global const value *)a, (global const value *)b, &x, s);
}

KERNEL(array_gemm_integers) {
  local value s[2 * STAGED_TERMS * TERM_PITCH];
  multiply_values(I64, dst, (global const value *)a, (global const value *)b, &x, s);
}

// array_correlate has one thread for each result.
KERNEL(array_correlate) {
  size_t height = x.p[0], width = x.p[1], rows = x.p[2], columns = x.p[3];
  size_t out_height = height - rows + 1, out_width = width - columns + 1;
  size_t i = thread_id(&x), plane = i / out_width / out_height;
  if (plane >= area(&x)) return;
  global const value *image = (global const value *)a + plane / x.n * x.k * height * width;
  global const value *weights = (global const value *)b + plane % x.n * x.k * rows * columns;
  image += i / out_width % out_height * width + i % out_width;
  value sum = 0, chain = 0;
  uint term = 0;
  for (uint channel = 0; channel < x.k; channel++, image += height * width)
    for (uint row = 0; row < rows; row++)
      for (uint column = 0; column < columns; column++) {
        chain = add_product(x.dst, chain, image[row * width + column], weights[term++]);
        if (term % ARRAY_CHAIN == 0) sum = fold_values(x.dst, PLUS, sum, chain), chain = 0;
      }
  store_value(dst, x.dst, i, fold_values(x.dst, PLUS, sum, chain));
}
