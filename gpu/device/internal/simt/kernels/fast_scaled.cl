// This file has the fast kernels of the block-scaled matmuls, on the tiles of fast_integers.cl.

// A slab_feed moves a thread's share of the slabs of both panels to local memory: four quads and a scale. Without
// asynchronous copies, a slab waits in registers while the one before it is multiplied.
typedef struct {
  panel a, b;
  uint row, column;
  uint4 quads[4];
  float scale;
} slab_feed;

INLINE global const uint4 *quad_source(const slab_feed *f, uint slab, uint i) {
  uint t = get_local_id(0), line = i % 2 * SIZE / 4 + t / 4;
  return i < 2 ? f->a.ints + (4 * line_in(f->a, slab, f->row + line) + t % 4)
               : f->b.ints + (4 * line_in(f->b, slab, f->column + line) + t % 4);
}

INLINE global const float *scale_source(const slab_feed *f, uint slab) {
  uint t = get_local_id(0);
  panel own = {0, t < WIDE ? f->a.scales : f->b.scales, t < WIDE ? f->a.lines : f->b.lines};
  return own.scales + line_in(own, slab, t < WIDE ? f->row + t : f->column + t - WIDE);
}

INLINE uint quad_place(uint i) { return i * SIZE + staged_quad(get_local_id(0) / 4, get_local_id(0) % 4); }

INLINE void copy_slab(const slab_feed *f, uint slab, local uint4 *s, local float *scales) {
  UNROLL for (uint i = 0; i < 4; i++) copy_quad(s + quad_place(i), quad_source(f, slab, i));
  copy_float(scales + get_local_id(0), scale_source(f, slab));
  commit_copies();
}

INLINE void hold_slab(slab_feed *f, uint slab) {
  UNROLL for (uint i = 0; i < 4; i++) f->quads[i] = *quad_source(f, slab, i);
  f->scale = *scale_source(f, slab);
}

INLINE void stage_slab(const slab_feed *f, local uint4 *s, local float *scales) {
  UNROLL for (uint i = 0; i < 4; i++) s[quad_place(i)] = f->quads[i];
  scales[get_local_id(0)] = f->scale;
}

INLINE void add_rotated_stage(float *sums, local const uint4 *s, local const float *scales, local uint *warp) {
  uint4 columns[4];
  float2 of_columns[4];
  load_columns(columns, s, warp);
  UNROLL for (uint i = 0; i < 4; i++) of_columns[i] = *(local const float2 *)(scales + WIDE + result_column(4 * i));
  UNROLL for (uint first = 0; first < 4 * FRAGMENTS; first += 16) {
    int4 d[4];
    UNROLL for (uint i = 0; i < 4; i++) d[i] = as_int(SUM_BIAS);
    multiply_rows(d, s, first / 4, columns, warp);
    UNROLL for (uint i = 0; i < 16; i++)
      sums[first + i] = add_rotated(sums[first + i], int_of(d[i / 4], i % 4), scales[result_row(first + i)],
                                    i % 2 ? of_columns[i / 4].y : of_columns[i / 4].x);
  }
}

// multiply_half_stage adds the products of a stage of binary16 values to all fragments.
INLINE void multiply_half_stage(float4 *d, local const uint4 *s, local uint *warp) {
  uint4 columns[4];
  load_columns(columns, s, warp);
  UNROLL for (uint step = 0; step < 2 * FRAGMENTS / 4; step++) {
    uint first = step / 2 * 4, part = step % 2;
    uint4 rows = load_rows(s, first, part, warp);
    UNROLL for (uint i = 0; i < 4; i++)
      d[first + i] = mma_halves(rows, part ? columns[i].hi : columns[i].lo, d[first + i], warp);
  }
}

// add_half_block adds the fragments of a whole block to the sums.
INLINE void add_half_block(float *sums, const float4 *d, local const float *scales) {
  UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i++)
    sums[i] = add_halves(sums[i], float_of(d[i / 4], i % 4), scales[result_row(i)], scales[WIDE + result_column(i)]);
}

// has_whole_pairs reports whether a tile has all its results, and each lane's adjacent ones form an aligned float2.
INLINE bool has_whole_pairs(global float *dst, const call *x, uint row, uint column) {
  size_t both_rows = (size_t)scaled_result(dst, x, 0, 0) | (size_t)scaled_result(dst, x, 1, 0);
  return row + WIDE <= x->q[1] && column + WIDE <= x->q[3] && both_rows % 8 == 0;
}

INLINE global float2 *result_pair(global float *dst, const call *x, uint row, uint column, uint i) {
  return (global float2 *)scaled_result(dst, x, row + result_row(i), column + result_column(0)) + i / 4 % 4 * 4;
}

INLINE void load_sums(float *sums, global float *dst, const call *x, uint row, uint column) {
  if (!has_whole_pairs(dst, x, row, column)) {
    UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i++)
      sums[i] = initial_sum(dst, x, row + result_row(i), column + result_column(i));
    return;
  }
  UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i += 2) {
    float2 pair = *result_pair(dst, x, row, column, i);
    sums[i] = pair.x, sums[i + 1] = pair.y;
  }
}

INLINE void store_sums(global float *dst, global const float *bias, const call *x, uint row, uint column,
                       const float *sums) {
  if (!has_whole_pairs(dst, x, row, column)) {
    UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i++)
      store_sum(dst, bias, x, row + result_row(i), column + result_column(i), sums[i]);
    return;
  }
  float2 added[4]; // Adding -0 changes no value.
  UNROLL for (uint i = 0; i < 4; i++)
    added[i] = bias ? vload2(0, bias + x->q[2] + column + result_column(4 * i)) : -0.0f;
  UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i += 2)
    *result_pair(dst, x, row, column, i) =
        (float2)(canon(sums[i] + added[i / 4 % 4].x), canon(sums[i + 1] + added[i / 4 % 4].y));
}

// stage_adapter copies the terms of a tile's rows and columns to SHALLOW_TERMS × SIZE words of local memory.
INLINE void stage_adapter(local float *s, global float *scratch, const call *x, uint row, uint column) {
  uint t = get_local_id(0);
  uint line = t < WIDE ? min(x->q[0] + row + t, x->m - 1) : x->m + min(x->q[2] + column + t - WIDE, x->n - 1);
  UNROLL for (uint k = 0; k < SHALLOW_TERMS; k++) s[k * SIZE + t] = *adapter_element(scratch, x, line, k);
}

// apply_adapter replaces the sums by what gemm_shallow would have made of them. They must be +0 if beta is zero.
INLINE void apply_adapter(float *sums, local const float *s, float alpha, float beta, uint terms) {
  float chains[4 * FRAGMENTS] = {0};
#pragma nounroll
  for (uint k = 0; k < terms; k++, s += SIZE)
    UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i++)
      chains[i] = fma(s[result_row(i)], s[WIDE + result_column(i)], chains[i]);
  UNROLL for (uint i = 0; i < 4 * FRAGMENTS; i++)
    sums[i] = fma(beta != 0 ? beta : -0.0f, sums[i], alpha * (0 + chains[i]));
}

// await_slab makes a slab readable in stage slab % 2, and starts to load the next one. The stages alternate, so that a
// slab needs only one barrier.
INLINE void await_slab(slab_feed *f, uint slab, uint slabs, local uint4 *stages, local float *scales) {
  uint now = slab % 2, next = 1 - now;
  if (!has_async_copies()) { // After the barrier, the assembler would move these loads behind the products.
    stage_slab(f, stages + now * STAGED_QUADS, scales + now * 2 * WIDE);
    hold_slab(f, min(slab + 1, slabs - 1));
  }
  await_copies();
  barrier(CLK_LOCAL_MEM_FENCE);
  if (has_async_copies() && slab + 1 < slabs)
    copy_slab(f, slab + 1, stages + next * STAGED_QUADS, scales + next * 2 * WIDE);
}

// multiply_slabs has the arguments and results of multiply_panels, and first applies a packed_adapter unless q[5] is
// zero. It needs two stages with their scales.
INLINE void multiply_slabs(global float *dst, global const float *bias, global float *scratch, const call *x,
                           bool is_half, local uint4 *stages, local float *scales, local uint *warp) {
  uint g = group_id(x), down = (x->q[1] + WIDE - 1) / WIDE, slabs = slabs_of(x);
  slab_feed f = {panel_at(scratch, 0, x->q[1], x), panel_at(scratch, x->q[4], x->q[3], x),
                 g % down * WIDE, g / down * WIDE};
  if (has_async_copies()) copy_slab(&f, 0, stages, scales);
  else hold_slab(&f, 0);
  float sums[4 * FRAGMENTS] = {0};
  global const packed_adapter *adapter = adapter_in(scratch, x);
  local float *terms = (local float *)(stages + STAGED_QUADS);
  if (x->q[5]) stage_adapter(terms, scratch, x, f.row, f.column);
  if (x->q[5] ? x->q[5] & READS_DST : x->flags & ADD_TO) load_sums(sums, dst, x, f.row, f.column);
  barrier(CLK_LOCAL_MEM_FENCE);
  if (x->q[5]) apply_adapter(sums, terms, adapter->alpha, adapter->beta, x->q[5] % READS_DST);
#pragma nounroll
  for (uint block = 0; block < slabs >> is_half; block++) {
    if (is_half) {
      float4 d[FRAGMENTS] = {0};
#pragma nounroll
      for (uint i = 0; i < 2; i++) {
        await_slab(&f, 2 * block + i, slabs, stages, scales);
        multiply_half_stage(d, stages + i * STAGED_QUADS, warp);
      }
      add_half_block(sums, d, scales + 2 * WIDE);
    } else {
      await_slab(&f, block, slabs, stages, scales);
      add_rotated_stage(sums, stages + block % 2 * STAGED_QUADS, scales + block % 2 * 2 * WIDE, warp);
    }
  }
  store_sums(dst, bias, x, f.row, f.column, sums);
  RECONVERGE
}

KERNEL(mma_rotated) {
  WARP_MEMORY;
  local uint4 stages[2 * STAGED_QUADS];
  local float scales[4 * WIDE] ALIGNED;
  multiply_slabs(dst, c, scratch, &x, false, stages, scales, warp);
}

KERNEL(mma_half) {
  WARP_MEMORY;
  local uint4 stages[2 * STAGED_QUADS];
  local float scales[4 * WIDE] ALIGNED;
  multiply_slabs(dst, c, scratch, &x, true, stages, scales, warp);
}
