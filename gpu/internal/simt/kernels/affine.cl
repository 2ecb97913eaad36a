// This file has the matmul of int8 weights with activations that it quantizes by a scale and a zero point.

INLINE uint to_byte(float v) { return v > 0 ? (uint)fmin(v, 255) : 0; }

// gemm_affine gives each thread 4 × 4 results. dot4 takes signed bytes, so the tile of A holds each integer minus 128.
KERNEL(gemm_affine) {
  local uint ta[DEEP][TILE + 4], tb[DEEP][TILE + 4];
  const uint ones = 0x01010101;
  tile o = own_tile(&x, TILE);
  size_t n = x.n;
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4, words = x.k / 4, zero = to_byte(c[4 * n + 1]);
  float scale = c[4 * n];
  int sums[16] = {0}, of_rows[4] = {0}, of_columns[4] = {0};
  for (uint k0 = 0; k0 < words; k0 += DEEP) {
    for (uint i = t; i < TILE * DEEP; i += SIZE) {
      size_t row = o.row + i / DEEP, column = o.column + i % TILE;
      uint ka = k0 + i % DEEP, kb = k0 + i / TILE, q = 0;
      if (row < x.m && ka < words)
        for (uint e = 0; e < 4; e++) q |= (to_byte(rint(a[row * x.k + 4 * ka + e] / scale) + zero) ^ 128) << 8 * e;
      ta[i % DEEP][i / DEEP] = q;
      tb[i / TILE][i % TILE] =
          column < n && kb < words ? ((global const uint *)b)[(column / 16 * words + kb) * 16 + column % 16] : 0;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
#pragma unroll 1
    for (uint k = 0; k < DEEP; k++) {
#pragma unroll
      for (uint i = 0; i < 16; i++) sums[i] = dot4(ta[k][ty + i / 4], tb[k][tx + i % 4], sums[i]);
#pragma unroll
      for (uint i = 0; i < 4; i++) {
        of_rows[i] = dot4(ta[k][ty + i], ones, of_rows[i]);
        of_columns[i] = dot4(tb[k][tx + i], ones, of_columns[i]);
      }
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  global const uint *table = (global const uint *)c;
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    size_t row = o.row + ty + i / 4, column = o.column + tx + i % 4;
    if (row >= x.m || column >= n) continue;
    uint centred = of_rows[i / 4] + (128 - zero) * x.k;
    uint sum = sums[i] + 128u * of_columns[i % 4] - centred * table[2 * n + column] - zero * table[3 * n + column];
    dst[row * n + column] = canon((float)as_int(sum) * (scale * c[column]) + c[n + column]);
  }
}
