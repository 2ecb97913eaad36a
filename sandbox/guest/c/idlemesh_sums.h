// This part of idlemesh.h adds floats exactly, so that a sum does not depend on the order of the items. It has the
// bits of FloatSums[float32] in Go's package array.

// MESH_FLOAT_SUM is the number of a mesh_cells' sums that hold one sum of floats.
enum { MESH_FLOAT_SUM = 15 };

// A sum is a long integer in units of the least float. Each of its limbs stands for one digit of that, and has room for
// the carries of 2^38 terms. The limbs follow three counters.
enum { MESH__TERMS, MESH__PLUS_INFINITIES, MESH__MINUS_INFINITIES, MESH__FIRST_LIMB };
enum { MESH__LIMBS = MESH_FLOAT_SUM - MESH__FIRST_LIMB, MESH__DIGIT_BITS = 24, MESH__DIGIT_MASK = (1 << 24) - 1 };
enum { MESH__TERM_BITS = 38, MESH__FRACTION_BITS = 23, MESH__EXPONENT_BIAS = 127, MESH__MAX_EXPONENT = 255 };

// mesh_cell_add_float adds to the sum of floats that starts at the sum cell * MESH_FLOAT_SUM. Only a kernel can call it.
static inline void mesh_cell_add_float(uint32_t cell, float value) {
  if (cell > INT32_MAX / MESH_FLOAT_SUM) __builtin_trap(); // The product could wrap to a valid cell.
  uint32_t first = cell * MESH_FLOAT_SUM;
  uint32_t magnitude = mesh_bits(value) & INT32_MAX;
  uint32_t exponent = magnitude >> MESH__FRACTION_BITS;
  if (exponent == MESH__MAX_EXPONENT) { // A NaN counts as both infinities.
    mesh_cell_add(first + MESH__PLUS_INFINITIES, !(value < 0));
    mesh_cell_add(first + MESH__MINUS_INFINITIES, !(value > 0));
    return;
  }
  uint32_t position = exponent ? exponent - 1 : 0;
  uint32_t significand = magnitude - (position << MESH__FRACTION_BITS);
  uint32_t limb = first + MESH__FIRST_LIMB + position / MESH__DIGIT_BITS;
  uint32_t shift = position % MESH__DIGIT_BITS;
  int32_t sign = value < 0 ? -1 : 1;
  mesh_cell_add(first + MESH__TERMS, 1);
  mesh_cell_add(limb, sign * (int32_t)(significand << shift & MESH__DIGIT_MASK));
  mesh_cell_add(limb + 1, sign * (int32_t)(significand >> (MESH__DIGIT_BITS - shift)));
}

// mesh__leading_bits returns the first 63 bits of the magnitude of a sum with some sign, and stores the position of the
// last of them. That bit is also set if any later one is, which is all that rounding needs to know.
static inline int64_t mesh__leading_bits(const int64_t *limbs, int64_t sign, int32_t *position) {
  enum { CARRY_DIGITS = 2, HALF_BITS = 2 * MESH__DIGIT_BITS };
  // The window holds the last four digits, and rest those before. Top is the window at the last digit that is not 0.
  uint64_t high = 0, low = 0, rest = 0, top_high = 0, top_low = 0, top_rest = 0;
  int64_t carry = 0;
  int32_t top_position = 0;
  for (int32_t i = 0; i < MESH__LIMBS + CARRY_DIGITS; i++) {
    if (i < MESH__LIMBS) carry += sign * limbs[i];
    uint64_t digit = carry & MESH__DIGIT_MASK;
    carry >>= MESH__DIGIT_BITS;
    rest |= low & MESH__DIGIT_MASK;
    low = (high & MESH__DIGIT_MASK) << MESH__DIGIT_BITS | low >> MESH__DIGIT_BITS;
    high = digit << MESH__DIGIT_BITS | high >> MESH__DIGIT_BITS;
    if (digit == 0) continue;
    top_high = high;
    top_low = low;
    top_rest = rest;
    top_position = MESH__DIGIT_BITS * (i - 3);
  }
  int32_t taken = __builtin_clzll(top_high | 1 << MESH__DIGIT_BITS) - 1; // This counts bits of top_low.
  top_rest |= top_low & ((UINT64_C(1) << (HALF_BITS - taken)) - 1);
  *position = top_position + HALF_BITS - taken;
  return (int64_t)(top_high << taken | top_low >> (HALF_BITS - taken) | (top_rest != 0));
}

static inline float mesh__two_to_the(int32_t exponent) {
  uint32_t bits = (uint32_t)(exponent + MESH__EXPONENT_BIAS) << MESH__FRACTION_BITS;
  float power;
  memcpy(&power, &bits, sizeof power);
  return power;
}

// mesh_float_sum returns the float that is nearest to a sum of floats. A kernel can call it with the cells' buffer as an
// input, and the module with a copy of that buffer. A sum that has got 2^38 terms is NaN.
static inline float mesh_float_sum(const int64_t *sums, uint32_t cell) {
  const int64_t *sum = sums + cell * MESH_FLOAT_SUM;
  const int64_t *limbs = sum + MESH__FIRST_LIMB;
  int is_above = sum[MESH__PLUS_INFINITIES] != 0;
  int is_below = sum[MESH__MINUS_INFINITIES] != 0;
  if ((is_above && is_below) || (uint64_t)sum[MESH__TERMS] >> MESH__TERM_BITS) return __builtin_nanf("");
  if (is_above) return __builtin_inff();
  if (is_below) return -__builtin_inff();
  if (sum[MESH__TERMS] == 0) return 0;
  int64_t carry = 0;
  for (int i = 0; i < MESH__LIMBS; i++) carry = (carry + limbs[i]) >> MESH__DIGIT_BITS;
  int64_t sign = carry < 0 ? -1 : 1;
  int32_t exponent;
  int64_t significand = mesh__leading_bits(limbs, sign, &exponent);
  exponent -= MESH__EXPONENT_BIAS + MESH__FRACTION_BITS - 1;
  // Neither product rounds, unless the second overflows. One power of two might be out of range.
  return (float)(sign * significand) * mesh__two_to_the(exponent / 2) * mesh__two_to_the(exponent - exponent / 2);
}
