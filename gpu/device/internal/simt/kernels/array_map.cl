// This file has the interpreter of array_map, with one thread for each element.

// These constants must match package kernel.
enum { MAP_SELECT = 1, MAP_DUP, MAP_INDEX, MAP_LOAD, MAP_LOAD_AT = 8, MAP_CAST = 0x10, MAP_BYTE = 0x20, MAP_WORD = 0x30 };
enum { MAP_CONSTANT = 0x40, MAP_UNARY = 0x60, MAP_BINARY = 0x80 };

// next_number reads a LEB128 number.
INLINE uint next_number(const call *x, uint *at) {
  uint number = 0, byte = 128;
#pragma nounroll
  for (uint shift = 0; byte >= 128; shift += 7) {
    byte = program_byte(x, (*at)++);
    number |= (byte & 127) << shift;
  }
  return number;
}

// next_position reads the strides of an operand, and returns the position of the element with some coordinates.
INLINE size_t next_position(const call *x, uint *at, uint operand, uint4 coordinates) {
  uint given = x->flags >> 4 * operand;
  uint m = given & 1 ? next_number(x, at) : 0, n = given & 2 ? next_number(x, at) : 0;
  uint k = given & 4 ? next_number(x, at) : 0, l = given & 8 ? next_number(x, at) : 1;
  uint packed = l ? l * x->l : 1;
  if (!(given & 4)) k = packed;
  if (k) packed = k * x->k;
  if (!(given & 2)) n = packed;
  if (n) packed = n * x->n;
  if (!(given & 1)) m = packed;
  return (size_t)m * coordinates.x + (size_t)n * coordinates.y + (size_t)k * coordinates.z + (size_t)l * coordinates.w;
}

INLINE value next_constant(const call *x, uint *at, uint op) {
  uint type = op & 15, low = as_uint(program_constant(x, *at));
  if (op < MAP_WORD) return *at += 1, convert_value(I32, type, (char)low);
  *at += 4;
  if (op < MAP_CONSTANT) return is_float(type) ? convert_value(F32, type, low) : wrap(type, (int)low);
  *at += 4;
  return wrap(type, upsample(as_uint(program_constant(x, *at - 4)), low));
}

KERNEL(array_map) {
  size_t i = thread_id(&x), to = i, from_a = i, from_b = i, from_c = i;
  if (i >= area(&x) * x.k * x.l) return;
  uint at = 0;
  if (x.flags) {
    size_t row = i / x.l, matrix = row / x.k;
    uint4 coordinates = (uint4)(matrix / x.n, matrix % x.n, row % x.k, i % x.l);
    to = next_position(&x, &at, 0, coordinates);
    from_a = next_position(&x, &at, 1, coordinates);
    from_b = next_position(&x, &at, 2, coordinates);
    from_c = next_position(&x, &at, 3, coordinates);
  }
  if (size_of(x.dst) < 4) to += next_number(&x, &at);
  // The stack is four variables, of which s0 is the top. Each digit of types is the type of one, from the lowest on.
  value s0 = 0, s1 = 0, s2 = 0, s3 = 0;
  uint types = 0;
  for (uint op; (op = program_byte(&x, at++)) != 0;) {
    uint type = types & 15;
    if (op >= MAP_BINARY) {
      uint f = op - MAP_BINARY;
      s0 = combine_values(type, f, s1, s0), s1 = s2, s2 = s3;
      types = types >> 8 << 4 | (f >= EQUAL && f <= LESS_OR_EQUAL ? I32 : type);
    } else if (op >= MAP_UNARY) {
      uint f = op - MAP_UNARY;
      s0 = type == F32 ? as_uint(apply(f, float_in(s0), 0, 0)) : as_ulong(apply64(f, as_double(s0)));
    } else if (op >= MAP_CAST && op < MAP_BYTE) {
      s0 = convert_value(type, op & 15, s0);
      types = types - type + register_type(op & 15);
    } else if (op == MAP_SELECT) {
      s0 = s2 ? s1 : s0, s1 = s3;
      types = types >> 12 << 4 | type;
    } else {
      s3 = s2, s2 = s1, s1 = s0;
      if (op >= MAP_BYTE) {
        s0 = next_constant(&x, &at, op), type = op & 15;
      } else if (op == MAP_INDEX) {
        s0 = i + next_number(&x, &at), type = I64;
      } else if (op != MAP_DUP) {
        uint input = op & 3, stored = input == 0 ? x.a : input == 1 ? x.b : x.c;
        size_t position = input == 0 ? from_a : input == 1 ? from_b : from_c;
        if (op >= MAP_LOAD_AT) position += next_number(&x, &at);
        s0 = load_value(input == 0 ? a : input == 1 ? b : c, stored, position), type = register_type(stored);
      }
      types = types << 4 | type;
    }
  }
  store_value(dst, x.dst, to, s0);
}
