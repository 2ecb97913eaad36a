// This file has the kernels of linear attention, which carry a state from one command to the next.

// conv_input returns row i of a column of the state c, continued by the rows of a.
INLINE global const float *conv_input(global const float *a, global const float *c, const call *x, size_t i) {
  return i < x->k - 1 ? c + i * x->n : a + (i - (x->k - 1)) * x->n;
}

// causal_conv has one thread for each element. The first thread of a column computes all rows that read the state, and
// can then overwrite it.
BATCH_KERNEL(causal_conv) {
  BATCHED
  size_t first = thread_of(group) / x.n, column = thread_of(group) % x.n;
  if (first >= x.m || (first > 0 && first < x.k - 1)) return;
  a += column, b += column, c += column;
#pragma nounroll
  for (size_t i = first; i < (first ? first + 1 : min(x.m, x.k - 1)); i++) {
    float v = 0;
    for (size_t j = 0; j < x.k; j++) v = fma(b[j * x.n], *conv_input(a, c, &x, i + j), v);
    dst[i * x.n + column] = canon(silu(v));
  }
  for (size_t j = 0; first == 0 && j < x.k - 1; j++)
    ((global uint *)c)[j * x.n] = *(global const uint *)conv_input(a, c, &x, x.m + j);
}

// MAX_DELTA_HEAD must match kernel.MaxDeltaHead.
enum { MAX_DELTA_HEAD = 128 };

// EACH_STATE_ROW loops over the rows of a head's state. In PTX its indices are constants, which keeps the state in
// registers. Other compilers would take too long to unroll it when a node starts.
#ifdef __NVPTX__
#define EACH_STATE_ROW(d)                                                  \
  _Pragma("unroll") for (uint from = 0; from < MAX_DELTA_HEAD; from += 16) \
    if (from < x.k) _Pragma("unroll") for (uint d = from; d < from + 16; d++)
#else
#define EACH_STATE_ROW(d) for (uint d = 0; d < x.k; d++)
#endif

INLINE float inverse_length(global const float *v, uint n) {
  float lanes[LANES] = {0};
  add_products(lanes, v, v, n);
  return 1 / sqrt(take_lanes(lanes) + 1e-6f);
}

// delta_rule has one thread for each column of each head's state, because the columns do not depend on each other.
BATCH_KERNEL(delta_rule) {
  BATCHED
  size_t head = thread_of(group) / x.k, column = thread_of(group) % x.k, keys = (size_t)x.l * x.k;
  if (head >= x.n) return;
  c += head * x.k * x.k + column;
  float state[MAX_DELTA_HEAD];
  global const float *row = c;
  EACH_STATE_ROW(d) state[d] = *row, row += x.k;
#pragma nounroll
  for (size_t i = head; i < area(&x); i += x.n, a += 2 * keys + (size_t)x.n * x.k) {
    global const float *q = a + head % x.l * x.k, *k = q + keys;
    float decay = b[i], norm = inverse_length(k, x.k), recalled = 0, out = 0;
    EACH_STATE_ROW(d) recalled = fma(k[d], state[d], recalled);
    float delta = (a[2 * keys + head * x.k + column] - decay * norm * (recalled + 0)) * (b[x.p[0] + i] * norm);
    EACH_STATE_ROW(d) state[d] = fma(k[d], delta, decay * state[d]), out = fma(q[d], state[d], out);
    dst[i * x.k + column] = canon(out * (inverse_length(q, x.k) / sqrt((float)x.k)));
  }
  EACH_STATE_ROW(d) *c = canon(state[d]), c += x.k;
}
