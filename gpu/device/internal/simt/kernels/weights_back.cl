// This file has the backward pass of a matmul with GGUF weights, whose blocks have q[0] bytes.

enum { ACCUMULATE = 1, BACK_TILE = 2 * TILE };

// load_weights decodes BACK_TILE columns of DEEP rows of B into local memory, padded with zeros. A thread decodes one
// piece of 16 weights. The matrix starts at the row top of B.
INLINE void load_weights(local float *to, global const float *b, const call *x, size_t top, size_t k0, size_t column) {
  uint t = get_local_id(0), k = t % DEEP, first = t / DEEP * 16;
  if (first >= BACK_TILE) return;
  piece p = {0};
  if (k0 + k < x->k && column + first < x->n)
    p = piece_of(weight_row(b, x->b, x->q[0], x->n, top + k0 + k), x->b, x->q[0], 2, (column + first) / 16);
  to += k * (BACK_TILE + 4) + first;
#pragma unroll
  for (uint i = 0; i < 16; i++) to[i] = p.scale * (char)(word_of(p.ints, i / 4) >> i % 4 * 8) - p.minimum;
}

// spread returns the position in a tile of a thread's i-th row or column. They form two runs of four, half a tile
// apart, so that the threads of a warp read local memory without bank conflicts.
INLINE uint spread(uint thread, uint i) { return 4 * thread + i / 4 * TILE + i % 4; }

// gemm_gguf_back gives each thread 8 × 8 results, so a weight is decoded once for BACK_TILE rows of A. The total of the
// finished chains is kept in Dst, which halves the registers that a thread needs.
KERNEL(gemm_gguf_back) {
  local float ta[DEEP][BACK_TILE + 4] __attribute__((aligned(16))), tb[DEEP][BACK_TILE + 4] __attribute__((aligned(16)));
  tile o = own_tile(&x, BACK_TILE);
  uint ty = get_local_id(0) / SIDE, tx = get_local_id(0) % SIDE;
  view va = matrix(a, F32, x.m, x.k, x.p[0], false, 0), vb = matrix(b, x.b, x.n, x.k, 0, true, 0);
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, x.k, DEPTH);
  for (size_t from = u.from; from < u.to; from += DEPTH) {
    float part[64] = {0};
    for (size_t k0 = from; k0 < min(from + DEPTH, (size_t)x.k); k0 += DEEP) {
      load_tile(ta[0], BACK_TILE, &va, o.row, x.m, k0, x.k);
      if (x.b <= F16) load_tile(tb[0], BACK_TILE, &vb, o.column, x.n, k0, x.k);
      else load_weights(tb[0], b, &x, 0, k0, o.column);
      barrier(CLK_LOCAL_MEM_FENCE);
#pragma unroll 2
      for (uint k = 0; k < DEEP; k++)
#pragma unroll
        for (uint i = 0; i < 64; i++) part[i] = fma(ta[k][spread(ty, i / 8)], tb[k][spread(tx, i % 8)], part[i]);
      barrier(CLK_LOCAL_MEM_FENCE);
    }
    bool add = from > 0 || x.flags & ACCUMULATE;
#pragma unroll
    for (uint i = 0; i < 64; i++) {
      size_t row = o.row + spread(ty, i / 8), column = o.column + spread(tx, i % 8);
      global float *to = dst + row * x.n + column;
      if (row < x.m && column < x.n) *to = canon((add ? *to : 0) + (part[i] + 0));
    }
  }
}
