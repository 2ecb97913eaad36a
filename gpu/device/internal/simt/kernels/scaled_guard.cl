// The kernels in this file balance a block-scaled matmul, and compute its coarse lines in float32. A coarse line keeps its
// place in the panel, with scales of -0, so the kernels that multiply integers add nothing to its results.

enum { BALANCE_COLUMNS = 64 };
#define NO_LINE (~0u)
#define MINUS_ZERO 0x80000000u

// element_of returns term k of a line. A block of B's type has q[5] bytes.
INLINE float element_of(global const float *from, const call *x, bool is_b, size_t line, size_t k) {
  scaled_operand o = operand_of(x, is_b);
  size_t i = o.by_rows ? line * o.lead + k : k * o.lead + line;
  return is_b ? weight_of((bytes)from, x->b, x->q[5], i) : from[i];
}

// balance_terms stores the factors of A's terms and then those of B's, for whole blocks. They start 16·q[4] bytes into
// scratch memory.
KERNEL(balance_terms) {
  uint k = thread_id(&x), terms = blocks_of(&x) * BLOCK_TERMS, count = 0, sum = 0;
  if (k >= terms) return;
#pragma nounroll
  for (uint column = 0; column < (k < x.k ? min(x.n, (uint)BALANCE_COLUMNS) : 0); column++) {
    uint magnitude = as_uint(element_of(b, &x, true, column, k)) << 1;
    if (magnitude) count++, sum += min(max(magnitude >> 24, 87u), 167u);
  }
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

// gemm_coarse has two work-groups for each tile. The first half of the grid multiplies the coarse rows by all columns,
// and the second the other rows by the coarse columns. The tiles beyond the end of a list have nothing to do.
KERNEL(gemm_coarse) {
  enum { TERMS = 16, CHAIN_TERMS = 384 };
  local float staged[2][TERMS][TILE + 1];
  local uint lines[2][TILE];
  panel pa = panel_of(scratch, &x, false), pb = panel_of(scratch, &x, true);
  uint t = get_local_id(0), ty = t / SIDE, tx = t % SIDE, g = group_id(&x);
  uint down = (pa.lines + TILE - 1) / TILE, tiles = down * ((pb.lines + TILE - 1) / TILE);
  uint r0 = g % down * TILE, c0 = g % tiles / down * TILE;
  bool of_rows = g < tiles;
  uint depth = (of_rows ? line_at(pa, &x, true, r0) : line_at(pb, &x, true, c0)) == NO_LINE ? 0 : x.k;
  if (t < TILE && depth) {
    lines[0][t] = line_at(pa, &x, of_rows, r0 + t);
    lines[1][t] = line_at(pb, &x, !of_rows, c0 + t);
  }
  barrier(CLK_LOCAL_MEM_FENCE);
  float sums[16] = {0}, chains[16] = {0};
#pragma nounroll
  for (uint first = 0; first < depth; first += TERMS) {
#pragma unroll
    for (uint side = 0; side < 2; side++)
#pragma nounroll
      for (uint i = t; i < TERMS * TILE; i += SIZE) {
        bool by_rows = operand_of(&x, side).by_rows;
        uint k = by_rows ? i % TERMS : i / TILE, place = by_rows ? i / TERMS : i % TILE, line = lines[side][place];
        float v = 0;
        if (line != NO_LINE && first + k < depth) v = element_of(side ? b : a, &x, side, x.q[2 * side] + line, first + k);
        staged[side][k][place] = v;
      }
    barrier(CLK_LOCAL_MEM_FENCE);
#pragma nounroll
    for (uint k = 0; k < TERMS; k++)
#pragma unroll
      for (uint i = 0; i < 16; i++)
        chains[i] = fma(staged[0][k][ty + i / 4 * SIDE], staged[1][k][tx + i % 4 * SIDE], chains[i]);
    if ((first + TERMS) % CHAIN_TERMS == 0 || first + TERMS >= depth) {
#pragma unroll
      for (uint i = 0; i < 16; i++) sums[i] += chains[i], chains[i] = 0;
    }
    barrier(CLK_LOCAL_MEM_FENCE);
  }
  if (!depth) return;
#pragma unroll
  for (uint i = 0; i < 16; i++) {
    uint row = lines[0][ty + i / 4 * SIDE], column = lines[1][tx + i % 4 * SIDE];
    if (row == NO_LINE || column == NO_LINE || (!of_rows && is_dropped(pa, row))) continue;
    global float *result = scaled_result(dst, &x, row, column);
    *result = canon(*result + sums[i]);
  }
}
