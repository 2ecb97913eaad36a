// This file has the interpreter of the expression kernel. All threads run the same instruction, so none diverge.

// These constants must match package kernel.
enum { OP_CONSTANT = 1, OP_SELECT, OP_DUP, OP_LOAD = 0x20, OP_UNARY = 0x40, OP_BINARY = 0x60, MAX_PROGRAM = 40 };

// program_word selects its word instead of indexing, which would move the arguments to local memory.
INLINE uint program_word(const call *x, uint number) {
  uint word = 0;
#pragma unroll
  for (uint i = 0; i < MAX_PROGRAM / 4; i++) word = number == i ? x->p[i] : word;
  return word;
}

INLINE uint program_byte(const call *x, uint at) { return program_word(x, at / 4) >> at % 4 * 8 & 255; }

INLINE float program_constant(const call *x, uint at) {
  return as_float((uint)(upsample(program_word(x, at / 4 + 1), program_word(x, at / 4)) >> at % 4 * 8));
}

static float combine_or_compare(uint f, float v, float w) {
  switch (f) {
  case 8: return v == w;
  case 9: return v != w;
  case 10: return v < w;
  case 11: return v <= w;
  }
  return combine(f, v, w);
}

// evaluate returns element i of the result. The stack is four variables, of which s0 is the top.
INLINE float evaluate(global const float *a, global const float *b, global const float *c, const call *x, size_t i) {
  uint m = i / x->l / x->k / x->n, n = i / x->l / x->k % x->n, k = i / x->l % x->k, l = i % x->l;
  float s0 = 0, s1 = 0, s2 = 0, s3 = 0;
  for (uint at = 0, op; (op = program_byte(x, at)) != 0; at++) {
    if (op >= OP_BINARY) {
      s0 = combine_or_compare(op - OP_BINARY, s1, s0), s1 = s2, s2 = s3;
    } else if (op >= OP_UNARY) {
      s0 = apply(op - OP_UNARY, s0, 0, 0);
    } else if (op == OP_SELECT) {
      s0 = s2 != 0 ? s1 : s0, s1 = s3;
    } else {
      s3 = s2, s2 = s1, s1 = s0;
      if (op == OP_CONSTANT) {
        s0 = program_constant(x, at + 1), at += 4;
      } else if (op != OP_DUP) {
        uint operand = (op - OP_LOAD) / 8, broadcast = x->flags >> 4 * operand;
        size_t index = op % 8;
        if (!(broadcast & 1)) index = index * x->m + m;
        if (!(broadcast & 2)) index = index * x->n + n;
        if (!(broadcast & 4)) index = index * x->k + k;
        if (!(broadcast & 8)) index = index * x->l + l;
        s0 = operand == 0 ? a[index] : operand == 1 ? b[index] : c[index];
      }
    }
  }
  return canon(s0);
}

// expression has one thread per element.
BATCH_KERNEL(expression) {
  MAYBE_BATCHED
  size_t i = thread_of(group);
  if (i < area(&x) * x.k * x.l) dst[i] = evaluate(a, b, c, &x, i);
}
