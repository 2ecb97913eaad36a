// This file has the backward pass of attention. Its kernels process q[2] (head, token) pairs in head-major order. The
// number of the first pair is in q[0] and q[1], low word first, and the pairs belong to q[4] KV heads from head q[3].

static size_t first_pair(const call *x) { return upsample(x->q[1], x->q[0]); }

// attention_back computes the query gradient of one pair per work-group. For attention_back_cache, it leaves in scratch
// the softmax weight and the score gradient of each row.
KERNEL(attention_back) {
  local float s[STAGE];
  uint t = get_local_id(0);
  size_t pair = first_pair(&x) + get_group_id(0), token = pair % x.m, head = pair / x.m, width = (size_t)x.l * x.k;
  size_t rows = seen(&x, token), at = (token * x.n + head) * x.k;
  global const float *keys = a + area(&x) * x.k + head / (x.n / x.l) * x.k, *values = keys + x.p[1] * width;
  global float *p = scratch + get_group_id(0) * 2 * (size_t)x.p[1], *d = p + x.p[1];
  float scale = scale_of(&x), m;
  for (size_t r = t; r < rows; r += SIZE) {
    p[r] = scale * lane_dot(a + at, keys + r * width, x.k);
    d[r] = lane_dot(b + at, values + r * width, x.k);
  }
  barrier(CLK_GLOBAL_MEM_FENCE);
  float all = softmax_sum(p, rows, &m, s);
  barrier(CLK_GLOBAL_MEM_FENCE);
  for (size_t r = t; r < rows; r += SIZE) p[r] = weight(p[r], m) / all;
  barrier(CLK_GLOBAL_MEM_FENCE);
  float along = lane_products(p, d, rows, s);
  barrier(CLK_GLOBAL_MEM_FENCE);
  for (size_t r = t; r < rows; r += SIZE) d[r] = scale * (p[r] * (d[r] - along));
  barrier(CLK_GLOBAL_MEM_FENCE);
  for (size_t i = t; i < x.k; i += SIZE) {
    float v = 0;
    for (size_t r = 0; r < rows; r++) v = fma(d[r], keys[r * width + i], v);
    dst[at + i] = canon(v);
  }
}

// attention_back_cache continues the chains of the key and value gradients over the pairs that attention_back has just
// processed. Each thread has one element of a row of one KV head.
KERNEL(attention_back_cache) {
  size_t i = get_global_id(0), rows = x.p[1], d = i % x.k, row = i / x.k % rows, kv_head = x.q[3] + i / x.k / rows;
  if (kv_head - x.q[3] >= x.q[4]) return;
  size_t width = (size_t)x.l * x.k, from = first_pair(&x), each = (size_t)x.n / x.l * x.m;
  size_t first = max(from, kv_head * each), end = min(from + x.q[2], (kv_head + 1) * each);
  size_t blind = x.flags & CAUSAL && row > x.p[0] ? row - x.p[0] : 0; // This many tokens come before the row.
  global float *key = dst + area(&x) * x.k + row * width + kv_head * x.k + d, *value = key + rows * width;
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
