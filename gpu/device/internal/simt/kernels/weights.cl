// This file multiplies by GGUF weights in their stored format. Its kernels handle the q[1] rows of A that start at row
// q[0], and weight blocks of q[2] bytes.

// Activations are rows of A after quantization to Q8, in scratch memory. The integers come first. Each block of 32
// then has a header of four floats: its scale, and the negated sums of all its integers, of the first 16 and of the
// last 16.
typedef struct {
  global uint4 *ints;
  global float4 *headers;
} activations;

INLINE activations activations_in(global float *scratch, size_t rows, uint k) {
  return (activations){(global uint4 *)scratch, (global float4 *)(scratch + rows * (k / 4))};
}

INLINE int dot16(uint4 v, uint4 w, int sum) {
  return dot4(v.x, w.x, dot4(v.y, w.y, dot4(v.z, w.z, dot4(v.w, w.w, sum))));
}

// quantize_blocks quantizes the n blocks of a that start at block first. Every thread of the work-group must call it.
static void quantize_blocks(activations to, global const float *a, size_t first, uint n) {
  for (uint i = get_local_id(0); i < 8 * n; i += SIZE) {
    size_t block = first + i / 8, word = 8 * first + i;
    float scale = block_scale(a + 32 * block, 127);
    uint ints = 0;
    for (uint e = 0; e < 4; e++) ints |= (uint)(quantized(a[4 * word + e], scale, 127) & 255) << 8 * e;
    ((global uint *)to.ints)[word] = ints;
    if (i % 8 == 0) *(global float *)(to.headers + block) = scale;
  }
  barrier(CLK_GLOBAL_MEM_FENCE);
  for (size_t block = first + get_local_id(0); block < first + n; block += SIZE) {
    int low = dot16(to.ints[2 * block], (uint4)(~0u), 0), high = dot16(to.ints[2 * block + 1], (uint4)(~0u), 0);
    global float *header = (global float *)(to.headers + block);
    header[1] = low + high, header[2] = low, header[3] = high;
  }
}

KERNEL(gemm_gguf_quantize) {
  size_t first = group_id(&x) * (SIZE / 8), blocks = (size_t)x.q[1] * (x.k / 32);
  quantize_blocks(activations_in(scratch, x.q[1], x.k), a + (size_t)x.q[0] * x.k, first,
                  min(blocks - first, (size_t)SIZE / 8));
}

// rmsnorm_quantize is rmsnorm fused with the quantization of its result for the matmuls that follow.
KERNEL(rmsnorm_quantize) {
  local float s[STAGE];
  size_t row = group_id(&x) * x.n;
  cursor u = UNSLICED;
  rmsnorm_row(&u, dst + row, a + row, b, &x, s);
  barrier(CLK_GLOBAL_MEM_FENCE);
  quantize_blocks(activations_in(scratch, x.m, x.n), dst, row / 32, x.n / 32);
}

// swiglu_quantize is swiglu fused with the quantization of its result. A work-group has SIZE / 8 blocks.
KERNEL(swiglu_quantize) {
  size_t first = group_id(&x) * (SIZE / 8), blocks = min(area(&x) / 32 - first, (size_t)SIZE / 8);
  for (size_t i = 32 * first + get_local_id(0); i < 32 * (first + blocks); i += SIZE) dst[i] = swiglu_of(a[i], b[i]);
  barrier(CLK_GLOBAL_MEM_FENCE);
  quantize_blocks(activations_in(scratch, x.m, x.n), dst, first, blocks);
}

// The kernels for single sums also run gemm_grouped, in which C picks a matrix for each row of A instead of a bias.

INLINE global const float *bias_of(global const float *c, const call *x) { return x->op == GEMM_GROUPED ? 0 : c; }

// first_weight_row returns the number of rows of weights before the matrix that multiplies a row of A.
INLINE size_t first_weight_row(global const float *c, const call *x, uint row) {
  return x->op == GEMM_GROUPED ? (size_t)min(((global const uint *)c)[x->q[0] + row], x->l - 1) * x->n : 0;
}

// run_end returns the first row of A between two bounds whose matrix differs from that of the first.
INLINE uint run_end(global const float *c, const call *x, uint first, uint end) {
  if (x->op != GEMM_GROUPED) return end;
  uint row = first + 1;
  while (row < end && first_weight_row(c, x, row) == first_weight_row(c, x, first)) row++;
  return row;
}

// term returns what a group of weights adds to a sum, before it is multiplied by the activations' scale.
INLINE float term(uint type, float scale, float minimum, int product, float negated_sum) {
  float v = scale * (float)product;
  return has_minimum(type) ? fma(minimum, negated_sum, v) : v;
}

// terms_of returns the term of the weights p and q with a block of activations, or both terms if the type has halves.
INLINE float2 terms_of(uint type, piece p, piece q, uint4 first, uint4 second, float4 header) {
  int low = dot16(first, p.ints, 0), high = dot16(second, q.ints, has_halves(type) ? 0 : low);
  if (!has_halves(type)) return (float2)(term(type, p.scale, p.minimum, high, header.y), 0);
  return (float2)(term(type, p.scale, p.minimum, low, header.z), term(type, q.scale, q.minimum, high, header.w));
}

// terms is terms_of for block i of the activations.
INLINE float2 terms(uint type, piece p, piece q, activations in, size_t i, float4 header) {
  return terms_of(type, p, q, in.ints[2 * i], in.ints[2 * i + 1], header);
}

INLINE float add_terms(uint type, float sum, float scale, float2 v) {
  sum = fma(scale, v.x, sum);
  return has_halves(type) ? fma(scale, v.y, sum) : sum;
}

enum { WARP = 32, WARPS = SIZE / WARP, ROWS = 4 };

// gemm_gguf_chain computes single sums of quantized weights. Each warp decodes 32 blocks of one row of weights at a
// time, and computes their terms for ROWS rows of A. One thread per result then adds the terms in order.
KERNEL(gemm_gguf_chain) {
  local float2 s[ROWS][WARPS][WARP + 1];
  local float scales[ROWS][WARP];
  uint t = get_local_id(0), lane = t % WARP, blocks = x.k / 32, down = (x.q[1] + ROWS - 1) / ROWS;
  uint first = group_id(&x) % down * ROWS, end = min(first + ROWS, x.q[1]);
  size_t c0 = group_id(&x) / down * WARPS;
  activations in = activations_in(scratch, x.q[1], x.k);
  for (uint rows; first < end; first += rows) {
    rows = run_end(c, &x, first, end) - first;
    bytes w = weight_row(b, x.b, x.q[2], x.k, first_weight_row(c, &x, first) + min(c0 + t / WARP, (size_t)x.n - 1));
    float v = 0;
    for (uint from = 0; from < blocks; from += WARP) {
      uint i = min(from + lane, blocks - 1);
      piece p = piece_of(w, x.b, x.q[2], 2, 2 * i), q = piece_of(w, x.b, x.q[2], 2, 2 * i + 1);
      for (uint r = 0; r < rows; r++) {
        size_t block = (size_t)(first + r) * blocks + i;
        float4 header = in.headers[block];
        s[r][t / WARP][lane] = terms(x.b, p, q, in, block, header);
        if (t < WARP) scales[r][lane] = header.x;
      }
      barrier(CLK_LOCAL_MEM_FENCE);
      for (uint j = 0; t / WARPS < rows && j < min((uint)WARP, blocks - from); j++)
        v = add_terms(x.b, v, scales[t / WARPS][j], s[t / WARPS][t % WARPS][j]);
      barrier(CLK_LOCAL_MEM_FENCE);
    }
    global float *out = dst + (size_t)(x.q[0] + first + t / WARPS) * x.n;
    if (t / WARPS < rows && c0 + t % WARPS < x.n)
      store_result(out, bias_of(c, &x), c0 + t % WARPS, v, param(&x, 0), x.flags);
  }
}

// gemm_gguf_tiled computes single sums for TILE rows of A and TILE rows of weights, so that it decodes a weight once
// for all those rows. Each thread stages one piece of either operand at a time, and has 4 × 4 results.
KERNEL(gemm_gguf_tiled) {
  enum { PIECES = SIZE / TILE };
  local uint4 weights[PIECES][TILE], tokens[PIECES][TILE];
  local float2 scales[PIECES][TILE];
  local float4 headers[PIECES / 2][TILE];
  uint t = get_local_id(0), blocks = x.k / 32, down = (x.q[1] + TILE - 1) / TILE, r0 = group_id(&x) % down * TILE;
  size_t c0 = group_id(&x) / down * TILE, own = (size_t)min(r0 + t / PIECES, x.q[1] - 1) * blocks;
  bytes w = weight_row(b, x.b, x.q[2], x.k, min(c0 + t / PIECES, (size_t)x.n - 1));
  activations in = activations_in(scratch, x.q[1], x.k);
  float sums[16] = {0};
  for (uint from = 0; from < blocks; from += PIECES / 2) {
    uint i = min(2 * from + t % PIECES, 2 * blocks - 1);
    piece p = piece_of(w, x.b, x.q[2], 2, i);
    weights[t % PIECES][t / PIECES] = p.ints, scales[t % PIECES][t / PIECES] = (float2)(p.scale, p.minimum);
    tokens[t % PIECES][t / PIECES] = in.ints[2 * own + i];
    if (t % 2 == 0) headers[t % PIECES / 2][t / PIECES] = in.headers[own + i / 2];
    barrier(CLK_LOCAL_MEM_FENCE);
#pragma nounroll
    for (uint h = 0; h < min((uint)PIECES, 2 * (blocks - from)); h += 2)
#pragma unroll
      for (uint j = 0; j < 16; j++) {
        uint r = t / SIDE + j / 4 * SIDE, column = t % SIDE + j % 4 * SIDE;
        float2 low = scales[h][column], high = scales[h + 1][column];
        float4 header = headers[h / 2][r];
        float2 v = terms_of(x.b, (piece){weights[h][column], low.x, low.y}, (piece){weights[h + 1][column], high.x, high.y},
                            tokens[h][r], tokens[h + 1][r], header);
        sums[j] = add_terms(x.b, sums[j], header.x, v);
      }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
#pragma unroll
  for (uint j = 0; j < 16; j++) {
    size_t r = r0 + t / SIDE + j / 4 * SIDE, column = c0 + t % SIDE + j % 4 * SIDE;
    if (r < x.q[1] && column < x.n) store_result(dst + (x.q[0] + r) * x.n, c, column, sums[j], param(&x, 0), x.flags);
  }
}

// gemm_gguf_lanes computes sums in 32 lanes. Each warp reads one row of weights for ROWS rows of A.
KERNEL(gemm_gguf_lanes) {
  local float s[ROWS][WARPS][WARP + 1];
  uint t = get_local_id(0), lane = t % WARP, down = (x.q[1] + ROWS - 1) / ROWS;
  uint first = group_id(&x) % down * ROWS, rows = min((uint)ROWS, x.q[1] - first);
  size_t column = group_id(&x) / down * WARPS + t / WARP;
  bytes w = weight_row(b, x.b, x.q[2], x.k, min(column, (size_t)x.n - 1));
  float v[ROWS] = {0};
  for (uint i = lane; x.b <= F16 && i < x.k; i += WARP) {
    float weight = element((global const float *)w, x.b, i);
#pragma unroll
    for (uint r = 0; r < ROWS; r++)
      if (r < rows) v[r] = fma(a[(size_t)(x.q[0] + first + r) * x.k + i], weight, v[r]);
  }
  for (uint i = lane; x.b > F16 && i < x.k / 4; i += WARP) {
    activations in = activations_in(scratch, x.q[1], x.k);
    piece p = piece_of(w, x.b, x.q[2], 2, i / 4);
#pragma unroll
    for (uint r = 0; r < ROWS; r++)
      if (r < rows) {
        size_t word = (size_t)(first + r) * (x.k / 4) + i;
        uint ints = ((global const uint *)in.ints)[word];
        float u = term(x.b, p.scale, p.minimum, dot4(ints, word_of(p.ints, i), 0), dot4(ints, ~0u, 0));
        v[r] = fma(in.headers[word / 8].x, u, v[r]);
      }
  }
#pragma unroll
  for (uint r = 0; r < ROWS; r++) s[r][t / WARP][lane] = v[r];
  barrier(CLK_LOCAL_MEM_FENCE);
  if (lane >= rows || column >= x.n) return;
  local float *l = s[lane][t / WARP];
  for (uint apart = WARP / 2; apart > 0; apart /= 2)
    for (uint i = 0; i < apart; i++) l[i] += l[i + apart];
  store_result(dst + (size_t)(x.q[0] + first + lane) * x.n, c, column, l[0], param(&x, 0), x.flags);
}
