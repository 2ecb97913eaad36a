// This file has the kernels that reduce over a whole row. Each uses one work-group per row.

// inv_stddev returns 1/sqrt(variance + eps) of a row and stores the row's mean in *mean. It needs STAGE words in s.
INLINE float inv_stddev(cursor *u, global const float *a, const call *x, bool centred, float *mean, local float *s) {
  *mean = 0;
  if (centred) *mean = lane_sum(u, VALUES, a, x->n, 0, s) / x->n;
  return 1 / sqrt(lane_sum(u, SQUARES, a, x->n, *mean, s) / x->n + param(x, 0));
}

INLINE void rmsnorm_row(cursor *u, global float *dst, global const float *a, global const float *b, const call *x,
                        local float *s) {
  float mean, inv = inv_stddev(u, a, x, false, &mean, s);
  EACH(u, i, x->n) dst[i] = canon(b ? inv * a[i] * b[i] : inv * a[i]);
}

KERNEL(rmsnorm) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &x);
  size_t row = group_id(&x) * x.n;
  rmsnorm_row(&u, dst + row, a + row, b, &x, s);
}

INLINE void layernorm_row(cursor *u, global float *dst, global const float *a, global const float *b,
                          global const float *c, const call *x, local float *s) {
  float mean, inv = inv_stddev(u, a, x, true, &mean, s);
  begin_pass(u, x->n, SIZE);
  for (size_t from = u->from; from < u->to; from += STAGE) {
    float v[STAGE / SIZE], factors[STAGE / SIZE], biases[STAGE / SIZE];
    load_stage(v, a, from, u->to);
    load_stage(factors, b, from, b ? u->to : 0);
    load_stage(biases, c, from, c ? u->to : 0);
#pragma unroll
    for (uint i = 0; i < STAGE / SIZE; i++) {
      size_t at = from + i * SIZE + get_local_id(0);
      // A factor of 1 and a bias of -0 change no value.
      if (at < u->to) dst[at] = canon(fma(inv * (v[i] - mean), b ? factors[i] : 1, c ? biases[i] : -0.0f));
    }
  }
  RECONVERGE
}

KERNEL(layernorm) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &x);
  size_t row = group_id(&x) * x.n;
  layernorm_row(&u, dst + row, a + row, b, c, &x, s);
}

KERNEL(softmax) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &x);
  size_t row = group_id(&x) * x.n;
  float m, all = softmax_sum(&u, a + row, x.n, &m, s);
  if (x.op != SOFTMAX) all = log_(all);
  EACH(&u, i, x.n) {
    float v = a[row + i];
    dst[row + i] = canon(x.op == SOFTMAX ? weight(v, m) / all : (v == m ? 0 : v - m) - all);
  }
}

// These are the functions of reduce.
enum { SUM_OF = 1, MEAN_OF, MAX_OF, MIN_OF, PRODUCT_OF, SQUARES_OF };

// reduce_row computes the lane sum of one contiguous row.
BATCH_KERNEL(reduce_row) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &launch);
  MAYBE_BATCHED
  float v = lane_sum(&u, x.p[0] == SQUARES_OF ? SQUARES : VALUES, a + group * x.n, x.n, 0, s);
  if (get_local_id(0) == 0) dst[group] = canon(x.p[0] == MEAN_OF ? v / x.n : v);
  RECONVERGE
}

// reduce_axis reduces with function f the n elements of a that are step apart. The first few threads of the work-group
// take part, and they are assigned to columns as in fold. A maximum or minimum cannot be sliced.
INLINE float reduce_axis(cursor *u, uint f, global const float *a, size_t n, size_t step, uint threads, uint columns,
                         local float *s) {
  uint how = f == MAX_OF ? LARGEST : f == MIN_OF ? SMALLEST : f == PRODUCT_OF ? PRODUCT : SUM, t = get_local_id(0);
  begin_pass(u, n, LANES);
  float v = resume(u, 0, f == MAX_OF ? -INFINITY : f == MIN_OF ? INFINITY : f == PRODUCT_OF ? 1 : 0);
  for (size_t i = u->from + t / columns; t < threads && i < u->to; i += threads / columns) {
    float w = a[i * step];
    v = f == SQUARES_OF ? fma(w, w, v) : join(how, v, w);
  }
  suspend(u, v);
  v = fold(how, v, threads, columns, s);
  // An extreme of zero has the sign of the first zero, which the threads' order does not preserve.
  for (size_t i = 0; t < columns && v == 0 && (how == LARGEST || how == SMALLEST) && i < n; i++)
    if (a[i * step] == 0) return a[i * step];
  return v;
}

// reduce gives each work-group q[0] of the K columns, and q[2] threads work on them. A maximum or minimum can be split
// into q[1] pieces of q[3] elements, which reduce_pieces combines from scratch.
KERNEL(reduce) {
  local float s[SIZE];
  cursor u = cursor_of(scratch, &x);
  size_t columns = x.q[0], pieces = x.q[1], across = (x.k + columns - 1) / columns, g = group_id(&x);
  size_t t = get_local_id(0), at = g % across * columns + t % columns, piece = g / across % pieces;
  size_t m = g / across / pieces, from = piece * x.q[3];
  a += (m * x.n + from) * x.k + min(at, (size_t)x.k - 1);
  float v = reduce_axis(&u, x.p[0], a, min(x.n - from, (size_t)x.q[3]), x.k, x.q[2], columns, s);
  if (t >= columns || at >= x.k) return;
  if (pieces > 1) scratch[(m * pieces + piece) * x.k + at] = v;
  else dst[m * x.k + at] = canon(x.p[0] == MEAN_OF ? v / x.n : v);
}

KERNEL(reduce_pieces) {
  local float s[SIZE];
  cursor u = UNSLICED;
  size_t columns = x.q[0], pieces = x.q[1], across = (x.k + columns - 1) / columns;
  size_t t = get_local_id(0), at = group_id(&x) % across * columns + t % columns, m = group_id(&x) / across;
  scratch += m * pieces * x.k + min(at, (size_t)x.k - 1);
  float v = reduce_axis(&u, x.p[0], scratch, pieces, x.k, SIZE, columns, s);
  if (t < columns && at < x.k) dst[m * x.k + at] = canon(v);
}
