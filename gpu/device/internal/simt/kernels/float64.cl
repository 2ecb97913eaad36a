// This file implements IEEE 754 double-precision arithmetic with integers, because Apple's and most of Intel's GPUs
// have none. Results are rounded to nearest even, so they have the same bits as a CPU's. The kernels' values never
// overflow or become subnormal as doubles. An infinity is treated as NaN.

typedef ulong f64; // the bits of a double

#define F64_SIGN 0x8000000000000000ul
#define F64_NAN 0x7ff8000000000000ul

static bool f64_is_nan(f64 a) { return (a >> 52 & 0x7ff) == 0x7ff; }
static bool f64_is_zero(f64 a) { return a << 1 == 0; }

// A nonzero double's magnitude is its significand times two to the power of its exponent.
static ulong f64_significand(f64 a) { return (a & ((1ul << 52) - 1)) | 1ul << 52; }
static int f64_exponent(f64 a) { return (int)(a >> 52 & 0x7ff) - 1075; }

// shift_round divides m by 2^n and rounds to nearest even, for n from 1 to 63.
static ulong shift_round(ulong m, int n) {
  ulong kept = m >> n, rest = m - (kept << n), tie = 1ul << (n - 1);
  return kept + (rest > tie || (rest == tie && kept & 1));
}

// f64_round returns the double that is nearest to m·2^e, with the given sign bit.
static f64 f64_round(ulong sign, ulong m, int e) {
  if (m == 0) return sign;
  int zeros = clz(m);
  // The significand's leading bit, and a carry from rounding, are added to the exponent field.
  return sign | (((ulong)(e - zeros + 1085) << 52) + shift_round(m << zeros, 11));
}

static f64 f64_of_uint(uint v) { return f64_round(0, v, 0); }

static f64 f64_of_float(float v) {
  uint w = as_uint(v), e = w >> 23 & 0xff, m = w & 0x7fffff;
  if (e == 0xff) return F64_NAN;
  return f64_round((ulong)(w >> 31) << 63, e ? m | 1u << 23 : m, (int)max(e, 1u) - 150);
}

// f64_to_float rounds a double whose magnitude is below 2^127.
static float f64_to_float(f64 a) {
  uint sign = (uint)(a >> 63) << 31;
  if (f64_is_zero(a)) return as_float(sign);
  int e = f64_exponent(a) + 52 + 127;
  return as_float(sign | (((uint)max(e - 1, 0) << 23) + (uint)shift_round(f64_significand(a), min(29 + max(1 - e, 0), 63))));
}

// In f64_mul and f64_add, the lowest bit of the unrounded result says whether any lower bit was discarded.
static f64 f64_mul(f64 a, f64 b) {
  if (f64_is_nan(a) || f64_is_nan(b)) return F64_NAN;
  ulong sign = (a ^ b) & F64_SIGN, x = f64_significand(a) << 11, y = f64_significand(b) << 11;
  if (f64_is_zero(a) || f64_is_zero(b)) return sign;
  return f64_round(sign, mul_hi(x, y) | (x * y != 0), f64_exponent(a) + f64_exponent(b) + 42);
}

static f64 f64_add(f64 a, f64 b) {
  if (f64_is_nan(a) || f64_is_nan(b)) return F64_NAN;
  f64 large = a << 1 < b << 1 ? b : a, small = a ^ b ^ large;
  if (f64_is_zero(small)) return f64_is_zero(large) ? a & b : large;
  int n = min(f64_exponent(large) - f64_exponent(small), 63);
  ulong x = f64_significand(large) << 10, y = f64_significand(small) << 10;
  y = y >> n | (y >> n << n != y);
  ulong m = (a ^ b) & F64_SIGN ? x - y : x + y;
  return m ? f64_round(large & F64_SIGN, m, f64_exponent(large) - 10) : 0;
}

static f64 f64_sub(f64 a, f64 b) { return f64_add(a, b ^ F64_SIGN); }
