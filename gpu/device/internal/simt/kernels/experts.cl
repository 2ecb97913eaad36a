// This file has the kernels for mixtures of experts, except gemm_grouped, which the matmul kernels in weights.cl run.

// group_by has one thread for each key, which counts the keys that come before its own.
KERNEL(group_by) {
  uint i = thread_id(&x), n = area(&x), place = 0;
  if (i >= n) return;
  global const int *keys = (global const int *)a;
  int key = keys[i];
  for (uint j = 0; j < n; j++) place += keys[j] < key || (keys[j] == key && j < i);
  ((global int *)dst)[place] = key;
  ((global uint *)dst)[n + place] = i / x.n;
  ((global uint *)c)[place] = ((global const uint *)b)[i];
}

// gemm_experts takes two launches for the q[2] rows of A that start at row q[1]. The first sorts those rows into tiles
// of at most TILE rows with the same matrix. The length of the second therefore does not depend on the order of the rows.

// A sorted_row is an element of the list in scratch memory, which is in ascending order of tiles.
typedef struct {
  uint tile, row; // The row is relative to q[1].
} sorted_row;

INLINE uint matrix_of(global const float *c, const call *x, uint row) {
  return min(((global const uint *)c)[(size_t)x->q[1] + row], x->l - 1);
}

// gemm_experts_sort has one thread for each row. The first tile of a matrix gets the smaller of two upper bounds on the
// number of tiles before it, so some numbers stay unused. Plan.gemmExperts relies on these bounds.
KERNEL(gemm_experts_sort) {
  uint i = thread_id(&x), lower = 0, earlier = 0;
  if (i >= x.q[2]) return;
  uint own = matrix_of(c, &x, i);
  for (uint j = 0; j < x.q[2]; j++) {
    uint other = matrix_of(c, &x, j);
    lower += other < own;
    earlier += other == own && j < i;
  }
  uint first_tile = min(lower / TILE + min(own, lower), lower);
  ((global sorted_row *)scratch)[lower + earlier] = (sorted_row){first_tile + earlier / TILE, i};
}

// tile_start returns the position of the first of n sorted rows whose tile is at least the given one.
INLINE uint tile_start(global const sorted_row *sorted, uint n, uint tile) {
  uint low = 0, high = n;
  while (low < high) {
    uint middle = (low + high) / 2;
    if (sorted[middle].tile < tile) low = middle + 1;
    else high = middle;
  }
  return low;
}

// gemm_experts computes BACK_TILE columns of one tile of rows, as gemm_gguf_back does, with 4 × 8 results for each
// thread. Blocks of weights have q[0] bytes. If q[3] is not zero, there is a single sum, which cannot be sliced.
KERNEL(gemm_experts) {
  local float ta[DEEP][TILE + 4] __attribute__((aligned(16))), tb[DEEP][BACK_TILE + 4] __attribute__((aligned(16)));
  local uint rows[TILE];
  const uint no_row = ~0u;
  global const sorted_row *sorted = (global const sorted_row *)scratch;
  uint t = get_local_id(0), ty = t / SIDE, tx = t % SIDE, across = (x.n - 1) / BACK_TILE + 1;
  uint own = group_id(&x) / across, start = tile_start(sorted, x.q[2], own);
  size_t first_column = group_id(&x) % across * BACK_TILE;
  if (t < TILE) rows[t] = start + t < x.q[2] && sorted[start + t].tile == own ? sorted[start + t].row : no_row;
  barrier(CLK_LOCAL_MEM_FENCE);

  sorted_row first = sorted[min(start, x.q[2] - 1)];
  size_t top = (size_t)matrix_of(c, &x, first.row) * x.k, chain = x.q[3] ? x.k : DEPTH;
  view vb = matrix(b, x.b, x.n, x.k, 0, !(x.flags & TRANS_B), top * x.n);
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, first.tile == own ? x.k : 0, DEPTH); // An unused tile has no terms.
  for (size_t from = u.from; from < u.to; from += chain) {
    float part[32] = {0};
    for (size_t k0 = from; k0 < min(from + chain, (size_t)x.k); k0 += DEEP) {
#pragma unroll
      for (uint i = 0; i < TILE * DEEP / SIZE; i++) {
        uint r = t / DEEP + i * (SIZE / DEEP);
        size_t k = k0 + t % DEEP;
        ta[t % DEEP][r] = rows[r] != no_row && k < x.k ? a[((size_t)x.q[1] + rows[r]) * x.k + k] : 0;
      }
      if (x.b <= F16) load_tile(tb[0], BACK_TILE, &vb, first_column, x.n, k0, x.k);
      else load_weights(tb[0], b, &x, top, k0, first_column);
      barrier(CLK_LOCAL_MEM_FENCE);
#pragma unroll 2
      for (uint k = 0; k < DEEP; k++)
#pragma unroll
        for (uint i = 0; i < 32; i++) part[i] = fma(ta[k][4 * ty + i / 8], tb[k][spread(tx, i % 8)], part[i]);
      barrier(CLK_LOCAL_MEM_FENCE);
    }
#pragma unroll
    for (uint i = 0; i < 32; i++) {
      uint row = rows[4 * ty + i / 8];
      size_t column = first_column + spread(tx, i % 8);
      global float *to = dst + ((size_t)x.q[1] + row) * x.n + column;
      if (row != no_row && column < x.n) *to = canon(x.q[3] ? part[i] : (from > 0 ? *to : 0) + (part[i] + 0));
    }
  }
}
