// This file has the fast kernel of expression. Decoding the program costs more than most arithmetic, so a thread runs
// it for four adjacent elements at once. L is a multiple of 4, and the operands are aligned.

// APPLY4 calls a function for each element of a quad.
#define APPLY4(f, v) (float4)(f(v.x), f(v.y), f(v.z), f(v.w))

// The two functions below unroll only the common cases. For the others, they rotate a quad through one copy of the
// code.
INLINE float4 combine_quads(uint f, float4 v, float4 w) {
  if (f == 3) return v * w;
  if (f == 1) return v + w;
  if (f == 2) return v - w;
  if (f == 4) return v / w;
#pragma nounroll
  for (uint i = 0; i < 4; i++) v = (float4)(v.yzw, combine_or_compare(f, v.x, w.x)), w = w.yzwx;
  return v;
}

INLINE float4 apply_to_quad(uint f, float4 v) {
  if (f == 12) return APPLY4(erf_, v);
  if (f == 11) return APPLY4(sigmoid, v);
#pragma nounroll
  for (uint i = 0; i < 4; i++) v = (float4)(v.yzw, apply(f, v.x, 0, 0));
  return v;
}

// load_quad returns quad i of a plane of an operand. No operand has 2^32 elements.
INLINE float4 load_quad(global const float *from, const call *x, uint plane, uint broadcast, uint i) {
  if (broadcast % 16 == 0) return ((global const float4 *)from)[plane * x->m * x->n * x->k * (x->l / 4) + i];
  uint row = i / (x->l / 4), index = plane;
  if (!(broadcast & 1)) index = index * x->m + row / x->k / x->n;
  if (!(broadcast & 2)) index = index * x->n + row / x->k % x->n;
  if (!(broadcast & 4)) index = index * x->k + row % x->k;
  if (broadcast & 8) return from[index];
  return ((global const float4 *)from)[index * (x->l / 4) + i % (x->l / 4)];
}

KERNEL(expression_quads) {
  uint i = thread_id(&x);
  if (i >= x.m * x.n * x.k * (x.l / 4)) return;
  float4 s0 = 0, s1 = 0, s2 = 0, s3 = 0;
  for (uint at = 0, op; (op = program_byte(&x, at)) != 0; at++) {
    if (op >= OP_BINARY) {
      s0 = combine_quads(op - OP_BINARY, s1, s0), s1 = s2, s2 = s3;
    } else if (op >= OP_UNARY) {
      s0 = apply_to_quad(op - OP_UNARY, s0);
    } else if (op == OP_SELECT) {
      s0 = s2 != 0 ? s1 : s0, s1 = s3;
    } else {
      s3 = s2, s2 = s1, s1 = s0;
      if (op == OP_CONSTANT) {
        s0 = program_constant(&x, at + 1), at += 4;
      } else if (op != OP_DUP) {
        uint operand = (op - OP_LOAD) / 8;
        s0 = load_quad(operand == 0 ? a : operand == 1 ? b : c, &x, op % 8, x.flags >> 4 * operand, i);
      }
    }
  }
  ((global float4 *)dst)[i] = canon4(s0);
}
