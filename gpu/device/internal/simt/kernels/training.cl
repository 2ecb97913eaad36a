// This file has the backward and optimizer kernels.

// lane_products returns the lane sum of v[i]·w[i]. Every thread of the work-group must call it.
INLINE float lane_products(cursor *u, global const float *v, global const float *w, size_t n, local float *s) {
  uint t = get_local_id(0);
  begin_pass(u, n, LANES);
  float sum = resume(u, 0, 0);
  for (size_t i = u->from + t; t < LANES && i < u->to; i += LANES) sum = fma(v[i], w[i], sum);
  suspend(u, sum);
  return fold(SUM, sum, LANES, 1, s);
}

// norm_back computes the input gradients of q[1] rows starting at row q[0], one per work-group. It leaves each
// row's inverse standard deviation and mean in scratch for norm_back_weights.
KERNEL(norm_back) {
  enum { HALF = STAGE / 2 };
  local float s[STAGE];
  size_t row = x.q[0] + group_id(&x), n = x.n;
  uint t = get_local_id(0);
  a += row * n;
  c += row * n;
  bool centred = x.op == LAYERNORM_BACK;
  cursor u = cursor_of(scratch, &x);
  float mean, inv = inv_stddev(&u, a, &x, centred, &mean, s);
  begin_pass(&u, n, HALF);
  float all = resume(&u, 0, 0), along = resume(&u, 1, 0);
  for (size_t from = u.from; from < u.to; from += HALF) { // As in lane_sum, all threads load the terms.
    uint count = min(n - from, (size_t)HALF);
    for (uint i = t; i < count; i += SIZE) {
      s[i] = b ? c[from + i] * b[from + i] : c[from + i];
      s[HALF + i] = inv * (a[from + i] - mean);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    for (uint i = t; t < LANES && i < count; i += LANES) all += s[i], along = fma(s[i], s[HALF + i], along);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  suspend(&u, all), suspend(&u, along);
  all = fold(SUM, all, LANES, 1, s);
  along = fold(SUM, along, LANES, 1, s) / n;
  if (t == 0) {
    scratch[2 * group_id(&x)] = inv;
    scratch[2 * group_id(&x) + 1] = mean;
  }
  EACH(&u, i, n) {
    float g = b ? c[i] * b[i] : c[i];
    if (centred) g -= all / n;
    dst[row * n + i] = canon(inv * (g - inv * (a[i] - mean) * along));
  }
}

// norm_back_weights continues the chains of the weight gradients over the rows that norm_back has just processed.
// Each thread has one column.
KERNEL(norm_back_weights) {
  size_t n = x.n, at = thread_id(&x);
  if (at >= n) return;
  bool centred = x.op == LAYERNORM_BACK;
  dst += x.m * n + at;
  float w = x.q[0] ? dst[0] : 0, v = x.q[0] && centred ? dst[n] : 0;
  at += x.q[0] * n;
  for (uint i = 0; i < x.q[1]; i++, at += n) {
    w = fma(c[at], scratch[2 * i] * (a[at] - scratch[2 * i + 1]), w);
    v += c[at];
  }
  dst[0] = canon(w);
  if (centred) dst[n] = canon(v);
}

KERNEL(softmax_back) {
  local float s[SIZE];
  cursor u = cursor_of(scratch, &x);
  size_t row = group_id(&x) * x.n;
  float along = lane_products(&u, a + row, b + row, x.n, s);
  barrier(CLK_GLOBAL_MEM_FENCE); // Dst may be A or B.
  EACH(&u, i, x.n) dst[row + i] = canon(a[row + i] * (b[row + i] - along));
}

KERNEL(xent) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &x);
  size_t row = group_id(&x);
  int class = ((global const int *)b)[row];
  a += row * x.n;
  float m, all = softmax_sum(&u, a, x.n, &m, s);
  if (get_local_id(0) == 0) dst[row] = class >= 0 && (uint)class < x.n ? canon((m + log_(all)) - a[class]) : 0;
}

KERNEL(xent_back) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &x);
  size_t row = group_id(&x) * x.n;
  int class = ((global const int *)b)[group_id(&x)];
  bool known = class >= 0 && (uint)class < x.n;
  float m, all = softmax_sum(&u, a + row, x.n, &m, s), scale = x.p[0] ? param(&x, 0) : 1;
  EACH(&u, i, x.n) dst[row + i] = known ? canon(scale * (weight(a[row + i], m) / all - (i == class))) : 0;
}

// derivative returns the derivative of the unary function f at v.
static float derivative(uint f, float v, float p) {
  float cosine, t = sigmoid(v);
  switch (f) {
  case 1: return -1;
  case 2: return sign_(v);
  case 3: return 2 * v;
  case 4: return 0.5f / sqrt(v);
  case 5: return -1 / (v * v);
  case 6: return exp_(v);
  case 7: return 1 / v;
  case 8: sincos_(f64_of_float(v), &cosine); return cosine;
  case 9: return -sincos_(f64_of_float(v), &cosine);
  case 10: t = tanh_(v); return 1 - t * t;
  case 11: return t * (1 - t);
  case 12: return 0x1.20dd76p+0f * exp_(-(v * v));
  case 16: return t;
  case 17: return t * fma(v, 1 - t, 1.0f);
  case 18: {
    float u = 0x1.6e4e26p-5f * v, du = 0x1.988454p+0f * fma(3 * u, v, 1.0f);
    t = sigmoid(0x1.988454p+0f * fma(u, v * v, v));
    return t * fma(v * du, 1 - t, 1.0f);
  }
  }
  if (v > 0) return 1;
  return v != v ? v : f == 14 ? p : f == 15 ? p * exp_(v) : 0;
}

KERNEL(unary_back) {
  size_t i = thread_id(&x);
  if (i < area(&x)) dst[i] = canon(b[i] * derivative(x.p[0], a[i], param(&x, 1)));
}

KERNEL(swiglu_back) {
  size_t i = thread_id(&x);
  if (i >= area(&x)) return;
  float v = a[i], t = sigmoid(v), g = c[i];
  dst[i] = canon(g * b[i] * (t * fma(v, 1 - t, 1.0f)));
  dst[area(&x) + i] = canon(g * (v * t));
}

// get_rows_back needs no atomics, because no two threads update the same element. Each thread owns one column of the
// table rows whose indices have a given remainder modulo q[0], and scans all indices in order.
KERNEL(get_rows_back) {
  size_t i = thread_id(&x), column = i % x.n, part = i / x.n;
  if (part >= x.q[0]) return;
  cursor u = cursor_of(scratch, &x);
  begin_pass(&u, x.m, 1);
  for (size_t j = u.from; j < u.to; j++) {
    int id = ((global const int *)b)[j];
    if (id < 0 || (uint)id >= x.k || id % x.q[0] != part) continue;
    global float *to = dst + (size_t)id * x.n + column;
    *to = canon(*to + a[j * x.n + column]);
  }
}

BATCH_KERNEL(sgd) {
  BATCHED
  size_t i = thread_of(group);
  if (i >= area(&x)) return;
  float g = a[i], w = dst[i];
  if (param(&x, 2) != 0) g = fma(param(&x, 2), w, g);
  if (c) c[i] = g = canon(fma(param(&x, 1), c[i], g));
  dst[i] = canon(fma(-param(&x, 0), g, w));
}

BATCH_KERNEL(adamw) {
  BATCHED
  size_t i = thread_of(group), n = area(&x);
  if (i >= n) return;
  float g = a[i], w = dst[i], rate = param(&x, 0), b1 = param(&x, 1), b2 = param(&x, 2), shrink = -(rate * param(&x, 4));
  float m = c[i] = canon(fma(b1, c[i], (1 - b1) * g));
  float v = c[n + i] = canon(fma(b2, c[n + i], (1 - b2) * (g * g)));
  float step = m / param(&x, 5) / (sqrt(v / param(&x, 6)) + param(&x, 3));
  dst[i] = canon(fma(-rate, step, fma(shrink, w, w)));
}
