// This file has the fast kernels for GGUF weights. They have the arguments and results of those in weights.cl.

// EACH_FORMAT defines a kernel's variants. Their arguments are the weight type and the size of its blocks.
#define FORMAT(name, type, size) VARIANT_OF(BATCH_KERNEL, name, type, type, size)
#define EACH_FORMAT(name)                                                                            \
  FORMAT(name, Q4_0, 18) FORMAT(name, Q4_1, 20) FORMAT(name, Q5_0, 22) FORMAT(name, Q5_1, 24)        \
  FORMAT(name, Q8_0, 34) FORMAT(name, IQ4_NL, 18) FORMAT(name, Q2_K, 84) FORMAT(name, Q3_K, 110)     \
  FORMAT(name, Q4_K, 144) FORMAT(name, Q5_K, 176) FORMAT(name, Q6_K, 210) FORMAT(name, IQ4_XS, 136) \
  FORMAT(name, MXFP4, 17) ANY_VARIANT_OF(BATCH_KERNEL, name, x.b, x.q[2])

INLINE piece aligned_piece(bytes w, uint type, uint size, uint i) {
  return piece_of(w, type, size, size % 16 == 0 ? 16 : size % 4 == 0 ? 4 : 2, i);
}

enum { AHEAD = 4 };

// prefetch_blocks has eight lanes prefetch the 8·AHEAD blocks of 32 weights that start at block first of a row.
INLINE void prefetch_blocks(bytes w, uint type, uint size, uint first, uint blocks) {
  uint per_eight = has_small_blocks(type) ? 8 * size : size, last = blocks * per_eight / 8 - 1;
  UNROLL for (uint at = 0; at < AHEAD * per_eight; at += 8 * 64)
    prefetch_line(w + min(first / 8 * per_eight + at + get_local_id(0) % 8 * 64, (size_t)last));
}

// gemv_chain computes one row of the result for 32 rows of weights. Eight lanes share a row of weights, and each
// computes the terms of AHEAD blocks at a time. The sum then passes from lane to lane.
INLINE void gemv_chain(global float *dst, global const float *b, global float *c, global float *scratch, const call *x,
                       uint group, uint type, uint size, local uint *warp) {
  uint t = get_local_id(0), blocks = x->k / 32, row = group % x->q[1];
  size_t column = (size_t)(group / x->q[1]) * (SIZE / 8) + t / 8;
  bytes w = weight_row(b, type, size, x->k, first_weight_row(c, x, row) + min(column, (size_t)x->n - 1));
  activations in = activations_in(scratch, x->q[1], x->k);
  in.ints += 2 * row * blocks, in.headers += row * blocks;
  float sum = 0;
  prefetch_blocks(w, type, size, 0, blocks);
  for (uint from = 0; from < blocks; from += 8 * AHEAD) {
    prefetch_blocks(w, type, size, from + 8 * AHEAD, blocks);
    float scale[AHEAD];
    float2 v[AHEAD];
    UNROLL for (uint u = 0; u < AHEAD; u++) {
      uint next = from + 8 * u + t % 8, i = min(next, blocks - 1);
      float4 header = in.headers[i];
      float2 both = terms(type, aligned_piece(w, type, size, 2 * i), aligned_piece(w, type, size, 2 * i + 1), in, i,
                          header);
      // Past the end of the row, the product is -0, which changes no sum.
      scale[u] = next < blocks ? header.x : 0, v[u] = next < blocks ? both : (float2)(-0.0f);
    }
    UNROLL for (uint i = 0; i < 8 * AHEAD; i++)
      sum = warp_shuffle(add_terms(type, sum, scale[i / 8], v[i / 8]), t / 8 * 8 + i % 8, warp);
  }
  if (t % 8 == 0 && column < x->n)
    store_result(dst + (size_t)(x->q[0] + row) * x->n, bias_of(c, x), column, sum, param(x, 0), x->flags);
}

#define gemv_body(type, size)                                  \
  WARP_MEMORY;                                                 \
  MAYBE_BATCHED                                                \
  gemv_chain(dst, b, c, scratch, &x, group, type, size, warp); \
  RECONVERGE
EACH_FORMAT(gemv)

// A stage holds some blocks of a work-group's rows of weights or activations in local memory. Each row of integers is
// padded by four words, so that the fragments of a warp fall into different banks. The headers of weights are the scale
// and the minimum of each half of a block.
typedef struct {
  local uint *ints;
  local float4 *headers;
  uint rows, blocks;
} stage;

INLINE local uint *staged_ints(stage s, uint row, uint block) { return s.ints + row * (8 * s.blocks + 4) + 8 * block; }

INLINE local float4 *staged_header(stage s, uint row, uint block) { return s.headers + block * (s.rows + 1) + row; }

INLINE void stage_block(stage s, uint row, uint block, uint4 low, uint4 high, float4 header) {
  local uint4 *to = (local uint4 *)staged_ints(s, row, block);
  to[0] = low, to[1] = high, *staged_header(s, row, block) = header;
}

// stage_weights decodes blocks from the matrix that starts at row base of the weights. Rows and blocks past its end
// repeat the last ones.
INLINE void stage_weights(stage s, global const float *b, const call *x, uint type, uint size, size_t base,
                          size_t first, uint from) {
  UNROLL for (uint n = 0; n < s.rows * s.blocks / SIZE; n++) {
    uint i = n * SIZE + get_local_id(0), row = i / s.blocks, block = min(from + i % s.blocks, x->k / 32 - 1);
    bytes w = weight_row(b, type, size, x->k, base + min(first + row, (size_t)x->n - 1));
    uint ahead = min(block + 4 * s.blocks, x->k / 32 - 1);
    prefetch_line(w + ahead * size / (has_small_blocks(type) ? 1 : 8));
    piece p = aligned_piece(w, type, size, 2 * block), q = aligned_piece(w, type, size, 2 * block + 1);
    stage_block(s, row, i % s.blocks, p.ints, q.ints, (float4)(p.scale, p.minimum, q.scale, q.minimum));
  }
}

INLINE void stage_activations(stage s, activations in, const call *x, uint first, uint from) {
  uint t = get_local_id(0), row = t / s.blocks, blocks = x->k / 32;
  size_t i = (size_t)min(first + row, x->q[1] - 1) * blocks + min(from + t % s.blocks, blocks - 1);
  if (row < s.rows && !has_async_copies())
    stage_block(s, row, t % s.blocks, in.ints[2 * i], in.ints[2 * i + 1], in.headers[i]);
  if (row < s.rows && has_async_copies()) {
    UNROLL for (uint j = 0; j < 2; j++) copy_quad(staged_ints(s, row, t % s.blocks) + 4 * j, in.ints + 2 * i + j);
    copy_quad(staged_header(s, row, t % s.blocks), in.headers + i);
  }
  commit_copies();
}

// load_staged returns the fragments of a block, given the row and the half of it whose position this lane passes.
INLINE uint4 load_staged(stage s, uint row, uint block, uint part, local uint *warp) {
  return load_matrices((local const uint4 *)s.ints, row * (2 * s.blocks + 1) + 2 * block + part, warp);
}

// multiply_halves returns the products of each half of a block if they are apart, and otherwise their sum in *high. The
// portable build knows the type only at run time, and a CPU's compiler is very slow with a branch around a barrier.
INLINE void multiply_halves(int4 *low, int4 *high, bool are_apart, uint4 a, uint2 b, local uint *warp) {
  if (!are_apart && MAY_SKIP_WARP_CALLS) {
    *low = *high = mma_32(a, b, 0, warp);
    return;
  }
  *low = mma_16(a.lo, b.x, 0, warp);
  *high = mma_16(a.hi, b.y, are_apart ? (int4)0 : *low, warp);
}

// add_integers adds the integer products of both halves of a block to one sum. Without halves, high has them all.
INLINE float add_integers(uint type, float sum, float4 token, float4 weight, int low, int high) {
  float first = term(type, weight.x, weight.y, has_halves(type) ? low : high, has_halves(type) ? token.z : token.y);
  return add_terms(type, sum, token.x, (float2)(first, term(type, weight.z, weight.w, high, token.w)));
}

// A warp has warp_rows(side) rows of 8·side columns. A lane has two adjacent sums in each square of 8 × 8.
#define warp_rows(side) (side == 1 ? 16 : 8 * side)

// multiply_block adds one staged block to the sums of a warp.
INLINE void multiply_block(float2 *sums, uint side, uint type, stage tokens, uint row, stage weights, uint column,
                           uint block, local uint *warp) {
  uint lane = get_local_id(0) % WARP;
  uint4 rows[2], columns[2];
  float4 of_tokens[4];
  UNROLL for (uint i = 0; i < warp_rows(side) / 16; i++) {
    rows[i] = load_staged(tokens, row + 16 * i + lane % 16, block, lane / 16, warp);
    columns[i] = load_staged(weights, column + (2 * i + lane / 16) % side * 8 + lane % 8, block, lane / 8 % 2, warp);
  }
  UNROLL for (uint i = 0; i < warp_rows(side) / 8; i++)
    of_tokens[i] = *staged_header(tokens, row + 8 * i + lane / 4, block);
  UNROLL for (uint j = 0; j < side; j++) {
    local const float4 *pair = staged_header(weights, column + 8 * j + lane % 4 * 2, block);
    float4 p = pair[0], q = pair[1];
    uint2 w = j % 2 ? columns[j / 2].hi : columns[j / 2].lo;
    UNROLL for (uint i = 0; i < warp_rows(side) / 16; i++) {
      int4 low, high;
      multiply_halves(&low, &high, has_halves(type), rows[i], w, warp);
      float2 *upper = sums + 2 * i * side + j, *lower = upper + side;
      *upper = (float2)(add_integers(type, (*upper).x, of_tokens[2 * i], p, low.x, high.x),
                        add_integers(type, (*upper).y, of_tokens[2 * i], q, low.y, high.y));
      *lower = (float2)(add_integers(type, (*lower).x, of_tokens[2 * i + 1], p, low.z, high.z),
                        add_integers(type, (*lower).y, of_tokens[2 * i + 1], q, low.w, high.w));
    }
  }
}

// mma_chain computes rows r0 to end, at most 16·side, of 32·side columns on the tensor cores. Their integer products
// are exact, and every result stays in one thread, which adds its terms in order. With a side of 1, half of the warps
// only help to stage the operands.
INLINE void mma_chain(global float *dst, global const float *b, global float *c, global float *scratch, const call *x,
                      uint type, uint size, uint side, uint r0, uint end, size_t c0, stage tokens, stage weights,
                      float2 *sums, local uint *warp) {
  uint t = get_local_id(0), row = t / WARP / 4 * warp_rows(side), column = t / WARP % 4 * 8 * side;
  uint squares = warp_rows(side) / 8 * side;
  bool is_spare = side == 1 && row > 0 && MAY_SKIP_WARP_CALLS;
  size_t base = side == 1 ? first_weight_row(c, x, r0) : 0;
  for (uint from = 0; from < x->k / 32; from += weights.blocks) {
    stage_activations(tokens, activations_in(scratch, x->q[1], x->k), x, r0, from);
    stage_weights(weights, b, x, type, size, base, c0, from);
    await_copies();
    barrier(CLK_LOCAL_MEM_FENCE);
#pragma nounroll
    for (uint block = 0; !is_spare && block < min(weights.blocks, x->k / 32 - from); block++)
      multiply_block(sums, side, type, tokens, row % tokens.rows, weights, column, block, warp);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  // The results pass through local memory, so that the activation function is compiled only once.
  local float2 *own = (local float2 *)weights.ints + t;
#pragma nounroll
  for (uint i = 0; i < 2 * squares; i++) {
    uint tile = i / 2, r = r0 + row + tile / side * 8 + t % WARP / 4;
    if (i % (2 * side) == 0) {
      UNROLL for (uint j = 0; j < squares; j++)
        if (j / side == tile / side) own[j % side * SIZE] = sums[j];
    }
    size_t at = c0 + column + tile % side * 8 + t % 4 * 2 + i % 2;
    float v = ((local const float *)(own + tile % side * SIZE))[i % 2];
    if (r < end && at < x->n)
      store_result(dst + (size_t)(x->q[0] + r) * x->n, bias_of(c, x), at, v, param(x, 0), x->flags);
  }
}

#define STAGE_MEMORY(name, rows, blocks)                     \
  local uint name##_ints[(rows) * (8 * blocks + 4)] ALIGNED; \
  local float4 name##_headers[blocks * ((rows) + 1)];

// Only the small tiles run gemm_grouped, in one pass for each run of rows that have the same matrix.
#define MMA_BODY(type, size, side, blocks)                                                       \
  WARP_MEMORY;                                                                                   \
  STAGE_MEMORY(tokens, 16 * side, blocks) STAGE_MEMORY(weights, 32 * side, blocks)               \
  MAYBE_BATCHED                                                                                  \
  uint down = (x.q[1] - 1) / (16 * side) + 1, first = (uint)group % down * 16 * side;            \
  for (uint last = min(first + 16 * side, x.q[1]), end;; first = end) {                          \
    end = side == 1 ? run_end(c, &x, first, last) : last;                                        \
    float2 sums[warp_rows(side) / 8 * side] = {0};                                               \
    mma_chain(dst, b, c, scratch, &x, type, size, side, first, end,                              \
              (size_t)((uint)group / down) * 32 * side,                                          \
              (stage){tokens_ints, tokens_headers, 16 * side, blocks},                           \
              (stage){weights_ints, weights_headers, 32 * side, blocks}, sums, warp);            \
    if (end == last) break;                                                                      \
    barrier(CLK_LOCAL_MEM_FENCE);                                                                \
  }                                                                                              \
  RECONVERGE

// The small tiles of mma_batch keep every SM busy when a few sequences decode together.
#define mma_batch_body(type, size) MMA_BODY(type, size, 1, 8)
#define mma_prefill_body(type, size) MMA_BODY(type, size, 4, 4)
EACH_FORMAT(mma_batch)
EACH_FORMAT(mma_prefill)

// add_eight adds the products of eight 16-bit weights to eight lanes.
INLINE void add_eight(float *l, uint4 pairs, global const float4 *in, uint type) {
  float4 low = in[0], high = in[1];
  uint words[4] = {pairs.x, pairs.y, pairs.z, pairs.w};
  float v[8] = {low.x, low.y, low.z, low.w, high.x, high.y, high.z, high.w};
#pragma unroll
  for (uint j = 0; j < 8; j++) {
    ushort bits = words[j / 2] >> j % 2 * 16;
    l[j] = fma(v[j], type == F16 ? vload_half(0, (half *)&bits) : as_float((uint)bits << 16), l[j]);
  }
}

// multiply_lanes computes one row of the result for 64 rows of 16-bit weights. Four threads share the 32 lanes.
INLINE void multiply_lanes(global float *dst, global const float *a, global const float *b, global float *c,
                           const call *x, uint type, local uint *warp) {
  uint t = get_local_id(0);
  size_t row = x->q[0] + group_id(x) % x->q[1], column = group_id(x) / x->q[1] * (SIZE / 4) + t / 4;
  global const uint4 *w = (global const uint4 *)weight_row(b, type, 64, x->k, min(column, (size_t)x->n - 1));
  global const float4 *in = (global const float4 *)(a + row * x->k);
  float l[8] = {0};
  w += t % 4, in += t % 4 * 2;
  uint i = 0;
  for (; i + 8 <= x->k / 32; i += 8) UNROLL for (uint j = 0; j < 8; j++, w += 4, in += 8) add_eight(l, *w, in, type);
#pragma nounroll
  for (; i < x->k / 32; i++, w += 4, in += 8) add_eight(l, *w, in, type);
  UNROLL for (uint i = 0; i < 16; i++) l[i % 8] += warp_swap(l[i % 8], 2 - i / 8, warp);
  float sum = ((l[0] + l[4]) + (l[2] + l[6])) + ((l[1] + l[5]) + (l[3] + l[7]));
  if (t % 4 == 0 && column < x->n) store_result(dst + row * x->n, c, column, sum, param(x, 0), x->flags);
}

#define gemv_lanes_body(type) \
  WARP_MEMORY;                \
  multiply_lanes(dst, a, b, c, &x, type, warp);
VARIANT(gemv_lanes, F16, F16) VARIANT(gemv_lanes, BF16, BF16) ANY_VARIANT(gemv_lanes, x.b)
