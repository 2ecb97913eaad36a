// This file wraps the PTX instructions of the tensor cores, with portable twins like those in warp.cl.
//
// Turing lacks some of them. Package ptx keeps the lines that are marked for the GPU's generation, and drops the
// others.
#define BEFORE_AMPERE(text) text " // sm_75\n\t"
#define FROM_AMPERE(text) text " // sm_80\n\t"

#define MMA_INT8(shape) "mma.sync.aligned." shape ".row.col.s32.s8.s8.s32 "

// In the fragments of mma, a lane holds parts of row lane / 4 of A and of the result, and of column lane / 4 of B.
// Its position along the other axis is lane % 4.

// mma_16 returns d + A·B for a 16 × 16 matrix A and a 16 × 8 matrix B of signed bytes. A lane holds four consecutive
// elements of each, and two of the result. The upper parts of a and d belong to the row that is 8 further down.
INLINE int4 mma_16(uint2 a, uint b, int4 d, local uint *warp) {
  int d0 = d.x, d1 = d.y, d2 = d.z, d3 = d.w;
#ifdef __NVPTX__
  __asm__ volatile(FROM_AMPERE(MMA_INT8("m16n8k16") "{%0, %1, %2, %3}, {%4, %5}, {%6}, {%0, %1, %2, %3};")
                   BEFORE_AMPERE(MMA_INT8("m8n8k16") "{%0, %1}, {%4}, {%6}, {%0, %1};")
                   BEFORE_AMPERE(MMA_INT8("m8n8k16") "{%2, %3}, {%5}, {%6}, {%2, %3};")
                   : "+&r"(d0), "+&r"(d1), "+&r"(d2), "+&r"(d3) : "r"(a.x), "r"(a.y), "r"(b));
#else
  uint t = get_local_id(0);
  warp[t] = a.x, warp[SIZE + t] = a.y, warp[2 * SIZE + t] = b;
  barrier(CLK_LOCAL_MEM_FENCE);
  local const uint *row = warp + t / 4 * 4, *columns = warp + 2 * SIZE + t / WARP * WARP + t % 4 * 8;
  d0 = dot16(vload4(0, row), vload4(0, columns), d0);
  d1 = dot16(vload4(0, row), vload4(1, columns), d1);
  d2 = dot16(vload4(0, row + SIZE), vload4(0, columns), d2);
  d3 = dot16(vload4(0, row + SIZE), vload4(1, columns), d3);
  barrier(CLK_LOCAL_MEM_FENCE);
#endif
  return (int4)(d0, d1, d2, d3);
}

// mma_32 is like mma_16 for sums of 32 terms. The upper halves of a and b have the last 16.
INLINE int4 mma_32(uint4 a, uint2 b, int4 d, local uint *warp) {
#ifdef __NVPTX__
  int d0 = d.x, d1 = d.y, d2 = d.z, d3 = d.w;
  __asm__ volatile(FROM_AMPERE(MMA_INT8("m16n8k32") "{%0, %1, %2, %3}, {%4, %5, %6, %7}, {%8, %9}, {%0, %1, %2, %3};")
                   BEFORE_AMPERE(MMA_INT8("m8n8k16") "{%0, %1}, {%4}, {%8}, {%0, %1};")
                   BEFORE_AMPERE(MMA_INT8("m8n8k16") "{%2, %3}, {%5}, {%8}, {%2, %3};")
                   BEFORE_AMPERE(MMA_INT8("m8n8k16") "{%0, %1}, {%6}, {%9}, {%0, %1};")
                   BEFORE_AMPERE(MMA_INT8("m8n8k16") "{%2, %3}, {%7}, {%9}, {%2, %3};")
                   : "+&r"(d0), "+&r"(d1), "+&r"(d2), "+&r"(d3)
                   : "r"(a.x), "r"(a.y), "r"(a.z), "r"(a.w), "r"(b.x), "r"(b.y));
  return (int4)(d0, d1, d2, d3);
#else
  UNROLL for (uint i = 0; i < 2; i++) d = mma_16(i ? a.hi : a.lo, i ? b.y : b.x, d, warp);
  return d;
#endif
}

#define MMA_HALF(shape) "mma.sync.aligned." shape ".row.col.f32.f16.f16.f32 {%0, %1, %2, %3}, "

// mma_halves is like mma_32 for 16 terms in binary16. PTX leaves the rounding open, so the result is specified only if
// every partial sum is exact.
INLINE float4 mma_halves(uint4 a, uint2 b, float4 d, local uint *warp) {
  float d0 = d.x, d1 = d.y, d2 = d.z, d3 = d.w;
#ifdef __NVPTX__
  __asm__ volatile(FROM_AMPERE(MMA_HALF("m16n8k16") "{%4, %5, %6, %7}, {%8, %9}, {%0, %1, %2, %3};")
                   BEFORE_AMPERE(MMA_HALF("m16n8k8") "{%4, %5}, {%8}, {%0, %1, %2, %3};")
                   BEFORE_AMPERE(MMA_HALF("m16n8k8") "{%6, %7}, {%9}, {%0, %1, %2, %3};")
                   : "+&f"(d0), "+&f"(d1), "+&f"(d2), "+&f"(d3)
                   : "r"(a.x), "r"(a.y), "r"(a.z), "r"(a.w), "r"(b.x), "r"(b.y));
#else
  uint t = get_local_id(0);
  UNROLL for (uint i = 0; i < 2; i++) {
    warp[t] = i ? a.z : a.x, warp[SIZE + t] = i ? a.w : a.y, warp[2 * SIZE + t] = i ? b.y : b.x;
    barrier(CLK_LOCAL_MEM_FENCE);
    local const uint *row = warp + t / 4 * 4, *columns = warp + 2 * SIZE + t / WARP * WARP + t % 4 * 8;
    d0 = dot_halves(vload4(0, row), vload4(0, columns), d0);
    d1 = dot_halves(vload4(0, row), vload4(1, columns), d1);
    d2 = dot_halves(vload4(0, row + SIZE), vload4(0, columns), d2);
    d3 = dot_halves(vload4(0, row + SIZE), vload4(1, columns), d3);
    barrier(CLK_LOCAL_MEM_FENCE);
  }
#endif
  return (float4)(d0, d1, d2, d3);
}

// load_matrices returns a lane's word of four matrices of 8 × 16 bytes. Lane 8·i + r passes the position of row r of
// matrix i. Lane 4·r + j receives word j of row r.
INLINE uint4 load_matrices(local const uint4 *s, uint position, local uint *warp) {
  uint w[4];
#ifdef __NVPTX__
  __asm__ volatile("ldmatrix.sync.aligned.m8n8.x4.shared.b16 {%0, %1, %2, %3}, [%4];"
                   : "=r"(w[0]), "=r"(w[1]), "=r"(w[2]), "=r"(w[3]) : "r"((uint)(size_t)s + 16 * position) : "memory");
#else
  uint t = get_local_id(0);
  warp[t] = position;
  barrier(CLK_LOCAL_MEM_FENCE);
  for (uint i = 0; i < 4; i++) w[i] = word_of(s[warp[t / WARP * WARP + 8 * i + t % WARP / 4]], t % 4);
  barrier(CLK_LOCAL_MEM_FENCE);
#endif
  return (uint4)(w[0], w[1], w[2], w[3]);
}

// has_async_copies reports whether copy_quad and copy_float may be used. The assembler knows the answer, so it compiles
// only one side of a branch on it.
INLINE bool has_async_copies(void) {
  uint has = 1;
#ifdef __NVPTX__
  __asm__(FROM_AMPERE("mov.u32 %0, 1;") BEFORE_AMPERE("mov.u32 %0, 0;") : "=r"(has));
#endif
  return has;
}

// copy_quad starts to copy 16 bytes, which do not pass through registers. No thread may touch their destination until
// this one has called await_copies, and has then reached a barrier.
INLINE void copy_quad(local void *to, global const void *from) {
#ifdef __NVPTX__
  __asm__ volatile(FROM_AMPERE("cp.async.cg.shared.global [%0], [%1], 16;")
                   : : "r"((uint)(size_t)to), "l"(from) : "memory");
#else
  *(local uint4 *)to = *(global const uint4 *)from;
#endif
}

// copy_float is like copy_quad for 4 bytes.
INLINE void copy_float(local float *to, global const float *from) {
#ifdef __NVPTX__
  __asm__ volatile(FROM_AMPERE("cp.async.ca.shared.global [%0], [%1], 4;")
                   : : "r"((uint)(size_t)to), "l"(from) : "memory");
#else
  *to = *from;
#endif
}

// commit_copies closes the group of copies that the thread has started.
INLINE void commit_copies(void) {
#ifdef __NVPTX__
  __asm__ volatile(FROM_AMPERE("cp.async.commit_group;") : : : "memory");
#endif
}

// await_copies waits for the thread's committed copies.
INLINE void await_copies(void) {
#ifdef __NVPTX__
  __asm__ volatile(FROM_AMPERE("cp.async.wait_group 0;") : : : "memory");
#endif
}
