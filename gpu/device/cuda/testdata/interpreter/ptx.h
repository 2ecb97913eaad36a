// This file declares a parsed PTX kernel and the state of its threads.
#include <math.h>
#include <setjmp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef uint64_t u64;
typedef int64_t s64;
typedef uint32_t u32;
typedef u64 lanes[32];

#define OPS(X)                                                                                                        \
  X(mov)                                                                                                              \
  X(add) X(sub) X(mul) X(mad) X(fma) X(div) X(rem) X(rcp) X(sqrt) X(ex2) X(abs) X(neg) X(min) X(max) X(and) X(or)     \
      X(xor) X(not) X(shl) X(shr) X(shf) X(bfe) X(clz) X(prmt) X(dp4a) X(selp) X(setp) X(cvt) X(ld) X(st) X(prefetch) \
          X(popc) X(atom) X(cp) X(bra) X(ret) X(exit) X(bar) X(shfl) X(mma) X(ldmatrix)
#define MODIFIERS(X)                                                                                                \
  X(eq)                                                                                                             \
  X(ne) X(lt) X(le) X(gt) X(ge) X(equ) X(neu) X(ltu) X(leu) X(gtu) X(geu) X(num) X(nan) X(lo) X(hi) X(wide) X(rn)   \
      X(rni) X(rzi) X(rmi) X(rpi) X(approx) X(ftz) X(global) X(shared) X(local) X(param) X(v2) X(v4) X(uni) X(sync) \
          X(aligned) X(idx) X(r) X(wrap) X(L2) X(row) X(col) X(m8n8k16) X(m16n8k8) X(m16n8k16) X(m16n8k32) X(m8n8)  \
              X(x1) X(x2) X(x4) X(trans) X(satfinite) X(add) X(async) X(ca) X(cg) X(commit_group) X(wait_group) \
                  X(wait_all) X(l) X(min) X(max)
#define OP(name) op_##name,
#define MODIFIER(name) mod_##name,
#define NAME(name) #name,
enum { OPS(OP) OP_COUNT };
enum { MODIFIERS(MODIFIER) MODIFIER_COUNT };
static const char *op_names[] = {OPS(NAME)}, *modifier_names[] = {MODIFIERS(NAME)};
#define HAS(name) (in->modifiers >> mod_##name & 1)

// The first registers are special. Each variable lies in a window of its own, so an overrun cannot reach another.
enum { TID, NTID, CTAID, NCTAID, SPECIALS, WINDOW = 1 << 20, MAX_VARIABLES = 16, MAX_WARPS = 32, MAX_LOCAL = 256 };
static const u64 POISON = 0x7fc5a5a57fc5a5a5;  // a NaN, and a wild address

typedef struct {
  char kind;
  int bits;
} type;
typedef struct {
  int op, guard, negated, count, listed, types, target, ran, r[16];  // listed counts the registers of a first {list}
  int line;  // from the last .loc
  u64 modifiers, offset;
  type t[4];
  char *text, *label;
} instruction;
typedef struct {
  u64 written, read;
  uint16_t writer, reader, in_flight;
} shadow;  // the last accesses to a byte
typedef struct {
  int space;
  u64 base, size;
  unsigned char *data;
  shadow *shadows;
} variable;
typedef struct {
  char *name;
  int first, count;
} symbol;  // registers, or the position of a label
typedef struct {
  u64 value, mask;
} reg;
typedef struct {
  char name[64];
  int count, regs, symbols, variables, threads, fresh, line;
  instruction *code;
  reg *reg;
  symbol *symbol;
  variable variable[MAX_VARIABLES];
} kernel;
typedef struct {
  lanes *r;
  u32 live, waiting;
  int pc[32];
} warp;
typedef struct {
  u64 base, size;
} region;

static jmp_buf trapped;
static char trap_text[512];
#define TRAP(...) (snprintf(trap_text, sizeof trap_text, __VA_ARGS__), longjmp(trapped, 1))

static u64 ones(int bits) { return ~0ul >> (64 - bits); }
static inline float to_float(u64 v) {
  return ((union {
           u32 u;
           float f;
         }){v})
      .f;
}
// Arithmetic returns the canonical NaN of the GPU, which is not that of any CPU.
static inline u64 of_float(float f) {
  return f != f ? 0x7fffffff
                : ((union {
                    float f;
                    u32 u;
                  }){f})
                      .u;
}
static inline float of_half(u64 v) {
  return ((union {
           uint16_t u;
           _Float16 h;
         }){v})
      .h;
}
static inline u64 to_half(float f) {
  return f != f ? 0x7fff
                : ((union {
                    _Float16 h;
                    uint16_t u;
                  }){f})
                      .u;
}
