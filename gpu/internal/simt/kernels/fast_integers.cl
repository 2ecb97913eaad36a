// This file has the matmuls of 8-bit operands on the tensor cores. A work-group has WIDE × WIDE results, a warp 64 × 32
// of them, and a lane two adjacent ones in each of FRAGMENTS squares of 8 × 8.
//
// Local memory holds 64 integers of WIDE rows of A, and then of WIDE columns of B. The order of an integer sum does not
// matter, so a lane reads 16 adjacent bytes and gives one word of them to each mma. That has no bank conflicts.

enum { FRAGMENTS = 32, STAGED_QUADS = 2 * WIDE * 4 };

// fragment_row and fragment_column return the position in the tile of a lane's first result in fragment i.
INLINE uint fragment_row(uint i) { return get_local_id(0) / WARP / 4 * 64 + i / 4 * 8 + get_local_id(0) % WARP / 4; }
INLINE uint fragment_column(uint i) { return get_local_id(0) / WARP % 4 * 32 + i % 4 * 8 + get_local_id(0) % 4 * 2; }

// multiply_fragment adds the products of the staged integers to the two results of fragment i.
INLINE int2 multiply_fragment(local const uint4 *s, uint i, int2 d, local uint *warp) {
  uint t = get_local_id(0);
  uint4 u = s[t / WARP / 4 * 64 * 4 + i / 4 * WARP + t % WARP];
  uint4 w = s[(WIDE + t / WARP % 4 * 32) * 4 + i % 4 * WARP + t % WARP];
  UNROLL for (uint j = 0; j < 4; j++) d = mma_int8(word_of(u, j), word_of(w, j), d, warp);
  return d;
}

// fetch_rotated loads this thread's share of a block of both panels, and returns its scale.
INLINE float fetch_rotated(uint4 *ints, panel pa, panel pb, uint r0, uint c0, uint block) {
  uint t = get_local_id(0);
  UNROLL for (uint i = 0; i < 2; i++) {
    ints[i] = pa.ints[4 * line_in(pa, block, r0 + i * SIZE / 4 + t / 4) + t % 4];
    ints[2 + i] = pb.ints[4 * line_in(pb, block, c0 + i * SIZE / 4 + t / 4) + t % 4];
  }
  return *(t < WIDE ? pa.scales + line_in(pa, block, r0 + t) : pb.scales + line_in(pb, block, c0 + t - WIDE));
}

// mma_rotated has the arguments and results of gemm_rotated. It loads the next block while it multiplies one, and
// alternates between two stages, so that a block needs only one barrier.
KERNEL(mma_rotated) {
  WARP_MEMORY;
  local uint4 stages[2][STAGED_QUADS];
  local float their_scales[2][2 * WIDE] ALIGNED;
  panel pa = panel_at(scratch, 0, x.q[1], &x), pb = panel_at(scratch, x.q[4], x.q[3], &x);
  uint t = get_local_id(0), down = (pa.lines + WIDE - 1) / WIDE, blocks = rotated_blocks(&x);
  uint r0 = (uint)group_id(&x) % down * WIDE, c0 = (uint)group_id(&x) / down * WIDE;
  float sums[2 * FRAGMENTS];
  UNROLL for (uint i = 0; i < 2 * FRAGMENTS; i++)
    sums[i] = initial_sum(dst, &x, r0 + fragment_row(i / 2), c0 + fragment_column(i / 2) + i % 2);
  uint4 next[4];
  float scale = fetch_rotated(next, pa, pb, r0, c0, 0);
#pragma nounroll
  for (uint block = 0; block < blocks; block++) {
    local uint4 *s = stages[block % 2];
    local float *scales = their_scales[block % 2];
    UNROLL for (uint i = 0; i < 4; i++) s[i * SIZE + t] = next[i];
    scales[t] = scale;
    barrier(CLK_LOCAL_MEM_FENCE);
    scale = fetch_rotated(next, pa, pb, r0, c0, min(block + 1, blocks - 1));
    UNROLL for (uint i = 0; i < FRAGMENTS; i++) {
      int2 d = multiply_fragment(s, i, as_int(SUM_BIAS), warp);
      float of_row = scales[fragment_row(i)];
      float2 of_columns = *(local const float2 *)(scales + WIDE + fragment_column(i));
      sums[2 * i] = add_rotated(sums[2 * i], d.x, of_row, of_columns.x);
      sums[2 * i + 1] = add_rotated(sums[2 * i + 1], d.y, of_row, of_columns.y);
    }
  }
  UNROLL for (uint i = 0; i < 2 * FRAGMENTS; i++)
    store_sum(dst, c, &x, r0 + fragment_row(i / 2), c0 + fragment_column(i / 2) + i % 2, sums[i]);
  RECONVERGE
}

// word_in_row returns a word of a row of I8, or zero beyond its end. Rows past the last one repeat it.
INLINE uint word_in_row(global const float *v, const call *x, size_t row, size_t rows, uint word) {
  return word < x->k / 4 ? ((global const uint *)v)[min(row, rows - 1) * (x->k / 4) + word] : 0;
}

// mma_i8 has the arguments and results of gemm_i8.
KERNEL(mma_i8) {
  WARP_MEMORY;
  local uint4 s[STAGED_QUADS];
  tile o = own_tile(&x, WIDE);
  uint t = get_local_id(0);
  int2 sums[FRAGMENTS] = {0};
#pragma nounroll
  for (uint from = 0; from < x.k / 4; from += 16) {
    UNROLL for (uint i = 0; i < WIDE * 16; i += SIZE) {
      uint line = i / 16 + t / 16;
      ((local uint *)s)[i + t] = word_in_row(a, &x, o.row + line, x.m, from + t % 16);
      ((local uint *)s)[WIDE * 16 + i + t] = word_in_row(b, &x, o.column + line, x.n, from + t % 16);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    UNROLL for (uint i = 0; i < FRAGMENTS; i++) sums[i] = multiply_fragment(s, i, sums[i], warp);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  UNROLL for (uint i = 0; i < 2 * FRAGMENTS; i++) {
    size_t row = o.row + fragment_row(i / 2), column = o.column + fragment_column(i / 2) + i % 2;
    if (row < x.m && column < x.n) ((global int *)dst)[row * x.n + column] = i % 2 ? sums[i / 2].y : sums[i / 2].x;
  }
  RECONVERGE
}

// mma_affine has the arguments and results of gemm_affine. Each thread also adds up the integers of one staged line.
KERNEL(mma_affine) {
  WARP_MEMORY;
  local uint4 s[STAGED_QUADS];
  local int of_lines[2 * WIDE];
  tile o = own_tile(&x, WIDE);
  uint t = get_local_id(0);
  affine_input in = affine_input_of(c, &x);
  int2 sums[FRAGMENTS] = {0};
  int of_line = 0;
#pragma nounroll
  for (uint from = 0; from < x.k / 4; from += 16) {
#pragma nounroll
    for (uint i = 0; i < WIDE * 16; i += SIZE) {
      uint line = i / 16 + t / 16;
      ((local uint *)s)[i + t] = affine_activations(a, &x, in, o.row + line, from + t % 16);
      ((local uint *)s)[WIDE * 16 + i + t] = affine_weights(b, &x, o.column + line, from + t % 16);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    UNROLL for (uint i = 0; i < 4; i++) of_line = dot16(s[4 * t + (t / 2 + i) % 4], (uint4)(ONES), of_line);
    UNROLL for (uint i = 0; i < FRAGMENTS; i++) sums[i] = multiply_fragment(s, i, sums[i], warp);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  of_lines[t] = of_line;
  barrier(CLK_LOCAL_MEM_FENCE);
  UNROLL for (uint i = 0; i < 2 * FRAGMENTS; i++) {
    uint row = fragment_row(i / 2), column = fragment_column(i / 2) + i % 2;
    store_affine(dst, c, &x, in, o.row + row, o.column + column, i % 2 ? sums[i / 2].y : sums[i / 2].x, of_lines[row],
                 of_lines[WIDE + column]);
  }
  RECONVERGE
}
