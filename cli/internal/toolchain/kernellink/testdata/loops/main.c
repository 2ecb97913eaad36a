// This module draws loops from the seeds in /in/seeds, and prints those whose recording differs from the plain loop.
#include "idlemesh.h"

enum { MAX_ITEMS = 40, MAX_STEPS = 60, MAX_CALLS = 6, STATES = 3, CELLS = 5, TEXT = 200 };

typedef struct { float x; int32_t n; double y; int64_t wide; uint8_t byte; int16_t half; } element;

MESH_KERNEL(blend, uint32_t i, element *e, const element *other, const int32_t *t, uint32_t n) {
  const element *o = &other[(uint32_t)(e->n + *t) % n];
  *e = (element){e->x / 2 + o->x + i, e->n + o->byte + 1, e->y / 3 + o->x, e->wide * 3 + o->n, e->byte + *t, o->half - 7};
}

MESH_KERNEL(tally, uint32_t i, void *row, const element *all, const int32_t *t, uint32_t n) {
  mesh_cell_add((i + *t) % (CELLS - 2), all[i].n);
  mesh_cell_min(0, all[i].wide);
  mesh_cell_max(0, all[i].half + *t);
}

MESH_KERNEL(collect, uint32_t i, element *e, const int64_t *cells, const int32_t *t, uint32_t n) {
  e->wide += cells[i % CELLS] % 1000;
}

MESH_KERNEL(check, uint32_t i, void *row, const element *all, const int32_t *t, uint32_t from) {
  if (*t >= from && i == *t % 2) __builtin_trap();
}

typedef struct { uint32_t kind, to, from, limit; } call;

typedef struct {
  element states[STATES][MAX_ITEMS];
  int64_t cells[CELLS];
  char error[TEXT];
} outcome;

typedef struct {
  uint32_t items, calls;
  call step[MAX_CALLS];
  mesh_buffer states[STATES], numbers;
  mesh_cells cells;
} world;

// run_call records a call if there is a loop, and otherwise runs it.
static int run_call(world *w, call c, mesh_loop *loop, mesh_argument t) {
  mesh_items rows = {.count = w->items, .rows = w->states[c.to], .row_size = sizeof(element), .in_place = 1};
  mesh_items no_rows = {.count = w->items, .cells = w->cells};
  mesh_argument other = mesh_input(w->states[c.from], w->items * sizeof(element));
  mesh_command clear = mesh_fill(mesh_at(w->cells.buffer), 1, 2 * (CELLS - 2), 0);
#define RUN(kernel, ...) (loop ? (mesh_record(loop, kernel, __VA_ARGS__), 0) : mesh_map(kernel, __VA_ARGS__))
  switch (c.kind) {
  case 0: return RUN(blend, &rows, other, t, w->items);
  case 1: return RUN(tally, &no_rows, other, t, w->items);
  case 2: return RUN(collect, &rows, mesh_input(w->cells.buffer, CELLS * sizeof(int64_t)), t, w->items);
  case 3: return RUN(check, &no_rows, other, t, c.limit);
  }
  return loop ? (mesh_record_command(loop, clear), 0) : !mesh_submit(&clear, 1);
}

static int run_step(world *w, mesh_loop *loop, mesh_argument t) {
  for (uint32_t i = 0; i < w->calls; i++) {
    if (run_call(w, w->step[i], loop, t)) return 1;
  }
  return 0;
}

// run runs the loop of a seed in frames, each of which is one recording or as many plain steps.
static void run(uint32_t seed, mesh_buffer numbers, int records, outcome *o) {
  mesh_rng g = mesh_rng_new(seed, 0);
  world w = {.items = 2 + mesh_rng_bits(&g) % (MAX_ITEMS - 1), .cells = mesh_alloc_cells(CELLS - 2, 1, 1)};
  for (int i = 0; i < STATES; i++) w.states[i] = mesh_alloc(sizeof o->states[i]);
  w.calls = 1 + mesh_rng_bits(&g) % MAX_CALLS;
  for (call *c = w.step; c < w.step + w.calls; c++) {
    c->kind = mesh_rng_bits(&g) % 5;
    c->to = mesh_rng_bits(&g) % STATES;
    c->from = (c->to + 1 + mesh_rng_bits(&g) % (STATES - 1)) % STATES;
    c->limit = mesh_rng_bits(&g) % (2 * MAX_STEPS);
  }
  memset(o, 0, sizeof *o);
  mesh_loop loop = {0};
  int has_failed = 0;
  for (uint32_t frame = 0, done = 0; frame < 3 && !has_failed; frame++) {
    uint32_t end = done + mesh_rng_bits(&g) % (MAX_STEPS / 3);
    if (records) {
      run_step(&w, &loop, mesh_advancing(&loop, mesh_input_at(numbers, 4 * done, 4)));
      has_failed = mesh_repeat(&loop, end - done);
      done = end;
    }
    for (; done < end && !has_failed; done++) has_failed = run_step(&w, NULL, mesh_input_at(numbers, 4 * done, 4));
  }
  if (has_failed) mesh_error(o->error, TEXT);
  for (int i = 0; i < STATES; i++) {
    if (!has_failed) mesh_must(!mesh_read(w.states[i], 0, o->states[i], sizeof o->states[i]), "read");
    mesh_free(w.states[i]);
  }
  if (!has_failed) mesh_must(!mesh_read(w.cells.buffer, 0, o->cells, sizeof o->cells), "read");
  mesh_free(w.cells.buffer);
  if (records && !mesh_repeat(&loop, 1)) strcpy(o->error, "an emptied loop has run");
}

int main(void) {
  unsigned first, count, failing = 0;
  FILE *seeds = fopen("/in/seeds", "r");
  mesh_must(seeds && fscanf(seeds, "%u %u", &first, &count) == 2, "seeds");
  mesh_buffer numbers = mesh_alloc(4 * MAX_STEPS);
  for (int32_t t = 0; t < MAX_STEPS; t++) mesh_must(!mesh_write(numbers, 4 * t, &t, 4), "write");
  static outcome have, want;
  for (unsigned seed = first; seed < first + count; seed++) {
    run(seed, numbers, 1, &have);
    run(seed, numbers, 0, &want);
    failing += want.error[0] != 0;
    if (memcmp(&have, &want, sizeof have)) printf("seed %u differs: \"%s\", want \"%s\"\n", seed, have.error, want.error);
  }
  printf("%u loops compared, of which %u fail\n", count, failing);
}
