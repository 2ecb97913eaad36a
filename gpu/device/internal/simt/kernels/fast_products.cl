// This file has the fast floating-point GEMMs. They take the arguments of gemm, and most have tiles of WIDE × WIDE.

enum { WIDE = 128 };

// keep_staged stores the 16 results that this thread has put into local memory, SIZE words apart. They are 8 columns
// of two rows, and the columns come in runs of adjacent ones.
static void keep_staged(global float *dst, global const float *bias, const call *x, tile first, local const float *v,
                        uint row_step, uint adjacent, uint column_step) {
#pragma nounroll
  for (uint i = 0; i < 16; i++) {
    size_t row = first.row + i / 8 * row_step, column = first.column + i % 8 / adjacent * column_step + i % adjacent;
    if (row < x->m && column < x->n) keep_gemm(dst, bias, x, first.batch, row, column, v[i * SIZE]);
  }
}

INLINE void unpack8(float *to, local const float *from) {
  float4 low = *(local const float4 *)from, high = *(local const float4 *)(from + WIDE / 2);
  to[0] = low.x, to[1] = low.y, to[2] = low.z, to[3] = low.w;
  to[4] = high.x, to[5] = high.y, to[6] = high.z, to[7] = high.w;
}

// multiply_tiles gives the same bits as gemm. A thread has 8 × 8 results, in four squares that are half a tile apart,
// and reads its operands from local memory 128 bits at a time.
INLINE void multiply_tiles(global float *dst, global const float *a, global const float *b, global float *c,
                           const call *x, uint b_type, local float *s) {
  local float *ta = s, *tb = s + DEEP * (WIDE + 4);
  tile o = own_tile(x, WIDE);
  uint t = get_local_id(0), ty = t / 16 * 4, tx = t % 16 * 4, chained = 0;
  view va = left(a, x, o.batch), vb = right(b, x, o.batch);
  va.type = F32, vb.type = b_type;
  float part[64] = {0}, all[64] = {0};
  for (size_t k0 = 0; k0 < x->k; k0 += DEEP) {
    load_tile(ta, WIDE, &va, o.row, x->m, k0, x->k);
    load_tile(tb, WIDE, &vb, o.column, x->n, k0, x->k);
    barrier(CLK_LOCAL_MEM_FENCE);
    UNROLL for (uint k = 0; k < DEEP; k++) {
      float u[8], w[8];
      unpack8(u, ta + k * (WIDE + 4) + ty), unpack8(w, tb + k * (WIDE + 4) + tx);
      UNROLL for (uint i = 0; i < 64; i++) part[i] = fma(u[i / 8], w[i % 8], part[i]);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    if ((chained += DEEP) == x->q[0]) {
      UNROLL for (uint i = 0; i < 4; i++) flush_partial(part + 16 * i, all + 16 * i);
      chained = 0;
    }
  }
  UNROLL for (uint r = 0; r < 8; r += 2) {
    UNROLL for (uint i = 0; i < 16; i++) s[i * SIZE + t] = total(x, all[8 * r + i], part[8 * r + i]);
    tile first = {o.batch, o.row + ty + r / 4 * (WIDE / 2) + r % 4, o.column + tx};
    keep_staged(dst, c, x, first, s + t, 1, 4, WIDE / 2);
  }
}

// The variants of gemm_tiled are named after the type of B, and A is F32.
#define gemm_tiled_body(type)                     \
  local float s[2 * DEEP * (WIDE + 4)] ALIGNED; \
  multiply_tiles(dst, a, b, c, &x, type, s);
VARIANT(gemm_tiled, F32, F32) VARIANT(gemm_tiled, F16, F16) VARIANT(gemm_tiled, BF16, BF16)
ANY_VARIANT(gemm_tiled, x.b)
