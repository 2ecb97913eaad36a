// This file has the array kernels that work along one axis: reductions, scans and indexing.

enum { ARRAY_LANES = 16, ACCUMULATE_FLAG = 1 };

INLINE value identity_of(uint type, uint f) {
  if (f == PLUS || f == TIMES) return convert_value(I32, type, f == TIMES);
  if (is_float(type)) return convert_value(F32, type, as_uint(f == LEAST ? INFINITY : -INFINITY));
  return f == LEAST ? largest_value(type) : least_value(type);
}

// array_reduce has one thread for each lane of a result. Adjacent threads read adjacent elements.
KERNEL(array_reduce) {
  local value sums[SIZE];
  const uint results = SIZE / ARRAY_LANES;
  uint t = get_local_id(0), f = x.p[0], lane_step = x.k == 1 ? 1 : results;
  uint lane = t / lane_step % ARRAY_LANES;
  size_t result = group_id(&x) * results + (x.k == 1 ? t / ARRAY_LANES : t % results);
  bool exists = result < (size_t)x.m * x.k;
  size_t first = result / x.k * x.n * x.k + result % x.k;
  value sum = identity_of(x.dst, f);
  for (uint i = lane; exists && i < x.n; i += ARRAY_LANES) {
    value term = convert_value(register_type(x.a), x.dst, load_value(a, x.a, first + (size_t)i * x.k));
    if (x.b == F64) sum = as_ulong(fma(as_double(term), ((global const double *)b)[i], as_double(sum)));
    else sum = fold_values(x.dst, f, sum, term);
  }
  sums[t] = sum;
  for (uint distance = ARRAY_LANES / 2; distance > 0; distance /= 2) {
    barrier(CLK_LOCAL_MEM_FENCE);
    if (lane < distance) sums[t] = fold_values(x.dst, f, sums[t], sums[t + distance * lane_step]);
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  if (exists && lane == 0) store_value(dst, x.dst, result, sums[t]);
  RECONVERGE
}

// array_scan has one thread for each m and k.
KERNEL(array_scan) {
  size_t column = thread_id(&x), at = column / x.k * x.n * x.k + column % x.k;
  if (column >= (size_t)x.m * x.k) return;
  value sum = 0;
  for (uint i = 0; i < x.n; i++, at += x.k) {
    value term = load_value(a, x.dst, at);
    sum = i == 0 ? term : fold_values(x.dst, x.p[0], sum, term);
    store_value(dst, x.dst, at, sum);
  }
}

// position_in returns the position that index i names on the axis L. It is at least L if there is none.
INLINE ulong position_in(global const float *indices, const call *x, size_t i) {
  long index = load_value(indices, x->b, i);
  return index < 0 ? index + x->l : index;
}

// array_gather has one thread for each element of Dst.
KERNEL(array_gather) {
  size_t i = thread_id(&x), row = i / x.k;
  if (row >= area(&x)) return;
  ulong position = position_in(b, &x, row % x.n);
  store_bits(dst, x.a, i, position < x.l ? load_value(a, x.a, (row / x.n * x.l + position) * x.k + i % x.k) : 0);
}

// array_scatter takes the indices from q[0] up to q[1]. A thread has one column of the rows whose numbers agree in the
// bits q[2], so each element gets its terms in order.
KERNEL(array_scatter) {
  size_t column = thread_id(&x) % x.k, rows = thread_id(&x) / x.k;
  if (rows > x.q[2]) return;
  for (uint i = x.q[0]; i < x.q[1]; i++) {
    ulong position = position_in(b, &x, i);
    if (position >= x.l || (position & x.q[2]) != rows) continue;
    size_t to = position * x.k + column;
    value v = load_value(a, x.a, (size_t)i * x.k + column);
    if (x.flags & ACCUMULATE_FLAG) v = canonical_value(x.a, fold_values(x.a, PLUS, load_value(dst, x.a, to), v));
    store_bits(dst, x.a, to, v);
  }
}
