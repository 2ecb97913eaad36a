// This file has the kernels that factor the small blocks of package linalg. A work-group has one block.

enum { UPPER = 1, UNIT_DIAGONAL = 2, JACOBI_SIDE = 32 };

#define DOUBLES(p) ((global double *)(p))

// copy_doubles is called by all threads of a work-group, and stores each NaN as the canonical one.
INLINE void copy_doubles(global double *to, global const double *from, size_t n) {
  for (size_t i = get_local_id(0); i < n; i += SIZE) to[i] = canon64(from[i]);
  barrier(CLK_GLOBAL_MEM_FENCE);
}

// array_cholesky has one thread for each row.
KERNEL(array_cholesky) {
  uint i = get_local_id(0), n = x.n;
  global double *l = DOUBLES(dst);
  for (uint j = 0; j < n; j++) {
    double rest = 0;
    if (i >= j && i < n) {
      rest = DOUBLES(a)[i * n + j];
      for (uint k = 0; k < j; k++) rest = fma(-l[i * n + k], l[j * n + k], rest);
      if (i == j) l[i * n + j] = canon64(sqrt(rest));
    }
    barrier(CLK_GLOBAL_MEM_FENCE);
    if (i != j && i < n) l[i * n + j] = i > j ? canon64(rest / l[j * n + j]) : 0;
    barrier(CLK_GLOBAL_MEM_FENCE);
  }
}

// array_solve has one thread for each column.
KERNEL(array_solve) {
  size_t k = x.k, system = thread_id(&x) / k, column = system * x.n * k + thread_id(&x) % k;
  if (system >= x.m) return;
  a += 2 * system * x.n * x.n;
  int n = x.n, first = x.flags & UPPER ? n - 1 : 0, step = x.flags & UPPER ? -1 : 1;
  for (int i = first; i >= 0 && i < n; i += step) {
    double rest = DOUBLES(b)[i * k + column];
    for (int j = first; j != i; j += step) rest = fma(DOUBLES(dst)[j * k + column], -DOUBLES(a)[i * n + j], rest);
    DOUBLES(dst)[i * k + column] = canon64(x.flags & UNIT_DIAGONAL ? rest : rest / DOUBLES(a)[i * n + i]);
  }
}

// pivot_size orders elements by their magnitude, with NaN last.
INLINE ulong pivot_size(double v) { return as_ulong(canon64(fabs(v))); }

// array_lu divides the rows among the threads.
KERNEL(array_lu) {
  local ulong sizes[SIZE];
  local uint candidates[SIZE];
  uint t = get_local_id(0), k = x.k;
  global double *panel = DOUBLES(dst);
  global long *rows = (global long *)c;
  for (uint i = t; i < k; i += SIZE) rows[i] = i;
  copy_doubles(panel, DOUBLES(a), x.n * k);
  for (uint j = 0; j < x.n; j++) {
    global double *column = panel + j * k;
    ulong largest = pivot_size(column[j]);
    uint pivot = j;
    for (uint i = j + t; i < k; i += SIZE)
      if (pivot_size(column[i]) > largest) largest = pivot_size(column[i]), pivot = i;
    sizes[t] = largest, candidates[t] = pivot;
    barrier(CLK_LOCAL_MEM_FENCE | CLK_GLOBAL_MEM_FENCE);
    if (t <= x.n) {
      for (uint i = 0; i < SIZE; i++)
        if (sizes[i] > largest || (sizes[i] == largest && candidates[i] < pivot)) largest = sizes[i], pivot = candidates[i];
      global ulong *exchanged = t < x.n ? (global ulong *)(panel + t * k) : (global ulong *)rows;
      ulong held = exchanged[j];
      exchanged[j] = exchanged[pivot], exchanged[pivot] = held;
    }
    barrier(CLK_LOCAL_MEM_FENCE | CLK_GLOBAL_MEM_FENCE);
    double inverse = column[j] != 0 ? 1 / column[j] : 1;
    for (uint i = j + 1 + t; i < k; i += SIZE) {
      double multiplier = column[i] * inverse;
      column[i] = canon64(multiplier);
      for (uint later = (j + 1) * k; later < x.n * k; later += k)
        panel[later + i] = canon64(fma(multiplier, -panel[later + j], panel[later + i]));
    }
    barrier(CLK_GLOBAL_MEM_FENCE);
  }
}

// lane_dot returns a lane sum of fused products.
INLINE double lane_dot(global const double *x, global const double *y, uint n) {
  double sums[ARRAY_LANES];
#pragma unroll
  for (uint lane = 0; lane < ARRAY_LANES; lane++) sums[lane] = 0;
  for (uint first = 0; first < n; first += ARRAY_LANES) {
#pragma unroll
    for (uint lane = 0; lane < ARRAY_LANES; lane++)
      if (first + lane < n) sums[lane] = fma(x[first + lane], y[first + lane], sums[lane]);
  }
#pragma unroll
  for (uint lane = 0; lane < 4; lane++) sums[lane] = (sums[lane] + sums[lane + 8]) + (sums[lane + 4] + sums[lane + 12]);
  return (sums[0] + sums[2]) + (sums[1] + sums[3]);
}

// make_reflector factors a column from its diagonal on, and returns its tau.
INLINE double make_reflector(global double *column, uint length) {
  double first = column[0], squares = lane_dot(column + 1, column + 1, length - 1);
  if (squares < 0x1p-900) return 0;
  double norm = sqrt(fma(first, first, squares));
  if (first < 0) norm = -norm;
  double inverse = 1 / (first + norm);
  column[0] = canon64(-norm);
  for (uint i = 1; i < length; i++) column[i] = canon64(column[i] * inverse);
  return canon64(1 + first / norm);
}

// array_qr has one thread for each column.
KERNEL(array_qr) {
  uint t = get_local_id(0), k = x.k;
  size_t first = group_id(&x) * x.n;
  global double *panel = DOUBLES(dst) + first * k, *taus = DOUBLES(c) + first;
  copy_doubles(panel, DOUBLES(a) + first * k, x.n * k);
  for (uint j = 0; j < x.n; j++) {
    global double *v = panel + j * k + j;
    if (t == j) taus[j] = make_reflector(v, k - j);
    barrier(CLK_GLOBAL_MEM_FENCE);
    if (t > j && t < x.n && taus[j] != 0) {
      global double *y = panel + t * k + j;
      double factor = -taus[j] * (y[0] + lane_dot(v + 1, y + 1, k - j - 1));
      y[0] = canon64(y[0] + factor);
      for (uint i = 1; i < k - j; i++) y[i] = canon64(fma(v[i], factor, y[i]));
    }
    barrier(CLK_GLOBAL_MEM_FENCE);
  }
}

// array_jacobi has one thread for each column.
KERNEL(array_jacobi) {
  const uint side = JACOBI_SIDE;
  local double m[JACOBI_SIDE][JACOBI_SIDE + 1];
  uint k = get_local_id(0);
  global double *u = DOUBLES(dst) + group_id(&x) * side * side, *block = DOUBLES(a) + group_id(&x) * side * side;
  for (uint i = 0; i < side && k < side; i++) m[i][k] = block[max(i, k) * side + min(i, k)], u[i * side + k] = i == k;
  for (uint p = 0; p < side - 1; p++)
    for (uint q = p + 1; q < side; q++) {
      barrier(CLK_LOCAL_MEM_FENCE);
      double first = m[p][p], second = m[q][q], off = m[p][q];
      barrier(CLK_LOCAL_MEM_FENCE);
      if (k < side && fabs(off) > param(&x, 0) * fold64(MOST, fabs(first), fabs(second))) {
        double h = (second - first) / (2 * off), t = 1 / (fabs(h) + sqrt(fma(h, h, 1.0)));
        if (h < 0) t = -t;
        double cos = 1 / sqrt(fma(t, t, 1.0)), sin = t * cos, v = u[p * side + k], w = u[q * side + k];
        u[p * side + k] = canon64(fma(cos, v, -(sin * w))), u[q * side + k] = canon64(fma(sin, v, cos * w));
        if (k == p) {
          m[p][p] = first - t * off, m[q][q] = second + t * off, m[p][q] = m[q][p] = 0;
        } else if (k != q) {
          v = m[p][k], w = m[q][k];
          m[p][k] = m[k][p] = fma(cos, v, -(sin * w)), m[q][k] = m[k][q] = fma(sin, v, cos * w);
        }
      }
    }
  RECONVERGE
}
