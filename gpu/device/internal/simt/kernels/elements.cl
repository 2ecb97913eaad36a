// This file has the elementwise kernels. Each uses one thread per element unless its comment says otherwise.

static float bounded(float v, float lo, float hi) { return v < lo ? lo : v > hi ? hi : v; }

static float sign_(float v) { return v > 0 ? 1 : v < 0 ? -1 : v; }

INLINE float apply(uint f, float v, float p, float q) {
  float cosine;
  switch (f) {
  case 1: return -v;
  case 2: return fabs(v);
  case 3: return v * v;
  case 4: return sqrt(v);
  case 5: return 1 / v;
  case 6: return exp_(v);
  case 7: return log_(v);
  case 8: return sincos_(f64_of_float(v), &cosine);
  case 9: sincos_(f64_of_float(v), &cosine); return cosine;
  case 10: return tanh_(v);
  case 11: return sigmoid(v);
  case 12: return erf_(v);
  case 13: return relu(v);
  case 14: return v < 0 ? p * v : v;
  case 15: return v < 0 ? p * (exp_(v) - 1) : v;
  case 16: return relu(v) + log_(1 + exp_(-fabs(v)));
  case 17: return silu(v);
  case 18: return gelu(v);
  case 19: return bounded(p * v + q, 0, 1);
  case 20: return v * bounded(p * v + q, 0, 1);
  case 21: return bounded(v, p, q);
  case 22: return floor(v);
  case 23: return ceil(v);
  case 24: return rint(v);
  }
  return sign_(v);
}

KERNEL(unary) {
  size_t i = thread_id(&x);
  if (i < area(&x)) dst[i] = canon(apply(x.p[0], a[i], param(&x, 1), param(&x, 2)));
}

static float combine(uint f, float v, float w) {
  switch (f) {
  case 1: return v + w;
  case 2: return v - w;
  case 3: return v * w;
  case 4: return v / w;
  case 5: return smaller(v, w);
  case 6: return larger(v, w);
  }
  return v < 0 ? v * w : v;
}

KERNEL(binary) {
  size_t i = thread_id(&x);
  if (i >= area(&x) * x.k * x.l) return;
  size_t at[4] = {i / x.l / x.k / x.n, i / x.l / x.k % x.n, i / x.l % x.k, i % x.l}, ia = 0, ib = 0;
  for (int d = 0; d < 4; d++) {
    ia += at[d] * x.p[1 + d];
    ib += at[d] * x.p[5 + d];
  }
  dst[i] = canon(combine(x.p[0], a[ia], b[ib]));
}

KERNEL(pairwise) {
  size_t i = thread_id(&x);
  if (i >= area(&x)) return;
  float v = a[i], w = b[x.flags & BY_ROW ? i % x.n : i];
  dst[i] = canon(x.op == MUL ? v * w : v + w);
}

KERNEL(swiglu) {
  size_t i = thread_id(&x);
  if (i < area(&x)) dst[i] = swiglu_of(a[i], b[i]);
}

KERNEL(rotary) {
  size_t i = thread_id(&x), row = i / x.l;
  if (row >= area(&x) * x.k) return;
  uint d = i - row * x.l, apart = x.l / 2;
  b += row / x.k % x.n * x.l + d;
  dst[i] = canon(a[i] * b[0] + a[d < apart ? i + apart : i - apart] * b[(size_t)x.n * x.l]);
}

KERNEL(fill) {
  size_t i = thread_id(&x);
  if (i < area(&x)) ((global uint *)dst)[i] = x.p[0];
}

KERNEL(copy) {
  size_t i = thread_id(&x);
  if (i >= area(&x)) return;
  size_t from = x.p[0] ? x.p[0] : x.n, to = x.p[1] ? x.p[1] : x.n;
  ((global uint *)dst)[i / x.n * to + i % x.n] = ((global const uint *)a)[i / x.n * from + i % x.n];
}

// transpose assigns threads to the elements of Dst in order.
KERNEL(transpose) {
  size_t i = thread_id(&x), left = i, at = 0;
  if (i >= area(&x) * x.k * x.l) return;
  size_t from[4] = {x.m, x.n, x.k, x.l};
  size_t stride[4] = {(size_t)x.n * x.k * x.l, (size_t)x.k * x.l, x.l, 1};
  for (int d = 3; d >= 0; d--) { // map each axis of Dst to its axis of A, innermost first
    uint axis = x.p[0] >> (4 * d) & 15;
    at += left % from[axis] * stride[axis];
    left /= from[axis];
  }
  ((global uint *)dst)[i] = ((global const uint *)a)[at];
}

// get returns element i as a float, which rounds a large I32.
static float get(global const float *a, uint type, size_t i) {
  switch (type) {
  case BF16: return as_float((uint)((global const ushort *)a)[i] << 16);
  case I8: return ((global const char *)a)[i];
  case I32: return ((global const int *)a)[i];
  }
  return a[i];
}

// truncate converts v to an integer, and saturates.
static int truncate(float v) { return v != v ? 0 : v >= 0x1p31f ? INT_MAX : v <= -0x1p31f ? INT_MIN : (int)v; }

KERNEL(cast) {
  size_t i = thread_id(&x);
  if (i >= area(&x)) return;
  float v = get(a, x.a, i);
  uint w;
  switch (x.dst) {
  case BF16:
    w = as_uint(canon(v));
    if (v == v) w += 0x7fff + (w >> 16 & 1);
    ((global ushort *)dst)[i] = w >> 16;
    return;
  case I8: ((global char *)dst)[i] = clamp(truncate(v), -128, 127); return;
  case I32: ((global int *)dst)[i] = x.a == I32 ? ((global const int *)a)[i] : truncate(v); return;
  }
  dst[i] = canon(v);
}

// random generates four words per thread.
KERNEL(random) {
  size_t i = thread_id(&x), n = area(&x);
  if (4 * i >= n) return;
  uint4 r = philox(((ulong)x.p[3] << 32 | x.p[2]) + i, (uint2)(x.p[0], x.p[1]));
  uint w[4] = {r.x, r.y, r.z, r.w};
  for (int j = 0; x.p[4] == 2 && j < 4; j++) w[j] = as_uint((float)(w[j] >> 8) * 0x1p-24f);
  for (int j = 0; x.p[4] == 3 && j < 4; j += 2) {
    float r = sqrt(-2 * log_((float)((w[j] >> 8) + 1) * 0x1p-24f)), cosine;
    const f64 step = 0x3e9921fb54442d18ul; // 2π·2^-24
    float sine = sincos_(f64_mul(f64_of_uint(w[j + 1] >> 8), step), &cosine);
    w[j] = as_uint(r * cosine);
    w[j + 1] = as_uint(r * sine);
  }
  for (size_t j = 0; j < 4 && 4 * i + j < n; j++) ((global uint *)dst)[4 * i + j] = w[j];
}

KERNEL(batchnorm) {
  size_t i = thread_id(&x), n = x.n, at = i / x.k % n;
  if (i >= area(&x) * x.k) return;
  float factor = b[at] / sqrt(b[3 * n + at] + param(&x, 0));
  dst[i] = canon(fma(a[i] - b[2 * n + at], factor, b[n + at]));
}

KERNEL(clip_norm) {
  size_t i = thread_id(&x);
  if (i >= area(&x)) return;
  float n = sqrt(b[0]), limit = param(&x, 0);
  dst[i] = canon(a[i] * (n > limit || n != n ? limit / n : 1));
}
