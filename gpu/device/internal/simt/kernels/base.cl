// This file has the calling convention of all kernels and the arithmetic that kernel.Specs defines step by step.
// The compiler must not fuse or reorder that arithmetic.
#pragma OPENCL FP_CONTRACT OFF

// A call is a validated command. It mirrors Args in plan.go.
typedef struct {
  uint op, flags;
  uint dst, a, b, c; // element types of the operands
  uint m, n, k, l;
  uint p[10]; // Params
  uint q[6];  // extra arguments that plan.go computes for this kernel

  // These are zero unless split.go has made several launches of one.
  uint first_wave;    // waves of the grid that other launches run
  uint slices, slice; // see slices.cl; slice counts on through the passes
  uint saved;         // where the threads save their state, in units of 16 bytes from the start of scratch memory
} call;

// GROUP_SIZE is the number of threads per work-group, for every kernel. It is 256, or 64 for a device with a lower limit.
#ifndef GROUP_SIZE
#define GROUP_SIZE 256
#endif
enum { SIZE = GROUP_SIZE };

// Each pointer is the start of an operand, or null if the command does not use that operand.
// A backend can define EXTRA_ARGS to add parameters, and PROLOGUE for code that it inserts at the start of a kernel.
#ifndef EXTRA_ARGS
#define EXTRA_ARGS
#define PROLOGUE
#endif
#define SIGNATURE(name, arguments)                                                       \
  kernel __attribute__((reqd_work_group_size(SIZE, 1, 1))) void name(                    \
      global float *dst, global const float *a, global const float *b, global float *c, \
      global float *scratch, const call arguments EXTRA_ARGS)
#define KERNEL(name) SIGNATURE(name, x)

#define INLINE static __attribute__((always_inline))
#define ALIGNED __attribute__((aligned(16)))

// These constants must match package kernel.
enum { F32, BF16, I8, Q8, Q4, I32 };
enum { F16 = 16, Q4_0, Q4_1, Q5_0, Q5_1, Q8_0, IQ4_NL, Q2_K, Q3_K, Q4_K, Q5_K, Q6_K, IQ4_XS, MXFP4 };
enum { TRANS_A = 1, TRANS_B = 2, BY_ROW = 1, HALVES = 1, BACK = 2, CAUSAL = 1 };
enum { GEMM_Q4 = 3, SOFTMAX = 18, LAYERNORM_BACK = 22, MUL = 33, GEMM_GROUPED = 113 };

// A wave has WAVE threads. This must match waveThreads in split.go.
enum { WAVE = 4096 };

// group_id and thread_id are get_group_id and get_global_id in the whole grid, of which a launch may be a part.
INLINE size_t group_id(const call *x) { return (size_t)x->first_wave * (WAVE / SIZE) + get_group_id(0); }
INLINE size_t thread_id(const call *x) { return (size_t)x->first_wave * WAVE + get_global_id(0); }

static size_t area(const call *x) { return (size_t)x->m * x->n; }

static float param(const call *x, uint i) { return as_float(x->p[i]); }

// canon returns v, replacing any NaN with the canonical NaN.
static float canon(float v) { return as_float(v != v ? 0x7fc00000u : as_uint(v)); }

static float pow2(int n) { return as_float((uint)(n + 127) << 23); }

static float exp_(float x) {
  if (x != x) return x;
  if (x > 89) return INFINITY;
  if (x < -104) return 0;
  float n = rint(x * 0x1.715476p+0f);
  float r = fma(n, -0x1.62e4p-1f, x);
  r = fma(n, -0x1.7f7d1cp-20f, r);
  float p = 0x1.694p-10f;
  p = fma(p, r, 0x1.125edcp-7f);
  p = fma(p, r, 0x1.555b5ap-5f);
  p = fma(p, r, 0x1.55545p-3f);
  p = fma(p, r, 0x1.fffff6p-2f);
  p = fma(p, r, 1.0f);
  p = fma(p, r, 1.0f);
  int i = (int)n;
  return p * pow2(i >> 1) * pow2(i - (i >> 1));
}

static float sigmoid(float x) { return 1 / (1 + exp_(-x)); }

static float silu(float x) { return x * sigmoid(x); }

static float swiglu_of(float gate, float up) { return canon(silu(gate) * up); }

static float gelu(float x) {
  float u = 0x1.6e4e26p-5f * x;
  return x * sigmoid(0x1.988454p+0f * fma(u, x * x, x));
}

// sincos_ returns the sine of the angle a and stores the cosine in *cos.
INLINE float sincos_(f64 a, float *cos) {
  const f64 limit = 0x4130000000000000ul;       // 2^20
  const f64 two_over_pi = 0x3fe45f306dc9c883ul; // 0.6366197723675814
  const f64 high = 0x3ff921fb54400000ul;        // 0x1.921fb544p+0, the leading bits of π/2
  const f64 low = 0x3dd0b4611a626331ul;         // 0x1.0b4611a626331p-34, the rest of π/2
  const f64 shift = 0x4338000000000000ul;       // 1.5·2^52; a sum with it is rounded to an integer, which is in its low bits
  if ((a & ~F64_SIGN) > limit) return *cos = NAN;
  f64 quadrant = f64_add(f64_mul(a, two_over_pi), shift), q = f64_sub(quadrant, shift) | (a & F64_SIGN);
  float r = f64_to_float(f64_sub(f64_sub(a, f64_mul(q, high)), f64_mul(q, low)));
  float s = r * r;
  float p = 0x1.80ap-19f;
  p = fma(p, s, -0x1.a0690cp-13f);
  p = fma(p, s, 0x1.111182p-7f);
  p = fma(p, s, -0x1.555556p-3f);
  float sin = fma(p * s, r, r);
  float c = 0x1.9a8p-16f;
  c = fma(c, s, -0x1.6c0efap-10f);
  c = fma(c, s, 0x1.55555p-5f);
  c = fma(c, s, -0.5f);
  c = fma(c, s, 1.0f);
  uint turns = (uint)quadrant;
  *cos = as_float(as_uint(turns & 1 ? sin : c) ^ ((turns + 1) & 2) << 30);
  return as_float(as_uint(turns & 1 ? c : sin) ^ (turns & 2) << 30);
}

static float log_(float x) {
  if (x != x || x < 0) return NAN;
  if (x == 0) return -INFINITY;
  if (x == INFINITY) return x;
  float e = 0;
  if (x < 0x1p-126f) {
    x *= 0x1p23f;
    e = -23;
  }
  uint b = as_uint(x), shift = (b - 0x3f3504f3u) & ~((1u << 23) - 1);
  e += (float)((int)shift >> 23);
  float z = as_float(b - shift) - 1, s = z * z;
  float p = 0x1.204376p-4f;
  p = fma(p, z, -0x1.d7a37p-4f);
  p = fma(p, z, 0x1.de4a34p-4f);
  p = fma(p, z, -0x1.fcba9ep-4f);
  p = fma(p, z, 0x1.23d37ep-3f);
  p = fma(p, z, -0x1.555cap-3f);
  p = fma(p, z, 0x1.999d58p-3f);
  p = fma(p, z, -0x1.fffff8p-3f);
  p = fma(p, z, 0x1.555554p-2f);
  float y = p * z * s;
  y = fma(e, -0x1.bd0106p-13f, y);
  y = fma(-0.5f, s, y);
  return fma(e, 0x1.63p-1f, z + y);
}

static float tanh_(float x) {
  float a = fabs(x);
  if (a < 0.625f) {
    float s = x * x;
    float p = -0x1.75e1d4p-8f;
    p = fma(p, s, 0x1.52269cp-6f);
    p = fma(p, s, -0x1.b83c5ap-5f);
    p = fma(p, s, 0x1.110726p-3f);
    p = fma(p, s, -0x1.555532p-2f);
    return fma(p * s, x, x);
  }
  return copysign(1 - 2 / (exp_(2 * a) + 1), x);
}

static float erf_(float x) {
  float a = fabs(x), t = 1 / fma(0x1.4f740ap-2f, a, 1.0f);
  float p = 0x1.0fb844p+0f;
  p = fma(p, t, -0x1.7401c6p+0f);
  p = fma(p, t, 0x1.6be1c6p+0f);
  p = fma(p, t, -0x1.23531cp-2f);
  p = fma(p, t, 0x1.04f20cp-2f);
  return copysign(1 - p * t * exp_(-(x * x)), x);
}

static float relu(float v) { return v > 0 || v != v ? v : 0; }

// activate applies the activation function that flags selects.
static float activate(uint flags, float v) {
  switch (flags >> 4 & 3) {
  case 1: return relu(v);
  case 2: return gelu(v);
  case 3: return silu(v);
  }
  return v;
}

// The larger and smaller functions propagate NaN, and return x if the arguments are equal.
static float larger(float x, float y) { return y > x || y != y ? y : x; }
static float smaller(float x, float y) { return y < x || y != y ? y : x; }

// philox is Philox4x32-10 from Salmon et al., "Parallel random numbers: as easy as 1, 2, 3".
static uint4 philox(ulong counter, uint2 key) {
  uint4 x = (uint4)((uint)counter, (uint)(counter >> 32), 0, 0);
  for (int i = 0; i < 10; i++) {
    ulong p = (ulong)x.x * 0xD2511F53u, q = (ulong)x.z * 0xCD9E8D57u;
    x = (uint4)((uint)(q >> 32) ^ x.y ^ key.x, (uint)q, (uint)(p >> 32) ^ x.w ^ key.y, (uint)p);
    key += (uint2)(0x9E3779B9u, 0xBB67AE85u);
  }
  return x;
}
