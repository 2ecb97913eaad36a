// This file executes single instructions as NVIDIA's PTX ISA manual defines them. It traps on a misaligned or
// out-of-bounds access, and on a data race in shared memory. It does not see races in global memory.

static region regions[1024];  // the allocations that the kernel's arguments, or those of its batch, point into
static int region_count;
static u64 phase;  // changes at every barrier
static instruction *running;
enum { ATOMIC = 0xfffe };  // stands for the writer of a word that threads update atomically

// locate returns the host address of an access. A store's value tells harmless repeated writes from races.
static inline unsigned char *locate(kernel *k, instruction *in, u64 at, u64 size, int thread, const void *stored) {
  if (at & (size - 1)) TRAP("thread %d: misaligned address %#lx", thread, at);
  if (HAS(global)) {
    for (region *r = regions; r < regions + region_count; r++)
      if (at - r->base < r->size && at - r->base + size <= r->size) return (unsigned char *)at;
    TRAP("thread %d: global address %#lx is out of bounds", thread, at);
  }
  u64 i = at / WINDOW - 1;
  variable *v = &k->variable[i < k->variables ? i : 0];
  if (!(in->modifiers >> v->space & 1) || (at -= v->base) >= v->size || at + size > v->size)
    TRAP("thread %d: the address is outside its variable", thread);
  if (HAS(local)) return v->data + thread * v->size + at;
  if (v->shadows)
    for (u64 b = 0; b < size; b += size < 4 ? 1 : 4) {
      shadow *s = &v->shadows[at + b];
      if (s->in_flight) TRAP("thread %d: byte %lu of a shared variable is used before its copy's wait", thread, at + b);
      if (in->op == op_atom) {  // Atomic operations race only with other accesses.
        if (s->written == phase && s->writer != ATOMIC && s->writer != thread || s->read == phase && s->reader != thread)
          TRAP("thread %d: data race at byte %lu of a shared variable", thread, at + b);
        s->written = phase, s->writer = ATOMIC;
        continue;
      }
      int changes = stored && memcmp(v->data + at + b, (char *)stored + b, size < 4 ? 1 : 4);
      if (s->written == phase && s->writer != thread && (changes || !stored) ||
          changes && s->read == phase && s->reader != thread)
        TRAP("thread %d: data race at byte %lu of a shared variable", thread, at + b);
      if (stored)
        s->written = phase, s->writer = thread;
      else
        s->reader = s->read == phase && s->reader != thread ? 0xffff : thread, s->read = phase;
    }
  return v->data + at;
}

#include "copies.h"
#include "doubles.h"

// multiply executes mma. In every shape, lane 4·g + t holds parts of rows g and g + 8 of A and C, and of column g of B.
static void multiply(instruction *in, lanes *r) {
  int halves = HAS(m8n8k16) ? 1 : 2,
      depth = HAS(m16n8k8)    ? 8
              : HAS(m16n8k32) ? 32
                              : 16,
      bits = in->t[1].bits, each = 32 / bits;
  int b_count = depth / 4 / each, *d = in->r, *a = d + 2 * halves, *b = a + halves * b_count, *c = b + b_count;
  int real = in->t[1].kind == 'f';
  if (c + 2 * halves != in->r + in->count || bits != (real ? 16 : 8) || in->t[1].kind == 'u') TRAP("unsupported mma");
  double x[16][32], y[8][32];
  for (int l = 0; l < 32; l++)
    for (int j = 0; j < b_count; j++)
      for (int i = 0; i < each; i++) {
        int at = (4 * j + l % 4) * each + i;
#define ELEMENT(n) (real ? of_half(r[n][l] >> 16 * i) : (int8_t)(r[n][l] >> 8 * i))
        y[l / 4][at] = ELEMENT(b[j]);
        for (int h = 0; h < halves; h++) x[l / 4 + 8 * h][at] = ELEMENT(a[halves * j + h]);
      }
  for (int l = 0; l < 32; l++) {
    u64 out[4];
    for (int i = 0; i < 2 * halves; i++) {
      double sum = real ? to_float(r[c[i]][l]) : (double)(int32_t)r[c[i]][l];
      for (int j = 0; j < depth; j++) sum += x[l / 4 + i / 2 * 8][j] * y[l % 4 * 2 + i % 2][j];
      float f = sum;  // The manual leaves the rounding open. This one is towards zero.
      if (HAS(satfinite)) sum = fmax(INT32_MIN, fmin(INT32_MAX, sum));
      out[i] = real ? of_float(fabs(f) > fabs(sum) ? nextafterf(f, 0) : f) : (u32)(s64)sum;
    }
    for (int i = 0; i < 2 * halves; i++) r[d[i]][l] = out[i];
  }
}

static inline u64 permute(u64 bytes, u32 selector) {
  u32 v = 0;
  for (int i = 0; i < 4; i++, selector >>= 4) {
    int8_t byte = bytes >> 8 * (selector & 7);
    v |= (u32)(uint8_t)(selector & 8 ? byte >> 7 : byte) << 8 * i;
  }
  return v;
}

static inline u64 dot_bytes(u64 a, u64 b) {
  s64 sum = 0;
  for (int i = 0; i < 32; i += 8) sum += (int8_t)(a >> i) * (int8_t)(b >> i);
  return sum;
}

static inline u64 extract(u64 v, u32 at, u32 n, int bits, int is_signed) {
  if (!n) return 0;
  if (at >= bits) return is_signed ? -(v >> (bits - 1) & 1) : 0;
  if (n > bits - at) n = bits - at;
  return v <<= 64 - at - n, is_signed ? (u64)((s64)v >> (64 - n)) : v >> (64 - n);
}

// extreme ignores a NaN, and puts -0 below +0.
static inline float extreme(float a, float b, int largest) {
  return a != a ? b : b != b ? a : (a < b || a == b && signbit(a)) == largest ? b : a;
}

static inline float flush(float v) { return fabsf(v) < 0x1p-126f ? copysignf(0, v) : v; }

static inline u64 saturate(float v, type to) {
  int bits = to.bits - (to.kind == 's');
  if (v != v) return to.bits == 64 ? 1ul << 63 : 0;
  return v >= ldexpf(1, bits)   ? ones(bits)
         : v >= 0               ? (u64)v
         : to.kind == 'u'       ? 0
         : v < -ldexpf(1, bits) ? ~ones(bits)
                                : (u64)(s64)v;
}

// execute runs an instruction that is not a branch in the given lanes. Registers hold their values zero-extended.
static void execute(kernel *k, instruction *in, lanes *r, u32 active, int first_thread) {
  u64 *d = r[in->r[0]], *a = r[in->r[1]], *b = r[in->r[2]], *c = r[in->r[3]], keep = k->reg[in->r[0]].mask;
  type t = in->t[in->op == op_cvt];
  int bits = t.bits, real = t.kind == 'f', is_signed = t.kind == 's', up = bits ? 64 - bits : 0;
  u64 mask = ~0ul >> up, sign = is_signed ? 1ul << (bits - 1) : 0;
  lanes old;
#define EACH for (u32 m = active, l; m && (l = __builtin_ctz(m), 1); m &= m - 1)
#define SET(v)                                             \
  {                                                        \
    if (!~active)                                          \
      for (int l = 0; l < 32; l++) d[l] = (u64)(v) & keep; \
    else                                                   \
      EACH                                                 \
        d[l] = (u64)(v) & keep;                            \
    return;                                                \
  }
#define SETF(v) SET(of_float(v))
#define F(x) to_float(x[l])
#define EXTEND(v) ((((v) & mask) ^ sign) - sign)
#define I(x) EXTEND(x[l])
#define LESS(x, y) (((x[l] & mask) ^ sign) < ((y[l] & mask) ^ sign))
#define PRODUCT                                                                                            \
  (HAS(hi) ? (u64)((is_signed ? (__int128)(s64)I(a) * (s64)I(b) : (unsigned __int128)I(a) * I(b)) >> bits) \
           : I(a) * I(b))
  if (has_double(in)) SET(execute_double(in, a[l], b[l], c[l]))
  switch (in->op) {
    case op_mov:
      if (in->listed == -2) SET(a[l] & ones(bits / 2) | b[l] << bits / 2)
      if (in->listed == 2) {
        EACH
          d[l] = b[l] & ones(bits / 2), a[l] = b[l] >> bits / 2;
        return;
      }
      if (in->listed == -4) SET(a[l] & 255 | (b[l] & 255) << 8 | (c[l] & 255) << 16 | r[in->r[4]][l] << 24)
      if (in->listed) break;
      SET(a[l])
    case op_add:
      if (real) SETF(F(a) + F(b))
      SET(a[l] + b[l])
    case op_sub:
      if (real) SETF(F(a) - F(b))
      SET(a[l] - b[l])
    case op_mul:
      if (real) SETF(F(a) * F(b))
      SET(PRODUCT)
    case op_mad:
      if (real) break;
      SET(PRODUCT + c[l])
    case op_fma:
      SETF(fmaf(F(a), F(b), F(c)))
    case op_div:
      if (real) SETF(F(a) / F(b))
      SET(!I(b) ? POISON : is_signed ? (u64)((s64)I(a) / (s64)I(b)) : I(a) / I(b))
    case op_rem:
      SET(!I(b) ? POISON : is_signed ? (u64)((s64)I(a) % (s64)I(b)) : I(a) % I(b))
    case op_rcp:
      SETF(1 / F(a))
    case op_sqrt:
      SETF(sqrtf(F(a)))
    case op_ex2:
      SETF(flush(exp2f(flush(F(a)))))
    case op_abs:
      if (real) SETF(fabsf(F(a)))
      break;
    case op_neg:
      if (real) SETF(-F(a))
      SET(-a[l])
    case op_min:
      if (real) SETF(extreme(F(a), F(b), 0))
      SET(LESS(a, b) ? a[l] : b[l])
    case op_max:
      if (real) SETF(extreme(F(a), F(b), 1))
      SET(LESS(a, b) ? b[l] : a[l])
    case op_and:
      SET(a[l] & b[l])
    case op_or:
      SET(a[l] | b[l])
    case op_xor:
      SET(a[l] ^ b[l])
    case op_not:
      SET(~a[l])
    case op_shl:
      SET((u32)b[l] < bits ? a[l] << b[l] : 0)
    case op_shr:
      if (is_signed) SET((s64)I(a) >> ((u32)b[l] < 63 ? b[l] : 63))
      SET((u32)b[l] < bits ? I(a) >> b[l] : 0)
    case op_shf:
      if (HAS(l) && HAS(wrap)) SET((b[l] << 32 | (u32)a[l]) << (c[l] & 31) >> 32)
      if (HAS(r) && HAS(wrap)) SET((b[l] << 32 | (u32)a[l]) >> (c[l] & 31))
      break;
    case op_bfe:
      SET(extract(a[l], b[l] & 255, c[l] & 255, bits, is_signed))
    case op_clz:
      SET(I(a) ? __builtin_clzl(I(a)) - up : bits)
    case op_popc:
      SET(__builtin_popcountl(a[l] & mask))
    case op_prmt:
      SET(permute(b[l] << 32 | (u32)a[l], c[l]))
    case op_dp4a:
      if (is_signed && in->t[1].kind == 's') SET(dot_bytes(a[l], b[l]) + c[l])
      break;
    case op_selp:
      SET(c[l] & 1 ? a[l] : b[l])
    case op_setp: {
      int table = comparison_table(in);
      if (real) SET(table >> (F(a) < F(b) ? 0 : F(a) == F(b) ? 1 : F(a) > F(b) ? 2 : 3))
      SET(table >> (1 + LESS(b, a) - LESS(a, b)))
    }
    case op_cvt: {
      type to = in->t[0];
      if (!real && to.kind != 'f') SET(extract(I(a), 0, to.bits, 64, to.kind == 's'))
      if (!real && to.bits == 32) SETF(is_signed ? (float)(s64)I(a) : (float)I(a))
      if (real && bits == 16 && to.kind == 'f' && to.bits == 32) SETF(of_half(a[l]))
      if (!real || bits != 32) break;
      if (to.kind == 'f' && to.bits == 16 && HAS(rn)) SET(to_half(F(a)))
      float (*round)(float) = HAS(rni) ? nearbyintf : HAS(rzi) ? truncf : HAS(rmi) ? floorf : HAS(rpi) ? ceilf : 0;
      if (!round) break;
      if (to.kind == 'f') SETF(round(F(a)))
      SET(saturate(round(F(a)), to))
    }
    case op_ld: {
      int n = in->count - 1, size = bits / 8;
      EACH {
        unsigned char *p = locate(k, in, r[in->r[n]][l] + in->offset, n * size, first_thread + l, 0);
        for (int i = 0; i < n; i++, p += size)
          r[in->r[i]][l] = EXTEND(size == 4   ? *(u32 *)p
                                  : size == 2 ? *(uint16_t *)p
                                  : size == 1 ? *p
                                              : *(u64 *)p) &
                           keep;
      }
      return;
    }
    case op_st: {
      int n = in->count - 1, size = bits / 8;
      unsigned char bytes[40];
      EACH {
        for (int i = 0; i < n; i++) memcpy(bytes + i * size, &r[in->r[i + 1]][l], 8);
        memcpy(locate(k, in, d[l] + in->offset, n * size, first_thread + l, bytes), bytes, n * size);
      }
      return;
    }
    case op_atom:
      if (HAS(global) && !real && bits == 64 && (HAS(add) || HAS(min) || HAS(max))) {
        EACH {
          u64 *p = (u64 *)locate(k, in, a[l] + in->offset, 8, first_thread + l, 0), before = *p;
          int is_less = (b[l] ^ sign) < (before ^ sign);
          *p = HAS(add) ? before + b[l] : is_less == HAS(min) ? b[l] : before, d[l] = before;
        }
        return;
      }
      if (!HAS(add) || !HAS(shared) || real || bits != 32) break;
      EACH {
        u32 *p = (u32 *)locate(k, in, a[l] + in->offset, 4, first_thread + l, 0), before = *p;
        *p += b[l], d[l] = before;
      }
      return;
    case op_cp:
      EACH
        execute_copy(k, in, first_thread + l, d[l], a[l], b[l]);
      return;
    case op_prefetch:
      EACH
        locate(k, in, d[l] + in->offset, 1, first_thread + l, 0);
      return;
    case op_shfl:
      if (!HAS(idx) || (u32)r[in->r[4]][0] != ~0u || c[0] != 31) break;
      memcpy(old, a, sizeof old);
      SET(old[b[l] & 31])
    case op_mma:
      return multiply(in, r);
    case op_ldmatrix: {
      int n = in->count - 1;
      memcpy(old, r[in->r[n]], sizeof old);
      for (int i = 0; i < n; i++)
        EACH {
#define ROW(j) ((uint16_t *)locate(k, in, old[8 * i + (j)] + in->offset, 16, first_thread + l, 0))
          r[in->r[i]][l] =
              HAS(trans) ? ROW(l % 4 * 2)[l / 4] | (u32)ROW(l % 4 * 2 + 1)[l / 4] << 16 : ((u32 *)ROW(l / 4))[l % 4];
        }
      return;
    }
  }
  TRAP("unsupported form");
}
