// mma_sdpa is sdpa_tiled with the flag HalfScores. For each block of the head, a thread quantizes one token or one row
// straight into the two stages.
KERNEL(mma_sdpa) {
  WARP_MEMORY;
  local uint4 stages[2 * STAGED_QUADS];
  local float scales[2 * WIDE] ALIGNED;
  uint t = get_local_id(0), g = group_id(&x), across = (x.q[2] - 1) / WIDE + 1;
  uint number = x.q[0] + g / across / sdpa_matrices(&x), second = g / across % sdpa_matrices(&x);
  sdpa_tile own = sdpa_tile_at(&x, number);
  patch o = {0, own.tokens, g % across * WIDE, own.rows};
  global const float *line = t < WIDE ? token_line(a, c, &x, own, second, t)
                                      : row_line(b, &x, own, second, o.column + t - WIDE);
  float sums[4 * FRAGMENTS] = {0};
#pragma nounroll
  for (uint k = 0; k < (o.column < o.columns ? x.k : 0); k += BLOCK_TERMS) {
    uint4 ints[8];
    scales[t] = quantize_head(ints, line, &x, k);
    UNROLL for (uint i = 0; i < 8; i++) stages[i / 4 * STAGED_QUADS + staged_quad(t, i % 4)] = ints[i];
    barrier(CLK_LOCAL_MEM_FENCE);
    float4 d[FRAGMENTS] = {0};
    UNROLL for (uint i = 0; i < 2; i++) multiply_half_stage(d, stages + i * STAGED_QUADS, warp);
    add_half_block(sums, d, scales);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  global float *to = sdpa_matrix(scratch, &x, number, second) + o.column;
  UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i += 2)
    if (result_row(i) < o.lines && o.column + result_column(i) < o.columns)
      *(global float2 *)(to + result_row(i) * x.q[2] + result_column(i)) = (float2)(sums[i], sums[i + 1]);
  RECONVERGE
}
