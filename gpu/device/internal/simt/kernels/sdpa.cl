// This file has sdpa and sdpa_back. Both run as three kernels, for the q[1] tiles from tile q[0].
//
// Scratch memory has a matrix for each tile, with the scores of SDPA_BLOCK tokens for each of q[2] keys. In sdpa_back,
// a second matrix follows it, for the gradients of the weights and then of the scores.

// These constants must match package kernel.
enum { SDPA_BACK = 60, SDPA_BLOCK = 128 };
enum { MASKED = 2, MASK_BY_SEQUENCE = 4, MASK_BY_HEAD = 8, MASK_BY_TOKEN = 16 };
enum { SDPA_SEQUENCES = 4, SDPA_ROWS, SDPA_SCALE, SDPA_DROPOUT };

// A work-group has TALL × TILE results of a product, and a thread 8 × 4 of them.
enum { TALL = 2 * TILE, TALL_WORDS = DEEP * (TALL + TILE + 8) };

// An sdpa_tile extends kernel.SDPATile by the positions of its first query and its first key.
typedef struct {
  uint sequence, head, first_token, tokens, rows;
  size_t query, key;
} sdpa_tile;

INLINE uint sdpa_blocks(const call *x) { return (x->m - 1) / SDPA_BLOCK + 1; }
INLINE uint sdpa_matrices(const call *x) { return x->op == SDPA_BACK ? 2 : 1; }
INLINE size_t all_keys(const call *x) { return (size_t)x->p[SDPA_SEQUENCES] * x->p[SDPA_ROWS] * x->l * x->k; }

INLINE sdpa_tile sdpa_tile_at(const call *x, uint number) {
  uint block = number / x->n, rows = x->p[SDPA_ROWS];
  sdpa_tile o = {block / sdpa_blocks(x), number % x->n, block % sdpa_blocks(x) * SDPA_BLOCK};
  o.tokens = min(x->m - o.first_token, (uint)SDPA_BLOCK);
  o.rows = x->flags & CAUSAL ? min(rows, min(rows, o.first_token) + SDPA_BLOCK) : rows;
  o.query = (((size_t)o.sequence * x->m + o.first_token) * x->n + o.head) * x->k;
  o.key = ((size_t)o.sequence * rows * x->l + o.head / (x->n / x->l)) * x->k;
  return o;
}

INLINE global float *sdpa_matrix(global float *scratch, const call *x, uint number, uint second) {
  return scratch + ((number - x->q[0]) * sdpa_matrices(x) + second) * x->q[2] * SDPA_BLOCK;
}

// A patch is the part of a product that a work-group computes. It starts at line and column.
typedef struct {
  uint line, lines, column, columns;
} patch;

// patch_line and patch_column return the position of a thread's i-th result.
INLINE uint patch_line(patch o, uint i) { return o.line + get_local_id(0) / SIDE * 8 + i / 4; }
INLINE uint patch_column(patch o, uint i) { return o.column + get_local_id(0) % SIDE * 4 + i % 4; }
INLINE bool in_patch(patch o, uint i) { return patch_line(o, i) < o.lines && patch_column(o, i) < o.columns; }

// add_chain adds one chain of a product to a thread's 32 sums. It needs TALL_WORDS aligned words in s.
INLINE void add_chain(float *sums, patch o, const view *u, const view *w, uint first, uint end, local float *s) {
  local float *ta = s, *tb = s + DEEP * (TALL + 4);
  uint t = get_local_id(0);
  float part[32] = {0};
#pragma nounroll
  for (uint k0 = first; k0 < end; k0 += DEEP) {
    load_tile(ta, TALL, u, o.line, o.lines, k0, end);
    load_tile(tb, TILE, w, o.column, o.columns, k0, end);
    barrier(CLK_LOCAL_MEM_FENCE);
#pragma unroll
    for (uint k = 0; k < DEEP; k++) {
      local const float4 *lines = (local const float4 *)(ta + k * (TALL + 4)) + t / SIDE * 2;
      float4 low = lines[0], high = lines[1], columns = ((local const float4 *)(tb + k * (TILE + 4)))[t % SIDE];
#pragma unroll
      for (uint i = 0; i < 32; i++)
        part[i] = fma(float_of(i < 16 ? low : high, i / 4 % 4), float_of(columns, i % 4), part[i]);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
#pragma unroll
  for (uint i = 0; i < 32; i++) sums[i] += 0 + part[i];
}

// token_line returns a token's query, or for the second matrix its output gradient. Later tokens repeat the last.
INLINE global const float *token_line(global const float *a, global const float *c, const call *x, sdpa_tile own,
                                      uint second, uint token) {
  return (second ? c : a) + own.query + (size_t)min(token, own.tokens - 1) * x->n * x->k;
}

// row_line is like token_line for a key or a value.
INLINE global const float *row_line(global const float *b, const call *x, sdpa_tile own, uint second, uint row) {
  return b + second * all_keys(x) + own.key + (size_t)min(row, own.rows - 1) * x->l * x->k;
}

// quantize_head is quantize_halves for the block of a head that starts at element k.
INLINE float quantize_head(uint4 *ints, global const float *head, const call *x, uint k) {
  float v[BLOCK_TERMS];
  load_block(v, head, F32, k, 1, min(x->k - k, (uint)BLOCK_TERMS));
  return quantize_halves(ints, v);
}

// A score_patch is the part of one of the matrices that a work-group computes. Its lines are rows of the KV cache.
typedef struct {
  uint number, second;
  sdpa_tile own;
  patch o;
} score_patch;

INLINE score_patch score_patch_of(const call *x) {
  uint g = group_id(x), across = (min(x->m, (uint)SDPA_BLOCK) - 1) / TILE + 1, down = (x->q[2] - 1) / TALL + 1;
  uint matrix = g / across / down, number = x->q[0] + matrix / sdpa_matrices(x);
  sdpa_tile own = sdpa_tile_at(x, number);
  patch o = {g / across % down * TALL, own.rows, g % across * TILE, own.tokens};
  return (score_patch){number, matrix % sdpa_matrices(x), own, o};
}

// score_terms returns the length of a patch's sums, or zero if it has no scores.
INLINE uint score_terms(const call *x, patch o) { return o.line < o.lines && o.column < o.columns ? x->k : 0; }

INLINE void store_scores(global float *scratch, const call *x, score_patch p, const float *sums) {
  global float *to = sdpa_matrix(scratch, x, p.number, p.second);
#pragma unroll
  for (uint i = 0; i < 32; i += 4)
    if (in_patch(p.o, i))
      *(global float4 *)(to + patch_line(p.o, i) * SDPA_BLOCK + patch_column(p.o, i)) =
          (float4)(sums[i], sums[i + 1], sums[i + 2], sums[i + 3]);
}

// sdpa_scores multiplies the keys by the queries, and the values by the output gradient.
KERNEL(sdpa_scores) {
  local float s[TALL_WORDS] ALIGNED;
  score_patch p = score_patch_of(&x);
  view rows = {row_line(b, &x, p.own, p.second, 0), F32, (size_t)x.l * x.k, 1};
  view tokens = {token_line(a, c, &x, p.own, p.second, 0), F32, (size_t)x.n * x.k, 1};
  float sums[32] = {0};
  add_chain(sums, p.o, &rows, &tokens, 0, score_terms(&x, p.o), s);
  store_scores(scratch, &x, p, sums);
  RECONVERGE
}

// sdpa_half_scores is sdpa_scores with the flag HalfScores.
KERNEL(sdpa_half_scores) {
  local uint4 staged[8][TALL + TILE];
  local float scales[TALL + TILE];
  score_patch p = score_patch_of(&x);
  uint t = get_local_id(0), row = t / SIDE * 8, token = TALL + t % SIDE * 4;
  float sums[32] = {0};
#pragma nounroll
  for (uint k = 0; k < score_terms(&x, p.o); k += BLOCK_TERMS) {
#pragma nounroll
    for (uint line = t; line < TALL + TILE; line += SIZE) {
      global const float *head = line < TALL ? row_line(b, &x, p.own, p.second, p.o.line + line)
                                             : token_line(a, c, &x, p.own, p.second, p.o.column + line - TALL);
      uint4 ints[8];
      scales[line] = quantize_head(ints, head, &x, k);
#pragma unroll
      for (uint i = 0; i < 8; i++) staged[i][line] = ints[i];
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    float d[32] = {0};
#pragma nounroll
    for (uint j = 0; j < 8; j++)
#pragma unroll
      for (uint i = 0; i < 32; i++) d[i] = dot_halves(staged[j][row + i / 4], staged[j][token + i % 4], d[i]);
#pragma unroll
    for (uint i = 0; i < 32; i++) sums[i] = add_halves(sums[i], d[i], scales[row + i / 4], scales[token + i % 4]);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  store_scores(scratch, &x, p, sums);
  RECONVERGE
}

INLINE global const float *mask_row(global const float *b, const call *x, sdpa_tile own, uint token) {
  size_t row = x->flags & MASK_BY_SEQUENCE ? own.sequence : 0;
  if (x->flags & MASK_BY_HEAD) row = row * x->n + own.head;
  if (x->flags & MASK_BY_TOKEN) row = row * x->m + own.first_token + token;
  return b + 2 * all_keys(x) + row * x->p[SDPA_ROWS];
}

// dropout_words returns the random words of the four rows among which the given one is.
INLINE uint4 dropout_words(const call *x, uint number, uint token, uint row) {
  ulong counter = ((ulong)number * SDPA_BLOCK + token) * ((x->p[SDPA_ROWS] + 3) / 4) + row / 4;
  return philox(upsample(x->p[3], x->p[2]) + counter, (uint2)(x->p[0], x->p[1]));
}

INLINE bool is_kept(const call *x, uint word) { return (float)(word >> 8) * 0x1p-24f < 1 - param(x, SDPA_DROPOUT); }

INLINE float dropout_factor(const call *x, uint number, uint token, uint row) {
  if (!x->p[SDPA_DROPOUT]) return 1;
  return is_kept(x, word_of(dropout_words(x, number, token, row), row % 4)) ? 1 / (1 - param(x, SDPA_DROPOUT)) : 0;
}

// sdpa_softmax turns scores into weights after dropout, and their gradients into those of the unscaled scores. A thread
// is one lane of a token's sums, and reads only the elements of that lane.
KERNEL(sdpa_softmax) {
  enum { TOKENS = SIZE / LANES };
  local float s[SIZE];
  uint t = get_local_id(0), g = group_id(&x), across = (min(x.m, (uint)SDPA_BLOCK) - 1) / TOKENS + 1;
  uint number = x.q[0] + g / across, token = g % across * TOKENS + t % TOKENS, lane = t / TOKENS;
  sdpa_tile own = sdpa_tile_at(&x, number);
  uint rows = token < own.tokens ? own.rows : 0, last_seen = x.flags & CAUSAL ? own.first_token + token : rows;
  global float *p = sdpa_matrix(scratch, &x, number, 0) + token, *d = p + x.q[2] * SDPA_BLOCK;
  global const float *mask = mask_row(b, &x, own, token);
  bool is_back = x.op == SDPA_BACK;
  float scale = param(&x, SDPA_SCALE), m = -INFINITY, all = 0, along = 0;
#pragma nounroll
  for (uint r = lane; r < rows; r += LANES) {
    float score = scale * p[r * SDPA_BLOCK];
    if (x.flags & MASKED) score += mask[r];
    if (r > last_seen) score = -INFINITY;
    p[r * SDPA_BLOCK] = score;
    m = join(LARGEST, m, score);
  }
  m = group_reduce(LARGEST, m, TOKENS, s);
#pragma nounroll
  for (uint r = lane; r < rows; r += LANES) {
    p[r * SDPA_BLOCK] = exp_(p[r * SDPA_BLOCK] - m);
    all += p[r * SDPA_BLOCK];
  }
  all = group_reduce(SUM, all, TOKENS, s);
#pragma nounroll
  for (uint r = lane; r < rows; r += LANES) {
    float w = m == -INFINITY ? 0 : p[r * SDPA_BLOCK] / all, factor = dropout_factor(&x, number, token, r);
    p[r * SDPA_BLOCK] = is_back ? w : w * factor;
    if (!is_back) continue;
    d[r * SDPA_BLOCK] *= factor;
    along = fma(w, d[r * SDPA_BLOCK], along);
  }
  along = group_reduce(SUM, along, TOKENS, s);
#pragma nounroll
  for (uint r = lane; is_back && r < rows; r += LANES) {
    d[r * SDPA_BLOCK] = scale * (d[r * SDPA_BLOCK] - along) * p[r * SDPA_BLOCK];
    if (x.p[SDPA_DROPOUT]) p[r * SDPA_BLOCK] *= dropout_factor(&x, number, token, r);
  }
  RECONVERGE
}

// An sdpa_sum is a work-group's part of sdpa_sums. For tokens, it has the chains from first to end of one tile. For
// keys or values, each chain is a tile of their KV head. These are counted from tile number, the first in the sequence.
typedef struct {
  bool of_tokens, of_values;
  uint number, first, end;
  patch o;
} sdpa_sum;

INLINE sdpa_sum sum_of_tokens(const call *x, uint g) {
  uint across = (x->k - 1) / TILE + 1, down = (min(x->m, (uint)SDPA_BLOCK) - 1) / TALL + 1;
  uint number = x->q[0] + g / across / down;
  sdpa_tile own = sdpa_tile_at(x, number);
  patch o = {g / across % down * TALL, own.tokens, g % across * TILE, x->k};
  return (sdpa_sum){true, false, number, 0, o.line < o.lines ? (own.rows - 1) / DEPTH + 1 : 0, o};
}

// chains_before returns how many of the tiles before end have the KV head whose first tile is number.
INLINE uint chains_before(const call *x, uint number, uint end) {
  uint shared = x->n / x->l, tiles = min(max(end, number) - number, sdpa_blocks(x) * x->n);
  return tiles / x->n * shared + min(tiles % x->n, shared);
}

// sum_of_keys numbers its work-groups by runs, which are the tiles of one block that share a KV head. The launch's
// first run of a KV head also does the work of the later ones, which keeps the order of the sum.
INLINE sdpa_sum sum_of_keys(const call *x, uint g, uint width) {
  uint across = (x->k - 1) / width + 1, down = (x->q[2] - 1) / TALL + 1, shared = x->n / x->l;
  uint own_run = g / across / down / 2, run = x->q[0] / shared + own_run, block = run / x->l % sdpa_blocks(x);
  uint number = run * shared - block * x->n;
  patch o = {g / across % down * TALL, x->p[SDPA_ROWS], g % across * width, x->k};
  uint blind = x->flags & CAUSAL ? o.line / SDPA_BLOCK * shared : 0; // These tiles have no scores for the patch.
  uint first = max(blind, chains_before(x, number, x->q[0]));
  uint end = block == 0 || own_run < x->l ? chains_before(x, number, x->q[0] + x->q[1]) : 0;
  return (sdpa_sum){false, g / across / down % 2, number, first, end, o};
}

// sdpa_sums computes the result or the queries' gradient in its first q[3] work-groups. The others add to the gradients
// of the keys and values. Neither kind alone would fill a large GPU.
KERNEL(sdpa_sums) {
  local float s[TALL_WORDS] ALIGNED;
  uint g = group_id(&x), shared = x.n / x.l;
  sdpa_sum work = g < x.q[3] ? sum_of_tokens(&x, g) : sum_of_keys(&x, g - x.q[3], TILE);
  sdpa_tile own = sdpa_tile_at(&x, work.number);
  patch o = work.o;
  if (work.first >= work.end) o.lines = 0;
  bool is_back = x.op == SDPA_BACK;
  size_t token_stride = (size_t)x.n * x.k, row_stride = (size_t)x.l * x.k;
  size_t stride = work.of_tokens ? token_stride : row_stride;
  dst += work.of_tokens ? own.query : x.p[SDPA_SEQUENCES] * area(&x) * x.k + work.of_values * all_keys(&x) + own.key;
  float sums[32];
#pragma unroll
  for (uint i = 0; i < 32; i++)
    sums[i] = !work.of_tokens && in_patch(o, i) ? dst[patch_line(o, i) * stride + patch_column(o, i)] : 0;
#pragma nounroll
  for (uint chain = work.first; chain < work.end; chain++) {
    uint number = work.of_tokens ? work.number : work.number + chain / shared * x.n + chain % shared;
    own = sdpa_tile_at(&x, number);
    view scores = {sdpa_matrix(scratch, &x, number, is_back && !work.of_values), F32, 1, SDPA_BLOCK};
    view factors = {b + (is_back ? 0 : all_keys(&x)) + own.key, F32, 1, row_stride};
    uint first = chain * DEPTH, end = min(first + DEPTH, own.rows);
    if (!work.of_tokens) {
      scores.row_stride = SDPA_BLOCK, scores.k_stride = 1;
      factors = (view){(work.of_values ? (global const float *)c : a) + own.query, F32, 1, token_stride};
      first = 0, end = own.tokens;
    }
    add_chain(sums, o, &scores, &factors, first, end, s);
  }
#pragma unroll
  for (uint i = 0; i < 32; i++)
    if (in_patch(o, i)) dst[patch_line(o, i) * stride + patch_column(o, i)] = canon(sums[i]);
  RECONVERGE
}
