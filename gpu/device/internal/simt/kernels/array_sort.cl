// This file has array_sort, as a merge sort of unsigned keys with one thread for each element. A launch takes q[1] rows
// from row q[0] on. Scratch memory has two sides, each with their keys and positions, and q[2] says which side is read.

enum { DESCENDING = 1, POSITIONS = 2 };

typedef struct {
  global ulong *keys;
  global uint *positions;
} sort_side;

INLINE size_t sorted_count(const call *x) { return (size_t)x->q[1] * x->n; }

INLINE sort_side side_in(global float *scratch, const call *x, uint side) {
  size_t n = sorted_count(x);
  return (sort_side){(global ulong *)scratch + side * n, (global uint *)scratch + (4 + side) * n};
}

// key_of maps a value to an integer with the same order. The flags are those of array_sort.
INLINE ulong key_of(const call *x, uint flags, value v) {
  const ulong top = 1ul << 63;
  if (is_float(x->a)) {
    v = canonical_value(x->a, v) << (64 - 8 * size_of(x->a));
    if (v == top && flags & POSITIONS) v = 0;
    v = v & top ? ~v : v | top;
  } else if (is_signed(x->a)) {
    v ^= top;
  }
  return flags & DESCENDING ? ~v : v;
}

KERNEL(array_sort_keys) {
  size_t i = thread_id(&x);
  if (i >= sorted_count(&x)) return;
  sort_side to = side_in(scratch, &x, 0);
  to.keys[i] = key_of(&x, x.flags, load_value(a, x.a, (size_t)x.q[0] * x.n + i));
  to.positions[i] = i % x.n;
}

// array_sort_merge merges runs of q[3] keys in pairs. Each key searches for its place among those of the other run.
KERNEL(array_sort_merge) {
  size_t i = thread_id(&x), row = i / x.n * x.n, run = x.q[3];
  if (i >= sorted_count(&x)) return;
  sort_side from = side_in(scratch, &x, x.q[2]), to = side_in(scratch, &x, !x.q[2]);
  size_t own = (i - row) & ~(run - 1), other = min(own ^ run, (size_t)x.n);
  size_t low = other, high = min(other + run, (size_t)x.n);
  ulong key = from.keys[i];
  while (low < high) {
    size_t middle = (low + high) / 2;
    ulong probe = from.keys[row + middle];
    if (probe < key || (probe == key && other < own)) low = middle + 1;
    else high = middle;
  }
  size_t place = i - (own & run) + (low - other);
  to.keys[place] = key;
  to.positions[place] = from.positions[i];
}

// array_sort has one thread for each result.
KERNEL(array_sort) {
  size_t i = thread_id(&x), row = i / x.k;
  if (row >= x.q[1]) return;
  value position = side_in(scratch, &x, x.q[2]).positions[row * x.n + i % x.k];
  value v = x.flags & POSITIONS ? position : load_value(a, x.a, (x.q[0] + row) * x.n + position);
  store_value(dst, x.dst, (size_t)x.q[0] * x.k + i, v);
}

KERNEL(array_search) {
  const uint after_equal = 1;
  size_t i = thread_id(&x);
  if (i >= x.n) return;
  ulong key = key_of(&x, POSITIONS, load_value(b, x.a, i));
  uint position = 0;
  for (uint rest = x.l; rest > 0; rest /= 2) {
    uint step = rest - rest / 2;
    ulong probe = key_of(&x, POSITIONS, load_value(a, x.a, position + step - 1));
    if (probe < key || (probe == key && x.flags & after_equal)) position += step;
  }
  store_bits(dst, I32, i, position);
}
