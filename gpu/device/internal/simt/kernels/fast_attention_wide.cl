// This file has three kernels that together give the same bits as attention, for many tokens without a window, a soft
// cap, sinks or pages. They work like matmuls, so a key or a value is loaded once for TILE queries. The head size is a
// multiple of 16 and at most MAX_HEAD.
//
// They process the q[3] tokens from token q[2], for the q[1] heads from head q[0]. No token sees more than q[4] rows.
// In scratch memory, a head's matrix has q[4] scores for each token. The softmax denominators follow the last matrix.

enum { SCORE_PITCH = TILE + 8 };

INLINE global float *score_matrix(global float *scratch, const call *x, uint number) {
  return scratch + (size_t)number * x->q[3] * x->q[4];
}

// token_at returns the position of a head of the launch's i-th token in the queries and in the output gradient.
INLINE size_t token_at(const call *x, uint i, uint head) { return ((size_t)(x->q[2] + i) * x->n + head) * x->k; }

// rows_of_tile returns the number of rows that the last token of a tile sees.
INLINE uint rows_of_tile(const call *x, uint token) { return seen(x, x->q[2] + min(token + TILE, x->q[3]) - 1); }

// A score_tile is the part of a matrix that a work-group computes.
typedef struct {
  uint matrix, token, row;
} score_tile;

INLINE score_tile own_scores(const call *x) {
  uint across = (x->q[4] - 1) / TILE + 1, down = (x->q[3] - 1) / TILE + 1, g = group_id(x);
  return (score_tile){g / across / down, g / across % down * TILE, g % across * TILE};
}

// compute_scores computes the scaled lane sums of a head of u, laid out like the queries, and of its KV head of w.
// A thread has 4 × 4 of them. Each of four stages has the four lanes that are added first, so it never holds all 16.
INLINE void compute_scores(global float *scratch, score_tile o, global const float *u, global const float *w,
                           uint head, float scale, const call *x, local float (*ta)[SCORE_PITCH],
                           local float (*tb)[SCORE_PITCH]) {
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4;
  uint rows = rows_of_tile(x, o.token), stages = o.row < rows ? 4 : 0;
  u += token_at(x, min(o.token + t / 4, x->q[3] - 1), head) + t % 4 * 4;
  w += ((size_t)min(o.row + t / 4, rows - 1) * x->l + head / (x->n / x->l)) * x->k + t % 4 * 4;
  float even[16] = {0}, all[16] = {0};
#pragma nounroll
  for (uint stage = 0; stage < stages; stage++) {
#pragma nounroll
    for (uint d = stage % 2 * 2 + stage / 2, i = t % 4; d < x->k; d += LANES, i += 4)
      ta[i][t / 4] = u[d], tb[i][t / 4] = w[d];
    barrier(CLK_LOCAL_MEM_FENCE);
    float l[64] = {0};
#pragma nounroll
    for (uint from = 0; from < x->k / 4; from += 4)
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
  global float *to = score_matrix(scratch, x, o.matrix);
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    uint token = o.token + ty + i / 4, row = o.row + tx + i % 4;
    if (token < x->q[3] && row < rows) to[(size_t)token * x->q[4] + row] = scale * all[i];
  }
}

KERNEL(attention_wide_scores) {
  local float ta[MAX_HEAD / 4][SCORE_PITCH] ALIGNED, tb[MAX_HEAD / 4][SCORE_PITCH] ALIGNED;
  score_tile o = own_scores(&x);
  compute_scores(scratch, o, a, b, x.q[0] + o.matrix, scale_of(&x), &x, ta, tb);
  RECONVERGE
}

// attention_wide_softmax replaces the scores of one token of one head by their exponentials, and stores the denominator.
KERNEL(attention_wide_softmax) {
  local float s[STAGE];
  uint g = group_id(&x), rows = seen(&x, x.q[2] + g % x.q[3]);
  global float *e = scratch + (size_t)g * x.q[4];
  cursor whole = UNSLICED;
  float m = row_maximum(&whole, e, rows, s);
  for (uint r = get_local_id(0); r < rows; r += SIZE) e[r] = weight(e[r], m);
  barrier(CLK_GLOBAL_MEM_FENCE);
  float all = lane_sum(&whole, VALUES, e, rows, 0, s);
  if (get_local_id(0) == 0) score_matrix(scratch, &x, x.q[1])[g] = all;
  RECONVERGE
}

// A chain_tile is the part of Dst that a work-group computes. Its lines are tokens, whose chains run over rows of the
// KV cache, or the other way round.
typedef struct {
  bool of_tokens;
  uint line, lines, column;
} chain_tile;

// add_visible continues the chains of a tile with some terms of one head. A term that the causal mask hides is left out,
// because a product with zero would not be harmless for an infinity or for a sum of -0.
INLINE void add_visible(float *sums, chain_tile o, const view *scores, const view *factors, const call *x,
                        uint first, uint end, local float (*ta)[TILE + 4], local float (*tb)[TILE + 4]) {
  uint t = get_local_id(0), ty = t / SIDE * 4, tx = t % SIDE * 4;
  uint ahead = seen(x, x->q[2]); // Token i sees the rows below ahead + i, if they exist.
#pragma nounroll
  for (uint k0 = first; k0 < end; k0 += DEEP) {
    load_tile(ta[0], TILE, scores, o.line, o.lines, k0, end);
    load_tile(tb[0], TILE, factors, o.column, x->k, k0, end);
    barrier(CLK_LOCAL_MEM_FENCE);
    bool all_visible = o.of_tokens ? k0 + DEEP <= ahead + o.line : min(o.line + TILE, o.lines) <= ahead + k0;
    uint one_by_one = all_visible && k0 + DEEP <= end ? 0 : min(end - k0, (uint)DEEP);
    if (one_by_one == 0) multiply(ta, tb, ty, tx, sums);
#pragma nounroll
    for (uint k = 0; k < one_by_one; k++)
#pragma unroll
      for (uint i = 0; i < 16; i++) {
        uint line = o.line + ty + i / 4;
        bool visible = o.of_tokens ? k0 + k < ahead + line : line < ahead + k0 + k;
        sums[i] = visible ? fma(ta[k][ty + i / 4], tb[k][tx + i % 4], sums[i]) : sums[i];
      }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
}

// attention_wide multiplies the exponentials by the values, and divides by the denominators.
KERNEL(attention_wide) {
  local float ta[DEEP][TILE + 4] ALIGNED, tb[DEEP][TILE + 4] ALIGNED;
  uint t = get_local_id(0), g = group_id(&x), across = (x.k - 1) / TILE + 1, down = (x.q[3] - 1) / TILE + 1;
  chain_tile o = {true, g / across % down * TILE, x.q[3], g % across * TILE};
  uint matrix = g / across / down, head = x.q[0] + matrix, rows = rows_of_tile(&x, o.line);
  view weights = {score_matrix(scratch, &x, matrix), F32, x.q[4], 1};
  view values = {c + (size_t)(head / (x.n / x.l)) * x.k, F32, 1, (size_t)x.l * x.k};
  float part[16] = {0}, all[16] = {0};
#pragma nounroll
  for (uint from = 0; from < rows; from += DEPTH) {
    add_visible(part, o, &weights, &values, &x, from, min(from + DEPTH, rows), ta, tb);
    flush_partial(part, all);
  }
  global const float *denominators = score_matrix(scratch, &x, x.q[1]) + matrix * x.q[3];
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    uint token = o.line + t / SIDE * 4 + i / 4, column = o.column + t % SIDE * 4 + i % 4;
    if (token < o.lines && column < x.k) dst[token_at(&x, token, head) + column] = canon(all[i] / denominators[token]);
  }
  RECONVERGE
}
