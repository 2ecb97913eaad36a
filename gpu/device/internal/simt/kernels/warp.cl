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
