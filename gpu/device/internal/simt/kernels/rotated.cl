// This file has gemm_rotated, and the kernels that quantize its operands. A line is a row of op(A) or a column of op(B).

enum { ROTATED = 64, ADD_TO = 4 };

// A panel holds quantized lines in scratch memory. The first blocks of all lines are adjacent, then the second ones and
// so on, so a tile reads contiguous memory. The scales follow the integers, in the same order.
typedef struct {
  global uint4 *ints;
  global float *scales;
  uint lines;
} panel;

INLINE uint rotated_blocks(const call *x) { return (x->k + ROTATED - 1) / ROTATED; }

// panel_at returns the panel that starts 16·at bytes into scratch memory.
INLINE panel panel_at(global float *scratch, uint at, uint lines, const call *x) {
  global uint4 *ints = (global uint4 *)scratch + at;
  return (panel){ints, (global float *)(ints + 4 * lines * rotated_blocks(x)), lines};
}

// The two quantizing kernels fill the panel at q[2] with the q[1] lines that start at line q[0]. These belong to A if
// q[2] is zero, and otherwise to B. A thread holds one block in its registers.
typedef struct {
  bool is_b, by_rows; // by_rows says that each line is a stored row
  uint type;
  size_t lead;
} rotated_operand;

INLINE rotated_operand operand_of(const call *x) {
  bool is_b = x->q[2] != 0, by_rows = is_b ? x->flags & TRANS_B : !(x->flags & TRANS_A);
  uint lead = is_b ? x->p[1] : x->p[0];
  return (rotated_operand){is_b, by_rows, is_b ? x->b : F32, lead ? lead : by_rows ? x->k : is_b ? x->n : x->m};
}

// block_of returns the line and the block of thread t of the work-group. Either can lie beyond the panel. In stored rows,
// a warp has 8 blocks of 4 lines, so that both its reads and its writes are long runs.
INLINE uint2 block_of(const call *x, bool by_rows, uint t) {
  uint g = group_id(x), i = g * SIZE + t, across = (x->q[1] + SIZE - 1) / SIZE;
  if (by_rows) return (uint2)(i / 4 / rotated_blocks(x) * 4 + i % 4, i / 4 % rotated_blocks(x));
  return (uint2)(g % across * SIZE + t, g / across);
}

INLINE void hadamard(float *v) {
#pragma unroll
  for (uint i = 0; i < ROTATED; i++) {
    uint both = i / 8 & i % 8;
    if ((both ^ both >> 1 ^ both >> 2) & 1) v[i] = -v[i];
  }
#pragma unroll
  for (uint level = 0; level < 6; level++)
#pragma unroll
    for (uint pair = 0; pair < ROTATED / 2; pair++) {
      uint h = 1 << level, i = pair / h * 2 * h + pair % h;
      float sum = v[i] + v[i + h];
      v[i + h] = v[i] - v[i + h], v[i] = sum;
    }
}

// SUM_BIAS is 1.5·2^23. A sum with it is rounded to an integer, which is in its low bits.
#define SUM_BIAS 0x1.8p23f

// four_bytes returns the integers of four rotated elements.
INLINE uint four_bytes(const float *v, float factor) {
  uint low = permute(as_uint(v[0] * factor + SUM_BIAS), as_uint(v[1] * factor + SUM_BIAS), 0x40);
  uint high = permute(as_uint(v[2] * factor + SUM_BIAS), as_uint(v[3] * factor + SUM_BIAS), 0x40);
  return permute(low, high, 0x5410);
}

// store_rotated rotates and quantizes a block. With a scale of NaN, its integers do not matter.
INLINE void store_rotated(global float *scratch, const call *x, uint2 own, bool is_b, float *v) {
  hadamard(v);
  uint largest = 0; // The bits of magnitudes have their order, and those of a NaN are above all others.
#pragma unroll
  for (uint i = 0; i < ROTATED; i += 2) {
    float even = fabs(v[i]), odd = fabs(v[i + 1]);
    largest = max(largest, max(as_uint(is_b ? even + odd : even), as_uint(odd)));
  }
  float m = as_float(largest), factor = 127 / fmax(m, 0x1p-100f);
  panel to = panel_at(scratch, x->q[2], x->q[1], x);
  uint at = own.y * to.lines + own.x;
  to.scales[at] = m < 0x1p100f ? as_float(as_uint(m * 0x1.020408p-10f) & ~3u) : NAN;
#pragma unroll
  for (uint i = 0; i < 4; i++)
    to.ints[4 * at + i] = (uint4)(four_bytes(v + 16 * i, factor), four_bytes(v + 16 * i + 4, factor),
                                  four_bytes(v + 16 * i + 8, factor), four_bytes(v + 16 * i + 12, factor));
}

// load_block reads count elements that are step apart, and pads them with zeros.
INLINE void load_block(float *v, global const float *from, uint type, size_t first, size_t step, uint count) {
  uint size = type == F32 ? 4 : 2;
  bytes start = (bytes)from + first * size;
  if (step != 1 || count < ROTATED || (size_t)start % 16 != 0) {
#pragma unroll
    for (uint i = 0; i < ROTATED; i++) {
      float e = element((global const float *)start, type, min(i, count - 1) * step);
      v[i] = i < count ? e : 0;
    }
    return;
  }
#pragma unroll
  for (uint i = 0; i < ROTATED; i++) {
    uint word = word_of(((global const uint4 *)start)[i * size / 16], i * size / 4);
    ushort bits = word >> i % 2 * 16;
    v[i] = type == F32 ? as_float(word) : type == BF16 ? as_float((uint)bits << 16) : vload_half(0, (half *)&bits);
  }
}

// rotate_floats quantizes an operand of type F32, BF16 or F16.
KERNEL(rotate_floats) {
  rotated_operand o = operand_of(&x);
  uint2 own = block_of(&x, o.by_rows, get_local_id(0));
  if (own.x >= x.q[1]) return;
  global const float *from = o.is_b ? b : a;
  size_t line = x.q[0] + own.x, k = own.y * ROTATED;
  size_t first = o.by_rows ? line * o.lead + k : k * o.lead + line, step = o.by_rows ? 1 : o.lead;
  uint count = min(x.k - (uint)k, (uint)ROTATED);
  float v[ROTATED];
  if (o.type == F32) load_block(v, from, F32, first, step, count);
  else if (o.type == BF16) load_block(v, from, BF16, first, step, count);
  else load_block(v, from, F16, first, step, count);
  store_rotated(scratch, &x, own, o.is_b, v);
}

// rotate_weights quantizes B of a quantized type, whose blocks have q[3] bytes. A piece of a stored row can belong to 16
// lines, so the work-group decodes each piece once, into local memory.
KERNEL(rotate_weights) {
  enum { ACROSS = SIZE / 16 };
  local uint4 ints[4 * SIZE];
  local float2 scales[4 * SIZE];
  rotated_operand o = operand_of(&x);
  uint t = get_local_id(0);
  uint2 own = block_of(&x, o.by_rows, t);
#pragma nounroll
  for (uint i = t; i < 4 * SIZE; i += SIZE) {
    uint line = o.by_rows ? own.x : own.x - t + i % ACROSS * 16;
    uint k = own.y * ROTATED + (o.by_rows ? i / SIZE * 16 : i / ACROSS);
    uint row = o.by_rows ? x.q[0] + line : k, column = o.by_rows ? k : x.q[0] + line;
    piece p = {0};
    if (line < x.q[1] && k < x.k) p = piece_of(weight_row(b, x.b, x.q[3], o.lead, row), x.b, x.q[3], 2, column / 16);
    ints[i] = p.ints, scales[i] = (float2)(p.scale, p.minimum);
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  float v[ROTATED];
  if (o.by_rows) {
#pragma unroll
    for (uint i = 0; i < ROTATED; i++) {
      uint at = i / 16 * SIZE + t;
      v[i] = scales[at].x * (char)(word_of(ints[at], i / 4) >> i % 4 * 8) - scales[at].y;
    }
  } else {
#pragma unroll
    for (uint i = 0; i < ROTATED; i++) {
      float2 s = scales[i * ACROSS + t / 16];
      v[i] = s.x * ((local const char *)ints)[i * SIZE + t] - s.y;
    }
  }
  if (own.x < x.q[1]) store_rotated(scratch, &x, own, true, v);
}

// The kernels that multiply have the q[1] rows from row q[0] in the first panel, and the q[3] columns from column q[2]
// in the panel at q[4]. The next three functions take positions in those panels.

INLINE global float *rotated_result(global float *dst, const call *x, uint row, uint column) {
  return dst + (size_t)(x->q[0] + row) * (x->p[2] ? x->p[2] : x->n) + x->q[2] + column;
}

INLINE float initial_sum(global float *dst, const call *x, uint row, uint column) {
  return x->flags & ADD_TO && row < x->q[1] && column < x->q[3] ? *rotated_result(dst, x, row, column) : 0;
}

INLINE void store_sum(global float *dst, global const float *bias, const call *x, uint row, uint column, float sum) {
  if (row < x->q[1] && column < x->q[3])
    *rotated_result(dst, x, row, column) = canon(bias ? sum + bias[x->q[2] + column] : sum);
}

// add_rotated adds a block to a sum. Its integer products have been added to the bits of SUM_BIAS, which spares a
// conversion. The product of SUM_BIAS and a scale is exact, because the last two bits of a scale are zero.
INLINE float add_rotated(float sum, int biased, float scale_a, float scale_b) {
  return fma(fma(as_float(biased), scale_a, -SUM_BIAS * scale_a), scale_b, sum);
}

// line_in returns the position of a block of a line in a panel. Lines past the end repeat the last one.
INLINE uint line_in(panel p, uint block, uint line) { return block * p.lines + min(line, p.lines - 1); }

// gemm_rotated gives each thread 4 × 4 results.
KERNEL(gemm_rotated) {
  local uint4 ta[4][TILE + 2], tb[4][TILE + 2];
  local float sa[TILE], sb[TILE];
  panel pa = panel_at(scratch, 0, x.q[1], &x), pb = panel_at(scratch, x.q[4], x.q[3], &x);
  uint t = get_local_id(0), ty = t / SIDE, tx = t % SIDE, down = (pa.lines + TILE - 1) / TILE;
  uint r0 = (uint)group_id(&x) % down * TILE, c0 = (uint)group_id(&x) / down * TILE;
  float sums[16];
#pragma unroll
  for (uint i = 0; i < 16; i++) sums[i] = initial_sum(dst, &x, r0 + ty + i / 4 * SIDE, c0 + tx + i % 4 * SIDE);
  for (uint block = 0; block < rotated_blocks(&x); block++) {
#pragma unroll
    for (uint n = 0; n < 4 * TILE / SIZE; n++) {
      uint line = (n * SIZE + t) / 4, ia = line_in(pa, block, r0 + line), ib = line_in(pb, block, c0 + line);
      ta[t % 4][line] = pa.ints[4 * ia + t % 4], tb[t % 4][line] = pb.ints[4 * ib + t % 4];
      if (t % 4 == 0) sa[line] = pa.scales[ia], sb[line] = pb.scales[ib];
    }
    barrier(CLK_LOCAL_MEM_FENCE);
    int d[16];
#pragma unroll
    for (uint i = 0; i < 16; i++) d[i] = as_int(SUM_BIAS);
#pragma nounroll
    for (uint j = 0; j < 4; j++)
#pragma unroll
      for (uint i = 0; i < 16; i++) d[i] = dot16(ta[j][ty + i / 4 * SIDE], tb[j][tx + i % 4 * SIDE], d[i]);
#pragma unroll
    for (uint i = 0; i < 16; i++) sums[i] = add_rotated(sums[i], d[i], sa[ty + i / 4 * SIDE], sb[tx + i % 4 * SIDE]);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
#pragma unroll
  for (uint i = 0; i < 16; i++) store_sum(dst, c, &x, r0 + ty + i / 4 * SIDE, c0 + tx + i % 4 * SIDE, sums[i]);
}
