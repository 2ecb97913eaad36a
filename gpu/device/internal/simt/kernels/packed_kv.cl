// This file has the kernels for a KV cache in 16 or 8 bits. A chunk of attention_packed has DEPTH rows.

// to_half is kernel.ToHalf.
static ushort to_half(float v) {
  uint sign = as_uint(v) >> 16 & 0x8000, magnitude = as_uint(v) & 0x7fffffff;
  if (magnitude > 0x7f800000) return 0x7e00;
  if (magnitude < 0x38800000) return sign | (as_uint(as_float(magnitude) + 0.5f) & 0xffff);
  magnitude = min(magnitude, 0x477fe000u) - (112u << 23);
  return sign | (magnitude + 0xfff + (magnitude >> 13 & 1)) >> 13;
}

// from_half widens a binary16 that is finite and not negative.
static float from_half(uint h) { return h < 0x400 ? h * 0x1p-24f : as_float((h << 13) + (112u << 23)); }

static size_t packed_block(uint type, uint dim) { return (type == F16 ? 32 : 17) * (size_t)dim; }

static uint packed_index(bool values, uint r, uint d) { return values ? d / 16 * 256 + r * 16 + d % 16 : d * 16 + r; }

static uint scale_offset(uint dim, uint r, uint d) { return 16 * dim + 2 * (d / 32 * 16 + r); }

// kv_pack has one thread for each element of the keys, and then of the values.
BATCH_KERNEL(kv_pack) {
  BATCHED
  size_t i = thread_of(group), n = (size_t)x.m * x.l * x.k;
  if (i >= 2 * n) return;
  bool values = i >= n;
  i %= n;
  uint d = i % x.k, head = i / x.k % x.l, r = x.p[0] + i / x.k / x.l;
  global const float *from = (values ? b : a) + i;
  global uchar *block = (global uchar *)dst + ((values ? x.l : 0) + (size_t)head) * packed_block(x.dst, x.k);
  if (x.dst == F16) {
    ((global ushort *)block)[packed_index(values, r, d)] = to_half(*from);
    return;
  }
  ushort scale = to_half(block_scale(from - d % 32, 127));
  if (d % 32 == 0) *(global ushort *)(block + scale_offset(x.k, r, d)) = scale;
  block[packed_index(values, r, d)] = scale == 0x7e00 ? 0 : quantized(*from, from_half(scale), 127) & 255;
}

// packed_at returns the block with a head's keys or values in a KV cache row.
static bytes packed_at(global const float *b, global const float *c, const call *x, bool values, uint head, uint row) {
  size_t page = min(((global const uint *)c)[row / PAGE_ROWS], x->p[5] - 1);
  return (bytes)b + ((2 * page + (values ? 1 : 0)) * x->l + head) * packed_block(x->b, x->k);
}

INLINE float2 half_pair(bytes at) {
  uint word = *(global const uint *)at;
  ushort low = word, high = word >> 16;
  return (float2)(vload_half(0, (half *)&low), vload_half(0, (half *)&high));
}

// key_pair returns element d of the keys in rows r and r + 1 of a page, where r is even.
INLINE float2 key_pair(bytes block, uint type, uint dim, uint r, uint d) {
  uint i = packed_index(false, r, d);
  if (type == F16) return half_pair(block + 2 * i);
  return half_pair(block + scale_offset(dim, r, d)) * (float2)((char)block[i], (char)block[i + 1]);
}

INLINE float value_at(bytes block, uint type, uint dim, uint r, uint d) {
  uint i = packed_index(true, r, d);
  return type == F16 ? half_at(block + 2 * i) : half_at(block + scale_offset(dim, r, d)) * (char)block[i];
}

// The two kernels of attention_packed share each key and value among a bundle of SHARED heads of one token. They
// process the bundles from q[0] on, each of which has q[1] chunks from the one in which its window starts. A query's
// scratch memory holds the largest score of each chunk, then their sums of exponentials, and then their weighted sums
// of values.
enum { SHARED = 4 };

typedef struct {
  uint token, kv_head, head, heads;
} packed_bundle;

INLINE packed_bundle packed_bundle_at(const call *x, uint i) {
  uint heads = x->n / x->l, across = (heads + SHARED - 1) / SHARED, n = x->q[0] + i;
  uint kv_head = n / across % x->l, first = n % across * SHARED;
  return (packed_bundle){n / across / x->l, kv_head, kv_head * heads + first, min((uint)SHARED, heads - first)};
}

static global float *chunk_results(global float *scratch, size_t query, const call *x) {
  return scratch + query * x->q[1] * (2 + x->k);
}

// packed_scores stores the scores of rows lo to hi in e. A thread takes two rows, whose keys are adjacent.
INLINE void packed_scores(local float4 *e, local const float4 *queries, global const float *b, global const float *c,
                          const call *x, uint type, uint head, uint lo, uint hi) {
  for (uint r = lo / 2 * 2 + 2 * get_local_id(0); r < hi; r += 2 * SIZE) {
    bytes keys = packed_at(b, c, x, false, head, r);
    float4 even = 0, odd = 0;
#pragma nounroll
    for (uint from = 0; from < x->k; from += 16) {
      float2 v[16];
#pragma unroll
      for (uint d = 0; d < 16; d++) v[d] = key_pair(keys, type, x->k, r % PAGE_ROWS, from + d);
#pragma unroll
      for (uint d = 0; d < 16; d++)
        even = fma(queries[from + d], v[d].xxxx, even), odd = fma(queries[from + d], v[d].yyyy, odd);
    }
    if (r >= lo) e[r - lo] = even;
    if (r + 1 < hi) e[r + 1 - lo] = odd;
  }
}

// packed_values returns the sums of element d of the values in rows lo to hi, weighted by e.
INLINE float4 packed_values(local const float4 *e, global const float *b, global const float *c, const call *x,
                            uint type, uint head, uint lo, uint hi, uint d) {
  float4 sums = 0;
#pragma nounroll
  for (uint from = lo / PAGE_ROWS * PAGE_ROWS; from < hi; from += PAGE_ROWS) {
    bytes values = packed_at(b, c, x, true, head, from);
    float v[PAGE_ROWS];
#pragma unroll
    for (uint r = 0; r < PAGE_ROWS; r++) v[r] = value_at(values, type, x->k, r, d);
#pragma unroll
    for (uint r = 0; r < PAGE_ROWS; r++)
      if (from + r >= lo && from + r < hi) sums = fma(e[from + r - lo], (float4)(v[r]), sums);
  }
  return sums;
}

// attention_packed has one work-group for each chunk of each bundle. In the softmax, thread t works for query
// t % SHARED.
BATCH_KERNEL(attention_packed) {
  local float4 queries[DEPTH], e[DEPTH];
  local float s[SIZE];
  BATCHED
  uint t = get_local_id(0), chunks = x.q[1], chunk = (uint)group % chunks, index = (uint)group / chunks;
  packed_bundle u = packed_bundle_at(&x, index);
  uint rows = seen(&x, u.token), start = window_start(&x, rows), from = (start / DEPTH + chunk) * DEPTH;
  uint lo = max(start, from), hi = min(rows, from + DEPTH);
  if (lo >= hi) return;
  a += ((size_t)u.token * x.n + u.head + min(t % SHARED, u.heads - 1)) * x.k;
  for (uint i = t; i < SHARED * x.k; i += SIZE) ((local float *)queries)[i] = scale_of(&x) * a[i / SHARED];
  barrier(CLK_LOCAL_MEM_FENCE);
  if (x.b == F16) packed_scores(e, queries, b, c, &x, F16, u.kv_head, lo, hi);
  else packed_scores(e, queries, b, c, &x, Q8_0, u.kv_head, lo, hi);
  barrier(CLK_LOCAL_MEM_FENCE);

  local float *each = (local float *)e;
  uint n = SHARED * (hi - lo);
  float m = -INFINITY, all = 0;
  for (uint i = t; i < n; i += SIZE) m = join(LARGEST, m, each[i] = capped(&x, each[i]));
  m = group_reduce(LARGEST, m, SHARED, s);
  for (uint i = t; i < n; i += SIZE) each[i] = weight(each[i], m);
  barrier(CLK_LOCAL_MEM_FENCE);
  for (uint i = t; t < SHARED * LANES && i < n; i += SHARED * LANES) all += each[i];
  all = fold(SUM, all, SHARED * LANES, SHARED, s);

  global float *results = chunk_results(scratch, (size_t)index * SHARED, &x);
  size_t apart = (size_t)chunks * (2 + x.k);
  if (t < SHARED) results[t * apart + chunk] = m, results[t * apart + chunks + chunk] = all;
  for (uint d = t; d < x.k; d += SIZE) {
    float4 v = x.b == F16 ? packed_values(e, b, c, &x, F16, u.kv_head, lo, hi, d)
                          : packed_values(e, b, c, &x, Q8_0, u.kv_head, lo, hi, d);
    global float *to = results + 2 * chunks + chunk * x.k + d;
    to[0] = v.x, to[apart] = v.y, to[2 * apart] = v.z, to[3 * apart] = v.w;
  }
  RECONVERGE
}

// attention_packed_merge has one work-group for each query.
BATCH_KERNEL(attention_packed_merge) {
  local float s[SIZE];
  BATCHED
  uint t = get_local_id(0), chunks = x.q[1];
  packed_bundle u = packed_bundle_at(&x, group / SHARED);
  if (group % SHARED >= u.heads) return;
  size_t i = (size_t)u.token * x.n + u.head + group % SHARED, rows = seen(&x, u.token);
  uint n = (rows + DEPTH - 1) / DEPTH - window_start(&x, rows) / DEPTH;
  global float *w = chunk_results(scratch, group, &x);
  cursor whole = UNSLICED;
  float m = row_maximum(&whole, w, n, s);
  for (uint j = t; j < n; j += SIZE) w[j] = weight(w[j], m);
  barrier(CLK_GLOBAL_MEM_FENCE);
  float lanes[LANES] = {0};
  add_products(lanes, w, w + chunks, n);
  float denominator = take_lanes(lanes) + sink_weight(&x, a, i, m);
  for (uint d = t; d < x.k; d += SIZE) {
    float all = 0;
    for (uint from = 0; from < n; from += DEPTH) {
      float v = 0;
      for (uint j = from; j < min(n, from + DEPTH); j++) v = fma(w[j], w[2 * chunks + j * x.k + d], v);
      all += v;
    }
    dst[i * x.k + d] = canon(all / denominator);
  }
  RECONVERGE
}
