// This file has the argmax and top-k kernels. They order a row by 64-bit sort keys (ranks). A larger
// value gives a larger key, the lower index wins a tie, and NaN is below everything.

static ulong rank(float v, uint i) {
  uint w = as_uint(v == 0 ? 0.0f : v);
  return (ulong)(v != v ? 0 : w >> 31 ? ~w : w | 0x80000000u) << 32 | ~i;
}

// index_of returns the index from which a rank was made.
static uint index_of(ulong key) { return ~(uint)key; }

// fold_integers is group_reduce for 64-bit integers.
static ulong fold_integers(uint how, ulong v, local ulong *s) {
  uint t = get_local_id(0);
  s[t] = v;
  barrier(CLK_LOCAL_MEM_FENCE);
  for (uint w = SIZE / 2; w > 0; w /= 2) {
    if (t < w) s[t] = how == SUM ? s[t] + s[t + w] : how == LARGEST ? max(s[t], s[t + w]) : min(s[t], s[t + w]);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  v = s[0];
  barrier(CLK_LOCAL_MEM_FENCE);
  return v;
}

// own_best returns the largest rank among this thread's share of a row, or zero if it has none.
INLINE ulong own_best(cursor *u, global const float *a, uint n) {
  begin_pass(u, n, SIZE);
  ulong best = resume_bits(u, 0, 0);
  for (size_t i = u->from + get_local_id(0); i < u->to; i += SIZE) best = max(best, rank(a[i], i));
  suspend_bits(u, best);
  return best;
}

KERNEL(argmax) {
  local ulong s[SIZE];
  cursor u = cursor_of(scratch, &x);
  ulong best = fold_integers(LARGEST, own_best(&u, a + group_id(&x) * x.n, x.n), s);
  if (get_local_id(0) == 0) ((global uint *)dst)[group_id(&x)] = index_of(best);
}

// ranks writes to scratch the sort keys of q[1] rows starting at row q[0], each padded with zeros to 2^q[2]
// keys. sort_near and sort_far then sort them in descending order with a bitonic network.
KERNEL(ranks) {
  size_t i = thread_id(&x), row = i >> x.q[2], at = i & ((1ul << x.q[2]) - 1);
  if (row < x.q[1]) ((global ulong *)scratch)[i] = at < x.n ? rank(a[(x.q[0] + row) * x.n + at], at) : 0;
}

// exchange is the compare-and-swap step of the bitonic sort. i is the index of the first key in its row.
static void exchange(ulong *v, ulong *w, size_t i, size_t run) {
  if (*v < *w == !(i & run)) {
    ulong u = *v;
    *v = *w;
    *w = u;
  }
}

// sort_far compares keys that are 2^q[4] apart in global memory, to build sorted runs of 2^q[3] keys.
KERNEL(sort_far) {
  size_t i = thread_id(&x), apart = 1ul << x.q[4];
  if (i >= (size_t)x.q[1] << (x.q[2] - 1)) return;
  i = 2 * i - (i & (apart - 1));
  global ulong *keys = (global ulong *)scratch;
  ulong v = keys[i], w = keys[i + apart];
  exchange(&v, &w, i & ((1ul << x.q[2]) - 1), 1ul << x.q[3]);
  keys[i] = v;
  keys[i + apart] = w;
}

// sort_near does all steps that stay within 2 × SIZE keys in local memory, for run lengths 2^q[3] to 2^q[4].
KERNEL(sort_near) {
  local ulong s[2 * SIZE];
  uint t = get_local_id(0);
  size_t from = group_id(&x) * 2 * SIZE;
  global ulong *keys = (global ulong *)scratch + from;
  s[t] = keys[t];
  s[t + SIZE] = keys[t + SIZE];
  barrier(CLK_LOCAL_MEM_FENCE);
  for (uint run = x.q[3]; run <= x.q[4]; run++)
    for (uint apart = min((uint)SIZE, 1u << (run - 1)); apart > 0; apart /= 2) {
      uint i = 2 * t - (t & (apart - 1));
      ulong v = s[i], w = s[i + apart];
      exchange(&v, &w, (from + i) & ((1ul << x.q[2]) - 1), 1ul << run);
      s[i] = v;
      s[i + apart] = w;
      barrier(CLK_LOCAL_MEM_FENCE);
    }
  keys[t] = s[t];
  keys[t + SIZE] = s[t + SIZE];
}

KERNEL(topk) {
  size_t i = thread_id(&x), row = i / x.k;
  if (row >= x.q[1]) return;
  uint id = index_of(((global const ulong *)scratch)[(row << x.q[2]) + i % x.k]);
  ((global uint *)dst)[x.q[0] * (size_t)x.k + i] = ((global const uint *)a)[(x.q[0] + row) * x.n + id];
  ((global uint *)c)[x.q[0] * (size_t)x.k + i] = id;
}
