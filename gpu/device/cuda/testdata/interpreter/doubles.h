// This file executes the instructions that read or write a float64. Only the PTX of own kernels has them.

static inline double to_double(u64 v) { return *(double *)memcpy(&(double){0}, &v, 8); }

// The manual does not say which NaN arithmetic returns, so this one is neither canonical nor that of an operand.
static inline u64 of_double(double d) { return d != d ? 0xfff8000000005a5a : *(u64 *)memcpy(&(u64){0}, &d, 8); }

static int has_double(instruction *in) {
  for (int i = 0; i < in->types; i++)
    if (in->t[i].kind == 'f' && in->t[i].bits == 64) return 1;
  return 0;
}

static u64 convert_double(instruction *in, u64 v) {
  type to = in->t[0], from = in->t[1];
  if (from.kind == 's' && HAS(rn)) return of_double(from.bits == 32 ? (double)(int32_t)v : (double)(s64)v);
  if (from.kind != 'f') TRAP("unsupported form");
  if (from.bits == 32 && !in->modifiers) return of_double(to_float(v));
  double x = to_double(v);
  if (to.kind == 'f' && to.bits == 32 && HAS(rn)) return of_float(x);
  double (*round)(double) = HAS(rni) ? nearbyint : HAS(rzi) ? trunc : HAS(rmi) ? floor : HAS(rpi) ? ceil : 0;
  if (!round || to.kind == 'u') TRAP("unsupported form");
  if (to.kind == 'f') return of_double(round(x));
  double end = ldexp(1, to.bits - 1);
  return x != x ? 1ul << (to.bits - 1) : round(x) >= end ? ones(to.bits - 1) : (u64)(s64)fmax(round(x), -end);
}

static u64 execute_double(instruction *in, u64 a, u64 b) {
  double x = to_double(a), y = to_double(b);
  if (in->op == op_cvt) return convert_double(in, a);
  if (in->op == op_setp && HAS(eq)) return x == y;
  if (in->op == op_setp && HAS(lt)) return x < y;
  if (in->op == op_setp && HAS(le)) return x <= y;
  if (in->op == op_setp && HAS(gt)) return x > y;
  if (in->op == op_setp && HAS(nan)) return x != x || y != y;
  if (!HAS(rn)) TRAP("without .rn, the assembler may fuse or approximate an operation");
  if (in->op == op_add) return of_double(x + y);
  if (in->op == op_sub) return of_double(x - y);
  if (in->op == op_mul) return of_double(x * y);
  if (in->op == op_div) return of_double(x / y);
  if (in->op == op_sqrt) return of_double(sqrt(x));
  TRAP("unsupported form");
}
