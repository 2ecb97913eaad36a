// This file has the fast attention kernels. The head size is a multiple of 16 and at most MAX_HEAD.

enum { MAX_HEAD = 256, QUERIES = 8, SCORE_ROWS = SIZE / 4 };

// The four kernels of attention_tiled give the same bits as attention. They share each key and value among a bundle of
// up to QUERIES queries of one KV head, and split the rows among work-groups. An online softmax would round
// differently, so the scores pass through scratch memory.
//
// They process the q[1] bundles that start at bundle q[0]. A bundle has q[2] tokens and q[3] heads, and sees at most
// q[4] rows, in q[5] chains. Each of its queries has q[4] scores, q[5] partial results and a denominator in scratch.
typedef struct {
  uint token, tokens, head, kv_head, rows; // rows is the number that the last token sees
  cache keys;
  global float *scores, *partials, *denominators;
} bundle;

INLINE bundle bundle_at(uint i, global const float *b, global const float *c, global float *scratch, const call *x) {
  uint across = x->n / x->q[3], n = x->q[0] + i;
  bundle u = {n / across * x->q[2]};
  u.tokens = min(x->q[2], x->m - u.token), u.head = n % across * x->q[3], u.kv_head = u.head / (x->n / x->l);
  u.keys = keys_of(b, c, x, u.kv_head, seen(x, u.token));
  u.rows = seen(x, u.token + u.tokens - 1) - u.keys.first;
  u.scores = scratch + (size_t)i * QUERIES * (x->q[4] + x->q[5] * x->k + 4);
  u.partials = u.scores + QUERIES * x->q[4], u.denominators = u.partials + QUERIES * x->q[5] * x->k;
  return u;
}

// rows_of returns the number of rows that query i of a bundle sees, or zero if the bundle has no such query.
INLINE uint rows_of(const bundle *u, uint i, const call *x) {
  return i / x->q[3] < u->tokens ? seen(x, u->token + i / x->q[3]) - u->keys.first : 0;
}

// offset_of returns the position of query i of a bundle in A and Dst.
INLINE size_t offset_of(const bundle *u, uint i, const call *x) {
  return ((size_t)(u->token + min(i / x->q[3], u->tokens - 1)) * x->n + u->head + i % x->q[3]) * x->k;
}

// attention_tiled computes the scores of SCORE_ROWS rows. Each of four threads holds 4 of a score's 16 lanes.
BATCH_KERNEL(attention_tiled) {
  WARP_MEMORY;
  local float4 queries[QUERIES][MAX_HEAD / 4];
  BATCHED
  uint t = get_local_id(0), tiles = (x.q[4] - 1) / SCORE_ROWS + 1, row = (uint)group % tiles * SCORE_ROWS + t / 4;
  bundle u = bundle_at((uint)group / tiles, b, c, scratch, &x);
  uint quads = row - t / 4 < u.rows ? x.k / 4 : 0;
  global const float4 *query = (global const float4 *)(a + offset_of(&u, t / WARP, &x));
  for (uint d = t % WARP; d < quads; d += WARP) queries[t / WARP][d] = query[d];
  barrier(CLK_LOCAL_MEM_FENCE);
  global const float4 *key = (global const float4 *)row_of(u.keys, min(row, u.rows - 1));
  float4 l[QUERIES] = {0};
#pragma nounroll
  for (uint from = 0; from < quads; from += 16) {
    float4 v[4];
    UNROLL for (uint j = 0; j < 4; j++) v[j] = key[min(from + 4 * j, quads - 4) + t % 4];
    UNROLL for (uint j = 0; j < 4; j++)
      if (from + 4 * j < quads) UNROLL for (uint i = 0; i < QUERIES; i++)
        l[i] = fma(queries[i][from + 4 * j + t % 4], v[j], l[i]);
  }
  // At each step a thread keeps half of its queries and sends the lanes of the others, so it ends with two.
  UNROLL for (uint i = 0; i < 6; i++) {
    uint mask = i < 4 ? 2 : 1, j = i % 4;
    float4 low = l[j], high = l[j + 2 * mask], kept = t & mask ? high : low, sent = t & mask ? low : high;
    l[j] = kept + (float4)(warp_swap(sent.x, mask, warp), warp_swap(sent.y, mask, warp),
                           warp_swap(sent.z, mask, warp), warp_swap(sent.w, mask, warp));
  }
  UNROLL for (uint j = 0; j < 2; j++)
    if (row < u.rows)
      u.scores[(t % 4 * 2 + j) * x.q[4] + row] = capped(&x, scale_of(&x) * ((l[j].x + l[j].z) + (l[j].y + l[j].w)));
  RECONVERGE
}

// attention_tiled_softmax replaces one query's scores by their exponentials, and stores the denominator.
BATCH_KERNEL(attention_tiled_softmax) {
  local float s[STAGE];
  BATCHED
  uint i = group % QUERIES;
  bundle u = bundle_at(group / QUERIES, b, c, scratch, &x);
  uint rows = rows_of(&u, i, &x);
  global float *e = u.scores + i * x.q[4];
  cursor whole = UNSLICED;
  float m = row_maximum(&whole, e, rows, s);
  for (uint r = get_local_id(0); r < rows; r += SIZE) e[r] = weight(e[r], m);
  barrier(CLK_GLOBAL_MEM_FENCE);
  float all = lane_sum(&whole, VALUES, e, rows, 0, s);
  if (get_local_id(0) == 0) u.denominators[i] = all + sink_weight(&x, a, u.head + i % x.q[3], m);
  RECONVERGE
}

// attention_tiled_values has one thread for each chain and element of a bundle's values.
BATCH_KERNEL(attention_tiled_values) {
  BATCHED
  uint n = thread_of(group), d = n % x.k, chain = n / x.k % x.q[5];
  if (n / x.k / x.q[5] >= x.q[1]) return;
  bundle u = bundle_at(n / x.k / x.q[5], b, c, scratch, &x);
  cache values = values_of(u.keys, c, &x, u.kv_head);
  uint r = chain * DEPTH, end = min(r + DEPTH, u.rows), shared = min(end, rows_of(&u, 0, &x));
  float sums[QUERIES] = {0};
#pragma nounroll
  for (; r + PAGE_ROWS <= shared; r += PAGE_ROWS) { // Every query sees these rows.
    float v[PAGE_ROWS];
    // With a window, the rows can lie in two pages.
    global const float *first = row_of(values, r) + d, *last = row_of(values, r + PAGE_ROWS - 1) + d;
    UNROLL for (uint j = 0; j < PAGE_ROWS; j++)
      v[j] = j + values.first % PAGE_ROWS < PAGE_ROWS ? first[j * values.width]
                                                      : *(last - (PAGE_ROWS - 1 - j) * values.width);
    UNROLL for (uint j = 0; j < PAGE_ROWS; j += 4)
      UNROLL for (uint i = 0; i < QUERIES; i++) {
        float4 e = *(global const float4 *)(u.scores + i * x.q[4] + r + j);
        sums[i] = fma(e.w, v[j + 3], fma(e.z, v[j + 2], fma(e.y, v[j + 1], fma(e.x, v[j], sums[i]))));
      }
  }
#pragma nounroll
  for (; r < end; r++) {
    float v = row_of(values, r)[d];
    UNROLL for (uint i = 0; i < QUERIES; i++)
      if (r < rows_of(&u, i, &x)) sums[i] = fma(u.scores[i * x.q[4] + r], v, sums[i]);
  }
  UNROLL for (uint i = 0; i < QUERIES; i++) u.partials[(i * x.q[5] + chain) * x.k + d] = sums[i];
}

// attention_tiled_result adds the chains of one query and divides by the denominator. If the batch's k is not zero, the
// results form a matrix of l rows of k elements that starts q[3]·2^32 + q[2] bytes into Dst, and the kernel also
// quantizes it for the matmul that follows.
BATCH_KERNEL(attention_tiled_result) {
  activations out = activations_in(scratch, launch.l, launch.k);
  global const float *whole = dst + upsample(launch.q[3], launch.q[2]) / 4;
  BATCHED
  uint d = get_local_id(0), i = group % QUERIES;
  bundle u = bundle_at(group / QUERIES, b, c, scratch, &x);
  if (rows_of(&u, i, &x) == 0) return;
  dst += offset_of(&u, i, &x);
  if (d < x.k) {
    float all = 0;
    for (uint chain = 0; chain < x.q[5]; chain++) all += u.partials[(i * x.q[5] + chain) * x.k + d];
    dst[d] = canon(all / u.denominators[i]);
  }
  barrier(CLK_GLOBAL_MEM_FENCE);
  quantize_blocks(out, whole, (dst - whole) / 32, launch.k ? x.k / 32 : 0);
  RECONVERGE
}

// attention_flash computes attention in one pass with an online softmax, on the tensor cores in binary16. A work-group
// has 128 consecutive queries of one KV head, and a lane works on two of them.
enum { FLASH_QUERIES = 128, FLASH_ROWS = HALF_DEEP, FLASH_HEAD = 128 };

// A flash_query is the state of one query: its position in A, the rows that it sees, the largest score so far and this
// lane's part of the denominator.
typedef struct {
  size_t offset;
  uint first, end;
  float largest, sum;
} flash_query;

INLINE flash_query flash_query_at(const call *x, uint kv_head, uint i) {
  uint group = x->n / x->l, token = min(i / group, x->m - 1), end = seen(x, token);
  size_t offset = ((size_t)token * x->n + kv_head * group + i % group) * x->k;
  return (flash_query){offset, window_start(x, end), end, -0x1p100f, 0};
}

// flash_load rounds FLASH_ROWS keys and values into local memory. The values are transposed.
INLINE void flash_load(local uint *tk, local uint *tv, cache keys, cache values, uint from, uint end, uint dim) {
  uint t = get_local_id(0), r = t / 8;
  global const float4 *key = (global const float4 *)row_of(keys, min(from + r, end - 1));
  UNROLL for (uint n = 0; n < dim / 32; n++) {
    uint d = 8 * n + t % 8;
    float4 v = key[d];
    tk[r * (dim / 2 + 4) + 2 * d] = pack_halves(v.x, v.y), tk[r * (dim / 2 + 4) + 2 * d + 1] = pack_halves(v.z, v.w);
  }
  r = t % 16 * 2;
  global const float4 *even = (global const float4 *)row_of(values, min(from + r, end - 1));
  global const float4 *odd = (global const float4 *)row_of(values, min(from + r + 1, end - 1));
  UNROLL for (uint n = 0; n < dim / 64; n++) {
    uint d = 16 * n + t / 16;
    float4 v = even[d], w = odd[d];
    local uint *to = tv + 4 * d * HALF_PITCH + r / 2;
    to[0] = pack_halves(v.x, w.x), to[HALF_PITCH] = pack_halves(v.y, w.y);
    to[2 * HALF_PITCH] = pack_halves(v.z, w.z), to[3 * HALF_PITCH] = pack_halves(v.w, w.w);
  }
}

// flash_softmax turns this lane's 8 scores of a query into weights relative to the new largest score. It returns the
// factor for everything that was accumulated before.
INLINE float flash_softmax(flash_query *q, float *e, uint from, float scale, local uint *warp) {
  float m = q->largest;
  UNROLL for (uint i = 0; i < 8; i++) {
    uint r = from + i / 2 * 8 + get_local_id(0) % 4 * 2 + i % 2;
    e[i] = r >= q->first && r < q->end ? scale * e[i] : -INFINITY;
    m = fmax(m, e[i]);
  }
  UNROLL for (uint mask = 1; mask < 4; mask *= 2) m = fmax(m, warp_swap(m, mask, warp));
  float factor = approximate_exp(q->largest - m);
  q->largest = m, q->sum *= factor;
  UNROLL for (uint i = 0; i < 8; i++) q->sum += e[i] = approximate_exp(e[i] - m);
  return factor;
}

INLINE void attend_online(global float *dst, global const float *a, global const float *b, global const float *c,
                            const call *x, uint dim, local uint *tk, local uint *tv, local uint *warp) {
  uint t = get_local_id(0), lane = t % WARP, head = group_id(x) % x->l, count = x->m * (x->n / x->l);
  uint first = group_id(x) / x->l * FLASH_QUERIES, own = first + t / WARP * 16 + lane / 4;
  flash_query p = flash_query_at(x, head, own), q = flash_query_at(x, head, own + 8);
  uint end = flash_query_at(x, head, first + FLASH_QUERIES - 1).end;
  cache keys = keys_of(b, c, x, head, 0), values = values_of(keys, c, x, head);
  uint2 queries[FLASH_HEAD / 8];
  float4 sums[FLASH_HEAD / 8] = {0};
  UNROLL for (uint i = 0; i < dim / 8; i++) {
    global const float *v = a + p.offset + 8 * i + lane % 4 * 2, *w = a + q.offset + 8 * i + lane % 4 * 2;
    queries[i] = (uint2)(pack_halves(v[0], v[1]), pack_halves(w[0], w[1]));
  }
  for (uint from = flash_query_at(x, head, first).first; from < end; from += FLASH_ROWS) {
    flash_load(tk, tv, keys, values, from, end, dim);
    barrier(CLK_LOCAL_MEM_FENCE);
    float4 s[4] = {0};
    UNROLL for (uint i = 0; i < dim / 2; i++) {
      uint key = tk[(i % 4 * 8 + lane / 4) * (dim / 2 + 4) + i / 4 * 4 + lane % 4];
      s[i % 4] = mma_half(queries[i / 4], key, s[i % 4], warp);
    }
    float e[8], f[8], scale = scale_of(x);
    UNROLL for (uint i = 0; i < 4; i++) vstore2(s[i].lo, i, e), vstore2(s[i].hi, i, f);
    float2 factor;
    factor.x = flash_softmax(&p, e, from, scale, warp);
    factor.y = flash_softmax(&q, f, from, scale, warp);
    UNROLL for (uint i = 0; i < dim / 2; i++) {
      uint j = i % 4, w = tv[(i / 4 * 8 + lane / 4) * HALF_PITCH + 4 * j + lane % 4];
      uint2 weights = (uint2)(pack_halves(e[2 * j], e[2 * j + 1]), pack_halves(f[2 * j], f[2 * j + 1]));
      sums[i / 4] = mma_half(weights, w, j ? sums[i / 4] : sums[i / 4] * factor.xxyy, warp);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  UNROLL for (uint mask = 1; mask < 4; mask *= 2) {
    p.sum += warp_swap(p.sum, mask, warp);
    q.sum += warp_swap(q.sum, mask, warp);
  }
  float4 inverse = (float2)(1 / p.sum, 1 / q.sum).xxyy;
  UNROLL for (uint i = 0; i < dim / 8; i++) {
    float4 v = sums[i] * inverse;
    if (own < count) vstore2(v.lo, 4 * i + lane % 4, dst + p.offset);
    if (own + 8 < count) vstore2(v.hi, 4 * i + lane % 4, dst + q.offset);
  }
}

#define attention_flash_body(dim)                                                   \
  WARP_MEMORY;                                                                      \
  local uint tk[FLASH_ROWS * (FLASH_HEAD / 2 + 4)], tv[FLASH_HEAD * HALF_PITCH]; \
  attend_online(dst, a, b, c, &x, dim, tk, tv, warp);
VARIANT(attention_flash, 64, 64) VARIANT(attention_flash, 128, 128) ANY_VARIANT(attention_flash, x.k)
