// This file has three kernels that together give the same bits as attention_back and attention_back_cache. The head
// size is a multiple of 16 and at most MAX_HEAD.
//
// They process the q[3] tokens from token q[2], for the q[1] heads from head q[0]. No token sees more than q[4] rows.
// Each head has two matrices in scratch memory, with q[4] elements for each token. The first gets the scores and then
// the softmax weights, and the second gets the gradients of those weights and then of the scores.

enum { SCORE_PITCH = TILE + 8 };

INLINE global float *scores_of(global float *scratch, const call *x, uint head, uint second) {
  return scratch + (size_t)(2 * (head - x->q[0]) + second) * x->q[3] * x->q[4];
}

// token_at returns the position of a head of the launch's i-th token in the queries and in the output gradient.
INLINE size_t token_at(const call *x, uint i, uint head) { return ((size_t)(x->q[2] + i) * x->n + head) * x->k; }

// cached_at returns the position of the first key or value of a KV head, in A and in Dst.
INLINE size_t cached_at(const call *x, uint kv_head, uint value) {
  return (area(x) + (size_t)value * x->p[1] * x->l + kv_head) * x->k;
}

// attention_back_scores computes a tile of one of the matrices, in which a thread has 4 × 4 lane sums. Each of four
// stages has the four lanes that are added to each other first, so a thread never holds all 16.
KERNEL(attention_back_scores) {
  local float ta[MAX_HEAD / 4][SCORE_PITCH] ALIGNED, tb[MAX_HEAD / 4][SCORE_PITCH] ALIGNED;
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4, g = group_id(&x);
  uint across = (x.q[4] - 1) / TILE + 1, down = (x.q[3] - 1) / TILE + 1, second = g / across / down % 2;
  uint r0 = g % across * TILE, t0 = g / across % down * TILE, head = x.q[0] + g / across / down / 2;
  uint rows = seen(&x, x.q[2] + min(t0 + TILE, x.q[3]) - 1), stages = r0 < rows ? 4 : 0;
  global const float *u = (second ? b : a) + token_at(&x, min(t0 + t / 4, x.q[3] - 1), head) + t % 4 * 4;
  global const float *w = a + cached_at(&x, head / (x.n / x.l), second) + t % 4 * 4;
  w += (size_t)min(r0 + t / 4, rows - 1) * x.l * x.k;
  float even[16] = {0}, all[16] = {0};
#pragma nounroll
  for (uint stage = 0; stage < stages; stage++) {
#pragma nounroll
    for (uint d = stage % 2 * 2 + stage / 2, i = t % 4; d < x.k; d += LANES, i += 4)
      ta[i][t / 4] = u[d], tb[i][t / 4] = w[d];
    barrier(CLK_LOCAL_MEM_FENCE);
    float l[64] = {0};
#pragma nounroll
    for (uint from = 0; from < x.k / 4; from += 4)
#pragma unroll
      for (uint j = 0; j < 4; j++) {
        float4 p = *(local const float4 *)&ta[from + j][ty], q = *(local const float4 *)&tb[from + j][tx];
#pragma unroll
        for (uint i = 0; i < 16; i++) l[16 * j + i] = fma(float_of(p, i / 4), float_of(q, i % 4), l[16 * j + i]);
      }
#pragma unroll
    for (uint i = 0; i < 16; i++) {
      float quarter = (l[i] + l[32 + i]) + (l[16 + i] + l[48 + i]), pair = even[i] + quarter;
      all[i] = stage == 1 ? pair : stage == 3 ? all[i] + pair : all[i];
      even[i] = quarter;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  global float *to = scores_of(scratch, &x, head, second);
  float scale = second ? 1 : scale_of(&x);
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    uint token = t0 + ty + i / 4, row = r0 + tx + i % 4;
    if (token < x.q[3] && row < rows) to[(size_t)token * x.q[4] + row] = scale * all[i];
  }
  RECONVERGE
}

// attention_back_softmax has a work-group for each token of each head.
KERNEL(attention_back_softmax) {
  local float s[STAGE];
  uint token = (uint)group_id(&x) % x.q[3], head = x.q[0] + (uint)group_id(&x) / x.q[3];
  size_t at = (size_t)token * x.q[4];
  cursor u = UNSLICED;
  score_gradients(&u, scores_of(scratch, &x, head, 0) + at, scores_of(scratch, &x, head, 1) + at,
                  seen(&x, x.q[2] + token), scale_of(&x), s);
}

// A gradient_tile is the part of Dst that a work-group computes. Its lines are tokens for the queries, and otherwise
// rows of the KV cache.
typedef struct {
  bool of_queries;
  uint line, lines, column;
} gradient_tile;

// add_visible continues the chains of a tile with the terms of one head. A term that the causal mask hides is left out,
// because a product with zero would not be harmless for an infinity or for a sum of -0.
INLINE void add_visible(float *sums, gradient_tile o, const view *scores, const view *factors, const call *x,
                        local float (*ta)[TILE + 4], local float (*tb)[TILE + 4]) {
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4;
  uint ahead = seen(x, x->q[2]); // Token i sees the rows below ahead + i, if they exist.
  uint first = o.of_queries ? 0 : o.line + 1 - min(o.line + 1, ahead);
  uint end = o.of_queries ? seen(x, x->q[2] + min(o.line + TILE, o.lines) - 1) : x->q[3];
#pragma nounroll
  for (uint k0 = first; k0 < end; k0 += DEEP) {
    load_tile(ta[0], TILE, scores, o.line, o.lines, k0, end);
    load_tile(tb[0], TILE, factors, o.column, x->k, k0, end);
    barrier(CLK_LOCAL_MEM_FENCE);
    bool all_visible = o.of_queries ? k0 + DEEP <= ahead + o.line : min(o.line + TILE, o.lines) <= ahead + k0;
    uint one_by_one = all_visible && k0 + DEEP <= end ? 0 : min(end - k0, (uint)DEEP);
    if (one_by_one == 0) multiply(ta, tb, ty, tx, sums);
#pragma nounroll
    for (uint k = 0; k < one_by_one; k++)
#pragma unroll
      for (uint i = 0; i < 16; i++) {
        uint line = o.line + ty + i / 4;
        bool visible = o.of_queries ? k0 + k < ahead + line : line < ahead + k0 + k;
        sums[i] = visible ? fma(ta[k][ty + i / 4], tb[k][tx + i % 4], sums[i]) : sums[i];
      }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
}

// attention_back_tiled computes the gradients of the queries, and continues those of the keys and values. The first q[5]
// work-groups have the keys and values, because their chains are the longest.
KERNEL(attention_back_tiled) {
  local float ta[DEEP][TILE + 4] ALIGNED, tb[DEEP][TILE + 4] ALIGNED;
  uint t = get_local_id(0), g = group_id(&x), shared = x.n / x.l, across = (x.k - 1) / TILE + 1;
  gradient_tile o = {g >= x.q[5]};
  g -= o.of_queries ? x.q[5] : 0, o.lines = o.of_queries ? x.q[3] : x.q[4];
  uint down = (o.lines - 1) / TILE + 1, number = g / across / down, value = o.of_queries ? 0 : number % 2;
  o.line = g / across % down * TILE, o.column = g % across * TILE;
  uint kv_head = o.of_queries ? (x.q[0] + number) / shared : x.q[0] / shared + number / 2;
  uint first = o.of_queries ? x.q[0] + number : max(x.q[0], kv_head * shared);
  uint end = o.of_queries ? first + 1 : min(x.q[0] + x.q[1], (kv_head + 1) * shared);
  bool started = !o.of_queries && (x.q[2] > 0 || first > kv_head * shared);
  size_t token_stride = (size_t)x.n * x.k, row_stride = (size_t)x.l * x.k;
  size_t stride = o.of_queries ? token_stride : row_stride;
  uint line = o.line + t / SIDE * 4, column = o.column + t % SIDE * 4;
  dst += (o.of_queries ? token_at(&x, 0, first) : cached_at(&x, kv_head, value)) + line * stride + column;
  float sums[16];
#pragma unroll
  for (uint i = 0; i < 16; i++)
    sums[i] = started && line + i / 4 < o.lines && column < x.k ? dst[i / 4 * stride + i % 4] : 0;
#pragma nounroll
  for (uint head = first; head < end; head++) {
    view scores = {scores_of(scratch, &x, head, !value), F32, o.of_queries ? x.q[4] : 1, o.of_queries ? 1 : x.q[4]};
    view factors = {o.of_queries ? a + cached_at(&x, kv_head, 0) : (value ? b : a) + token_at(&x, 0, head), F32, 1,
                    o.of_queries ? row_stride : token_stride};
    add_visible(sums, o, &scores, &factors, &x, ta, tb);
  }
#pragma unroll
  for (uint i = 0; i < 16; i++)
    if (line + i / 4 < o.lines && column < x.k) dst[i / 4 * stride + i % 4] = canon(sums[i]);
  RECONVERGE
}
