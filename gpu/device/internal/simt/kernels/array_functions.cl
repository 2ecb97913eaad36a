// This file has the functions of doubles that kernel.ArraySpecs defines step by step.

// A sum with SHIFTER is rounded to an integer, which its low bits then hold.
#define SHIFTER 0x1.8p52
#define LN2_HIGH 0x1.62e42fefa39efp-1
#define LN2_LOW 0x1.abc9e3b39803fp-56
#define HALF_PI_HIGH 0x1.921fb54442d18p0
#define HALF_PI_LOW 0x1.1a62633145c07p-54
#define TWO_OVER_PI 0x1.45f306dc9c883p-1
#define NAN64 as_double(0x7ff8000000000000ul)

INLINE double canon64(double v) { return as_double(v != v ? 0x7ff8000000000000ul : as_ulong(v)); }

// clamp64 keeps NaN.
INLINE double clamp64(double v, double least, double most) { return v < least ? least : v > most ? most : v; }

// reduce_by subtracts the nearest multiple of a period, and stores their number plus SHIFTER in *shifted.
INLINE double reduce_by(double x, double inverse, double high, double low, double *shifted) {
  *shifted = fma(x, inverse, SHIFTER);
  double count = *shifted - SHIFTER;
  return fma(count, -low, fma(count, -high, x));
}

#define TERM(coefficient) p = fma(p, z, (double)(coefficient))

// exp_series returns (exp(z) - 1)/z.
INLINE double exp_series(double z) {
  double p = 1.0 / 6227020800;
  TERM(1.0 / 479001600), TERM(1.0 / 39916800), TERM(1.0 / 3628800), TERM(1.0 / 362880), TERM(1.0 / 40320);
  TERM(1.0 / 5040), TERM(1.0 / 720), TERM(1.0 / 120), TERM(1.0 / 24), TERM(1.0 / 6), TERM(1.0 / 2), TERM(1);
  return p;
}

INLINE double pow2_64(double n) { return as_double(as_ulong(n + (SHIFTER + 1023)) << 52); }

INLINE double exp64(double x) {
  double shifted, r = reduce_by(clamp64(x, -750, 710), 0x1.71547652b82fep0, LN2_HIGH, LN2_LOW, &shifted);
  double n = shifted - SHIFTER, h = fma(n, 0.5, SHIFTER) - SHIFTER;
  return fma(exp_series(r), r, 1.0) * pow2_64(h) * pow2_64(n - h);
}

INLINE double log64(double x) {
  const ulong sqrt_half = 0x3fe6a09e667f3bcdul, one = 1023ul << 52;
  if (x <= 0) return x == 0 ? -INFINITY : NAN64;
  if (!(x < INFINITY)) return x;
  bool is_subnormal = x < 0x1p-1022;
  ulong bits = as_ulong(is_subnormal ? x * 0x1p54 : x) + (one - sqrt_half);
  double e = (int)(bits >> 52) - (is_subnormal ? 1023 + 54 : 1023);
  double m = as_double((bits & ((1ul << 52) - 1)) + sqrt_half), f = m - 1, s = f / (m + 1), z = s * s, p = 2.0 / 21;
  TERM(2.0 / 19), TERM(2.0 / 17), TERM(2.0 / 15), TERM(2.0 / 13), TERM(2.0 / 11), TERM(2.0 / 9), TERM(2.0 / 7);
  TERM(2.0 / 5), TERM(2.0 / 3);
  return fma(e, LN2_HIGH, fma(e, LN2_LOW, fma(s, z * p - f, f)));
}

// sin_in_quadrant returns the sine of r plus so many right angles.
INLINE double sin_in_quadrant(double r, uint quadrant) {
  double z = r * r, p;
  if (quadrant & 1) {
    p = 1.0 / 20922789888000;
    TERM(-1.0 / 87178291200), TERM(1.0 / 479001600), TERM(-1.0 / 3628800), TERM(1.0 / 40320), TERM(-1.0 / 720);
    TERM(1.0 / 24), TERM(-1.0 / 2), TERM(1);
  } else {
    p = 1.0 / 355687428096000;
    TERM(-1.0 / 1307674368000), TERM(1.0 / 6227020800), TERM(-1.0 / 39916800), TERM(1.0 / 362880), TERM(-1.0 / 5040);
    TERM(1.0 / 120), TERM(-1.0 / 6), TERM(1);
    p *= r;
  }
  return as_double(as_ulong(p) ^ (ulong)(quadrant & 2) << 62);
}

// sin64 returns the sine of x plus so many right angles.
INLINE double sin64(double x, uint right_angles) {
  double shifted, r = reduce_by(x, TWO_OVER_PI / 4, 4 * HALF_PI_HIGH, 4 * HALF_PI_LOW, &shifted);
  r = reduce_by(clamp64(r, -0x1p30, 0x1p30), TWO_OVER_PI, HALF_PI_HIGH, HALF_PI_LOW, &shifted);
  return sin_in_quadrant(r, (uint)as_ulong(shifted) + right_angles);
}

// root returns exp(-2πi·j/n).
INLINE double2 root(long j, long n) {
  long quadrant = (8 * j + n) / (2 * n);
  double r = (double)(4 * j - quadrant * n) / (double)n * HALF_PI_HIGH;
  return (double2)(sin_in_quadrant(r, quadrant + 1), sin_in_quadrant(r, quadrant + 2));
}

INLINE double tanh64(double x) {
  double y = clamp64(2 * fabs(x), 0, 40), t = y < 0.35 ? y * exp_series(y) : exp64(y) - 1;
  return as_double(as_ulong(t / (t + 2)) | (as_ulong(x) & 1ul << 63));
}

INLINE double angle64(double y, double x) {
  double height = fabs(y), width = fabs(x);
  double ratio = height == width ? (height > 0 ? 1.0 : 0.0) : height > width ? width / height : height / width;
  bool is_upper = ratio > 0x1.a827999fcef32p-2;
  double t = is_upper ? (ratio - 1) / (ratio + 1) : ratio, z = t * t, p = -0.019162068915902577;
  TERM(0.03921955253255129), TERM(-0.05085030492810941), TERM(0.058580687568615106), TERM(-0.06664502215671447);
  TERM(0.07692182535116648), TERM(-0.09090904549884611), TERM(0.11111111014561013), TERM(-0.14285714284657894);
  TERM(0.1999999999999548), TERM(-0.3333333333333333);
  double angle = fma(p * z, t, t) + (is_upper ? HALF_PI_HIGH / 2 : 0);
  if (height > width) angle = HALF_PI_HIGH - angle;
  if (as_long(x) < 0) angle = 2 * HALF_PI_HIGH - angle;
  return as_double(as_ulong(angle) | (as_ulong(y) & 1ul << 63));
}

// apply64 computes a function of unary.
INLINE double apply64(uint f, double v) {
  switch (f) {
  case 1: return -v;
  case 2: return fabs(v);
  case 4: return sqrt(v);
  case 6: return exp64(v);
  case 7: return log64(v);
  case 8:
  case 9: return sin64(v, f - 8);
  case 10: return tanh64(v);
  case 11: return 1 / (1 + exp64(-v));
  case 22: return floor(v);
  case 23: return ceil(v);
  case 24: return rint(v);
  }
  return v > 0 ? 1 : v < 0 ? -1 : v;
}

// remainder64 returns the exact remainder of two magnitudes. Each step finds 50 bits of the quotient.
INLINE double remainder64(double x, double y) {
  if (!(x < INFINITY && y > 0)) return NAN64;
  double multiple = y;
  while (multiple * 0x1p50 < x) multiple *= 0x1p50;
  for (; x >= y; multiple *= 0x1p-50) {
    x = fma(-floor(x / multiple), multiple, x);
    if (x < 0) x += multiple;
  }
  return x;
}
