// This file combines values across the threads of a work-group, in the orders that kernel.Specs specifies. Every thread
// of the work-group must call these functions, with SIZE words of local memory in s unless a comment asks for more.
// Thread t belongs to column t % columns, where columns is a power of two.

// A lane sum has LANES partial sums, and a chain has DEPTH terms.
enum { LANES = 16, DEPTH = 384 };

enum { SUM, LARGEST, SMALLEST, PRODUCT };

static float join(uint how, float v, float w) {
  switch (how) {
  case LARGEST: return v != v ? v : larger(v, w);
  case SMALLEST: return v != v ? v : smaller(v, w);
  case PRODUCT: return v * w;
  }
  return v + w;
}

// fold combines the values of the first few threads, a power of two, by repeatedly joining the upper half to the lower.
static float fold(uint how, float v, uint threads, uint columns, local float *s) {
  uint t = get_local_id(0);
  s[t] = v;
  barrier(CLK_LOCAL_MEM_FENCE);
  for (uint w = threads / 2; w >= columns; w /= 2) {
    if (t < w) s[t] = join(how, s[t], s[t + w]);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  v = s[t % columns];
  barrier(CLK_LOCAL_MEM_FENCE);
  return v;
}

static float group_reduce(uint how, float v, uint columns, local float *s) { return fold(how, v, SIZE, columns, s); }

// add_chains adds the sums of consecutive chains to a total in thread order. Only a column's first thread gets the
// result. A thread without a chain passes +0, which changes nothing because the total is never -0.
static float add_chains(float total, float chain, uint columns, local float *s) {
  uint t = get_local_id(0);
  s[t] = chain;
  barrier(CLK_LOCAL_MEM_FENCE);
  for (uint i = t; t < columns && i < SIZE; i += columns) total += s[i];
  barrier(CLK_LOCAL_MEM_FENCE);
  return total;
}

// weight returns exp(v - m), where m is the maximum of the row and may be infinite.
static float weight(float v, float m) { return v == m ? 1 : exp_(v - m); }

enum { VALUES, SQUARES, EXPONENTIALS };
enum { STAGE = 4 * SIZE };

// load_stage loads a thread's elements of the stage that starts at from, so that all those loads are in flight
// together.
INLINE void load_stage(float *v, global const float *a, size_t from, size_t end) {
#pragma unroll
  for (uint i = 0; i < STAGE / SIZE; i++) {
    size_t at = from + i * SIZE + get_local_id(0);
    v[i] = at < end ? a[at] : 0;
  }
}

// add_lane adds every LANES-th term from i to end to v, or its product with a factor. It reads 16 terms at a time, so
// that it rarely waits for one.
INLINE float add_lane(float v, local const float *terms, local const float *factors, bool has_factors, uint i,
                      uint end) {
#pragma nounroll
  for (; i + 15 * LANES < end; i += 16 * LANES)
#pragma unroll
    for (uint j = 0; j < 16 * LANES; j += LANES)
      v = has_factors ? fma((terms + i)[j], (factors + i)[j], v) : v + (terms + i)[j];
#pragma nounroll
  for (; i < end; i += LANES) v = has_factors ? fma(terms[i], factors[i], v) : v + terms[i];
  return v;
}

// lane_sum returns the lane sum of a[i] - shift, of its squares or of its exponentials. It needs STAGE words in s.
// All threads load the next terms while a few add the current ones, so those few wait only for local memory.
INLINE float lane_sum(cursor *u, uint terms, global const float *a, size_t n, float shift, local float *s) {
  uint t = get_local_id(0);
  begin_pass(u, n, STAGE);
  float v = resume(u, 0, 0), next[STAGE / SIZE];
  load_stage(next, a, u->from, u->to);
  for (size_t from = u->from; from < u->to; from += STAGE) {
    uint count = min(n - from, (size_t)STAGE);
#pragma unroll
    for (uint i = 0; i < STAGE / SIZE; i++)
      s[i * SIZE + t] = terms == EXPONENTIALS ? weight(next[i], shift) : next[i] - shift;
    load_stage(next, a, from + STAGE, u->to);
    barrier(CLK_LOCAL_MEM_FENCE);
    if (t < LANES) v = add_lane(v, s, s, terms == SQUARES, t, count);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  suspend(u, v);
  return fold(SUM, v, LANES, 1, s);
}

INLINE float row_maximum(cursor *u, global const float *a, size_t n, local float *s) {
  begin_pass(u, n, SIZE);
  float v = resume(u, 0, -INFINITY);
  for (size_t i = u->from + get_local_id(0); i < u->to; i += SIZE) v = join(LARGEST, v, a[i]);
  suspend(u, v);
  return group_reduce(LARGEST, v, 1, s);
}

// softmax_sum returns the softmax denominator of a row and stores the row's maximum in *m. It needs STAGE words in s.
INLINE float softmax_sum(cursor *u, global const float *a, size_t n, float *m, local float *s) {
  *m = row_maximum(u, a, n, s);
  return lane_sum(u, EXPONENTIALS, a, n, *m, s);
}
