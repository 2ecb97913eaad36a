// This file has one pass of array_fft, and array_untangle. It is included once for each width, and undefines the macros
// that give that.

INLINE real2 of_width(times)(real2 x, real2 y) {
  return (real2)(fma(x.x, y.x, -(x.y * y.y)), fma(x.x, y.y, x.y * y.x));
}

INLINE real2 of_width(plus_scaled)(real2 x, real factor, real2 y) {
  return (real2)(fma(factor, y.x, x.x), fma(factor, y.y, x.y));
}

// butterfly transforms so many elements of v. Entry j·step of roots is root(j, radix).
INLINE void of_width(butterfly)(real2 *v, uint radix, global const double2 *roots, uint step) {
  real2 x0 = v[0], last = radix == 3 ? v[2] : radix == 4 ? v[3] : v[4], t = v[1] + last, u = v[1] - last;
  if (radix == 2) {
    v[0] = x0 + v[1], v[1] = x0 - v[1];
  } else if (radix == 4) {
    real2 sum = x0 + v[2], difference = x0 - v[2], turned = (real2)(-u.y, u.x);
    v[0] = sum + t, v[1] = difference - turned, v[2] = sum - t, v[3] = difference + turned;
  } else if (radix > 1) {
    real2 inner_t = v[2] + v[3], inner_u = v[2] - v[3];
    v[0] = radix == 5 ? x0 + t + inner_t : x0 + t;
#pragma unroll
    for (uint j = 1; j <= 2; j++) {
      if (2 * j > radix) break;
      real2 w = narrow_root(roots[j * step]), p = of_width(plus_scaled)(x0, w.x, t), q = w.y * u;
      if (radix == 5) {
        w = narrow_root(roots[2 * j * step]);
        p = of_width(plus_scaled)(p, w.x, inner_t), q = of_width(plus_scaled)(q, w.y, inner_u);
      }
      real2 turned = (real2)(-q.y, q.x);
      v[j] = p + turned;
      if (radix == 3) v[2] = p - turned;
      else v[5 - j] = p - turned;
    }
  }
}

// fft_pass has one thread for each butterfly of q[1] transforms, from number q[0] on. The radix is q[2], s is q[3], and
// q[4] is the side of scratch memory that is written. The first pass reads A and B, and the last writes Dst and C.
INLINE void of_width(fft_pass)(global real *re, global const real *a, global const real *b, global real *im,
                               global float *scratch, const call *x) {
  uint count = x->q[1], radix = x->q[2], s = x->q[3], part = x->n / radix;
  size_t i = thread_id(x), inner = (size_t)x->k * x->l;
  if (i >= (size_t)count * part) return;
  // Adjacent threads take what is adjacent in A: the butterflies of a row, or else the transforms.
  size_t own = inner == 1 ? i / part : i % count, number = x->q[0] + own, first = number / inner * inner * x->n;
  uint index = inner == 1 ? i % part : i / count, p = index / s, step = inner == 1 ? 1 : count;
  global const double2 *roots = (global const double2 *)scratch;
  global real2 *sides = (global real2 *)(roots + x->n) + (inner == 1 ? own * x->n : own);
  global real2 *to = sides + (size_t)x->q[4] * count * x->n, *from = sides + (size_t)!x->q[4] * count * x->n;
  real2 v[5];
#pragma unroll
  for (uint k = 0; k < 5; k++) {
    size_t element = index + k * part, at = first + element * inner + number % inner;
    if (k >= radix) v[k] = (real2)(0);
    else if (s > 1) v[k] = from[element * step];
    else if (x->flags & FROM_PAIRS) v[k] = (real2)(a[in_pairs(x, at)], a[in_pairs(x, at) + x->l]);
    else v[k] = (real2)(a[at], x->q[5] ? b[at] : 0);
  }
  of_width(butterfly)(v, radix, roots, part);
#pragma unroll
  for (uint j = 0; j < 5; j++) {
    if (j >= radix) break;
    size_t element = index % s + s * (radix * p + j), at = first + element * inner + number % inner;
    real2 y = j == 0 ? v[0] : of_width(times)(v[j], narrow_root(roots[p * j * s]));
    if (s < part) {
      to[element * step] = y;
      continue;
    }
    if (x->flags & TWIDDLE) {
      size_t k = number % inner / x->l;
      y = of_width(times)(y, narrow_root(root(element * k, (size_t)x->n * x->k)));
      at = first + (k * x->n + element) * x->l + number % x->l;
    }
    if (x->flags & TO_PAIRS) re[in_pairs(x, at)] = canon_real(y.x), re[in_pairs(x, at) + x->l] = canon_real(y.y);
    else re[at] = canon_real(y.x), im[at] = canon_real(y.y);
  }
}

// untangle has one thread for each result.
INLINE void of_width(untangle)(global real *re, global const real *a, global const real *b, global real *im, const call *x) {
  uint n = x->n, is_inverse = x->flags & INVERSE, results = n + 1 - is_inverse;
  size_t i = thread_id(x), row = i / x->l / results;
  if (row >= x->m) return;
  uint k = i / x->l % results;
  size_t first = row * (n + is_inverse) * x->l + i % x->l;
  size_t at_p = first + (size_t)(is_inverse ? n - k : k % n) * x->l;
  size_t at_q = first + (size_t)(is_inverse ? k : (n - k) % n) * x->l;
  real2 p = (real2)(a[at_p], b[at_p]), q = (real2)(a[at_q], b[at_q]);
  if (is_inverse && k == 0) p.y = q.y = 0;
  real2 t = of_width(times)((real2)(p.x - q.x, p.y + q.y), narrow_root(root(k, 2 * (long)n)));
  real factor = is_inverse ? 0.5 / n : 0.5;
  re[i] = canon_real(factor * ((p.x + q.x) + t.y)), im[i] = canon_real(factor * ((p.y - q.y) - t.x));
}

#undef real
#undef real2
#undef of_width
#undef narrow_root
#undef canon_real
