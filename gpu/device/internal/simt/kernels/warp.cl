// This file wraps the PTX instructions that the fast kernels use. Each has a portable twin that follows the PTX manual.
// The twins exchange registers through the local memory that WARP_MEMORY declares, so every thread of the work-group
// must make the same calls.

#ifdef __NVPTX__
#define WARP_MEMORY local uint *warp = 0
#define MAY_SKIP_WARP_CALLS true
#define UNROLL _Pragma("unroll")
#else
#define WARP_MEMORY local uint warp[3 * SIZE]
#define MAY_SKIP_WARP_CALLS false
#define UNROLL _Pragma("nounroll") // Each copy of a barrier makes a CPU's compiler much slower.
#endif

// warp_shuffle returns the value of v in the given lane of the warp.
INLINE float warp_shuffle(float v, uint lane, local uint *warp) {
#ifdef __NVPTX__
  __asm__ volatile("shfl.sync.idx.b32 %0, %1, %2, 31, -1;" : "=f"(v) : "f"(v), "r"(lane));
#else
  uint t = get_local_id(0);
  warp[t] = as_uint(v);
  barrier(CLK_LOCAL_MEM_FENCE);
  v = as_float(warp[t / WARP * WARP + lane % WARP]);
  barrier(CLK_LOCAL_MEM_FENCE);
#endif
  return v;
}

// warp_swap returns the value of v in the lane whose number differs in the bits of mask.
INLINE float warp_swap(float v, uint mask, local uint *warp) {
  return warp_shuffle(v, get_local_id(0) % WARP ^ mask, warp);
}

// In the fragments of mma, a lane holds parts of row lane / 4 of A and of the result, and of column lane / 4 of B.
// Its position along the other axis is lane % 4.

// pack_halves rounds two floats to binary16, with the first in the low bits.
INLINE uint pack_halves(float low, float high) {
  uint both;
#ifdef __NVPTX__
  __asm__("{.reg .b16 l, h; cvt.rn.f16.f32 l, %1; cvt.rn.f16.f32 h, %2; mov.b32 %0, {l, h};}"
          : "=r"(both) : "f"(low), "f"(high));
#else
  vstore_half2_rte((float2)(low, high), 0, (half *)&both);
#endif
  return both;
}

#ifndef __NVPTX__
static float dot_halves(local const uint *v, local const uint *w, float sum) {
  for (uint i = 0; i < 8; i++)
    sum = fma(vload_half(i, (local const half *)v), vload_half(i, (local const half *)w), sum);
  return sum;
}
#endif

// mma_half returns d + A·B for a 16 × 8 matrix A and an 8 × 8 matrix B of binary16 values. A lane holds two consecutive
// elements of each matrix. The upper parts of a and d belong to the row that is 8 further down. PTX does not specify
// the rounding, so no exact kernel uses this function.
INLINE float4 mma_half(uint2 a, uint b, float4 d, local uint *warp) {
  float d0 = d.x, d1 = d.y, d2 = d.z, d3 = d.w;
#ifdef __NVPTX__
  __asm__ volatile("mma.sync.aligned.m16n8k8.row.col.f32.f16.f16.f32 "
                   "{%0, %1, %2, %3}, {%4, %5}, {%6}, {%0, %1, %2, %3};"
                   : "+f"(d0), "+f"(d1), "+f"(d2), "+f"(d3) : "r"(a.x), "r"(a.y), "r"(b));
#else
  uint t = get_local_id(0);
  warp[t] = a.x, warp[SIZE + t] = a.y, warp[2 * SIZE + t] = b;
  barrier(CLK_LOCAL_MEM_FENCE);
  local const uint *row = warp + t / 4 * 4, *columns = warp + 2 * SIZE + t / WARP * WARP + t % 4 * 8;
  d0 = dot_halves(row, columns, d0), d1 = dot_halves(row, columns + 4, d1);
  d2 = dot_halves(row + SIZE, columns, d2), d3 = dot_halves(row + SIZE, columns + 4, d3);
  barrier(CLK_LOCAL_MEM_FENCE);
#endif
  return (float4)(d0, d1, d2, d3);
}

// approximate_exp returns exp(v) with a few wrong bits.
INLINE float approximate_exp(float v) {
  v *= M_LOG2E_F;
#ifdef __NVPTX__
  __asm__("ex2.approx.ftz.f32 %0, %0;" : "+f"(v));
  return v;
#else
  return exp2(v);
#endif
}

// prefetch_line starts to load the cache line at p into L2. It changes no result, so its twin does nothing.
INLINE void prefetch_line(bytes p) {
#ifdef __NVPTX__
  __asm__ volatile("prefetch.global.L2 [%0];" : : "l"(p));
#endif
}

// VARIANT defines the kernel name__variant, in which the compiler knows the arguments of name_body. The portable build
// has a single kernel for all variants instead, which compiles faster.
#ifdef __NVPTX__
#define VARIANT_OF(kind, name, variant, ...) kind(name##__##variant) { name##_body(__VA_ARGS__) }
#define ANY_VARIANT_OF(kind, name, ...)
#else
#define VARIANT_OF(kind, name, variant, ...)
#define ANY_VARIANT_OF(kind, name, ...) kind(name) { PROLOGUE name##_body(__VA_ARGS__) }
#endif
#define VARIANT(...) VARIANT_OF(KERNEL, __VA_ARGS__)
#define ANY_VARIANT(...) ANY_VARIANT_OF(KERNEL, __VA_ARGS__)
