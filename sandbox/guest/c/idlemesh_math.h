// This part of idlemesh.h has functions of float and random numbers for own kernels.
//
// The C library computes expf, logf and sinf in double, which costs a kernel 32 times the fuel. These functions use
// only float and integers, and branch only for an angle of 1,024 or more. They have the bits and the errors of Go's
// packages math32 and rng, which explain the algorithms; see docs/reference/go-kernels.md.

static inline float mesh__from_bits(uint32_t bits) {
  float x;
  memcpy(&x, &bits, sizeof x);
  return x;
}

static inline float mesh__pow2(int32_t k) { return mesh__from_bits((uint32_t)(k + 127) << 23); }

// mesh__nearest returns the nearest integer to a number below 2^22, and stores it in k too.
static inline float mesh__nearest(float x, int32_t *k) {
  const float shift = 0x1.8p23f;
  *k = (int32_t)(mesh_bits(x + shift) - mesh_bits(shift));
  return x + shift - shift;
}

// These two parts add up to ln 2.
#define MESH__LN2_HIGH 0x58b9p-15f
#define MESH__LN2_LOW 1.4286068e-6f

// mesh_expf returns e^x.
static inline float mesh_expf(float x) {
  x = x < -104 ? -104 : x;
  x = x > 104 ? 104 : x;
  int32_t k;
  float n = mesh__nearest(x * 1.442695f, &k);
  float r = (x - n * MESH__LN2_HIGH) - n * MESH__LN2_LOW;
  float tail = 0.5f + r * (0.16666576f + r * (0.04166655f + r * (0.008363204f + r * 0.0013926711f)));
  return (1 + (r + r * r * tail)) * mesh__pow2(k >> 1) * mesh__pow2(k - (k >> 1));
}

// mesh_logf returns the natural logarithm of x.
static inline float mesh_logf(float x) {
  const uint32_t half_sqrt2 = 0x3f3504f3;
  uint32_t bits = mesh_bits(x < 0x1p-126f ? x * 0x1p23f : x);
  int32_t exponent = (int32_t)(bits - half_sqrt2) >> 23;
  float e = (float)exponent - (x < 0x1p-126f ? 23.0f : 0.0f);
  float f = mesh__from_bits(bits - ((uint32_t)exponent << 23)) - 1;
  float s = f / (2 + f), z = s * s, half_square = 0.5f * (f * f);
  float tail = 0.6666667f + z * (0.40000123f + z * (0.28550816f + z * 0.23330574f));
  float small = e * MESH__LN2_LOW + s * (half_square + z * tail);
  float result = f - (half_square - small) + e * MESH__LN2_HIGH;
  float outside = x == 0 ? -__builtin_inff() : __builtin_nanf("");
  result = x < __builtin_inff() ? result : x;
  return x > 0 ? result : outside;
}

// mesh__reduce_large_angle returns an r and stores a q such that x is q·π/2 + r modulo 2π.
static inline float mesh__reduce_large_angle(float x, int32_t *q) {
  static const uint64_t two_over_pi[] = {
      0, 0, 0xa2f9836e4e441529, 0xfc2757d1f534ddc0, 0xdb6295993c439041, 0xfe5163abdebbc561, 0xb7246e3a424dd2e0};
  uint64_t m = (mesh_bits(x) & 0x7fffff) | 0x800000, digits[3], carries[3];
  uint32_t start = (mesh_bits(x) >> 23) - 24;
  for (uint32_t i = 0; i < 3; i++) {
    const uint64_t *words = &two_over_pi[start / 64 + i];
    digits[i] = words[0] << start % 64 | words[1] >> 1 >> (63 - start % 64);
    carries[i] = (m * (digits[i] >> 32) + (m * (uint32_t)digits[i] >> 32)) >> 32;
  }
  uint64_t low = m * digits[1] + carries[2];
  uint64_t high = m * digits[0] + carries[1] + (low < carries[2]);
  *q = (int32_t)((high + (1ull << 61)) >> 62);
  uint64_t fraction = high << 2 | low >> 62;
  int shift = __builtin_clzll(fraction ^ (uint64_t)((int64_t)fraction >> 63)) - 1;
  fraction = fraction << shift | low << 2 >> 1 >> (63 - shift);
  float r = (float)(int64_t)fraction * 1.5707964f * mesh__pow2(-64) * mesh__pow2(-shift);
  return x < __builtin_inff() ? r : __builtin_nanf("");
}

// mesh_sincosf stores the sine and the cosine of x, for the price of one of them.
static inline void mesh_sincosf(float x, float *sine, float *cosine) {
  int32_t q;
  float size = __builtin_fabsf(x), n = mesh__nearest(size * 0.63661975f, &q);
  float r = size - n * 0x3244p-13f - n * -0x255ep-31f - (n * 0x2169p-47f + n * -0xf72cedp-73f);
  if (size >= 1024) r = mesh__reduce_large_angle(size, &q);
  uint32_t quadrant = x < 0 ? -(uint32_t)q : (uint32_t)q;
  r *= __builtin_copysignf(1, x);
  float z = r * r;
  float s = __builtin_copysignf(r + r * z * (-0.16666664f + z * (0.008332747f + z * -0.00019587707f)), r);
  float c = 1 + z * (-0.5f + z * (0.041666664f + z * (-0.0013888302f + z * 2.4547759e-05f)));
  *sine = (quadrant & 1 ? c : s) * (quadrant & 2 ? -1.0f : 1.0f);
  *cosine = (quadrant & 1 ? s : c) * ((quadrant + 1) & 2 ? -1.0f : 1.0f);
}

// mesh_sinf returns the sine of x.
static inline float mesh_sinf(float x) {
  float sine, cosine;
  mesh_sincosf(x, &sine, &cosine);
  return sine;
}

// mesh_cosf returns the cosine of x.
static inline float mesh_cosf(float x) {
  float sine, cosine;
  mesh_sincosf(x, &sine, &cosine);
  return cosine;
}

// A mesh_rng is the state of the generator xoshiro128++, which mesh_rng_new returns. It is not for secrets.
typedef struct {
  uint32_t a, b, c, d;
} mesh_rng;

static inline uint64_t mesh__split_mix(uint64_t z) {
  z += 0x9e3779b97f4a7c15;
  z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9;
  z = (z ^ z >> 27) * 0x94d049bb133111eb;
  return z ^ z >> 31;
}

// mesh_rng_new returns the generator of one stream. Give each item its own, such as its number.
static inline mesh_rng mesh_rng_new(uint64_t seed, uint64_t stream) {
  uint64_t key = mesh__split_mix(seed), low = mesh__split_mix(key ^ stream), high = mesh__split_mix(key + low);
  return (mesh_rng){(uint32_t)low, (uint32_t)(low >> 32), (uint32_t)high, (uint32_t)(high >> 32) | 1};
}

// mesh_rng_bits returns 32 random bits.
static inline uint32_t mesh_rng_bits(mesh_rng *g) {
  uint32_t sum = g->a + g->d, result = (sum << 7 | sum >> 25) + g->a, c = g->c ^ g->a, d = g->d ^ g->b;
  *g = (mesh_rng){g->a ^ d, g->b ^ c, c ^ g->b << 9, d << 11 | d >> 21};
  return result;
}

// mesh_rng_uniform returns a uniform number in [0, 1).
static inline float mesh_rng_uniform(mesh_rng *g) { return (float)(int32_t)(mesh_rng_bits(g) >> 8) * 0x1p-24f; }

// mesh_rng_exponential returns an exponential deviate with mean 1.
static inline float mesh_rng_exponential(mesh_rng *g) {
  return 0 - mesh_logf(((float)(int32_t)(mesh_rng_bits(g) >> 1) + 0.5f) * 0x1p-31f);
}

// mesh_rng_normal returns a standard normal deviate.
static inline float mesh_rng_normal(mesh_rng *g) {
  float radius = __builtin_sqrtf(2 * mesh_rng_exponential(g));
  return radius * mesh_cosf(mesh_rng_uniform(g) * 6.2831855f);
}
