// This file has the backward pass of attention. Its kernels process q[2] (head, token) pairs in head-major order. The
// number of the first pair is in q[0] and q[1], low word first, and the pairs belong to q[4] KV heads from head q[3].
// No token sees more than q[5] rows.

static size_t first_pair(const call *x) { return upsample(x->q[1], x->q[0]); }

// query_gradient sets each of n elements of dst to the chain over rows r of d[r] times that element of key r. Its pass
// runs over the terms of all of a thread's elements.
INLINE void query_gradient(cursor *u, global float *dst, size_t n, global const float *d, size_t rows,
                           global const float *keys, size_t width) {
  begin_pass(u, (n + SIZE - 1) / SIZE * rows, 1);
  float v = resume(u, 0, 0);
  size_t i = u->from / rows * SIZE + get_local_id(0), r = u->from % rows;
  for (size_t left = u->to - u->from; left > 0 && i < n; i += SIZE, r = 0) {
    size_t end = min(r + left, rows);
    for (left -= end - r; r < end; r++) v = fma(d[r], keys[r * width + i], v);
    if (end == rows) dst[i] = canon(v), v = 0;
  }
  suspend(u, v);
}

// score_gradients turns a token's scores p into softmax weights, and the gradients d of those weights into the gradients
// of the unscaled scores. It needs STAGE words in s.
INLINE void score_gradients(cursor *u, global float *p, global float *d, size_t rows, float scale, local float *s) {
  float m, all = softmax_sum(u, p, rows, &m, s);
  barrier(CLK_GLOBAL_MEM_FENCE);
  EACH(u, r, rows) p[r] = weight(p[r], m) / all;
  barrier(CLK_GLOBAL_MEM_FENCE);
  float along = lane_products(u, p, d, rows, s);
  barrier(CLK_GLOBAL_MEM_FENCE);
  EACH(u, r, rows) d[r] = scale * (p[r] * (d[r] - along));
  barrier(CLK_GLOBAL_MEM_FENCE);
}

// attention_back computes the query gradient of one pair per work-group. For attention_back_cache, it leaves in scratch
// the softmax weight and the score gradient of each row.
KERNEL(attention_back) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &x);
  size_t pair = first_pair(&x) + group_id(&x), token = pair % x.m, head = pair / x.m, width = (size_t)x.l * x.k;
  size_t rows = seen(&x, token), at = (token * x.n + head) * x.k;
  global const float *keys = a + area(&x) * x.k + head / (x.n / x.l) * x.k, *values = keys + x.p[1] * width;
  global float *p = scratch + group_id(&x) * 2 * x.q[5], *d = p + x.q[5];
  float scale = scale_of(&x);
  scores(&u, p, rows, a + at, (cache){keys, width, 0, 0, 0}, &x, scale);
  scores(&u, d, rows, b + at, (cache){values, width, 0, 0, 0}, &x, 1);
  score_gradients(&u, p, d, rows, scale, s);
  query_gradient(&u, dst + at, x.k, d, rows, keys, width);
}

// attention_back_cache continues the chains of the key and value gradients over the pairs that attention_back has just
// processed. Each thread has one element of a row of one KV head.
KERNEL(attention_back_cache) {
  size_t i = thread_id(&x), rows = x.q[5], d = i % x.k, row = i / x.k % rows, kv_head = x.q[3] + i / x.k / rows;
  if (kv_head - x.q[3] >= x.q[4]) return;
  size_t width = (size_t)x.l * x.k, from = first_pair(&x), each = (size_t)x.n / x.l * x.m;
  size_t first = max(from, kv_head * each), end = min(from + x.q[2], (kv_head + 1) * each);
  size_t blind = x.flags & CAUSAL && row > x.p[0] ? row - x.p[0] : 0; // This many tokens come before the row.
  global float *key = dst + area(&x) * x.k + row * width + kv_head * x.k + d, *value = key + x.p[1] * width;
  bool started = first > kv_head * each;
  float dk = started ? *key : 0, dv = started ? *value : 0;
  for (size_t head = first / x.m; head * x.m < end; head++) {
    size_t pair = max(first, head * x.m + blind), last = min(end, (head + 1) * x.m);
    size_t at = ((pair - head * x.m) * x.n + head) * x.k + d, score = (pair - from) * 2 * rows + row;
    for (; pair < last; pair++, at += (size_t)x.n * x.k, score += 2 * rows) {
      dk = fma(scratch[score + rows], a[at], dk);
      dv = fma(scratch[score], b[at], dv);
    }
  }
  *key = canon(dk);
  *value = canon(dv);
}
