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

// A tile of halves has 32 columns. Its rows are padded, so that the fragments of a warp fall into different banks.
enum { HALF_DEEP = 32, HALF_PITCH = HALF_DEEP / 2 + 4 };

// load_halves rounds HALF_DEEP columns of WIDE rows of the F32 matrix m into local memory, padded with zeros.
INLINE void load_halves(local uint *to, const view *m, size_t r0, size_t rows, size_t k0, size_t depth) {
  uint t = get_local_id(0);
  bool along = m->k_stride == 1;
  uint r = along ? t / 16 : t % WIDE, k = 2 * (along ? t % 16 : t / WIDE), dr = along ? SIZE / 16 : 0;
  uint dk = along ? 0 : 2 * SIZE / WIDE, last_r = min(rows - r0, (size_t)WIDE);
  uint last_k = min(depth - k0, (size_t)HALF_DEEP);
  size_t from = (r0 + r) * m->row_stride + (k0 + k) * m->k_stride, step = dr * m->row_stride + dk * m->k_stride;
  UNROLL for (uint i = 0; i < WIDE * 16 / SIZE; i++, r += dr, k += dk, from += step)
    to[r * HALF_PITCH + k / 2] = pack_halves(r < last_r && k < last_k ? m->v[from] : 0,
                                             r < last_r && k + 1 < last_k ? m->v[from + m->k_stride] : 0);
}

// gemm_mma_f16 rounds F32 operands to binary16 and multiplies them on the tensor cores. A warp has 64 × 32 results.
KERNEL(gemm_mma_f16) {
  WARP_MEMORY;
  local uint s[2 * WIDE * HALF_PITCH];
  tile o = own_tile(&x, WIDE);
  uint t = get_local_id(0), row = t / WARP / 4 * 64 + t % WARP / 4, column = t / WARP % 4 * 32;
  local const uint *ta = s + row * HALF_PITCH + t % 4, *tb = s + (WIDE + column + t % WARP / 4) * HALF_PITCH + t % 4;
  view va = left(a, &x, o.batch), vb = right(b, &x, o.batch);
  float4 sums[16] = {0};
  for (size_t k0 = 0; k0 < x.k; k0 += HALF_DEEP) {
    load_halves(s, &va, o.row, x.m, k0, x.k);
    load_halves(s + WIDE * HALF_PITCH, &vb, o.column, x.n, k0, x.k);
    barrier(CLK_LOCAL_MEM_FENCE);
    UNROLL for (uint i = 0; i < 16 * HALF_DEEP / 8; i++) {
      local const uint *u = ta + i / 4 % 4 * 16 * HALF_PITCH + i / 16 * 4;
      uint w = tb[i % 4 * 8 * HALF_PITCH + i / 16 * 4];
      sums[i % 16] = mma_half((uint2)(u[0], u[8 * HALF_PITCH]), w, sums[i % 16], warp);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  local float *own = (local float *)s + t;
  UNROLL for (uint r = 0; r < 4; r++) {
    UNROLL for (uint i = 0; i < 4; i++) {
      float4 v = sums[4 * r + i];
      own[2 * i * SIZE] = v.x, own[(2 * i + 1) * SIZE] = v.y;
      own[(2 * i + 8) * SIZE] = v.z, own[(2 * i + 9) * SIZE] = v.w;
    }
    keep_staged(dst, c, &x, (tile){o.batch, o.row + row + 16 * r, o.column + column + t % 4 * 2}, own, 8, 2, 8);
  }
}
