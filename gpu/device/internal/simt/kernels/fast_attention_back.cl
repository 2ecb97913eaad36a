// This file has three kernels that together give the same bits as attention_back and attention_back_cache. They have the
// arguments of those in fast_attention_wide.cl, but each head has two matrices. The first gets the scores and then the
// softmax weights, and the second gets the gradients of those weights and then of the scores.

INLINE global float *scores_of(global float *scratch, const call *x, uint head, uint second) {
  return score_matrix(scratch, x, 2 * (head - x->q[0]) + second);
}

// cached_at returns the position of the first key or value of a KV head, in A and in Dst.
INLINE size_t cached_at(const call *x, uint kv_head, uint value) {
  return (area(x) + (size_t)value * x->p[1] * x->l + kv_head) * x->k;
}

KERNEL(attention_back_scores) {
  local float ta[MAX_HEAD / 4][SCORE_PITCH] ALIGNED, tb[MAX_HEAD / 4][SCORE_PITCH] ALIGNED;
  score_tile o = own_scores(&x);
  uint second = o.matrix % 2;
  compute_scores(scratch, o, second ? b : a, a + cached_at(&x, 0, second), x.q[0] + o.matrix / 2,
                 second ? 1 : scale_of(&x), &x, ta, tb);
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

// attention_back_tiled computes the gradients of the queries, and continues those of the keys and values. The first q[5]
// work-groups have the keys and values, because their chains are the longest.
KERNEL(attention_back_tiled) {
  local float ta[DEEP][TILE + 4] ALIGNED, tb[DEEP][TILE + 4] ALIGNED;
  uint t = get_local_id(0), g = group_id(&x), shared = x.n / x.l, across = (x.k - 1) / TILE + 1;
  chain_tile o = {g >= x.q[5]};
  g -= o.of_tokens ? x.q[5] : 0, o.lines = o.of_tokens ? x.q[3] : x.q[4];
  uint down = (o.lines - 1) / TILE + 1, number = g / across / down, value = o.of_tokens ? 0 : number % 2;
  o.line = g / across % down * TILE, o.column = g % across * TILE;
  uint kv_head = o.of_tokens ? (x.q[0] + number) / shared : x.q[0] / shared + number / 2;
  uint first = o.of_tokens ? x.q[0] + number : max(x.q[0], kv_head * shared);
  uint end = o.of_tokens ? first + 1 : min(x.q[0] + x.q[1], (kv_head + 1) * shared);
  bool started = !o.of_tokens && (x.q[2] > 0 || first > kv_head * shared);
  size_t token_stride = (size_t)x.n * x.k, row_stride = (size_t)x.l * x.k;
  size_t stride = o.of_tokens ? token_stride : row_stride;
  uint line = o.line + t / SIDE * 4, column = o.column + t % SIDE * 4;
  dst += (o.of_tokens ? token_at(&x, 0, first) : cached_at(&x, kv_head, value)) + line * stride + column;
  float sums[16];
#pragma unroll
  for (uint i = 0; i < 16; i++)
    sums[i] = started && line + i / 4 < o.lines && column < x.k ? dst[i / 4 * stride + i % 4] : 0;
  uint first_term = o.of_tokens ? 0 : o.line + 1 - min(o.line + 1, (uint)seen(&x, x.q[2]));
  uint terms = o.of_tokens ? rows_of_tile(&x, o.line) : x.q[3];
#pragma nounroll
  for (uint head = first; head < end; head++) {
    view scores = {scores_of(scratch, &x, head, !value), F32, o.of_tokens ? x.q[4] : 1, o.of_tokens ? 1 : x.q[4]};
    view factors = {o.of_tokens ? a + cached_at(&x, kv_head, 0) : (value ? b : a) + token_at(&x, 0, head), F32, 1,
                    o.of_tokens ? row_stride : token_stride};
    add_visible(sums, o, &scores, &factors, &x, first_term, terms, ta, tb);
  }
#pragma unroll
  for (uint i = 0; i < 16; i++)
    if (line + i / 4 < o.lines && column < x.k) dst[i / 4 * stride + i % 4] = canon(sums[i]);
  RECONVERGE
}
