// This program runs every function of math.h for float and double in a kernel, and compares its bits with
// those of a direct call.
#define _GNU_SOURCE
#include <math.h>
#include <stdio.h>

#include "idlemesh.h"

// Each entry has a function's name and its arguments, which can use the numbers x, y and n, and the variables i and z.
#define STANDARD(F)                                                                                                   \
  F(acos, x) F(acosh, x) F(asin, x) F(asinh, x) F(atan, x) F(atan2, x, y) F(atanh, x) F(cbrt, x) F(ceil, x)           \
  F(copysign, x, y) F(cos, x) F(cosh, x) F(erf, x) F(erfc, x) F(exp, x) F(exp10, x) F(exp2, x) F(expm1, x) F(fabs, x) \
  F(fdim, x, y) F(floor, x) F(fma, x, y, x) F(fmax, x, y) F(fmin, x, y) F(fmod, x, y) F(frexp, x, &i) F(hypot, x, y)  \
  F(ilogb, x) F(ldexp, x, n) F(lgamma, x) F(llrint, x) F(llround, x) F(log, x) F(log10, x) F(log1p, x) F(log2, x)     \
  F(logb, x) F(lrint, x) F(lround, x) F(modf, x, &z) F(nan, "") F(nearbyint, x) F(nextafter, x, y)                    \
  F(nexttoward, x, y) F(pow, x, y) F(remainder, x, y) F(remquo, x, y, &i) F(rint, x) F(round, x) F(scalbln, x, n)     \
  F(scalbn, x, n) F(sin, x) F(sinh, x) F(sqrt, x) F(tan, x) F(tanh, x) F(tgamma, x) F(trunc, x)
#define BESSEL(F) F(j0, x) F(j1, x) F(y0, x) F(y1, x)

#define IN_DOUBLE(name, ...) EACH(double, name, __VA_ARGS__)
#define IN_FLOAT(name, ...) EACH(float, name##f, __VA_ARGS__)
#define ALL STANDARD(IN_DOUBLE) STANDARD(IN_FLOAT) BESSEL(IN_DOUBLE) BESSEL(IN_FLOAT)

static const double numbers[] = {0, 1e-40, -0.3, 0.75, 1, 2.5, -3, -7.25, 30, 1e5, 1e30, 1e300, INFINITY, NAN};
enum { COUNT = sizeof numbers / sizeof *numbers, ITEMS = COUNT * COUNT };

#define EACH(type, name, ...)                                                       \
  MESH_KERNEL(call_##name, uint32_t item, double *row) {                            \
    [[maybe_unused]] type x = numbers[item / COUNT], y = numbers[item % COUNT], z;  \
    [[maybe_unused]] int n = item % COUNT - 3, i;                                   \
    *row = name(__VA_ARGS__);                                                       \
  }
ALL
#undef EACH

static mesh_items items = {.count = ITEMS, .row_size = sizeof(double)};

static void compare(const char *name, int status, void (*kernel)(uint32_t, double *)) {
  double rows[ITEMS], want;
  char why[512];
  if (status || mesh_read(items.rows, 0, rows, sizeof rows)) {
    puts(mesh_error(why, sizeof why));
    return;
  }
  for (uint32_t item = 0; item < ITEMS; item++) {
    kernel(item, &want);
    if (memcmp(&rows[item], &want, sizeof want) && !(isnan(want) && isnan(rows[item])))
      printf("%s: item %u is %a, not %a\n", name, item, rows[item], want);
  }
}

int main(void) {
  items.rows = mesh_alloc(ITEMS * sizeof(double));
#define EACH(type, name, ...) compare(#name, mesh_map(call_##name, &items), call_##name);
  ALL
  puts("done");
}
