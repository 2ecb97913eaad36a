// This file has a float32 product that loads its next terms while it multiplies, and the GEMM that is built on it.
//
// A work-group has WIDE lines and 64 or 128 columns. A thread has 8 lines, and 4 of every 64 columns. The operands are
// read in quads, so each must consist of whole aligned float4 along the axis that is contiguous.

enum { PITCH = WIDE + 4, STAGED_FLOATS = 2 * DEEP * PITCH };

// A feed moves one operand to local memory, DEEP terms at a time. A thread has one quad for every 64 lines.
typedef struct {
  global const float *from[2];
  uint term[2], place[2]; // of each quad's first element, within a stage
  size_t step;
  uint quads;
  bool along_k;
  float4 held[2];
} feed;

// feed_of returns the feed of count lines of m, from the given line and term. Lines past the end repeat earlier ones.
INLINE feed feed_of(const view *m, uint count, uint line, uint lines, uint term) {
  feed f = {.step = DEEP * m->k_stride, .quads = count / 64, .along_k = m->k_stride == 1};
  UNROLL for (uint q = 0; q < 2; q++) {
    uint i = q * SIZE + get_local_id(0), own = f.along_k ? i / 4 : i % (count / 4) * 4;
    uint last = f.along_k ? lines - 1 : (lines - 1) / 4 * 4;
    f.term[q] = f.along_k ? i % 4 * 4 : i / (count / 4);
    f.place[q] = f.term[q] * PITCH + own;
    f.from[q] = m->v + min(line + own, last) * m->row_stride + (term + f.term[q]) * m->k_stride;
  }
  return f;
}

// fetch starts to load the next terms, of which so many are left. Those past the end are zero.
INLINE void fetch(feed *f, int left) {
  UNROLL for (uint q = 0; q < 2; q++) {
    f->held[q] = 0;
    if (q < f->quads && (int)f->term[q] < left) f->held[q] = *(global const float4 *)f->from[q];
    f->from[q] += f->step;
  }
}

INLINE void store_fetched(const feed *f, local float *s) {
  if (f->along_k) {
    UNROLL for (uint i = 0; i < 8; i++)
      if (i / 4 < f->quads) s[f->place[i / 4] + i % 4 * PITCH] = float_of(f->held[i / 4], i % 4);
  } else {
    UNROLL for (uint q = 0; q < 2; q++)
      if (q < f->quads) *(local float4 *)(s + f->place[q]) = f->held[q];
  }
}

// A thread's sums are 16 quads, two for each line. With 64 columns, it uses only the even ones.
INLINE uint quad_line(uint i) { return get_local_id(0) / 16 * 4 + i / 8 * (WIDE / 2) + i / 2 % 4; }
INLINE uint quad_column(uint i) { return get_local_id(0) % 16 * 4 + i % 2 * (WIDE / 2); }

// add_terms_of adds the next terms of two feeds to a chain, and leaves them with the terms after those. Both must have
// been fetched once, and had so many terms left then. It needs 2·STAGED_FLOATS aligned words in s.
//
// The loads come before the barrier, because the assembler would otherwise move them behind the products.
INLINE void add_terms_of(float4 *chain, feed *u, feed *w, int terms, int left, local float *s) {
#pragma nounroll
  for (int done = 0; done < terms; done += DEEP) {
    local float *ta = s + (done & DEEP ? STAGED_FLOATS : 0), *tb = ta + DEEP * PITCH;
    store_fetched(u, ta), store_fetched(w, tb);
    fetch(u, left - done - DEEP), fetch(w, left - done - DEEP);
    barrier(CLK_LOCAL_MEM_FENCE);
    UNROLL for (uint k = 0; k < DEEP; k++) {
      float of_lines[8];
      unpack8(of_lines, ta + k * PITCH + quad_line(0));
      UNROLL for (uint i = 0; i < 16; i++)
        if (i % 2 < w->quads)
          chain[i] = fma((float4)of_lines[i / 2], *(local const float4 *)(tb + k * PITCH + quad_column(i)), chain[i]);
    }
  }
  barrier(CLK_LOCAL_MEM_FENCE);
}

INLINE float4 canon4(float4 v) { return (float4)(canon(v.x), canon(v.y), canon(v.z), canon(v.w)); }

// keep_quads is keep_gemm for all results of a thread. Dst must consist of whole aligned float4, and have no
// activation.
INLINE void keep_quads(global float *dst, global const float *bias, const call *x, tile o, const float4 *sums) {
  size_t lead = x->p[2] ? x->p[2] : x->n;
  dst += o.batch * (x->p[5] ? x->p[5] : x->m * lead);
  float alpha = x->p[6] ? param(x, 6) : 1, beta = param(x, 7);
  UNROLL for (uint side = 0; side < 2; side++) {
    uint column = o.column + quad_column(side);
    if (column >= x->n) continue;
    float4 added = bias ? vload4(0, bias + column) : -0.0f, before[8]; // Adding -0 changes no value.
    UNROLL for (uint i = 0; i < 8; i++) before[i] = 0;
    if (beta != 0) {
      UNROLL for (uint i = 0; i < 8; i++)
        before[i] = *(global float4 *)(dst + min((uint)o.row + quad_line(2 * i), x->m - 1) * lead + column);
    }
    UNROLL for (uint i = 0; i < 8; i++) {
      uint row = o.row + quad_line(2 * i);
      float4 v = fma((float4)(beta != 0 ? beta : -0.0f), before[i], alpha * sums[2 * i + side]);
      if (row < x->m) *(global float4 *)(dst + row * lead + column) = canon4(v + added);
    }
  }
}

// gemm_pipelined gives the same bits as gemm for F32 operands and a result that consist of whole aligned float4. It has
// no activation.
KERNEL(gemm_pipelined) {
  local float s[2 * STAGED_FLOATS] ALIGNED;
  tile o = own_tile(&x, WIDE);
  view va = left(a, &x, o.batch), vb = right(b, &x, o.batch);
  feed u = feed_of(&va, WIDE, o.row, x.m, 0), w = feed_of(&vb, WIDE, o.column, x.n, 0);
  fetch(&u, x.k), fetch(&w, x.k);
  float4 sums[16] = {0};
#pragma nounroll
  for (int left = x.k; left > 0; left -= DEPTH) {
    float4 chain[16] = {0};
    add_terms_of(chain, &u, &w, min(left, DEPTH), left, s);
    UNROLL for (uint i = 0; i < 16; i++) sums[i] += chain[i];
  }
  keep_quads(dst, c, &x, o, sums);
  RECONVERGE
}
