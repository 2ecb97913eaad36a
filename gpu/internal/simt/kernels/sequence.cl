// This file has the embedding, RoPE, KV cache and attention kernels.

// get_rows receives the block size in bytes in q[0] if A has a GGUF weight type.
KERNEL(get_rows) {
  size_t i = get_global_id(0);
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

// lane_dot returns the lane sum of the products of n elements.
static float lane_dot(global const float *v, global const float *w, uint n) {
  float l[LANES] = {0};
  for (size_t from = 0; from < n; from += LANES)
#pragma unroll
    for (uint j = 0; j < LANES; j++)
      if (from + j < n) l[j] = fma(v[from + j], w[from + j], l[j]);
#pragma unroll
  for (uint j = 0; j < 8; j++) l[j] += l[j + 8];
  return ((l[0] + l[4]) + (l[2] + l[6])) + ((l[1] + l[5]) + (l[3] + l[7]));
}

// scores sets e[r] to scale times the dot product of v and row r.
static void scores(global float *e, size_t rows, global const float *v, cache c, uint n, float scale) {
  for (size_t r = get_local_id(0); r < rows; r += SIZE) e[r] = scale * lane_dot(v, row_of(c, r), n);
  barrier(CLK_GLOBAL_MEM_FENCE);
}

// capped applies the soft cap to a score.
static float capped(const call *x, float score) { return x->p[4] ? param(x, 4) * tanh_(score / param(x, 4)) : score; }

// mix returns the sum over rows r of e[r] times element d of row r. Threads are assigned to columns as in add_chains.
static float mix(global const float *e, size_t rows, cache c, size_t d, bool inside, uint columns, local float *s) {
  float all = 0;
  for (size_t from = 0; from < rows; from += SIZE / columns * DEPTH) {
    size_t r = from + get_local_id(0) / columns * DEPTH, end = inside ? min(r + DEPTH, rows) : 0;
    float v = 0;
    for (; r < end; r++) v = fma(e[r], row_of(c, r)[d], v);
    all = add_chains(all, v, columns, s);
  }
  return all;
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

// attention implements both attention and attention_paged. Each of q[1] work-groups processes (token, head) pairs in
// turn, and has scratch space for one score per row. q[0] is the columns argument of mix.
BATCH_KERNEL(attention) {
  local float s[STAGE];
  BATCHED
  uint columns = x.q[0], t = get_local_id(0);
  global float *e = scratch + group * x.p[1];
  for (size_t i = group; i < area(&x); i += x.q[1]) {
    size_t rows = seen(&x, i / x.n), head = i % x.n / (x.n / x.l);
    cache keys = keys_of(b, c, &x, head, rows), values = values_of(keys, c, &x, head);
    rows -= keys.first;
    scores(e, rows, a + i * x.k, keys, x.k, scale_of(&x));
    for (size_t r = t; x.p[4] && r < rows; r += SIZE) e[r] = capped(&x, e[r]);
    barrier(CLK_GLOBAL_MEM_FENCE);
    float m, all = softmax_sum(e, rows, &m, s);
    for (size_t r = t; r < rows; r += SIZE) e[r] = weight(e[r], m);
    barrier(CLK_GLOBAL_MEM_FENCE);
    for (size_t from = 0; from < x.k; from += columns) {
      size_t d = from + t % columns;
      float v = mix(e, rows, values, d, d < x.k, columns, s);
      if (t < columns && d < x.k) dst[i * x.k + d] = canon(v / all);
    }
  }
  RECONVERGE
}
