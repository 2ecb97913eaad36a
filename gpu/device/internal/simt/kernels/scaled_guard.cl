// The kernels in this file balance a block-scaled matmul, and compute its coarse lines in float32. A coarse line keeps its
// place in the panel, with scales of -0, so the kernels that multiply integers add nothing to its results.

enum { BALANCE_COLUMNS = 64, BALANCE_LANES = 16 }; // BALANCE_LANES must match balanceLanes in scaled.go.
#define NO_LINE (~0u)
#define MINUS_ZERO 0x80000000u

// element_of returns term k of a line. A block of B's type has q[5] bytes.
INLINE float element_of(global const float *from, const call *x, bool is_b, size_t line, size_t k) {
  scaled_operand o = operand_of(x, is_b);
  size_t i = o.by_rows ? line * o.lead + k : k * o.lead + line;
  return is_b ? weight_of((bytes)from, x->b, x->q[5], i) : from[i];
}

// balance_terms stores the factors of A's terms and then those of B's, for whole blocks. They start 16·q[4] bytes into
// scratch memory. BALANCE_LANES threads share a term, because each load waits for memory.
KERNEL(balance_terms) {
  enum { TERMS = SIZE / BALANCE_LANES };
  local uint2 parts[SIZE];
  uint t = get_local_id(0), k = group_id(&x) * TERMS + t % TERMS, terms = blocks_of(&x) * BLOCK_TERMS;
  uint count = 0, sum = 0;
#pragma nounroll
  for (uint column = t / TERMS; column < (k < x.k ? min(x.n, (uint)BALANCE_COLUMNS) : 0); column += BALANCE_LANES) {
    uint magnitude = as_uint(element_of(b, &x, true, column, k)) << 1;
    if (magnitude) count++, sum += min(max(magnitude >> 24, 87u), 167u);
  }
  parts[t] = (uint2)(count, sum);
  barrier(CLK_LOCAL_MEM_FENCE);
  if (t >= TERMS) return;
  for (uint other = t + TERMS; other < SIZE; other += TERMS) count += parts[other].x, sum += parts[other].y;
  float factor = as_float(128 * sum / max(count, 1u) << 16);
  scratch[4 * x.q[4] + k] = factor;
  scratch[4 * x.q[4] + terms + k] = 1 / factor;
}

// The other kernels have the first five arguments of the kernels that multiply.

INLINE panel panel_of(global float *scratch, const call *x, bool is_b) {
  return panel_at(scratch, is_b ? x->q[4] : 0, is_b ? x->q[3] : x->q[1], x);
}

INLINE bool is_dropped(panel p, uint line) { return as_uint(p.scales[line]) == MINUS_ZERO; }

// coarse_lines returns the list behind a panel's scales. It has the coarse lines plus one, and zeros in its other
// places. The profiler of package roofline reads every integer as zero, and so sees no coarse line.
INLINE global uint *coarse_lines(panel p, const call *x) { return (global uint *)p.scales + p.lines * slabs_of(x); }

// drop_coarse has a thread for each line of both panels.
KERNEL(drop_coarse) {
  uint i = thread_id(&x), slabs = slabs_of(&x);
  if (i >= x.q[1] + x.q[3]) return;
  panel p = panel_of(scratch, &x, i >= x.q[1]);
  uint line = i >= x.q[1] ? i - x.q[1] : i;
  bool is_coarse = false;
  for (uint slab = 0; slab < slabs; slab++) is_coarse |= isnan(p.scales[slab * p.lines + line]);
  for (uint slab = 0; is_coarse && slab < slabs; slab++) p.scales[slab * p.lines + line] = -0.0f;
}

// list_coarse has a work-group for each panel.
KERNEL(list_coarse) {
  local uint counts[SIZE];
  panel p = panel_of(scratch, &x, group_id(&x) == 1);
  global uint *list = coarse_lines(p, &x);
  uint t = get_local_id(0), own = 0, before = 0, all = 0;
  for (uint line = t; line < p.lines; line += SIZE) own += is_dropped(p, line);
  counts[t] = own;
  barrier(CLK_LOCAL_MEM_FENCE);
  for (uint i = 0; i < SIZE; i++) all += counts[i], before += i < t ? counts[i] : 0;
  for (uint line = t; line < p.lines; line += SIZE) {
    if (is_dropped(p, line)) list[before++] = line + 1;
    if (line >= all) list[line] = 0;
  }
}

// line_at returns line i of a panel, or of its list of coarse lines.
INLINE uint line_at(panel p, const call *x, bool is_listed, uint i) {
  return i >= p.lines ? NO_LINE : is_listed ? coarse_lines(p, x)[i] - 1 : i;
}

// gemm_coarse stages COARSE_TERMS terms of a tile's lines at a time, of which each thread loads COARSE_LOADS for each
// operand. Most large products have a few coarse lines, and then take as long as one tile waits for memory.
enum { COARSE_TERMS = 32, COARSE_LOADS = COARSE_TERMS * TILE / SIZE, COARSE_PITCH = TILE + 4 };

// staged_at returns the term and the place in the tile of a thread's load i.
INLINE uint2 staged_at(bool by_rows, uint i) {
  uint at = i * SIZE + get_local_id(0);
  return by_rows ? (uint2)(at % COARSE_TERMS, at / COARSE_TERMS) : (uint2)(at / TILE, at % TILE);
}

// load_coarse reads a thread's share of the terms from first on. No load has a branch, so all wait for memory together.
// A missing line or term repeats another.
INLINE void load_coarse(float *v, global const float *from, const call *x, bool is_b, uint type, local const uint *lines,
                       uint first) {
  scaled_operand o = operand_of(x, is_b);
#pragma unroll
  for (uint i = 0; i < COARSE_LOADS; i++) {
    uint2 at = staged_at(o.by_rows, i);
    size_t line = x->q[2 * is_b] + min(lines[at.y], x->q[2 * is_b + 1] - 1), k = min(first + at.x, x->k - 1);
    v[i] = element(from, type, o.by_rows ? line * o.lead + k : k * o.lead + line);
  }
}

// load_both does so for A, and for B unless that is quantized.
INLINE void load_both(float *v, global const float *a, global const float *b, const call *x, local const uint *lines,
                      uint first) {
  load_coarse(v, a, x, false, F32, lines, first);
  if (x->b == F32) load_coarse(v + COARSE_LOADS, b, x, true, F32, lines + TILE, first);
  else if (x->b == BF16) load_coarse(v + COARSE_LOADS, b, x, true, BF16, lines + TILE, first);
  else if (x->b == F16) load_coarse(v + COARSE_LOADS, b, x, true, F16, lines + TILE, first);
}

INLINE void stage_loaded(local float *to, const float *v, const call *x, bool is_b, uint first) {
#pragma unroll
  for (uint i = 0; i < COARSE_LOADS; i++) {
    uint2 at = staged_at(operand_of(x, is_b).by_rows, i);
    to[at.x * COARSE_PITCH + at.y] = first + at.x < x->k ? v[i] : 0;
  }
}

// stage_decoded decodes the terms of a quantized B. A piece of a stored row has 16 terms of one line, or one term of 16
// lines. Only a list of coarse lines can separate those, and each weight then needs a piece of its own.
INLINE void stage_decoded(local float *to, global const float *b, const call *x, local const uint *lines, bool is_listed,
                          uint first) {
  scaled_operand o = operand_of(x, true);
  uint run = o.by_rows || !is_listed ? 16 : 1;
#pragma nounroll
  for (uint i = get_local_id(0); i < COARSE_TERMS * TILE / run; i += SIZE) {
    uint term = o.by_rows ? i / TILE * run : i % COARSE_TERMS, place = o.by_rows ? i % TILE : i / COARSE_TERMS * run;
    uint k = first + term, line = x->q[2] + lines[place], row = o.by_rows ? line : k, column = o.by_rows ? k : line;
    piece p = {0};
    if (lines[place] != NO_LINE && k < x->k)
      p = piece_of(weight_row(b, x->b, x->q[5], o.lead, row), x->b, x->q[5], 2, column / 16);
#pragma nounroll
    for (uint j = 0; j < run; j++) {
      uint at = column % 16 + j;
      float weight = p.scale * (char)(word_of(p.ints, at / 4) >> at % 4 * 8) - p.minimum;
      to[term * COARSE_PITCH + place + j * (o.by_rows ? COARSE_PITCH : 1)] = weight;
    }
  }
}

// gemm_coarse has two work-groups for each tile. The first half of the grid multiplies the coarse rows by all columns,
// and the second the other rows by the coarse columns. The tiles beyond the end of a list have nothing to do.
KERNEL(gemm_coarse) {
  enum { CHAIN_TERMS = 384 };
  local float4 staged[2][COARSE_TERMS][COARSE_PITCH / 4];
  local uint lines[2 * TILE];
  panel pa = panel_of(scratch, &x, false), pb = panel_of(scratch, &x, true);
  uint t = get_local_id(0), ty = t / SIDE, tx = t % SIDE, g = group_id(&x);
  uint down = (pa.lines + TILE - 1) / TILE, tiles = down * ((pb.lines + TILE - 1) / TILE);
  uint r0 = g % down * TILE, c0 = g % tiles / down * TILE;
  bool of_rows = g < tiles;
  uint depth = (of_rows ? line_at(pa, &x, true, r0) : line_at(pb, &x, true, c0)) == NO_LINE ? 0 : x.k;
  if (t < TILE && depth) {
    lines[t] = line_at(pa, &x, of_rows, r0 + t);
    lines[TILE + t] = line_at(pb, &x, !of_rows, c0 + t);
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  float sums[16] = {0}, chains[16] = {0}, next[2 * COARSE_LOADS] = {0};
  if (depth) load_both(next, a, b, &x, lines, 0);
#pragma nounroll
  for (uint first = 0; first < depth; first += COARSE_TERMS) {
    stage_loaded((local float *)staged[0], next, &x, false, first);
    if (x.b <= F16) stage_loaded((local float *)staged[1], next + COARSE_LOADS, &x, true, first);
    else stage_decoded((local float *)staged[1], b, &x, lines + TILE, !of_rows, first);
    barrier(CLK_LOCAL_MEM_FENCE);
    load_both(next, a, b, &x, lines, first + COARSE_TERMS);
#pragma unroll 8
    for (uint k = 0; k < COARSE_TERMS; k++) {
      float4 of_a = staged[0][k][ty], of_b = staged[1][k][tx];
#pragma unroll
      for (uint i = 0; i < 16; i++) chains[i] = fma(float_of(of_a, i / 4), float_of(of_b, i), chains[i]);
    }
    if ((first + COARSE_TERMS) % CHAIN_TERMS == 0 || first + COARSE_TERMS >= depth) {
#pragma unroll
      for (uint i = 0; i < 16; i++) sums[i] += chains[i], chains[i] = 0;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  if (!depth) return;
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    uint row = lines[4 * ty + i / 4], column = lines[TILE + 4 * tx + i % 4];
    if (row == NO_LINE || column == NO_LINE || (!of_rows && is_dropped(pa, row))) continue;
    global float *result = scaled_result(dst, &x, row, column);
    *result = canon(*result + sums[i]);
  }
}
