// This file has the matmuls of 8-bit operands on the tensor cores. A work-group has WIDE × WIDE results, a warp 64 × 32
// of them, and a lane four in each of FRAGMENTS rectangles of 16 × 8.
//
// A stage in local memory holds 64 bytes of WIDE rows of A, and then of WIDE columns of B.

enum { FRAGMENTS = 16, STAGED_QUADS = 2 * WIDE * 4 };

// staged_quad returns the position of a quad of a line. The order within a line varies, so that the same quad of eight
// consecutive lines lies in different banks.
INLINE uint staged_quad(uint line, uint quad) { return 4 * line + (quad ^ line / 2 % 4); }

INLINE local uint *staged_word(local uint4 *s, uint line, uint word) {
  return (local uint *)(s + staged_quad(line, word / 4)) + word % 4;
}

INLINE uint warp_row(void) { return get_local_id(0) / WARP / 4 * 64; }
INLINE uint warp_column(void) { return get_local_id(0) / WARP % 4 * 32; }

// result_row and result_column return the position in the tile of a lane's result i, which is in fragment i / 4.
INLINE uint result_row(uint i) { return warp_row() + i / 16 * 16 + i / 2 % 2 * 8 + get_local_id(0) % WARP / 4; }
INLINE uint result_column(uint i) { return warp_column() + i / 4 % 4 * 8 + get_local_id(0) % 4 * 2 + i % 2; }

INLINE int int_of(int4 v, uint i) { return word_of(as_uint4(v), i); }

// load_columns loads a warp's four fragments of B.
INLINE void load_columns(uint4 *columns, local const uint4 *s, local uint *warp) {
  uint lane = get_local_id(0) % WARP, own = staged_quad(WIDE + warp_column() + lane % 8, lane / 8);
  UNROLL for (uint i = 0; i < 4; i++) columns[i] = load_matrices(s, own + 4 * 8 * i, warp);
}

// load_rows loads one of the two parts of A for the four fragments from the given one, which have the same rows.
INLINE uint4 load_rows(local const uint4 *s, uint fragment, uint part, local uint *warp) {
  uint lane = get_local_id(0) % WARP;
  return load_matrices(s, staged_quad(warp_row() + lane % 16, 2 * part + lane / 16) + 16 * fragment, warp);
}

// multiply_rows adds the products of a stage to the four fragments from the given one.
INLINE void multiply_rows(int4 *d, local const uint4 *s, uint fragment, const uint4 *columns, local uint *warp) {
  UNROLL for (uint part = 0; part < 2; part++) {
    uint4 rows = load_rows(s, fragment, part, warp);
    UNROLL for (uint i = 0; i < 4; i++) d[i] = mma_32(rows, part ? columns[i].hi : columns[i].lo, d[i], warp);
  }
}

INLINE void multiply_stage(int4 *sums, local const uint4 *s, local uint *warp) {
  uint4 columns[4];
  load_columns(columns, s, warp);
  UNROLL for (uint i = 0; i < FRAGMENTS; i += 4) multiply_rows(sums + i, s, i, columns, warp);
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
  int4 sums[FRAGMENTS] = {0};
#pragma nounroll
  for (uint from = 0; from < x.k / 4; from += 16) {
    UNROLL for (uint i = 0; i < WIDE * 16; i += SIZE) {
      uint line = i / 16 + t / 16;
      *staged_word(s, line, t % 16) = word_in_row(a, &x, o.row + line, x.m, from + t % 16);
      *staged_word(s, WIDE + line, t % 16) = word_in_row(b, &x, o.column + line, x.n, from + t % 16);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    multiply_stage(sums, s, warp);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i++) {
    size_t row = o.row + result_row(i), column = o.column + result_column(i);
    if (row < x.m && column < x.n) ((global int *)dst)[row * x.n + column] = int_of(sums[i / 4], i % 4);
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
  int4 sums[FRAGMENTS] = {0};
  int of_line = 0;
#pragma nounroll
  for (uint from = 0; from < x.k / 4; from += 16) {
#pragma nounroll
    for (uint i = 0; i < WIDE * 16; i += SIZE) {
      uint line = i / 16 + t / 16;
      *staged_word(s, line, t % 16) = affine_activations(a, &x, in, o.row + line, from + t % 16);
      *staged_word(s, WIDE + line, t % 16) = affine_weights(b, &x, o.column + line, from + t % 16);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    UNROLL for (uint i = 0; i < 4; i++) of_line = dot16(s[4 * t + (t / 2 + i) % 4], (uint4)(ONES), of_line);
    multiply_stage(sums, s, warp);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  of_lines[t] = of_line;
  barrier(CLK_LOCAL_MEM_FENCE);
  UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i++) {
    uint row = result_row(i), column = result_column(i);
    store_affine(dst, c, &x, in, o.row + row, o.column + column, int_of(sums[i / 4], i % 4), of_lines[row],
                 of_lines[WIDE + column]);
  }
  RECONVERGE
}
