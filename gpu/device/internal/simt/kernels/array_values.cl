// This file computes with values of any type of the array kernels. A value holds the bits of a float, or an integer that
// is extended to 64 bits. All threads have the same types and functions, so choosing among them makes none diverge.
typedef ulong value;

// These constants must match package kernel.
enum { U8 = I32 + 1, I16, U16, U32, I64, U64, F64 };
enum { PLUS = 1, MINUS, TIMES, OVER, LEAST, MOST, EQUAL = 8, NOT_EQUAL, LESS, LESS_OR_EQUAL, MODULO };
enum { BIT_AND = MODULO + 1, BIT_OR, BIT_XOR, SHIFT_LEFT, SHIFT_RIGHT, ANGLE };

// size_of looks a type up in a number with one digit for each, because a table would need constant memory.
INLINE uint size_of(uint type) { return 0x8884221400104ul >> 4 * type & 15; }

INLINE bool is_float(uint type) { return type == F32 || type == F64; }

INLINE bool is_signed(uint type) { return (1 << I8 | 1 << I16 | 1 << I32 | 1 << I64) >> type & 1; }

INLINE uint register_type(uint type) { return size_of(type) < 4 ? I32 : type; }

// wrap extends the low bits of v as a value of some type.
INLINE value wrap(uint type, ulong v) {
  uint unused = 64 - 8 * size_of(type);
  return is_signed(type) ? (ulong)((long)(v << unused) >> unused) : v << unused >> unused;
}

INLINE value load_value(global const float *p, uint type, size_t i) {
  switch (size_of(type)) {
  case 1: return wrap(type, ((global const uchar *)p)[i]);
  case 2: return wrap(type, ((global const ushort *)p)[i]);
  case 4: return wrap(type, ((global const uint *)p)[i]);
  }
  return ((global const ulong *)p)[i];
}

INLINE void store_bits(global float *p, uint type, size_t i, value v) {
  switch (size_of(type)) {
  case 1: ((global uchar *)p)[i] = v; break;
  case 2: ((global ushort *)p)[i] = v; break;
  case 4: ((global uint *)p)[i] = v; break;
  default: ((global ulong *)p)[i] = v;
  }
}

INLINE float float_in(value v) { return as_float((uint)v); }

INLINE value canonical_value(uint type, value v) {
  return type == F32 ? as_uint(canon(float_in(v))) : type == F64 ? as_ulong(canon64(as_double(v))) : v;
}

INLINE void store_value(global float *p, uint type, size_t i, value v) { store_bits(p, type, i, canonical_value(type, v)); }

// largest_value returns the largest integer of a register type.
INLINE value largest_value(uint type) { return ~0ul >> (64 - 8 * size_of(type) + is_signed(type)); }

INLINE value least_value(uint type) { return is_signed(type) ? ~largest_value(type) : 0; }

// SATURATE converts a float of either width to the integer register type `to`.
#define SATURATE(real, x)                                                                       \
  ((x) != (x)                            ? 0                                                    \
   : (x) <= (real)(long)least_value(to)  ? least_value(to)                                      \
   : (x) >= (real)largest_value(to)      ? largest_value(to)                                    \
   : to == U64                           ? (ulong)(x)                                           \
                                         : (ulong)(long)(x))

// convert_value converts from a register type to any type.
INLINE value convert_value(uint from, uint type, value v) {
  uint to = register_type(type);
  if (from == type) return v;
  if (to == F32) return as_uint(from == F64 ? (float)as_double(v) : from == U64 ? (float)v : (float)(long)v);
  if (to == F64) return as_ulong(from == F32 ? (double)float_in(v) : from == U64 ? (double)v : (double)(long)v);
  if (from == F32) v = SATURATE(float, float_in(v));
  if (from == F64) v = SATURATE(double, as_double(v));
  return wrap(type, v);
}

// FOLD_FLOATS is the body of a function that folds two floats of either width.
#define FOLD_FLOATS                               \
  if (f == PLUS) return x + y;                    \
  if (f == TIMES) return x * y;                   \
  return (f == LEAST ? y < x : y > x) || y != y ? y : x;

INLINE float fold32(uint f, float x, float y) { FOLD_FLOATS }
INLINE double fold64(uint f, double x, double y) { FOLD_FLOATS }

INLINE bool is_below(uint type, value x, value y) { return type == U64 ? x < y : (long)x < (long)y; }

// fold_values computes one of the functions that a reduction or a scan can have.
INLINE value fold_values(uint type, uint f, value x, value y) {
  if (type == F32) return as_uint(fold32(f, float_in(x), float_in(y)));
  if (type == F64) return as_ulong(fold64(f, as_double(x), as_double(y)));
  if (f == PLUS || f == TIMES) return wrap(type, f == PLUS ? x + y : x * y);
  return is_below(type, x, y) == (f == LEAST) ? x : y;
}

// COMBINE_FLOATS is the body of a function that computes the other binary functions of floats, given their bits.
#define COMBINE_FLOATS(real, bits)                           \
  switch (f) {                                               \
  case MINUS: return bits(x - y);                            \
  case OVER: return bits(x / y);                             \
  case EQUAL: return x == y;                                 \
  case NOT_EQUAL: return x != y;                             \
  case LESS: return x < y;                                   \
  case LESS_OR_EQUAL: return x <= y;                         \
  }                                                          \
  real rest = remainder64(fabs(x), fabs(y));                 \
  if (rest == 0) return bits(y < 0 ? -rest : rest);          \
  if (x < 0) rest = -rest;                                   \
  return bits(rest < 0 != y < 0 ? rest + y : rest);

INLINE value combine32(uint f, float x, float y) { COMBINE_FLOATS(float, as_uint) }
INLINE value combine64(uint f, double x, double y) { COMBINE_FLOATS(double, as_ulong) }

// divide_integers returns the floored quotient, or its remainder.
INLINE ulong divide_integers(uint type, uint f, value x, value y) {
  if (y == 0) return 0;
  bool x_negative = type != U64 && (long)x < 0, y_negative = type != U64 && (long)y < 0;
  ulong dividend = x_negative ? -x : x, divisor = y_negative ? -y : y;
  ulong quotient = dividend / divisor;
  if (x_negative != y_negative) quotient = -quotient - (quotient * divisor != dividend);
  return f == OVER ? quotient : x - quotient * y;
}

INLINE value combine_values(uint type, uint f, value x, value y) {
  if (f == PLUS || f == TIMES || f == LEAST || f == MOST) return fold_values(type, f, x, y);
  if (f == ANGLE) return as_ulong(angle64(as_double(x), as_double(y)));
  if (type == F32) return combine32(f, float_in(x), float_in(y));
  if (type == F64) return combine64(f, as_double(x), as_double(y));
  switch (f) {
  case MINUS: return wrap(type, x - y);
  case EQUAL: return x == y;
  case NOT_EQUAL: return x != y;
  case LESS: return is_below(type, x, y);
  case LESS_OR_EQUAL: return !is_below(type, y, x);
  case BIT_AND: return x & y;
  case BIT_OR: return x | y;
  case BIT_XOR: return x ^ y;
  case SHIFT_LEFT: return y < 64 ? wrap(type, x << y) : 0;
  case SHIFT_RIGHT: return is_signed(type) ? (ulong)((long)x >> (y < 63 ? y : 63)) : y < 64 ? x >> y : 0;
  }
  return wrap(type, divide_integers(type, f, x, y));
}
