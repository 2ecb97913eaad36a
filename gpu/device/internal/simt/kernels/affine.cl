// This file has the matmul of int8 weights with activations that it quantizes by a scale and a zero point.

INLINE uint to_byte(float v) { return v > 0 ? (uint)fmin(v, 255) : 0; }

enum { ONES = 0x01010101 };

// An affine_input holds the scale and the zero point of A.
typedef struct {
  float scale;
  uint zero;
} affine_input;

INLINE affine_input affine_input_of(global const float *c, const call *x) {
  return (affine_input){c[4 * (size_t)x->n], to_byte(c[4 * (size_t)x->n + 1])};
}

// affine_activations returns four integers of a row of A, or zero beyond A. The products take signed bytes, so each is
// the quantized value minus 128.
INLINE uint affine_activations(global const float *a, const call *x, affine_input in, size_t row, uint word) {
  uint q = 0;
  if (row < x->m && word < x->k / 4)
#pragma unroll
    for (uint e = 0; e < 4; e++) q |= (to_byte(rint(a[row * x->k + 4 * word + e] / in.scale) + in.zero) ^ 128) << 8 * e;
  return q;
}

// affine_weights returns four weights of a column, or zero beyond B.
INLINE uint affine_weights(global const float *b, const call *x, size_t column, uint word) {
  uint words = x->k / 4;
  return column < x->n && word < words ? ((global const uint *)b)[(column / 16 * words + word) * 16 + column % 16] : 0;
}

// store_affine stores a result, given the sums of its products, of the integers of its row and of those of its column.
INLINE void store_affine(global float *dst, global const float *c, const call *x, affine_input in, size_t row,
                         size_t column, int products, int of_row, int of_column) {
  global const uint *table = (global const uint *)c;
  size_t n = x->n;
  if (row >= x->m || column >= n) return;
  uint centred = of_row + (128 - in.zero) * x->k;
  uint sum = products + 128u * of_column - centred * table[2 * n + column] - in.zero * table[3 * n + column];
  dst[row * n + column] = canon((float)as_int(sum) * (in.scale * c[column]) + c[n + column]);
}

// gemm_affine gives each thread 4 × 4 results.
KERNEL(gemm_affine) {
  local uint ta[DEEP][TILE + 4], tb[DEEP][TILE + 4];
  tile o = own_tile(&x, TILE);
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4, words = x.k / 4;
  affine_input in = affine_input_of(c, &x);
  int sums[16] = {0}, of_rows[4] = {0}, of_columns[4] = {0};
  for (uint k0 = 0; k0 < words; k0 += DEEP) {
    for (uint i = t; i < TILE * DEEP; i += SIZE) {
      ta[i % DEEP][i / DEEP] = affine_activations(a, &x, in, o.row + i / DEEP, k0 + i % DEEP);
      tb[i / TILE][i % TILE] = affine_weights(b, &x, o.column + i % TILE, k0 + i / TILE);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
#pragma unroll 1
    for (uint k = 0; k < DEEP; k++) {
#pragma unroll
      for (uint i = 0; i < 16; i++) sums[i] = dot4(ta[k][ty + i / 4], tb[k][tx + i % 4], sums[i]);
#pragma unroll
      for (uint i = 0; i < 4; i++) {
        of_rows[i] = dot4(ta[k][ty + i], ONES, of_rows[i]);
        of_columns[i] = dot4(tb[k][tx + i], ONES, of_columns[i]);
      }
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
#pragma unroll
  for (uint i = 0; i < 16; i++)
    store_affine(dst, c, &x, in, o.row + ty + i / 4, o.column + tx + i % 4, sums[i], of_rows[i / 4], of_columns[i % 4]);
}
