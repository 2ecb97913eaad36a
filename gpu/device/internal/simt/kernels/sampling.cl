// This file has the two kernels of sample. Each has one work-group for each of the rows from q[0] on, and 2^q[1] words
// of 64 bits in scratch memory for each row.
//
// The specification sorts a row and adds its weights in that order in binary64. The first kernel finds the same index
// without a sort: it adds the weights as integers, whose sum has no order, and accepts a result only if it is further
// from the next one than rounding could move it. The second kernel follows the specification for the remaining rows.

static float token_weight(float v, float m, const call *x) {
  return v == m ? 1 : v != v ? 0 : exp_((v - m) / param(x, 4));
}

static bool has_nucleus(const call *x) { return param(x, 5) > 0 && param(x, 5) < 1; }

static bool is_sorted(const call *x) { return x->k || has_nucleus(x); }

static float uniform_of(const call *x, size_t row) {
  return (float)(philox(upsample(x->p[3], x->p[2]) + row, (uint2)(x->p[0], x->p[1])).x >> 8) * 0x1p-24f;
}

// A shortlist holds, in any order, the ranks of a row that lie between two bounds. The upper one is the row's largest.
typedef struct {
  global ulong *keys;
  uint count;
  ulong lo, hi;
  global const float *row;
  float largest, unit; // A key's mass is its weight times unit, rounded down.
} shortlist;

// A bucket adds up the keys in a range. Its mass has two words, because OpenCL 1.2 has no wider atomic operations.
typedef struct {
  uint count, indices, low, high;
} bucket;

enum { BUCKET_BITS = 9, BUCKETS = 1 << BUCKET_BITS };

// A crossing is the place at which the cumulative mass or count of a shortlist, in descending order, exceeds a goal.
typedef struct {
  ulong before, after; // cumulative mass; both are zero if the goal is never exceeded
  uint index;
} crossing;

// find_crossing is a radix select. Each pass divides the remaining range of keys into buckets and keeps the one with
// the crossing, until that has a single key. Every thread of the work-group must call it.
INLINE crossing find_crossing(const shortlist *list, const call *x, bool by_count, ulong goal, local bucket *buckets,
                              local ulong *s) {
  uint t = get_local_id(0), count = 2;
  ulong lo = list->lo, hi = list->hi, counted = 0;
  crossing found = {0};
  while (count > 1) {
    uint shift = max(64 - BUCKET_BITS - (int)clz(hi - lo), 0);
    for (uint i = t; i < BUCKETS; i += SIZE) buckets[i] = (bucket){0};
    barrier(CLK_LOCAL_MEM_FENCE);
    for (uint i = t; i < list->count; i += SIZE) {
      ulong key = list->keys[i];
      if (key < lo || key > hi) continue;
      ulong mass = token_weight(list->row[index_of(key)], list->largest, x) * list->unit;
      local bucket *to = buckets + ((hi - key) >> shift);
      atomic_add(&to->count, 1u), atomic_add(&to->indices, index_of(key));
      uint carry = atomic_add(&to->low, (uint)mass) > ~(uint)mass;
      atomic_add(&to->high, (uint)(mass >> 32) + carry);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    if (t == 0) {
      ulong before = found.before, i = 0;
      for (; i < BUCKETS; i++) {
        ulong after = before + upsample(buckets[i].high, buckets[i].low);
        if ((by_count ? counted + buckets[i].count : after) > goal) break;
        before = after, counted += buckets[i].count;
      }
      s[0] = i, s[1] = before;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    ulong i = s[0];
    found = (crossing){0}, count = 0;
    if (i < BUCKETS) {
      found = (crossing){s[1], s[1] + upsample(buckets[i].high, buckets[i].low), buckets[i].indices};
      count = buckets[i].count, hi -= i << shift, lo = hi - min(hi - lo, (1ul << shift) - 1);
    }
    barrier(CLK_LOCAL_MEM_FENCE | CLK_GLOBAL_MEM_FENCE);
  }
  return found;
}

// MAX_SELECTED limits the keys per thread of a radix select, which cannot be sliced. It must match depth.go.
enum { MAX_SELECTED = 2048 };

// sample_select samples greedy rows, and sorted rows unless rounding could decide. It sets the first word of a row's
// scratch memory to whether it has done so.
BATCH_KERNEL(sample_select) {
  local ulong s[SIZE];
  local bucket buckets[BUCKETS];
  local uint listed;
  BATCHED
  uint t = get_local_id(0);
  size_t row = x.q[0] + group;
  shortlist list = {(global ulong *)scratch + (group << x.q[1])};
  global uint *result = (global uint *)dst + row;
  list.row = a + row * x.n;
  cursor whole = UNSLICED;
  ulong own = own_best(&whole, list.row, x.n);
  if (t == 0) listed = 0;
  list.hi = fold_integers(LARGEST, own, s), list.largest = list.row[index_of(list.hi)];
  float temperature = param(&x, 4);
  bool greedy = !(temperature > 0);
  // With an infinite temperature, weights can be NaN.
  if (greedy || !is_sorted(&x) || temperature == INFINITY || x.n > MAX_SELECTED * SIZE) {
    if (t == 0) *result = index_of(list.hi), *list.keys = greedy;
    RECONVERGE
    return;
  }

  // Each thread has a key that is at least the smallest of their best, so that many keys cover a small top-k. The
  // weights below (1 - top-p)/2n add up to less than what the nucleus leaves out.
  list.lo = fold_integers(SMALLEST, x.k <= SIZE ? own : 0, s);
  if (!x.k) list.lo = rank(list.largest + temperature * log_((1 - param(&x, 5)) / (2 * x.n)), ~0u);
  ulong coarse = 0, fine = 0; // These are sums of the weights in units of 2^-40, and of the rest in units of 2^-64.
  for (uint i = t; i < x.n; i += SIZE) {
    float w = token_weight(list.row[i], list.largest, &x) * 0x1p40f, whole = floor(w);
    coarse += (ulong)whole, fine += (uint)((w - whole) * 0x1p24f);
    if (rank(list.row[i], i) >= list.lo) list.keys[atomic_add(&listed, 1u)] = rank(list.row[i], i);
  }
  barrier(CLK_LOCAL_MEM_FENCE | CLK_GLOBAL_MEM_FENCE);
  coarse = fold_integers(SUM, coarse, s), fine = fold_integers(SUM, fine, s);
  uint bits = min((uint)clz(coarse + x.n) - 1, 22u); // The total mass gets as many bits as fit.
  ulong total = (coarse << bits) + (fine >> (24 - bits));
  list.count = listed, list.unit = pow2(40 + bits);

  // A sum of n weights is wrong by less than n·2^-53 of the total in binary64, and by less than n units as masses.
  ulong margin = ((total >> 51) + 2) * (x.n + 2);
  bool sure = true;
  uint index = 0;
  enum { TOP_K, TOP_P, DRAW };
#pragma nounroll
  for (uint step = x.k ? TOP_K : TOP_P; step <= DRAW; step += step == TOP_K && !has_nucleus(&x) ? 2 : 1) {
    float part = step == TOP_P ? param(&x, 5) : uniform_of(&x, row);
    ulong goal = step == TOP_K ? x.k - 1 : mul_hi(total, (ulong)(part * 0x1p64f));
    crossing found = find_crossing(&list, &x, step == TOP_K, goal, buckets, s);
    sure &= step == TOP_K || ((found.before == 0 || found.before + margin < goal) && goal + margin < found.after);
    total = found.after, index = found.index;
  }
  if (t == 0) *result = index, *list.keys = sure;
  RECONVERGE
}

static f64 candidate_weight(ulong candidate) { return f64_of_float(as_float((uint)(candidate >> 32))); }

// reaches compares two weights. They are not negative, so their bits have the same order as their values.
static bool reaches(f64 weight, f64 goal, bool pass) { return !f64_is_nan(goal) && (pass ? weight > goal : weight >= goal); }

// search_in_order is search_cdf for a single thread, which adds the weights in the specified order.
INLINE size_t search_in_order(cursor *u, global const ulong *candidates, size_t n, float part, bool pass) {
  begin_pass(u, n, 1);
  f64 run = resume_bits(u, 0, 0);
  for (size_t i = u->from; i < u->to; i++) run = f64_add(run, candidate_weight(candidates[i]));
  suspend_bits(u, run);
  f64 goal = f64_mul(f64_of_float(part), run);
  begin_pass(u, n, 1);
  run = resume_bits(u, 0, 0);
  size_t last = resume_bits(u, 1, pass ? 0 : n - 1);
  bool reached = resume_bits(u, 2, false);
  for (size_t i = u->from; !reached && i < u->to; i++) {
    f64 w = candidate_weight(candidates[i]);
    reached = reaches(run = f64_add(run, w), goal, pass);
    if (reached || (pass && w > 0 && !f64_is_nan(w))) last = i;
  }
  suspend_bits(u, run), suspend_bits(u, last), suspend_bits(u, reached);
  return last;
}

// clearly_below reports whether a sum is below another in every order of summation. A sum of 2^20 weights has a
// relative error below 2^-33, and the margin of 2^24 units in the last place is at least 2^-29.
static bool clearly_below(f64 v, f64 w) { return !f64_is_nan(w) && v + (1ul << 24) < w; }

// search_cdf returns the first of n candidates at which the cumulative weight reaches a threshold. The part parameter
// gives the threshold as a fraction of the total weight. If the pass flag is set, the weight must exceed the
// threshold. Every thread of the work-group must call it, with SIZE + 1 elements of local memory in s.
//
// The threads add the weights in parallel. Only if the rounding of those sums could matter does one thread start again.
INLINE size_t search_cdf(cursor *u, global const ulong *candidates, size_t n, float part, bool pass, local f64 *s) {
  if (u->slice < (int)u->slices) n = 0; // The previous pass has not ended, so the candidates are not ready.
  size_t t = get_local_id(0), piece = (n + SIZE - 1) / SIZE, from = min(t * piece, n), end = min(from + piece, n);
  f64 run = 0;
  for (size_t i = from; i < end; i++) run = f64_add(run, candidate_weight(candidates[i]));
  s[t] = run;
  barrier(CLK_LOCAL_MEM_FENCE);
  if (t == 0) {
    s[SIZE] = n;
    for (uint i = 1; i < SIZE; i++) s[i] = f64_add(s[i], s[i - 1]);
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  f64 goal = f64_mul(f64_of_float(part), s[SIZE - 1]);
  run = t ? s[t - 1] : 0;
  for (size_t i = from; goal < s[t] && i < end && clearly_below(run, goal); i++) {
    run = f64_add(run, candidate_weight(candidates[i]));
    if (clearly_below(goal, run)) s[SIZE] = i;
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  bool unsure = s[SIZE] == n;
  barrier(CLK_LOCAL_MEM_FENCE);
  size_t exact = search_in_order(u, candidates, t == 0 && unsure ? n : 0, part, pass);
  if (t == 0 && unsure) s[SIZE] = exact;
  barrier(CLK_LOCAL_MEM_FENCE);
  size_t found = s[SIZE];
  barrier(CLK_LOCAL_MEM_FENCE);
  return found;
}

// sort_row runs the stages of the current pass in a descending bitonic sort of 2^log_length keys. Every thread of the
// work-group must call it.
INLINE void sort_row(const cursor *u, global ulong *keys, uint log_length) {
  for (uint run = 1, stage = 0; run <= log_length; run++)
    for (uint apart = 1u << (run - 1); apart > 0; apart /= 2, stage++) {
      uint pairs = stage >= u->from && stage < u->to ? 1u << (log_length - 1) : 0;
      for (uint t = get_local_id(0); t < pairs; t += SIZE) {
        uint i = 2 * t - (t & (apart - 1));
        ulong v = keys[i], w = keys[i + apart];
        exchange(&v, &w, i, 1ul << run);
        keys[i] = v, keys[i + apart] = w;
      }
      barrier(CLK_GLOBAL_MEM_FENCE);
    }
}

// sample turns a row's ranks into candidates in place, by replacing the value in each with its weight.
BATCH_KERNEL(sample) {
  local f64 s[SIZE + 1];
  cursor u = cursor_of(scratch, &launch), whole = UNSLICED;
  BATCHED
  size_t t = get_local_id(0), row = x.q[0] + group, n = x.k ? x.k : x.n;
  global ulong *candidates = (global ulong *)scratch + (group << x.q[1]);
  uint log_sorted = is_sorted(&x) ? x.q[1] : 0;
  begin_pass(&u, log_sorted * (log_sorted + 1) / 2, 1);
  bool selected = resume_bits(&u, 0, *candidates);
  suspend_bits(&u, selected);
  if (selected) return;
  a += row * x.n;
  float m = a[index_of(fold_integers(LARGEST, own_best(&whole, a, x.n), s))];
  barrier(CLK_GLOBAL_MEM_FENCE);
  for (size_t i = t; u.slice == 0 && i < 1u << x.q[1]; i += SIZE) candidates[i] = i < x.n ? rank(a[i], i) : 0;
  barrier(CLK_GLOBAL_MEM_FENCE);
  sort_row(&u, candidates, log_sorted);
  for (size_t i = t; is_last_slice(&u) && i < n; i += SIZE)
    candidates[i] = upsample(as_uint(token_weight(a[index_of(candidates[i])], m, &x)), (uint)candidates[i]);
  barrier(CLK_GLOBAL_MEM_FENCE);
#pragma nounroll
  for (int drawn = !has_nucleus(&x); drawn < 2; drawn++) // Search 0 finds the top-p cutoff, and search 1 samples.
    n = search_cdf(&u, candidates, n, drawn ? uniform_of(&x, row) : param(&x, 5), drawn, s) + !drawn;
  if (t == 0) ((global uint *)dst)[row] = index_of(candidates[n]);
  RECONVERGE
}
