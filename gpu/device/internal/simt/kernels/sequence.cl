// This file has the embedding, RoPE, KV cache and attention kernels.

// get_rows receives the block size in bytes in q[0] if A has a GGUF weight type.
KERNEL(get_rows) {
  size_t i = thread_id(&x);
  if (i >= area(&x)) return;
  int id = ((global const int *)b)[i / x.n];
  global uint *to = (global uint *)dst + i;
  if (id < 0 || (uint)id >= x.k) {
    *to = 0x7fc00000;
    return;
  }
  size_t at = (size_t)id * x.n + i % x.n;
  if (x.q[0]) {
    *to = as_uint(canon(weight_of((bytes)a, x.a, x.q[0], at)));
    return;
  }
  if (x.a != Q8) {
    *to = ((global const uint *)a)[at];
    return;
  }
  global const float *block = a + at / 32 * Q8_WORDS;
  *to = as_uint(canon(block[0] * ((global const char *)(block + 1))[at % 32]));
}

BATCH_KERNEL(kv_append) {
  BATCHED
  size_t i = thread_of(group), at = (size_t)x.p[0] * x.n + i;
  if (i >= area(&x)) return;
  ((global uint *)dst)[at] = ((global const uint *)a)[i];
  ((global uint *)c)[at] = ((global const uint *)b)[i];
}

// rope rotates one pair per thread, or copies an element that is outside the rotary dimensions.
BATCH_KERNEL(rope) {
  BATCHED
  uint turned = x.l ? x.l : x.k, each = x.k - turned / 2;
  size_t i = thread_of(group), pair = i % each, token = i / each / x.n;
  if (i >= area(&x) * each) return;
  a += i / each * x.k;
  dst += i / each * x.k;
  if (pair >= turned / 2) {
    ((global uint *)dst)[pair + turned / 2] = ((global const uint *)a)[pair + turned / 2];
    return;
  }
  size_t p = x.flags & HALVES ? pair : 2 * pair, q = x.flags & HALVES ? pair + turned / 2 : p + 1;
  float cosine, sine = sincos_(f64_mul(f64_round(0, x.p[0] + token, 0), f64_of_float(b[pair])), &cosine), v = a[p], w = a[q];
  if (x.flags & BACK) sine = -sine;
  dst[p] = canon(fma(v, cosine, -(w * sine)));
  dst[q] = canon(fma(v, sine, w * cosine));
}

static float scale_of(const call *x) { return x->p[2] ? param(x, 2) : 1 / sqrt((float)x->k); }

// seen returns the number of KV cache rows that a token attends to.
static size_t seen(const call *x, size_t token) { return x->flags & CAUSAL ? x->p[0] + token + 1 : x->p[1]; }

// window_start returns the first of those rows that lies within the sliding window.
static size_t window_start(const call *x, size_t rows) { return x->p[3] ? rows - min(rows, (size_t)x->p[3]) : 0; }

enum { PAGE_ROWS = 16 };

// A cache is a view of one head's keys or values. Its fields give the first row and the row stride (width). The rows
// may be paged.
typedef struct {
  global const float *at;
  size_t width, first;
  global const uint *table;
  uint pages;
} cache;

static global const float *row_of(cache c, size_t r) {
  r += c.first;
  if (c.pages) r = (size_t)min(c.table[r / PAGE_ROWS], c.pages - 1) * 2 * PAGE_ROWS + r % PAGE_ROWS;
  return c.at + r * c.width;
}

// add_products adds the products of n elements to the lanes l.
INLINE void add_products(float *l, global const float *v, global const float *w, size_t n) {
  for (size_t from = 0; from < n; from += LANES)
#pragma unroll
    for (uint j = 0; j < LANES; j++)
      if (from + j < n) l[j] = fma(v[from + j], w[from + j], l[j]);
}

// take_lanes returns the sum of the lanes l, and resets them to zero.
INLINE float take_lanes(float *l) {
#pragma unroll
  for (uint j = 0; j < 8; j++) l[j] += l[j + 8];
  float sum = ((l[0] + l[4]) + (l[2] + l[6])) + ((l[1] + l[5]) + (l[3] + l[7]));
#pragma unroll
  for (uint j = 0; j < LANES; j++) l[j] = 0;
  return sum;
}

// capped applies the soft cap to a score.
static float capped(const call *x, float score) { return x->p[4] ? param(x, 4) * tanh_(score / param(x, 4)) : score; }

// sink_weight returns what the sink of query i adds to a softmax denominator whose largest score is m.
INLINE float sink_weight(const call *x, global const float *a, size_t i, float m) {
  return x->p[6] ? weight(a[x->p[6] + i % x->n], m) : 0;
}

// scores sets e[r] to the capped product of scale and the dot product of v and row r. Its pass runs over the elements
// of all of a thread's rows, each padded to whole lanes.
INLINE void scores(cursor *u, global float *e, size_t rows, global const float *v, cache c, const call *x, float scale) {
  size_t padded = ((size_t)x->k + LANES - 1) / LANES * LANES;
  begin_pass(u, (rows + SIZE - 1) / SIZE * padded, LANES);
  float l[LANES];
  resume16(u, l);
  size_t r = u->from / padded * SIZE + get_local_id(0), d = u->from % padded;
  for (size_t left = u->to - u->from, n; left > 0 && r < rows; left -= n, r += SIZE, d = 0) {
    n = min(left, padded - d);
    add_products(l, v + d, row_of(c, r) + d, min(n, x->k - d));
    if (d + n == padded) e[r] = capped(x, scale * take_lanes(l));
  }
  suspend16(u, l);
  barrier(CLK_GLOBAL_MEM_FENCE);
}

// weighted_sum sets each of n elements of dst to the sum over rows r of e[r] times that element of row r, over the
// denominator. Threads are assigned to columns as in add_chains. In an iteration of the pass, each thread adds one chain.
INLINE void weighted_sum(cursor *u, global float *dst, uint n, global const float *e, float denominator, uint rows,
                         cache c, uint columns, local float *s) {
  uint t = get_local_id(0), span = SIZE / columns * DEPTH, spans = (rows - 1) / span + 1;
  begin_pass(u, (size_t)((n - 1) / columns + 1) * spans, 1);
  float all = resume(u, 0, 0);
  for (size_t i = u->from; i < u->to; i++) {
    size_t d = i / spans * columns + t % columns;
    uint r = i % spans * span + t / columns * DEPTH, end = d < n ? min(r + DEPTH, rows) : 0;
    float v = 0;
    for (; r < end; r++) v = fma(e[r], row_of(c, r)[d], v);
    all = add_chains(i % spans ? all : 0, v, columns, s);
    if (t < columns && d < n) dst[d] = canon(all / denominator);
  }
  suspend(u, all);
}

// keys_of returns the keys of one KV head, from the first row within the window of a token that sees the given rows.
static cache keys_of(global const float *b, global const float *c, const call *x, uint head, size_t rows) {
  size_t first = window_start(x, rows);
  return (cache){b + (size_t)head * x->k, (size_t)x->l * x->k, first, (global const uint *)c, x->p[5]};
}

// values_of leaves its parameter unchanged, because Mesa 22.3 passes a struct to a function without copying it.
static cache values_of(cache keys, global const float *c, const call *x, uint head) {
  cache values = keys;
  values.at = keys.pages ? keys.at + PAGE_ROWS * keys.width : c + (size_t)head * x->k;
  return values;
}

// attention implements both attention and attention_paged. It has one work-group for each (token, head) pair from q[1]
// on, with q[2] scores in scratch memory. q[0] is the columns argument of weighted_sum.
BATCH_KERNEL(attention) {
  local float s[STAGE];
  cursor u = cursor_of(scratch, &launch);
  BATCHED
  global float *e = scratch + group * x.q[2];
  size_t i = x.q[1] + group, rows = seen(&x, i / x.n), head = i % x.n / (x.n / x.l);
  cache keys = keys_of(b, c, &x, head, rows), values = values_of(keys, c, &x, head);
  rows -= keys.first;
  scores(&u, e, rows, a + i * x.k, keys, &x, scale_of(&x));
  float m, all = softmax_sum(&u, e, rows, &m, s);
  EACH(&u, r, rows) e[r] = weight(e[r], m);
  barrier(CLK_GLOBAL_MEM_FENCE);
  weighted_sum(&u, dst + i * x.k, x.k, e, all + sink_weight(&x, a, i, m), rows, values, x.q[0], s);
  RECONVERGE
}
