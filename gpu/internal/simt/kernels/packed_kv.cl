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
KERNEL(kv_pack) {
  size_t i = get_global_id(0), n = (size_t)x.m * x.l * x.k;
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

static float packed_element(bytes block, const call *x, bool values, uint row, uint d) {
  uint r = row % PAGE_ROWS, i = packed_index(values, r, d);
  return x->b == F16 ? half_at(block + 2 * i) : half_at(block + scale_offset(x->k, r, d)) * (char)block[i];
}

// The two kernels of attention_packed process the (token, head) pairs from q[1]·2^32 + q[0] on, each of which has q[2]
// chunks. A pair's scratch memory holds the largest score of each chunk, then their sums of exponentials, then their
// weighted sums of values, and then their scores.
static global float *chunk_results(global float *scratch, size_t pair, const call *x) {
  return scratch + pair * x->q[2] * (2 + x->k + DEPTH);
}

// attention_packed has one work-group for each chunk of each pair.
KERNEL(attention_packed) {
  local float s[STAGE];
  uint t = get_local_id(0), chunks = x.q[2], chunk = get_group_id(0) % chunks;
  size_t pair = get_group_id(0) / chunks, i = upsample(x.q[1], x.q[0]) + pair;
  uint head = i % x.n / (x.n / x.l), rows = seen(&x, i / x.n);
  uint lo = max((uint)window_start(&x, rows), chunk * DEPTH), hi = min(rows, (chunk + 1) * DEPTH);
  uint n = lo < hi ? hi - lo : 0;
  global float *results = chunk_results(scratch, pair, &x), *e = results + chunks * (2 + x.k) + chunk * DEPTH;
  float scale = scale_of(&x);
  for (uint r = t; r < n; r += SIZE) {
    bytes keys = packed_at(b, c, &x, false, head, lo + r);
    float v = 0;
    for (uint d = 0; d < x.k; d++) v = fma(scale * a[i * x.k + d], packed_element(keys, &x, false, lo + r, d), v);
    e[r] = capped(&x, v);
  }
  barrier(CLK_GLOBAL_MEM_FENCE);
  float m = row_maximum(e, n, s);
  for (uint r = t; r < n; r += SIZE) e[r] = weight(e[r], m);
  barrier(CLK_GLOBAL_MEM_FENCE);
  float all = lane_sum(VALUES, e, n, 0, s);
  if (t == 0) results[chunk] = m, results[chunks + chunk] = all;
  for (uint d = t; d < x.k; d += SIZE) {
    float v = 0;
    for (uint r = 0; r < n; r++)
      v = fma(e[r], packed_element(packed_at(b, c, &x, true, head, lo + r), &x, true, lo + r, d), v);
    results[2 * chunks + chunk * x.k + d] = v;
  }
}

// attention_packed_merge has one work-group for each pair.
KERNEL(attention_packed_merge) {
  local float s[SIZE];
  uint t = get_local_id(0), chunks = x.q[2];
  size_t i = upsample(x.q[1], x.q[0]) + get_group_id(0), rows = seen(&x, i / x.n);
  uint first = window_start(&x, rows) / DEPTH, n = (rows + DEPTH - 1) / DEPTH - first;
  global float *results = chunk_results(scratch, get_group_id(0), &x), *w = results + first;
  float m = row_maximum(w, n, s);
  for (uint j = t; j < n; j += SIZE) w[j] = weight(w[j], m);
  barrier(CLK_GLOBAL_MEM_FENCE);
  float denominator = lane_dot(w, w + chunks, n);
  for (uint d = t; d < x.k; d += SIZE) {
    float all = 0;
    for (uint from = 0; from < n; from += DEPTH) {
      float v = 0;
      for (uint j = from; j < min(n, from + DEPTH); j++) v = fma(w[j], results[2 * chunks + (first + j) * x.k + d], v);
      all += v;
    }
    dst[i * x.k + d] = canon(all / denominator);
  }
}
