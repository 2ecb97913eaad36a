// The first argument selects a kernel. The comments in capitals mark the lines that the test expects.
#include <assert.h>
#include <math.h>
#include <stdio.h>

#include "idlemesh.h"

enum { COUNT = 64 };

static const double weights[] = {0.5, 1.5, -2, 1e10, 7};
int variables[COUNT] = {1, 2, 3};

__attribute__((noinline)) static double total(const double *values, int n) {
  double sum = 0;
  for (int i = 0; i < n; i++) sum += values[i];
  return sum;
}

MESH_KERNEL(math, uint32_t item, double *row, const float *x, float shift, double scale, int64_t wide) {
  double v = (x[item] + shift) * weights[item % 5], terms[] = {sin(v), cos(v), exp(x[item] / 8), log(1 + v * v),
                                                               pow(x[item], scale), atan2(v, 3), tanf(x[item])};
  *row = total(terms, 5 + item % 3) + (double)(wide >> 33);
}

MESH_KERNEL(cells, uint32_t item, void *row) {
  (void)row;
  mesh_cell_add(item % 2, item);
  mesh_cell_min(0, item);
  mesh_cell_max(0, -(int64_t)item);
}

static inline float element(const float *x, uint32_t i) {
  return x[i]; // INDEX
}

MESH_KERNEL(gather, uint32_t item, double *row, const float *x) { *row = element(x, item + COUNT - 5); }

MESH_KERNEL(endless, uint32_t item, double *row) {
  uint32_t n = item + 1;
  while (item == 5 || n % 7) n = n * 3 + 1, *row += n; // ENDLESS
}

MESH_KERNEL(asserts, uint32_t item, double *row) {
  assert(item != 5); // PANIC
  *row = 1;
}

MESH_KERNEL(stale, uint32_t item, double *row) {
  if (item >= 5) *row = variables[item - 5]; // VARIABLE
}

MESH_KERNEL(append_digit, uint32_t item, int32_t *number, const int32_t *digits) {
  *number = *number * 10 + digits[item];
}

static int repeat(uint32_t times, uint64_t size) {
  int32_t digits[] = {1, 2, 3, 4, 5, 6}, numbers[2];
  mesh_buffer table = mesh_alloc(sizeof digits), copy = mesh_alloc(sizeof numbers);
  mesh_items items = {.count = 2, .rows = mesh_alloc(sizeof numbers), .row_size = sizeof numbers[0], .in_place = 1};
  mesh_must(!mesh_write(table, 0, digits, sizeof digits), "write");
  mesh_must(!mesh_map(append_digit, &items, mesh_input_at(table, sizeof numbers, sizeof numbers)), "map");
  mesh_loop loop = {0};
  mesh_record(&loop, append_digit, &items, mesh_advancing(&loop, mesh_input(table, size)));
  mesh_record_command(&loop, mesh_copy(mesh_at(copy), mesh_at(items.rows), 1, 2, 0, 0));
  mesh_must(!mesh_repeat(&loop, times) && !mesh_read(copy, 0, numbers, sizeof numbers), "repeat");
  printf("%d %d\n", numbers[0], numbers[1]);
  return 0;
}

int main(int argc, char **argv) {
  float x[COUNT];
  double got[COUNT];
  for (int i = 0; i < COUNT; i++) x[i] = i + 0.25f, variables[i] += argc;
  mesh_buffer buffer = mesh_alloc(sizeof x);
  mesh_must(buffer && !mesh_write(buffer, 0, x, sizeof x), "write");
  mesh_argument input = mesh_input(buffer, sizeof x);
  mesh_items items = {.count = COUNT, .rows = mesh_alloc(sizeof got), .row_size = sizeof(double)};
  const char *name = argv[1];
  if (!strcmp(name, "loop")) return repeat(3, 8);
  if (!strcmp(name, "long-loop")) return repeat(4, 8);
  if (!strcmp(name, "narrow-loop")) return repeat(3, 4);
  if (!strcmp(name, "empty-loop")) return repeat(3, 0);
  if (!strcmp(name, "gather")) mesh_must(!mesh_map(gather, &items, input), name);
  if (!strcmp(name, "asserts")) mesh_must(!mesh_map(asserts, &items), name);
  if (!strcmp(name, "stale")) mesh_must(!mesh_map(stale, &items), name);
  if (!strcmp(name, "endless")) items.fuel = 100000, mesh_must(!mesh_map(endless, &items), name);

  mesh_must(!mesh_map(math, &items, input, 0.5f, 1.5, 5LL << 33) && !mesh_read(items.rows, 0, got, sizeof got), "math");
  int same = 0;
  for (int i = 0; i < COUNT; i++) {
    double want;
    math(i, &want, x, 0.5f, 1.5, 5LL << 33);
    same += got[i] == want;
  }
  int64_t totals[4];
  mesh_items counted = {.first = 10, .count = 10, .cells = mesh_alloc_cells(2, 1, 1)};
  mesh_must(!mesh_map(cells, &counted) && !mesh_read(counted.cells.buffer, 0, totals, sizeof totals), "cells");
  printf("%d rows are right; cells %lld %lld %lld %lld\n", same, totals[0], totals[1], totals[2], totals[3]);
  return 0;
}
