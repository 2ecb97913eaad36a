// This file has the fast kernels of sdpa and sdpa_back, for the q[1] tiles from tile q[0]. They give the bits of those
// in sdpa.cl, and need heads of whole aligned float4.
//
// The matrices in scratch memory have q[2] scores, a multiple of 4, for each of SDPA_BLOCK tokens. Behind them, each
// tile has room for its tokens' results from every chain of DEPTH rows.

INLINE uint sdpa_chains(uint rows) { return (rows - 1) / DEPTH + 1; }

INLINE global float *chain_results(global float *scratch, const call *x, uint number, uint chain) {
  uint before = (number - x->q[0]) * sdpa_chains(x->q[2]) + chain;
  return sdpa_matrix(scratch, x, x->q[0] + x->q[1], 0) + before * SDPA_BLOCK * x->k;
}

// multiply_patch computes one chain of a patch with the given number of columns.
INLINE void multiply_patch(float4 *chain, patch o, uint width, const view *lines, const view *columns, uint first,
                           int terms, local float *s) {
  feed u = feed_of(lines, WIDE, o.line, o.lines, first), w = feed_of(columns, width, o.column, o.columns, first);
  fetch(&u, terms), fetch(&w, terms);
  add_terms_of(chain, &u, &w, terms, terms, s);
}

INLINE bool has_quad(patch o, uint i) {
  return o.line + quad_line(i) < o.lines && o.column + quad_column(i) < o.columns;
}

INLINE global float4 *quad_in(global float *matrix, size_t stride, patch o, uint i) {
  return (global float4 *)(matrix + (o.line + quad_line(i)) * stride + o.column + quad_column(i));
}

// sdpa_tiled multiplies the queries by the keys, and the output gradient by the values.
KERNEL(sdpa_tiled) {
  local float s[2 * STAGED_FLOATS] ALIGNED;
  uint g = group_id(&x), across = (x.q[2] - 1) / WIDE + 1;
  uint number = x.q[0] + g / across / sdpa_matrices(&x), second = g / across % sdpa_matrices(&x);
  sdpa_tile own = sdpa_tile_at(&x, number);
  patch o = {0, own.tokens, g % across * WIDE, own.rows};
  view tokens = {token_line(a, c, &x, own, second, 0), F32, (size_t)x.n * x.k, 1};
  view rows = {row_line(b, &x, own, second, 0), F32, (size_t)x.l * x.k, 1};
  float4 chain[16] = {0};
  multiply_patch(chain, o, WIDE, &tokens, &rows, 0, o.column < o.columns ? x.k : 0, s);
  global float *to = sdpa_matrix(scratch, &x, number, second);
  UNROLL for (uint i = 0; i < 16; i++)
    if (has_quad(o, i)) *quad_in(to, x.q[2], o, i) = 0 + chain[i];
  RECONVERGE
}

// A part of sdpa_tiled_sums is like one of sdpa_sums, but that for tokens has a single chain.
INLINE sdpa_sum chain_of_tokens(const call *x, uint g, uint width) {
  uint across = (x->k - 1) / width + 1, chains = sdpa_chains(x->q[2]);
  uint number = x->q[0] + g / across / chains, chain = g / across % chains;
  sdpa_tile own = sdpa_tile_at(x, number);
  patch o = {0, own.tokens, g % across * width, x->k};
  return (sdpa_sum){true, false, number, chain, min(chain + 1, sdpa_chains(own.rows)), o};
}

// add_tiled_chain adds one chain of a work-group's part to its sums.
INLINE void add_tiled_chain(float4 *sums, global const float *a, global const float *b, global const float *c,
                            global float *scratch, const call *x, sdpa_sum work, uint chain, uint width,
                            local float *s) {
  bool is_back = x->op == SDPA_BACK;
  uint shared = x->n / x->l;
  uint number = work.of_tokens ? work.number : work.number + chain / shared * x->n + chain % shared;
  sdpa_tile own = sdpa_tile_at(x, number);
  // The compiler need not consider a stride of 1 if it knows that K is a multiple of 4.
  size_t head = x->k / 4 * 4;
  view scores = {sdpa_matrix(scratch, x, number, is_back && !work.of_values), F32, x->q[2], 1};
  view factors = {b + (is_back ? 0 : all_keys(x)) + own.key, F32, 1, x->l * head};
  uint first = chain * DEPTH, terms = min(own.rows - first, (uint)DEPTH);
  if (!work.of_tokens) {
    scores.row_stride = 1, scores.k_stride = x->q[2];
    factors = (view){(work.of_values ? c : a) + own.query, F32, 1, x->n * head};
    first = 0, terms = own.tokens;
  }
  float4 part[16] = {0};
  multiply_patch(part, work.o, width, &scores, &factors, first, terms, s);
  UNROLL for (uint i = 0; i < 16; i += WIDE / width) sums[i] += 0 + part[i];
}

// tiled_sums adds to the gradients of the keys and values in its first q[3] work-groups. Each of the others computes
// one chain of the result or of the queries' gradient, so that a few long tiles still fill a GPU.
INLINE void tiled_sums(global float *dst, global const float *a, global const float *b, global const float *c,
                       global float *scratch, const call *x, uint width, local float *s) {
  uint g = group_id(x);
  sdpa_sum work = g < x->q[3] ? sum_of_keys(x, g, width) : chain_of_tokens(x, g - x->q[3], width);
  sdpa_tile own = sdpa_tile_at(x, work.number);
  if (work.first >= work.end) work.o.lines = 0;
  size_t stride = x->k;
  if (!work.of_tokens) {
    dst += x->p[SDPA_SEQUENCES] * area(x) * x->k + work.of_values * all_keys(x) + own.key;
    stride *= x->l;
  } else if (sdpa_chains(x->q[2]) == 1) {
    dst += own.query;
    stride *= x->n;
  } else {
    dst = chain_results(scratch, x, work.number, work.first);
  }
  float4 sums[16] = {0};
  if (!work.of_tokens) {
    UNROLL for (uint i = 0; i < 16; i += WIDE / width)
      if (has_quad(work.o, i)) sums[i] = *quad_in(dst, stride, work.o, i);
  }
#pragma nounroll
  for (uint chain = work.first; chain < work.end; chain++)
    add_tiled_chain(sums, a, b, c, scratch, x, work, chain, width, s);
  UNROLL for (uint i = 0; i < 16; i += WIDE / width)
    if (has_quad(work.o, i)) *quad_in(dst, stride, work.o, i) = canon4(sums[i]);
  RECONVERGE
}

// The variants of sdpa_tiled_sums are named after the columns of a patch.
#define sdpa_tiled_sums_body(head)          \
  local float s[2 * STAGED_FLOATS] ALIGNED; \
  tiled_sums(dst, a, b, c, scratch, &x, head <= 64 ? 64 : WIDE, s);
VARIANT(sdpa_tiled_sums, 64, 64) VARIANT(sdpa_tiled_sums, 128, 128) ANY_VARIANT(sdpa_tiled_sums, x.k)

// sdpa_tiled_result adds up the chains of the tokens in order. A thread has one quad.
KERNEL(sdpa_tiled_result) {
  uint i = thread_id(&x), of_tile = SDPA_BLOCK * x.k / 4, number = x.q[0] + i / of_tile, at = i % of_tile * 4;
  sdpa_tile own = sdpa_tile_at(&x, number);
  if (i / of_tile >= x.q[1] || at / x.k >= own.tokens) return;
  float4 sum = 0;
  for (uint chain = 0; chain < sdpa_chains(own.rows); chain++)
    sum += *(global const float4 *)(chain_results(scratch, &x, number, chain) + at);
  *(global float4 *)(dst + own.query + (size_t)(at / x.k) * x.n * x.k + at % x.k) = canon4(sum);
}
