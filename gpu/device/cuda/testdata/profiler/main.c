// This program counts what launches of one kernel ask of a GPU, for package roofline: profiler KERNEL.ptx
//
// It reads records from standard input, and answers each with a line of JSON. It interprets a sample of the work-groups,
// and of those only the instructions that decide a branch or an address. No memory stands behind the operands: a float
// reads as 1, and an integer as 0.
#pragma GCC optimize("no-strict-aliasing", "tree-vectorize")
#if __x86_64__
#pragma GCC target("avx2,fma,f16c,bmi,bmi2")
#endif
#include "../call.h"
#include "../interpreter/ptx.h"
#include "../interpreter/parse.h"
#include "../interpreter/execute.h"
#include "observe.h"
#include "../interpreter/schedule.h"

enum { THREADS = 256, FEW_SAMPLES = 4, MANY_SAMPLES = 16, MAX_WAVE = 1024, PREFIX = 3000 };

static void set_arguments(kernel *k, record *r) {
  if (r->x.op == BATCH) r->x.q[0] = TABLE_OFFSET / 16;
  for (int i = 0; i < POINTERS; i++) {
    int is_scratch = i == POINTERS - 1;
    *(u64 *)k->variable[i].data = is_scratch ? base_of(i) : r->operands[i] ? base_of(i) + r->operands[i] % 256 : 0;
  }
  memcpy(k->variable[POINTERS].data, &r->x, sizeof r->x);
}

// sample runs a work-group, and returns the instructions of its longest warp.
static u64 sample(kernel *k, u32 group, u32 groups) {
  begin_group();
  longest = 0;
  run_group(k, group, groups, THREADS, THREADS / 32);
  for (site *s = sites; s < sites + k->count; s++) {
    u64 most = 0;
    for (int w = 0; w < THREADS / 32; w++) {
      s->executions += s->by_warp[w];
      if (s->by_warp[w] > most) most = s->by_warp[w];
      s->by_warp[w] = 0;
    }
    s->in_sequence += most;
  }
  return longest;
}

// sample_grid runs more work-groups if their lengths differ, and returns their number. The golden ratio spreads them
// over the grid without following any of its periods.
static int sample_grid(kernel *k, u32 groups, double *imbalance) {
  u64 least = ~0ul, most = 0, sum = 0;
  int n = 0;
  for (; n < groups && n < (most > 1.1 * least ? MANY_SAMPLES : FEW_SAMPLES); n++) {
    u32 group = groups <= FEW_SAMPLES ? n : fmod(n * 0.6180339887498949, 1) * groups;
    u64 length = sample(k, n == FEW_SAMPLES - 1 ? groups - 1 : group, groups);
    sum += length;
    if (length < least) least = length;
    if (length > most) most = length;
  }
  *imbalance = (double)most * n / sum;
  return n;
}

static void print_lines(kernel *k, double samples) {
  const char *comma = "";
  printf("\"Lines\":{");
  for (int i = 0; i < k->count; i++) {
    site *s = &sites[i];
    if (!s->executions) continue;
    printf("%s\"%d\":{\"Executions\":%g,\"InSequence\":%g,\"Wavefronts\":%g,\"Misses\":%g}", comma, k->code[i].line,
           s->executions / samples, s->in_sequence / samples, s->wavefronts / samples, s->misses / samples);
    comma = ",";
  }
  printf("}");
}

// measure_sharing finds out how much of their input 1, 2, 4 or more consecutive work-groups have in common. It runs the
// start of one warp of each. Two work-groups count as reading the same data at a load whose first addresses are equal.
static void measure_sharing(kernel *k, u32 groups) {
  u32 wave = groups < MAX_WAVE ? groups : MAX_WAVE;
  begin_group();
  for (volatile u32 n = 1; n <= wave; n++) {
    prefix_left = PREFIX;
    prefix_number = n;
    if (!setjmp(prefix_ended)) run_group(k, (groups - wave) / 2 + n - 1, groups, THREADS, 1);
    if (n & (n - 1) && n < wave) continue;
    for (stream *o = streams; o < streams + POINTERS; o++) {
      double all = 0, distinct = 0;
      for (site *s = sites; s < sites + k->count; s++)
        if (s->stream == o && s->visitors) all += s->unique, distinct += (double)s->unique * s->distinct / s->visitors;
      o->unshared[o->waves++] = all ? distinct / all : 0;
    }
  }
  prefix_left = 0;
}

static int is_read_repeatedly(u32 groups, double samples) {
  for (stream *o = streams; o < streams + POINTERS; o++)
    if (o->unique * SECTOR / samples * groups > 1.5 * (o->end - o->start) && o->end - o->start > 1 << 16) return 1;
  return 0;
}

static void print_streams(double samples) {
  const char *comma = "";
  printf(",\"Streams\":[");
  for (int i = 0; i < 2 * POINTERS; i++) {
    stream *o = &streams[i];
    if (!o->unique) continue;
    printf("%s{\"Pointer\":%d,\"IsWritten\":%s,\"Start\":%ld,\"End\":%ld,\"Unique\":%g,\"Moved\":%g,\"Unshared\":[", comma,
           i % POINTERS, i < POINTERS ? "false" : "true", o->start, o->end, o->unique * SECTOR / samples,
           o->moved * SECTOR / samples);
    for (int j = 0; j < o->waves; j++) printf("%s%g", j ? "," : "", o->unshared[j]);
    printf("]}");
    comma = ",";
  }
  printf("]");
}

int main(int argc, char **argv) {
  char *ptx = 0;
  size_t size;
  FILE *file = argc == 2 ? fopen(argv[1], "r") : 0;
  if (!file || getdelim(&ptx, &size, 0, file) < 0) return fprintf(stderr, "usage: profiler KERNEL.ptx\n"), 2;
  if (setjmp(trapped)) return fprintf(stderr, "%s: %s\n", trap_text, running ? running->text : ""), 1;
  kernel *k = parse(ptx);
  find_needed(k);
  reset_registers(k, THREADS);
  sites = malloc(k->count * sizeof *sites);
  for (record r; fread(&r, sizeof r, 1, stdin);) {
    table_size = r.x.op == BATCH ? r.x.m * sizeof(member) : 0;
    table = realloc(table, table_size + 1);
    if (fread(table, 1, table_size, stdin) != table_size) TRAP("a batch lacks members");
    set_arguments(k, &r);
    memset(sites, 0, k->count * sizeof *sites);
    memset(streams, 0, sizeof streams);
    double imbalance, samples = sample_grid(k, r.groups, &imbalance);
    printf("{\"Imbalance\":%g,", imbalance);
    print_lines(k, samples);
    if (r.x.op == BATCH || is_read_repeatedly(r.groups, samples)) measure_sharing(k, r.groups);
    print_streams(samples);
    printf("}\n");
  }
}
