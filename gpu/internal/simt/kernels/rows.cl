// This file has the kernels that reduce over a whole row. Each uses one work-group per row.

#define EACH(i) for (size_t i = get_local_id(0); i < x.n; i += SIZE)

KERNEL(rmsnorm) {
  local float s[SIZE];
  size_t row = get_group_id(0) * (size_t)x.n;
  float v = 0;
  EACH(i) v = fma(a[row + i], a[row + i], v);
  float inv = 1 / sqrt(sum(v, 1, s) / x.n + param(&x, 0));
  EACH(i) dst[row + i] = canon(b ? inv * a[row + i] * b[i] : inv * a[row + i]);
}

// inv_stddev returns 1/sqrt(variance + eps) of a row and stores the row's mean in *mean.
static float inv_stddev(global const float *a, const call *x, bool centred, float *mean, local float *s) {
  float v = 0;
  *mean = 0;
  if (centred) {
    for (size_t i = get_local_id(0); i < x->n; i += SIZE) v += a[i];
    *mean = sum(v, 1, s) / x->n;
  }
  v = 0;
  for (size_t i = get_local_id(0); i < x->n; i += SIZE) {
    float d = a[i] - *mean;
    v = fma(d, d, v);
  }
  return 1 / sqrt(sum(v, 1, s) / x->n + param(x, 0));
}

KERNEL(layernorm) {
  local float s[SIZE];
  size_t row = get_group_id(0) * (size_t)x.n;
  float mean, inv = inv_stddev(a + row, &x, true, &mean, s);
  EACH(i) {
    float v = inv * (a[row + i] - mean);
    if (b && c) v = fma(v, b[i], c[i]);
    else if (b) v *= b[i];
    else if (c) v += c[i];
    dst[row + i] = canon(v);
  }
}

// weight returns exp(v - m), where m is the maximum of the row and may be infinite.
static float weight(float v, float m) { return v == m ? 1 : exp_(v - m); }

// softmax_sum returns the softmax denominator of a row of n elements and stores the row's maximum in *m.
static float softmax_sum(global const float *a, size_t n, float *m, local float *s) {
  float v = -INFINITY;
  for (size_t i = get_local_id(0); i < n; i += SIZE) v = join(LARGEST, v, a[i]);
  *m = group_reduce(LARGEST, v, 1, s);
  v = 0;
  for (size_t i = get_local_id(0); i < n; i += SIZE) v += weight(a[i], *m);
  return sum(v, 1, s);
}

KERNEL(softmax) {
  local float s[SIZE];
  size_t row = get_group_id(0) * (size_t)x.n;
  float m, all = softmax_sum(a + row, x.n, &m, s);
  if (x.op != SOFTMAX) all = log_(all);
  EACH(i) {
    float v = a[row + i];
    dst[row + i] = canon(x.op == SOFTMAX ? weight(v, m) / all : (v == m ? 0 : v - m) - all);
  }
}

// reduce_axis reduces with function f the elements at indices [from, end) along one axis. The step parameter is the
// stride of that axis. Threads are assigned to columns as in group_reduce.
static float reduce_axis(uint f, global const float *a, size_t from, size_t end, size_t step, uint columns, local float *s) {
  uint how = f == 3 ? LARGEST : f == 4 ? SMALLEST : f == 5 ? PRODUCT : SUM;
  float v = f == 3 ? -INFINITY : f == 4 ? INFINITY : f == 5 ? 1 : 0;
  for (size_t i = from + get_local_id(0) / columns; i < end; i += SIZE / columns) {
    float w = a[i * step];
    v = f == 6 ? fma(w, w, v) : join(how, v, w);
  }
  return group_reduce(how, v, columns, s);
}

// reduce gives each work-group q[0] of the K columns and divides its threads evenly among them. If there are few
// columns, it splits each reduction into q[1] pieces, which reduce_pieces combines from scratch.
KERNEL(reduce) {
  local float s[SIZE];
  size_t columns = x.q[0], pieces = x.q[1], across = (x.k + columns - 1) / columns, each = (x.n + pieces - 1) / pieces;
  size_t g = get_group_id(0), t = get_local_id(0), at = g % across * columns + t % columns, piece = g / across % pieces, m = g / across / pieces;
  float v = reduce_axis(x.p[0], a + m * x.n * x.k + min(at, (size_t)x.k - 1), piece * each, min((piece + 1) * each, (size_t)x.n), x.k, columns, s);
  if (t >= columns || at >= x.k) return;
  if (pieces > 1) scratch[(m * pieces + piece) * x.k + at] = v;
  else dst[m * x.k + at] = canon(x.p[0] == 2 ? v / x.n : v);
}

KERNEL(reduce_pieces) {
  local float s[SIZE];
  size_t columns = x.q[0], pieces = x.q[1], across = (x.k + columns - 1) / columns;
  size_t t = get_local_id(0), at = get_group_id(0) % across * columns + t % columns, m = get_group_id(0) / across;
  uint f = x.p[0] == 6 ? 1 : x.p[0]; // the first pass already squared the elements
  float v = reduce_axis(f, scratch + m * pieces * x.k + min(at, (size_t)x.k - 1), 0, pieces, x.k, columns, s);
  if (t < columns && at < x.k) dst[m * x.k + at] = canon(f == 2 ? v / x.n : v);
}
