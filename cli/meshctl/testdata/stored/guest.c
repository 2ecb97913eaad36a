// This is the module of the samples. Its state lies partly in its memory and partly on the device, and each round
// changes it with kernels of every table up to TABLE. With SERVICE, it is a durable service. With OUTPUT, it
// writes its last line to a file too.
#include <fcntl.h>
#include <unistd.h>

#include "idlemesh.h"

#ifndef STEPS
#define STEPS 12
#endif

enum { N = 8, SAVED_STEP = 4 };

static mesh_buffer state, weights, next, history;
static uint32_t rounds, digest;
static char line[9];

#if TABLE >= 8
MESH_KERNEL(blend, uint32_t item, float *row, const float *x) { *row = x[item] + 0.25f * x[(item + 1) % N]; }
#endif

static void must(int ok) {
  if (!ok) __builtin_trap();
}

static void run(mesh_command c) { must(mesh_submit(&c, 1) != 0); }

#if TABLE >= 9
// The C SDK has no names for the array kernels, so these numbers are those of docs/reference/abi.md.
enum { ARRAY_MAP = 176, ARRAY_REDUCE, ARRAY_SCAN, ARRAY_SORT, ARRAY_GATHER, I64 = 10, F64 = 12 };
enum { SUM = 1, POSITIONS = 2, PUSH_A = 4, PUSH_B, CONVERT = 16, BINARY = 128 };

static mesh_buffer totals, order, product;

// advance_arrays changes the state with the 16-bit product and the array kernels, which keep totals in float64.
static void advance_arrays(mesh_operand s, mesh_operand w, mesh_operand t) {
  enum { DEPTH = 64 };
  mesh_require_version9();
  if (!totals) {
    totals = mesh_alloc(N * sizeof(double));
    order = mesh_alloc(N * sizeof(int64_t));
    product = mesh_alloc(DEPTH * sizeof(float));
  }
  mesh_operand sums = mesh_typed(mesh_at(totals), F64), positions = mesh_typed(mesh_at(order), I64);
  mesh_operand outer = mesh_at(product);
  run(mesh_op_gemm_half(.dst = outer, .a = s, .b = w, .m = N, .n = N, .k = 1));
  run((mesh_command){.op = ARRAY_REDUCE, .dst = t, .a = outer, .m = N, .n = N, .k = 1, .params = {SUM}});
  uint32_t add = PUSH_A | PUSH_B << 8 | (CONVERT + F64) << 16 | (uint32_t)(BINARY + SUM) << 24;
  run((mesh_command){.op = ARRAY_MAP, .dst = sums, .a = sums, .b = t, .m = 1, .n = 1, .k = 1, .l = N, .params = {add}});
  run((mesh_command){.op = ARRAY_SCAN, .dst = sums, .a = sums, .m = 1, .n = N, .k = 1, .params = {SUM}});
  run((mesh_command){.op = ARRAY_SORT, .flags = POSITIONS, .dst = positions, .a = sums, .m = 1, .n = N, .k = N});
  run((mesh_command){.op = ARRAY_GATHER, .dst = s, .a = t, .b = positions, .m = 1, .n = N, .k = 1, .l = N});
  uint32_t words[2 * N];
  must(!mesh_read(totals, 0, words, sizeof words));
  for (int i = 0; i < 2 * N; i++) digest = (digest ^ words[i]) * 16777619;
}
#endif

static void advance(void) {
  float x[N] = {0.5f, -1, 1.5f, 2, -0.25f, 3, 0.75f, -2};
  if (rounds++ == 0) {
    state = mesh_alloc(sizeof x);
    weights = mesh_alloc(sizeof x);
    next = mesh_alloc(sizeof x);
    history = mesh_alloc(sizeof x);
    must(!mesh_write(weights, 0, x, sizeof x));
  }
  mesh_operand s = mesh_at(state), w = mesh_at(weights), t = mesh_at(next);
  run(mesh_softmax(t, s, 1, N));
  run(mesh_add(s, t, w, 1, N));
#if TABLE >= 6
  run(mesh_op_causal_conv(.dst = t, .x = s, .weights = w, .state = mesh_at(history), .tokens = 2, .channels = N / 2,
                          .taps = 2));
  run(mesh_softmax(t, t, 1, N));
  run(mesh_add(s, s, t, 1, N));
#endif
#if TABLE >= 7
  run(mesh_op_rmsnorm_back_data(.dst = t, .x = s, .grad_out = w, .rows = 1, .cols = N, .eps = 1e-5f));
  run(mesh_add(s, s, t, 1, N));
#endif
#if TABLE >= 8
  mesh_items items = {.count = N, .rows = next, .row_size = sizeof x[0]};
  must(!mesh_map(blend, &items, mesh_input(state, sizeof x)));
  run(mesh_add(s, t, w, 1, N));
#endif
#if TABLE >= 9
  advance_arrays(s, w, t);
#endif
  must(!mesh_read(state, 0, x, sizeof x));
  for (int i = 0; i < N; i++) digest = (digest ^ mesh_bits(x[i])) * 16777619 + rounds;
  for (int i = 0; i < 8; i++) line[i] = "0123456789abcdef"[digest >> 4 * i & 15];
  line[8] = '\n';
}

#ifdef SERVICE
__attribute__((export_name("serve"))) void serve(void) {
  must(mesh_take_request() >= 0);
  advance();
  mesh_respond(line, sizeof line);
}
#else
__attribute__((export_name("step"))) int step(void) {
  advance();
  must(write(1, line, sizeof line) == sizeof line);
  mesh_progress(rounds, STEPS, "steps");
#ifdef OUTPUT
  if (rounds == STEPS) must(write(open("/out/digest", O_WRONLY | O_CREAT, 0666), line, sizeof line) == sizeof line);
#endif
  // A snapshot is due only after enough work. The later pauses leave time to interrupt the job.
  if (rounds == SAVED_STEP) {
    for (volatile int i = 0; i < 50000000; i++) {}
  }
  if (rounds > SAVED_STEP) usleep(400000);
  return rounds < STEPS;
}
#endif
