// This file has the GEMMs of low-rank adapters, in which one of the three sizes is small. They take the arguments of
// gemm.

// A work-group of gemm_thin has THIN × THIN results, and computes THIN_CHAINS of their chains at a time.
enum { THIN = 16, THIN_CHAINS = SIZE / 16 };

// load_square reads terms k to k + 3 of the four lines from the given one, with four loads. The lines are adjacent in
// memory, or else the terms are. Lines past the end repeat earlier ones.
INLINE void load_square(float *to, const view *m, bool along_k, uint line, uint lines, uint k) {
#pragma unroll
  for (uint i = 0; i < 4; i++) {
    size_t from = along_k ? min(line + i, lines - 1) * m->row_stride + k : (k + i) * m->k_stride + min(line, lines - 4);
    float4 v = *(global const float4 *)(m->v + from);
#pragma unroll
    for (uint j = 0; j < 4; j++) to[along_k ? 4 * j + i : 4 * i + j] = float_of(v, j);
  }
}

// A thread loads THIN_AHEAD terms before it multiplies any, because there are too few threads to hide each load.
enum { THIN_AHEAD = 8 };

// add_squares adds the terms from k to end, a multiple of THIN_AHEAD, to 4 × 4 chains.
INLINE void add_squares(float *part, const view *va, bool a_along_k, const view *vb, bool b_along_k, const call *x,
                        uint row, uint column, uint k, uint end) {
#pragma nounroll
  for (; k < end; k += THIN_AHEAD) {
    float u[4 * THIN_AHEAD], w[4 * THIN_AHEAD];
    UNROLL for (uint i = 0; i < THIN_AHEAD; i += 4) {
      load_square(u + 4 * i, va, a_along_k, row, x->m, k + i);
      load_square(w + 4 * i, vb, b_along_k, column, x->n, k + i);
    }
    UNROLL for (uint i = 0; i < 16 * THIN_AHEAD; i++) part[i % 16] = fma(u[i / 4], w[i / 16 * 4 + i % 4], part[i % 16]);
  }
}

// gemm_thin gives the same bits as gemm for F32 operands whose stored rows are whole aligned float4. A product with few
// rows or columns has too few tiles to fill a GPU, so this kernel also computes their chains in parallel.
KERNEL(gemm_thin) {
  local float s[THIN_CHAINS][THIN * THIN + 4];
  tile o = own_tile(&x, THIN);
  uint t = get_local_id(0), ty = t / 4 % 4 * 4, tx = t % 4 * 4;
  uint row = o.row + ty, column = o.column + tx;
  view va = left(a, &x, o.batch), vb = right(b, &x, o.batch);
  va.type = vb.type = F32;
  float all = 0;
  for (uint from = 0; from < x.k; from += THIN_CHAINS * DEPTH) {
    uint k = from + t / 16 * DEPTH, end = min(k + DEPTH, x.k), whole = end / THIN_AHEAD * THIN_AHEAD;
    float part[16] = {0};
    switch (x.flags & (TRANS_A | TRANS_B)) {
    case 0: add_squares(part, &va, true, &vb, false, &x, row, column, k, whole); break;
    case TRANS_A: add_squares(part, &va, false, &vb, false, &x, row, column, k, whole); break;
    case TRANS_B: add_squares(part, &va, true, &vb, true, &x, row, column, k, whole); break;
    default: add_squares(part, &va, false, &vb, true, &x, row, column, k, whole);
    }
#pragma nounroll
    for (k = max(k, whole); k < end; k++)
#pragma unroll
      for (uint i = 0; i < 16; i++)
        part[i] = fma(at(&va, min(row + i / 4, x.m - 1), k), at(&vb, min(column + i % 4, x.n - 1), k),
                      part[i]);
#pragma unroll
    for (uint i = 0; i < 16; i++) s[t / 16][(ty + i / 4) * THIN + tx + i % 4] = part[i];
    barrier(CLK_LOCAL_MEM_FENCE);
    for (uint chain = 0; chain < THIN_CHAINS; chain++) all += s[chain][t]; // As in add_chains, +0 changes nothing.
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  if (o.row + t / THIN < x.m && o.column + t % THIN < x.n)
    keep_gemm(dst, c, &x, o.batch, o.row + t / THIN, o.column + t % THIN, all);
  RECONVERGE
}

// A work-group of gemm_shallow has SHALLOW_ROWS rows of SIZE columns. These must match the constants in matmul.go.
enum { SHALLOW_ROWS = 64, SHALLOW_TERMS = 16 };

// gemm_shallow gives the same bits as gemm for F32 operands with at most SHALLOW_TERMS terms and no activation. Writing
// the result takes longer than computing it, so a thread has one column, and keeps its part of B in registers.
KERNEL(gemm_shallow) {
  enum { TOGETHER = 8 };
  local float s[SHALLOW_ROWS][SHALLOW_TERMS] ALIGNED;
  uint t = get_local_id(0), g = group_id(&x), across = (x.n - 1) / SIZE + 1, down = (x.m - 1) / SHALLOW_ROWS + 1;
  uint batch = g / across / down, first = g / across % down * SHALLOW_ROWS, column = g % across * SIZE + t;
  view va = left(a, &x, batch), vb = right(b, &x, batch);
  va.type = vb.type = F32;
  float w[SHALLOW_TERMS];
  UNROLL for (uint k = 0; k < SHALLOW_TERMS; k++) w[k] = k < x.k ? at(&vb, min(column, x.n - 1), k) : 0;
  UNROLL for (uint i = 0; i < SHALLOW_ROWS * SHALLOW_TERMS; i += SIZE) {
    uint row = (i + t) / SHALLOW_TERMS, k = t % SHALLOW_TERMS;
    s[row][k] = k < x.k ? at(&va, min(first + row, x.m - 1), k) : 0;
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  size_t lead = x.p[2] ? x.p[2] : x.n;
  dst += batch * (x.p[5] ? x.p[5] : x.m * lead) + first * lead + column;
  uint rows = column < x.n ? min(x.m - first, (uint)SHALLOW_ROWS) : 0;
  float alpha = x.p[6] ? param(&x, 6) : 1, beta = param(&x, 7), bias = c && rows ? c[column] : -0.0f;
#pragma nounroll
  for (uint row = 0; row < rows; row += TOGETHER, dst += TOGETHER * lead) {
    float before[TOGETHER] = {0};
    if (beta != 0) {
      UNROLL for (uint i = 0; i < TOGETHER; i++) before[i] = row + i < rows ? dst[i * lead] : 0;
    }
    UNROLL for (uint i = 0; i < TOGETHER; i++) {
      float v = 0;
      UNROLL for (uint k = 0; k < SHALLOW_TERMS; k++)
        v = fma(float_of(((local float4 *)s[row + i])[k / 4], k % 4), w[k], v);
      v = fma(beta != 0 ? beta : -0.0f, before[i], alpha * (0 + v)); // Adding -0 changes no value.
      if (row + i < rows) dst[i * lead] = canon(v + bias);
    }
  }
  RECONVERGE
}

// If mma_rotated would next add to the result of gemm_shallow, it computes that result itself, which then never passes
// through memory. A packed_adapter gives it the operands in scratch memory. Both kernels have in q[5] its position
// in units of 16 bytes, times 2·READS_DST, plus READS_DST if beta is not zero, plus the number of terms.
enum { READS_DST = 32 };

typedef struct {
  float alpha, beta, unused[2];
  // For each of SHALLOW_TERMS terms, the M elements of A and the N of B follow.
} packed_adapter;

INLINE global packed_adapter *adapter_in(global float *scratch, const call *x) {
  return (global packed_adapter *)scratch + x->q[5] / (2 * READS_DST);
}

INLINE global float *adapter_element(global float *scratch, const call *x, uint line, uint k) {
  return (global float *)(adapter_in(scratch, x) + 1) + k * (x->m + x->n) + line;
}

// pack_adapter stands in for gemm_shallow. A thread has one row of A or one column of B.
KERNEL(pack_adapter) {
  uint line = thread_id(&x);
  if (line >= x.m + x.n) return;
  if (line == 0) *adapter_in(scratch, &x) = (packed_adapter){x.p[6] ? param(&x, 6) : 1, param(&x, 7)};
  view from = line < x.m ? left(a, &x, 0) : right(b, &x, 0);
  from.type = F32;
  float v[SHALLOW_TERMS];
  UNROLL for (uint k = 0; k < SHALLOW_TERMS; k++) v[k] = at(&from, line < x.m ? line : line - x.m, min(k, x.k - 1));
  UNROLL for (uint k = 0; k < SHALLOW_TERMS; k++) *adapter_element(scratch, &x, line, k) = v[k];
}
