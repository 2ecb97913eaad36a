// This file has the block-scaled matmuls, and the kernels that quantize their operands. A line is a row of op(A) or a
// column of op(B).

enum { GEMM_HALF = 145, ADD_TO = 4 };

// A panel holds quantized lines in scratch memory, in slabs of 64 bytes. A block of gemm_rotated is one slab, and one
// of gemm_half is two with the same scale. The first slabs of all lines are adjacent, then the second ones and so on,
// so a tile reads contiguous memory. The scales follow the integers, in the same order. A word for each line
// follows them; see coarse_lines.
typedef struct {
  global uint4 *ints;
  global float *scales;
  uint lines;
} panel;

INLINE uint blocks_of(const call *x) { return (x->k + BLOCK_TERMS - 1) / BLOCK_TERMS; }
INLINE uint slabs_of(const call *x) { return blocks_of(x) << (x->op == GEMM_HALF); }

// panel_at returns the panel that starts 16·at bytes into scratch memory.
INLINE panel panel_at(global float *scratch, uint at, uint lines, const call *x) {
  global uint4 *ints = (global uint4 *)scratch + at;
  return (panel){ints, (global float *)(ints + 4 * lines * slabs_of(x)), lines};
}

// The two quantizing kernels fill the panel at q[2] with the q[1] lines that start at line q[0]. These belong to A if
// q[2] is zero, and otherwise to B. A thread holds one block in its registers. The factors of balance_terms are at q[4],
// which is zero for a product without a guard.
typedef struct {
  bool is_b, by_rows; // by_rows says that each line is a stored row
  uint type;
  size_t lead;
} scaled_operand;

INLINE scaled_operand operand_of(const call *x, bool is_b) {
  bool by_rows = is_b ? x->flags & TRANS_B : !(x->flags & TRANS_A);
  uint lead = is_b ? x->p[1] : x->p[0];
  return (scaled_operand){is_b, by_rows, is_b ? x->b : F32, lead ? lead : by_rows ? x->k : is_b ? x->n : x->m};
}

// block_of returns the line and the block of thread t of the work-group. Either can lie beyond the panel. In stored rows,
// a warp has 8 blocks of 4 lines, so that both its reads and its writes are long runs.
INLINE uint2 block_of(const call *x, bool by_rows, uint t) {
  uint g = group_id(x), i = g * SIZE + t, across = (x->q[1] + SIZE - 1) / SIZE;
  if (by_rows) return (uint2)(i / 4 / blocks_of(x) * 4 + i % 4, i / 4 % blocks_of(x));
  return (uint2)(g % across * SIZE + t, g / across);
}

INLINE void store_slab(panel to, uint slab, uint line, const uint4 *ints, float scale) {
  uint at = slab * to.lines + line;
  to.scales[at] = scale;
#pragma unroll
  for (uint i = 0; i < 4; i++) to.ints[4 * at + i] = ints[i];
}

// store_block quantizes a block of a line into its panel. A coarse block gets zeros, and a scale of NaN.
INLINE void store_block(global float *scratch, const call *x, uint2 own, bool is_b, float *v) {
  panel to = panel_at(scratch, x->q[2], x->q[1], x);
  global const float4 *factors = (global const float4 *)scratch + x->q[4];
  bool is_coarse = x->q[4] && balance(v, factors + BLOCK_TERMS / 4 * (is_b * blocks_of(x) + own.y), is_b);
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i++) v[i] = is_coarse ? 0 : v[i];
  uint4 ints[8];
  if (x->op == GEMM_HALF) {
    float scale = quantize_halves(ints, v);
    scale = is_coarse ? NAN : scale;
    store_slab(to, 2 * own.y, own.x, ints, scale);
    store_slab(to, 2 * own.y + 1, own.x, ints + 4, scale);
  } else {
    float scale = quantize_rotated(ints, v, is_b);
    store_slab(to, own.y, own.x, ints, is_coarse ? NAN : scale);
  }
}

// load_block reads count elements that are step apart, and pads them with zeros.
INLINE void load_block(float *v, global const float *from, uint type, size_t first, size_t step, uint count) {
  uint size = type == F32 ? 4 : 2;
  bytes start = (bytes)from + first * size;
  if (step != 1 || count < BLOCK_TERMS || (size_t)start % 16 != 0) {
#pragma unroll
    for (uint i = 0; i < BLOCK_TERMS; i++) {
      float e = element((global const float *)start, type, min(i, count - 1) * step);
      v[i] = i < count ? e : 0;
    }
    return;
  }
#pragma unroll
  for (uint i = 0; i < BLOCK_TERMS; i++) {
    uint word = word_of(((global const uint4 *)start)[i * size / 16], i * size / 4);
    ushort bits = word >> i % 2 * 16;
    v[i] = type == F32 ? as_float(word) : type == BF16 ? as_float((uint)bits << 16) : vload_half(0, (half *)&bits);
  }
}

// pack_floats quantizes an operand of type F32, BF16 or F16.
KERNEL(pack_floats) {
  scaled_operand o = operand_of(&x, x.q[2] != 0);
  uint2 own = block_of(&x, o.by_rows, get_local_id(0));
  if (own.x >= x.q[1]) return;
  global const float *from = o.is_b ? b : a;
  size_t line = x.q[0] + own.x, k = own.y * BLOCK_TERMS;
  size_t first = o.by_rows ? line * o.lead + k : k * o.lead + line, step = o.by_rows ? 1 : o.lead;
  uint count = min(x.k - (uint)k, (uint)BLOCK_TERMS);
  float v[BLOCK_TERMS];
  if (o.type == F32) load_block(v, from, F32, first, step, count);
  else if (o.type == BF16) load_block(v, from, BF16, first, step, count);
  else load_block(v, from, F16, first, step, count);
  store_block(scratch, &x, own, o.is_b, v);
}

// pack_weights quantizes B of a quantized type, whose blocks have q[3] bytes. A piece of a stored row can belong to 16
// lines, so the work-group decodes each piece once, into local memory.
KERNEL(pack_weights) {
  enum { ACROSS = SIZE / 16 };
  local uint4 ints[4 * SIZE];
  local float2 scales[4 * SIZE];
  scaled_operand o = operand_of(&x, true);
  uint t = get_local_id(0);
  uint2 own = block_of(&x, o.by_rows, t);
#pragma nounroll
  for (uint i = t; i < 4 * SIZE; i += SIZE) {
    uint line = o.by_rows ? own.x : own.x - t + i % ACROSS * 16;
    uint k = own.y * BLOCK_TERMS + (o.by_rows ? i / SIZE * 16 : i / ACROSS);
    uint row = o.by_rows ? x.q[0] + line : k, column = o.by_rows ? k : x.q[0] + line;
    piece p = {0};
    if (line < x.q[1] && k < x.k) p = piece_of(weight_row(b, x.b, x.q[3], o.lead, row), x.b, x.q[3], 2, column / 16);
    ints[i] = p.ints, scales[i] = (float2)(p.scale, p.minimum);
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  float v[BLOCK_TERMS];
  if (o.by_rows) {
#pragma unroll
    for (uint i = 0; i < BLOCK_TERMS; i++) {
      uint at = i / 16 * SIZE + t;
      v[i] = scales[at].x * (char)(word_of(ints[at], i / 4) >> i % 4 * 8) - scales[at].y;
    }
  } else {
#pragma unroll
    for (uint i = 0; i < BLOCK_TERMS; i++) {
      float2 s = scales[i * ACROSS + t / 16];
      v[i] = s.x * ((local const char *)ints)[i * SIZE + t] - s.y;
    }
  }
  if (own.x < x.q[1]) store_block(scratch, &x, own, true, v);
}

// The kernels that multiply have the q[1] rows from row q[0] in the first panel, and the q[3] columns from column q[2]
// in the panel at q[4]. The next three functions take positions in those panels.

INLINE global float *scaled_result(global float *dst, const call *x, uint row, uint column) {
  return dst + (size_t)(x->q[0] + row) * (x->p[2] ? x->p[2] : x->n) + x->q[2] + column;
}

INLINE float initial_sum(global float *dst, const call *x, uint row, uint column) {
  return x->flags & ADD_TO && row < x->q[1] && column < x->q[3] ? *scaled_result(dst, x, row, column) : 0;
}

INLINE void store_sum(global float *dst, global const float *bias, const call *x, uint row, uint column, float sum) {
  if (row < x->q[1] && column < x->q[3])
    *scaled_result(dst, x, row, column) = canon(bias ? sum + bias[x->q[2] + column] : sum);
}

// line_in returns the position of a slab of a line in a panel. Lines past the end repeat the last one.
INLINE uint line_in(panel p, uint slab, uint line) { return slab * p.lines + min(line, p.lines - 1); }

// multiply_panels gives each thread 4 × 4 results. It needs 4 × (TILE + 2) quads and TILE scales for each operand.
INLINE void multiply_panels(global float *dst, global const float *bias, global float *scratch, const call *x,
                            bool is_half, local uint4 *ta, local float *sa) {
  enum { PITCH = TILE + 2 };
  local uint4 *tb = ta + 4 * PITCH;
  local float *sb = sa + TILE;
  panel pa = panel_at(scratch, 0, x->q[1], x), pb = panel_at(scratch, x->q[4], x->q[3], x);
  uint t = get_local_id(0), ty = t / SIDE, tx = t % SIDE, down = (pa.lines + TILE - 1) / TILE;
  uint r0 = (uint)group_id(x) % down * TILE, c0 = (uint)group_id(x) / down * TILE;
  float sums[16], d[16] = {0};
#pragma unroll
  for (uint i = 0; i < 16; i++) sums[i] = initial_sum(dst, x, r0 + ty + i / 4 * SIDE, c0 + tx + i % 4 * SIDE);
  for (uint slab = 0; slab < slabs_of(x); slab++) {
#pragma unroll
    for (uint n = 0; n < 4 * TILE / SIZE; n++) {
      uint line = (n * SIZE + t) / 4, ia = line_in(pa, slab, r0 + line), ib = line_in(pb, slab, c0 + line);
      ta[t % 4 * PITCH + line] = pa.ints[4 * ia + t % 4], tb[t % 4 * PITCH + line] = pb.ints[4 * ib + t % 4];
      if (t % 4 == 0) sa[line] = pa.scales[ia], sb[line] = pb.scales[ib];
    }
    barrier(CLK_LOCAL_MEM_FENCE);
#pragma unroll
    for (uint i = 0; i < 16; i++) d[i] = !is_half ? SUM_BIAS : slab % 2 ? d[i] : 0;
#pragma nounroll
    for (uint j = 0; j < 4 * PITCH; j += PITCH)
#pragma unroll
      for (uint i = 0; i < 16; i++) {
        uint4 v = ta[j + ty + i / 4 * SIDE], w = tb[j + tx + i % 4 * SIDE];
        d[i] = is_half ? dot_halves(v, w, d[i]) : as_float(dot16(v, w, as_int(d[i])));
      }
#pragma unroll
    for (uint i = 0; i < 16; i++) {
      float of_row = sa[ty + i / 4 * SIDE], of_column = sb[tx + i % 4 * SIDE];
      if (!is_half) sums[i] = add_rotated(sums[i], as_int(d[i]), of_row, of_column);
      else if (slab % 2) sums[i] = add_halves(sums[i], d[i], of_row, of_column);
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
#pragma unroll
  for (uint i = 0; i < 16; i++) store_sum(dst, bias, x, r0 + ty + i / 4 * SIDE, c0 + tx + i % 4 * SIDE, sums[i]);
}

KERNEL(gemm_rotated) {
  local uint4 ints[8 * (TILE + 2)];
  local float scales[2 * TILE];
  multiply_panels(dst, c, scratch, &x, false, ints, scales);
}

KERNEL(gemm_half) {
  local uint4 ints[8 * (TILE + 2)];
  local float scales[2 * TILE];
  multiply_panels(dst, c, scratch, &x, true, ints, scales);
}
