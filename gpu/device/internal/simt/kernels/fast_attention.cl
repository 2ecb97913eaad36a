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
