// This file executes the instructions that read or write a float64.

static inline double to_double(u64 v) { return *(double *)memcpy(&(double){0}, &v, 8); }

// The manual does not say which NaN arithmetic returns, so this one is neither canonical nor that of an operand.
static inline u64 of_double(double d) { return d != d ? 0xfff8000000005a5a : *(u64 *)memcpy(&(u64){0}, &d, 8); }

// has_double reports whether an instruction computes with a float64. Others only move its bits.
static int has_double(instruction *in) {
  if (in->op == op_ld || in->op == op_st || in->op == op_mov || in->op == op_selp) return 0;
  for (int i = 0; i < in->types; i++)
    if (in->t[i].kind == 'f' && in->t[i].bits == 64) return 1;
  return 0;
}

static u64 convert_double(instruction *in, u64 v) {
  type to = in->t[0], from = in->t[1];
  int unused = 64 - from.bits;
  if (from.kind == 's' && HAS(rn)) return of_double((s64)(v << unused) >> unused);
  if (from.kind == 'u' && HAS(rn)) return of_double(v << unused >> unused);
  if (from.kind != 'f') TRAP("unsupported form");
  if (from.bits == 32 && !in->modifiers) return of_double(to_float(v));
  double x = to_double(v);
  if (to.kind == 'f' && to.bits == 32 && HAS(rn)) return of_float(x);
  double (*round)(double) = HAS(rni) ? nearbyint : HAS(rzi) ? trunc : HAS(rmi) ? floor : HAS(rpi) ? ceil : 0;
  if (!round) TRAP("unsupported form");
  if (to.kind == 'f') return of_double(round(x));
  if (x != x) return 1ul << (to.bits - 1);
  int bits = to.bits - (to.kind == 's');
  double end = ldexp(1, bits), whole = round(x);
  return whole >= end ? ones(bits) : whole >= 0 ? (u64)whole : to.kind == 'u' ? 0 : (u64)(s64)fmax(whole, -end);
}

// comparison_table returns in bits 0 to 3 what a setp gives for less, equal, greater and unordered operands.
static int comparison_table(instruction *in) {
  static const int truth[] = {2, 5, 1, 3, 4, 6, 10, 13, 9, 11, 12, 14, 7, 8};
  if (in->count != 3 || !(in->modifiers & ones(14))) TRAP("unsupported form");
  return truth[__builtin_ctzl(in->modifiers)];
}

static u64 execute_double(instruction *in, u64 a, u64 b, u64 c) {
  double x = to_double(a), y = to_double(b);
  if (in->op == op_cvt) return convert_double(in, a);
  if (in->op == op_setp) return comparison_table(in) >> (x < y ? 0 : x == y ? 1 : x > y ? 2 : 3);
  if (in->op == op_neg) return of_double(-x);
  if (in->op == op_abs) return of_double(fabs(x));
  if (!HAS(rn)) TRAP("without .rn, the assembler may fuse or approximate an operation");
  if (in->op == op_add) return of_double(x + y);
  if (in->op == op_sub) return of_double(x - y);
  if (in->op == op_mul) return of_double(x * y);
  if (in->op == op_fma) return of_double(fma(x, y, to_double(c)));
  if (in->op == op_div) return of_double(x / y);
  if (in->op == op_rcp) return of_double(1 / x);
  if (in->op == op_sqrt) return of_double(sqrt(x));
  TRAP("unsupported form");
}
