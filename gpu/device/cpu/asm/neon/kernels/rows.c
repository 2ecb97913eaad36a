// This file has the elementwise and normalization kernels. Each handles n elements, a multiple of 4.
#include "common.h"

#define EACH LOOP for (long i = 0; i < n; i += 4)
#define AT(p) vld1q_f32(p + i)
#define STORE(v) vst1q_f32(dst + i, canon(v))

INLINE floats canon(floats v) { return vbslq_f32(vceqq_f32(v, v), v, (floats)vdupq_n_u32(0x7fc00000)); }

INLINE floats pow2(int32x4_t n) { return (floats)((n + 127) << 23); }

// exponential follows kernel.Specs. A NaN passes through the arithmetic.
INLINE floats exponential(floats x) {
  floats n = vrndnq_f32(x * 0x1.715476p+0f);
  floats r = vfmaq_f32(vfmaq_f32(x, n, all(-0x1.62e4p-1f)), n, all(-0x1.7f7d1cp-20f));
  floats p = vfmaq_f32(all(0x1.125edcp-7f), all(0x1.694p-10f), r);
  p = vfmaq_f32(all(0x1.555b5ap-5f), p, r);
  p = vfmaq_f32(all(0x1.55545p-3f), p, r);
  p = vfmaq_f32(all(0x1.fffff6p-2f), p, r);
  p = vfmaq_f32(all(1), vfmaq_f32(all(1), p, r), r);
  int32x4_t i = vcvtq_s32_f32(n);
  p = p * pow2(i >> 1) * pow2(i - (i >> 1));
  return vbslq_f32(vcgtq_f32(x, all(89)), all(__builtin_inff()), vbslq_f32(vcltq_f32(x, all(-104)), all(0), p));
}

INLINE floats sigmoid(floats x) { return 1 / (1 + exponential(-x)); }

// add4 sets dst to a + b.
KERNEL add4(long n, float *dst, const float *a, const float *b) { EACH STORE(AT(a) + AT(b)); }

// mul4 sets dst to a·b.
KERNEL mul4(long n, float *dst, const float *a, const float *b) { EACH STORE(AT(a) * AT(b)); }

// divide4 divides dst by *by.
KERNEL divide4(long n, float *dst, const float *by) {
  float d = *by;
  EACH STORE(AT(dst) / d);
}

// scale4 sets dst to (*by·a)·b.
KERNEL scale4(long n, float *dst, const float *a, const float *b, const float *by) {
  float s = *by;
  EACH STORE(s * AT(a) * AT(b));
}

// affine4 sets dst to fma(*by·dst, weight, bias).
KERNEL affine4(long n, float *dst, const float *weight, const float *bias, const float *by) {
  float s = *by;
  EACH STORE(vfmaq_f32(AT(bias), s * AT(dst), AT(weight)));
}

// swiglu4 sets dst to (a·sigmoid(a))·b.
KERNEL swiglu4(long n, float *dst, const float *a, const float *b) { EACH STORE(AT(a) * sigmoid(AT(a)) * AT(b)); }

// exp4 sets dst to exp(a - *shift).
KERNEL exp4(long n, float *dst, const float *a, const float *shift) {
  float m = *shift;
  EACH STORE(exponential(AT(a) - m));
}

// max4 stores the largest element, or a NaN if there is one.
KERNEL max4(long n, const float *a, float *largest) {
  floats m = vld1q_f32(a);
  EACH m = vmaxq_f32(m, AT(a));
  *largest = vmaxvq_f32(m);
}

// sum16 stores the 16 partial sums of n elements, which must be a multiple of 16.
KERNEL sum16(long n, const float *a, float *lanes) {
  floats l[4] = {all(0), all(0), all(0), all(0)};
  LOOP for (long i = 0; i < n; i += 16) UNROLL for (int j = 0; j < 4; j++) l[j] += vld1q_f32(a + i + 4 * j);
  UNROLL for (int j = 0; j < 4; j++) vst1q_f32(lanes + 4 * j, l[j]);
}
