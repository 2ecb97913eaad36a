// This file has array_fft. Scratch memory holds root(j, N) for each j as two doubles, and then two sides with the
// elements between the passes.

enum { TWIDDLE = 1, FROM_PAIRS = 2, TO_PAIRS = 4, INVERSE = 1 };

// in_pairs returns where the real part of an element lies among pairs. Its imaginary part follows after L elements.
INLINE size_t in_pairs(const call *x, size_t at) { return 2 * at - at % x->l; }

KERNEL(array_fft_roots) {
  size_t j = thread_id(&x);
  if (j < x.n) ((global double2 *)scratch)[j] = root(j, x.n);
}

#define real float
#define real2 float2
#define of_width(name) name##32
#define narrow_root convert_float2
#define canon_real canon
#include "array_fft_pass.cl"

#define real double
#define real2 double2
#define of_width(name) name##64
#define narrow_root
#define canon_real canon64
#include "array_fft_pass.cl"

KERNEL(array_fft) {
  if (x.dst == F32) fft_pass32(dst, a, b, c, scratch, &x);
  else fft_pass64((global double *)dst, (global const double *)a, (global const double *)b, (global double *)c, scratch, &x);
}

KERNEL(array_untangle) {
  if (x.dst == F32) untangle32(dst, a, b, c, &x);
  else untangle64((global double *)dst, (global const double *)a, (global const double *)b, (global double *)c, &x);
}
