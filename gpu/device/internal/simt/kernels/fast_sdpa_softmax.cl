// This file has the softmax of the kernels in fast_sdpa.cl. It reads each score once, keeps it in a register, and
// writes its weight once. A token has q[4] threads, a power of two from LANES to SIZE.

// HELD_QUADS must match heldScores in sdpa.go. The padding puts the two tokens of a warp into different banks.
enum { HELD_QUADS = 5, SOFTMAX_WORDS = 4 * HELD_QUADS * SIZE + SIZE };

// held_row returns the first row of a thread's i-th quad.
INLINE uint held_row(const call *x, uint i) { return 4 * (i * x->q[4] + (get_local_id(0) & x->q[4] - 1)); }

// staged_token returns the place of a token of the work-group in local memory.
INLINE local float *staged_token(local float *s, const call *x, uint token) {
  return s + token * (4 * HELD_QUADS * x->q[4] + LANES);
}

// token_maximum returns the largest value among the threads of a token. It needs SIZE / LANES words in s.
INLINE float token_maximum(float v, const call *x, local float *s, local uint *warp) {
  uint t = get_local_id(0), first = (t & -x->q[4]) / LANES;
  UNROLL for (uint apart = LANES / 2; apart > 0; apart /= 2) v = fmax(v, warp_swap(v, apart, warp));
  if (t % LANES == 0) s[t / LANES] = v;
  barrier(CLK_LOCAL_MEM_FENCE);
  v = s[first + (t & x->q[4] / LANES - 1)];
  UNROLL for (uint apart = LANES / 2; apart > 0; apart /= 2) v = fmax(v, warp_swap(v, apart, warp));
  return v;
}

// token_sum returns the lane sum of a token's staged terms, or of their products with those that are staged behind
// them. The first threads of the work-group add for all tokens. It needs SIZE / LANES words in sums.
INLINE float token_sum(local float *s, bool has_factors, const call *x, uint rows, uint tokens, local float *sums,
                       local uint *warp) {
  uint t = get_local_id(0);
  barrier(CLK_LOCAL_MEM_FENCE);
  float v = 0;
  if (t / LANES < tokens) {
    local const float *terms = staged_token(s, x, t / LANES);
    v = add_lane(v, terms, terms + SOFTMAX_WORDS, has_factors, t % LANES, rows);
  }
  UNROLL for (uint apart = LANES / 2; apart > 0; apart /= 2) v += warp_swap(v, apart, warp);
  if (t % LANES == 0) sums[t / LANES] = v;
  barrier(CLK_LOCAL_MEM_FENCE);
  return sums[t / x->q[4]];
}

// kept_scores returns a bit for each of a thread's scores that the dropout keeps.
INLINE uint kept_scores(const call *x, uint number, uint token, uint rows) {
  uint kept = ~0u;
#pragma nounroll
  for (uint i = 0; x->p[SDPA_DROPOUT] && held_row(x, i) < rows; i++) {
    uint4 words = dropout_words(x, number, token, held_row(x, i));
    UNROLL for (uint j = 0; j < 4; j++)
      if (!is_kept(x, word_of(words, j))) kept &= ~(1u << (4 * i + j));
  }
  return kept;
}

INLINE float4 quad_of(const float *v) { return (float4)(v[0], v[1], v[2], v[3]); }

// EACH_HELD runs a statement for the first element i of each quad that the thread has, and EACH_OF for its elements.
#define EACH_HELD(i) UNROLL for (uint i = 0; i < 4 * HELD_QUADS; i += 4) if (held_row(x, i / 4) < rows)
#define EACH_OF(j, i) UNROLL for (uint j = i; j < i + 4; j++)

INLINE void load_held(float *v, global const float *from, const call *x, uint rows) {
  EACH_HELD(i) {
    float4 quad = *(global const float4 *)(from + held_row(x, i / 4));
    EACH_OF(j, i) v[j] = float_of(quad, j % 4);
  }
}

// store_held pads the last quad with zeros, which the products need.
INLINE void store_held(global float *to, float *v, const call *x, uint rows) {
  EACH_HELD(i) {
    EACH_OF(j, i) if (held_row(x, i / 4) + j % 4 >= rows) v[j] = 0;
    *(global float4 *)(to + held_row(x, i / 4)) = quad_of(v + i);
  }
}

INLINE void stage_held(local float *s, const float *v, const call *x, uint rows) {
  s = staged_token(s, x, get_local_id(0) / x->q[4]);
  EACH_HELD(i) *(local float4 *)(s + held_row(x, i / 4)) = quad_of(v + i);
}

// mask_held scales and masks a thread's scores, and returns the largest. A NaN counts as +Inf, because either makes
// every weight NaN.
INLINE float mask_held(float *p, global const float *b, const call *x, sdpa_tile own, uint token, uint rows) {
  UNROLL for (uint j = 0; j < 4 * HELD_QUADS; j++) p[j] *= param(x, SDPA_SCALE);
  if (x->flags & MASKED && rows > 0) {
    global const float *mask = mask_row(b, x, own, token);
    UNROLL for (uint j = 0; j < 4 * HELD_QUADS; j++) p[j] += mask[min(held_row(x, j / 4) + j % 4, rows - 1)];
  }
  uint seen = x->flags & CAUSAL ? min(rows, own.first_token + token + 1) : rows;
  float m = -INFINITY;
  EACH_HELD(i) EACH_OF(j, i) {
    if (held_row(x, i / 4) + j % 4 >= seen) p[j] = -INFINITY;
    m = fmax(m, p[j] != p[j] ? INFINITY : p[j]);
  }
  return m;
}

// held_softmax has the results of sdpa_softmax. It needs SOFTMAX_WORDS aligned words in s for each matrix.
INLINE void held_softmax(global const float *b, global float *scratch, const call *x, bool is_back, local float *s,
                         local float (*reduced)[SIZE / LANES], local uint *warp) {
  uint g = group_id(x), together = SIZE / x->q[4], across = (min(x->m, (uint)SDPA_BLOCK) - 1) / together + 1;
  uint number = x->q[0] + g / across, first = g % across * together, token = first + get_local_id(0) / x->q[4];
  sdpa_tile own = sdpa_tile_at(x, number);
  uint rows = token < own.tokens ? own.rows : 0, tokens = min(together, max(own.tokens, first) - first);
  global float *scores = sdpa_matrix(scratch, x, number, 0) + token * x->q[2];
  global float *gradients = scores + x->q[2] * SDPA_BLOCK;
  float p[4 * HELD_QUADS] = {0}, d[4 * HELD_QUADS] = {0};
  load_held(p, scores, x, rows);
  if (is_back) load_held(d, gradients, x, rows);
  uint kept = kept_scores(x, number, token, rows);
  float factor = 1 / (1 - param(x, SDPA_DROPOUT));

  float m = token_maximum(mask_held(p, b, x, own, token, rows), x, reduced[0], warp);
  EACH_HELD(i) EACH_OF(j, i) p[j] = exp_(p[j] - m);
  stage_held(s, p, x, rows);
  float all = token_sum(s, false, x, own.rows, tokens, reduced[1], warp);
  EACH_HELD(i) EACH_OF(j, i) p[j] = m == -INFINITY ? 0 : p[j] / all;
  if (is_back) {
    EACH_HELD(i) EACH_OF(j, i) d[j] *= kept >> j & 1 ? factor : 0;
    stage_held(s, p, x, rows), stage_held(s + SOFTMAX_WORDS, d, x, rows);
    float along = token_sum(s, true, x, own.rows, tokens, reduced[0], warp);
    EACH_HELD(i) EACH_OF(j, i) d[j] = param(x, SDPA_SCALE) * (d[j] - along) * p[j];
    store_held(gradients, d, x, rows);
  }
  if (x->p[SDPA_DROPOUT]) {
    EACH_HELD(i) EACH_OF(j, i) p[j] *= kept >> j & 1 ? factor : 0;
  }
  store_held(scores, p, x, rows);
  RECONVERGE
}

KERNEL(sdpa_tiled_softmax) {
  WARP_MEMORY;
  local float s[SOFTMAX_WORDS] ALIGNED, reduced[2][SIZE / LANES];
  held_softmax(b, scratch, &x, false, s, reduced, warp);
}

KERNEL(sdpa_tiled_softmax_back) {
  WARP_MEMORY;
  local float s[2 * SOFTMAX_WORDS] ALIGNED, reduced[2][SIZE / LANES];
  held_softmax(b, scratch, &x, true, s, reduced, warp);
}
