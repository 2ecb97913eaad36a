// This is a CUDA driver for a GPU that computes nothing. It counts the calls that it receives, so it shows what a
// workload of real size costs the host. Its memory is mapped lazily, and large uploads are counted but not stored.
//
// The stream advances only while the host waits for it, as if the host were infinitely fast. A wait is a stall if no
// kernel is queued behind the position that it waits for, because a real GPU would then be idle.
//
// A unit of work ends at the first stall that returns data after a token was sampled or the optimizer ran. The driver
// then appends the unit's counts to the file LOG, as one line of JSON. If LAUNCH_LOG is defined, it appends the unit's
// launches to that file, for package roofline.
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#ifndef KERNEL_US
#define KERNEL_US 10 // the simulated time of a kernel
#endif

#ifndef L2_BYTES
#define L2_BYTES 0
#endif
#ifndef COLD_US
#define COLD_US KERNEL_US // the time of a kernel between a fill that flushes the L2 cache and the next wait
#endif
#ifndef LARGE_DOWNLOAD_ENDS_UNIT
#define LARGE_DOWNLOAD_ENDS_UNIT UINT64_MAX // the bytes, such as those of an image, that also end a unit
#endif
#ifndef MODEL
#define MODEL "Null GPU"
#endif
#ifndef GIB
#define GIB 24
#endif

#include "call.h"

typedef int result;
typedef uint64_t address;

enum { OK, INVALID, OUT_OF_MEMORY, BAD_DEVICE = 101, NOT_READY = 600 };
enum { PAGE = 4096, LARGEST_STORED = 4 << 20, FIRST_WORD = 300 };
static const size_t memory = (size_t)GIB << 30;

#define COUNTERS(X)                                                                                                \
  X(Kernels) X(SlowKernels) X(Launches) X(GraphLaunches) X(NodeUpdates) X(NodesBuilt) X(Waits) X(Stalls)           \
  X(Uploads) X(UploadBytes) X(Downloads) X(DownloadBytes) X(Allocations) X(Frees) X(Samples) X(Optimizer)       \
  X(HalfKernels)
#define FIELD(name) uint64_t name;
static struct counts { COUNTERS(FIELD) } unit;
#define ADD(name, n) __atomic_fetch_add(&unit.name, n, __ATOMIC_RELAXED)

static size_t used, peak;
static int result_on_its_way; // A download has followed the unit's last kernel.

// These are positions in the stream: its end, its last kernel, and the last operation that the host has waited for.
static uint64_t enqueued, last_kernel, finished;
// The clock is the simulated time at the end of the stream, in microseconds.
static uint64_t clock_us;
static int cache_is_cold;

static uint64_t cpu_ns(void) {
  struct timespec t;
  clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
  return t.tv_sec * 1000000000ull + t.tv_nsec;
}

// log_bytes collects the launches of a unit, and writes them when it ends.
static void log_bytes(const void *data, size_t n, int ends_unit) {
#ifdef LAUNCH_LOG
  static char *bytes;
  static size_t size, capacity;
  static int fd;
  if (size + n > capacity) bytes = realloc(bytes, capacity = 2 * (size + n));
  memcpy(bytes + size, data, n);
  size += n;
  if (!ends_unit) return;
  if (!fd) fd = open(LAUNCH_LOG, O_WRONLY | O_CREAT | O_APPEND, 0600);
  if (write(fd, bytes, size) != size) abort();
  size = 0;
#endif
}

static void end_unit(void) {
  static int fd;
  static uint64_t began;
  char line[2048], *p = line;
  if (!fd) fd = open(LOG, O_WRONLY | O_CREAT | O_APPEND, 0600);
  p += sprintf(p, "{\"CPU\": %lu, \"PeakBytes\": %zu", cpu_ns() - began, peak);
#define PRINT(name) p += sprintf(p, ", \"" #name "\": %lu", unit.name);
  COUNTERS(PRINT)
  p += sprintf(p, "}\n");
  if (write(fd, line, p - line) < 0) abort();
  log_bytes(&(record){0}, sizeof(record), 1);
  unit = (struct counts){0}, result_on_its_way = 0, began = cpu_ns();
}

static void wait_for(uint64_t position) {
  if (position <= finished) return;
  finished = position, cache_is_cold = 0, ADD(Waits, 1);
  if (position < last_kernel) return;
  ADD(Stalls, 1);
  if (result_on_its_way) end_unit();
}

result cuInit(unsigned flags) { return OK; }
result cuDriverGetVersion(int *v) { return *v = 13000, OK; }
result cuGetErrorString(result r, const char **s) { return *s = "an error", OK; }
result cuDeviceGetCount(int *n) { return *n = 1, OK; }
result cuDeviceGet(int *d, int n) { return *d = n, n ? BAD_DEVICE : OK; }
result cuDeviceGetName(char *name, int n, int d) { return snprintf(name, n, MODEL), OK; }
result cuDeviceTotalMem_v2(size_t *n, int d) { return *n = memory, OK; }
result cuDeviceGetAttribute(int *v, int which, int d) {
  enum { L2_CACHE_SIZE = 38, MAJOR = 75, MINOR };
  return *v = which == MAJOR ? 8 : which == MINOR ? 9 : which == L2_CACHE_SIZE ? L2_BYTES : 0, OK;
}
result cuDeviceGetUuid(unsigned char id[16], int d) { return memset(id, 0, 16), OK; }
result cuMemGetInfo_v2(size_t *free, size_t *total) { return *free = memory - used, *total = memory, OK; }
result cuDevicePrimaryCtxRetain(void **c, int d) { return *c = &unit, OK; }
result cuDevicePrimaryCtxRelease_v2(int d) { return OK; }
result cuCtxSetCurrent(void *c) { return OK; }
result cuStreamCreate(void **s, unsigned flags) { return *s = &unit, OK; }
result cuStreamDestroy_v2(void *s) { return OK; }
result cuMemHostAlloc(void **p, size_t n, unsigned flags) { return *p = malloc(n), *p ? OK : OUT_OF_MEMORY; }
result cuMemFreeHost(void *p) { return free(p), OK; }

typedef struct {
  uint64_t position, time_us;
} event;

result cuEventCreate(event **e, unsigned flags) { return *e = calloc(1, sizeof **e), OK; }
result cuEventDestroy_v2(event *e) { return free(e), OK; }
result cuEventRecord(event *e, void *stream) { return *e = (event){enqueued, clock_us}, OK; }
result cuEventSynchronize(event *e) { return wait_for(e->position), OK; }
result cuEventElapsedTime(float *ms, event *start, event *end) {
  return *ms = (end->time_us - start->time_us) / 1e3, end->position > finished ? NOT_READY : OK;
}

// The page before an allocation holds its size. The mapping is shared because, like real device memory, it must not
// count as the worker's host memory.
result cuMemAlloc_v2(address *at, size_t n) {
  if (used + n > memory) return OUT_OF_MEMORY;
  size_t *p = mmap(0, PAGE + n, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (p == MAP_FAILED) return OUT_OF_MEMORY;
  madvise(p, PAGE + n, MADV_NOHUGEPAGE);
  if ((used += *p = n) > peak) peak = used;
  return ADD(Allocations, 1), *at = (address)p + PAGE, OK;
}

// A real driver waits for the device before it frees memory.
result cuMemFree_v2(address at) {
  size_t *p = (size_t *)(at - PAGE);
  wait_for(enqueued);
  used -= *p;
  return ADD(Frees, 1), munmap(p, PAGE + *p) ? INVALID : OK;
}

result cuMemsetD8Async(address at, unsigned char v, size_t n, void *stream) {
  return cache_is_cold |= L2_BYTES && n >= L2_BYTES, enqueued++, OK;
}

// Weights arrive in chunks of one MiB, which would fill the host's memory.
static int is_stored(size_t n) { return n < LARGEST_STORED && n != 1 << 20; }

// A download does not read pages that were never written. Linux would have to allocate and clear each, which would
// count as the worker's CPU time. Pages that share an entry of this table merely lose that shortcut.
static uint8_t written[1 << 20];

static void mark_written(address at, size_t n) {
  for (address page = at / PAGE; page * PAGE < at + n; page++) written[page % sizeof written] = 1;
}

static int may_be_written(address at, size_t n) {
  for (address page = at / PAGE; page * PAGE < at + n; page++)
    if (written[page % sizeof written]) return 1;
  return 0;
}

result cuMemcpyHtoDAsync_v2(address to, const void *from, size_t n, void *stream) {
  if (is_stored(n)) mark_written(to, n), memcpy((void *)to, from, n);
  return enqueued++, ADD(Uploads, 1), ADD(UploadBytes, n), OK;
}

result cuMemcpyDtoHAsync_v2(void *to, address from, size_t n, void *stream) {
  may_be_written(from, n) ? memcpy(to, (void *)from, n) : memset(to, 0, n);
  ADD(Downloads, 1), ADD(DownloadBytes, n);
  result_on_its_way = unit.Samples || unit.Optimizer || unit.DownloadBytes >= LARGE_DOWNLOAD_ENDS_UNIT;
  return enqueued++, OK;
}

// These are the kinds of kernels. The SLOW ones always have a fast replacement.
enum { OTHER, SLOW, GEMM, ARGMAX, SAMPLE, TOPK, ADAMW, HALF };

// A function's handle points to this.
typedef struct {
  int kind;
  char name[32];
} function;

result cuModuleLoadDataEx(void **module, const void *ptx, unsigned n, int *options, void **values) {
  return *module = &unit, OK;
}

result cuModuleGetFunction(function **f, void *module, const char *name) {
  static const struct {
    const char *name;
    int kind;
  } kinds[] = {{"gemm_gguf_chain", SLOW}, {"gemm_gguf_lanes", SLOW}, {"attention", SLOW}, {"gemm", GEMM},
               {"argmax", ARGMAX},        {"sample", SAMPLE},        {"topk", TOPK},      {"adamw", ADAMW},
               {"gemm_gguf_tiled", SLOW}, {"attention_back", GEMM},  {"sdpa_sums", GEMM}, {"mma_half", HALF}};
  *f = calloc(1, sizeof **f);
  strncpy((*f)->name, name, sizeof(*f)->name);
  for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++)
    if (!strcmp(name, kinds[i].name)) (*f)->kind = kinds[i].kind;
  return OK;
}

// A launch holds the parts of a simt.Launch that this driver uses.
typedef struct {
  const function *f;
  unsigned groups;
  uint32_t *dst, *c;
  address a, b, scratch;
  call x;
} launch;

static launch decode(const function *f, unsigned groups, void **args) {
  return (launch){f, groups, *(uint32_t **)args[0], *(uint32_t **)args[3], *(address *)args[1], *(address *)args[2],
                  *(address *)args[4], *(call *)args[5]};
}

static void log_launch(const launch *l) {
#ifdef LAUNCH_LOG
  record r = {"", l->groups, {(address)l->dst, l->a, l->b, (address)l->c}, l->x};
  memcpy(r.kernel, l->f->name, sizeof r.kernel);
  log_bytes(&r, sizeof r, 0);
  if (l->x.op == BATCH) log_bytes(members_of(l->scratch, &l->x), l->x.m * sizeof(member), 0);
#endif
}

// loses_trial recognizes the plain side of the tuner's small trials by the odd sizes in simt/trials.go.
static int loses_trial(const launch *l) {
  if (l->f->kind != SLOW && l->f->kind != GEMM) return 0;
  const call *x = l->x.op == BATCH ? &members_of(l->scratch, &l->x)->x : &l->x;
  return x->n == 37 || x->k == 401 || x->n == 6;
}

static void write_tokens(uint32_t *dst, uint32_t rows, uint32_t vocabulary, unsigned *seed) {
  mark_written((address)dst, 4ul * rows);
  for (uint32_t r = 0; r < rows; r++, unit.Samples++)
    dst[r] = vocabulary > FIRST_WORD ? FIRST_WORD + rand_r(seed) % (vocabulary - FIRST_WORD) : 0;
}

// execute writes only the results that steer the host: random tokens, and distinct random experts. A plain kernel takes
// so long in a trial that the tuner chooses its replacement without running the large command.
static void execute(const launch *l) {
  static unsigned seed = 1;
  unit.Kernels++;
  log_launch(l);
  clock_us += loses_trial(l) ? 2000 : cache_is_cold ? COLD_US : KERNEL_US;
  if (l->x.first_wave || l->x.slice) return; // The first part of a split launch has done the work of all.
  switch (l->f->kind) {
  case SLOW: unit.SlowKernels++; break;
  case HALF: unit.HalfKernels++; break;
  case ADAMW: unit.Optimizer += l->x.m; break;
  case ARGMAX: write_tokens(l->dst, l->x.m, l->x.n, &seed); break;
  case SAMPLE:
    for (uint32_t i = 0, before = 0; i < l->x.m; i++) {
      const member *m = members_of(l->scratch, &l->x) + i;
      write_tokens(l->dst + (int64_t)m->distances[0] / 4 + m->x.q[0], m->end[0] - before, m->x.n, &seed);
      before = m->end[0];
    }
    break;
  case TOPK:
    mark_written((address)(l->c + l->x.q[0] * l->x.k), 4ul * l->x.q[1] * l->x.k);
    for (uint32_t r = l->x.q[0], n = l->x.n, k = l->x.k; r < l->x.q[0] + l->x.q[1]; r++)
      for (uint32_t i = 0, start = rand_r(&seed) % n; i < k; i++) l->c[r * k + i] = (start + i) % n;
  }
}

result cuLaunchKernel(function *f, unsigned gx, unsigned gy, unsigned gz, unsigned bx, unsigned by, unsigned bz,
                      unsigned shared, void *stream, void **args, void **extra) {
  if (!gx || gx > 0x7fffffff) return INVALID;
  if (strcmp(f->name, "own_kernel")) { // That has other arguments.
    launch l = decode(f, gx, args);
    execute(&l);
  }
  return clock_us += 3, last_kernel = ++enqueued, ADD(Launches, 1), OK;
}

typedef struct {
  function *function;
  unsigned grid[3], block[3], shared;
  void **args, **extra;
} node_params;

// A graph is its own executable graph, and a node's handle is its index plus one.
typedef struct {
  size_t count;
  launch *nodes;
} graph;

result cuGraphCreate(graph **g, unsigned flags) { return *g = calloc(1, sizeof **g), OK; }
result cuGraphDestroy(graph *g) { return free(g->nodes), free(g), OK; }
result cuGraphInstantiateWithFlags(graph **exec, graph *g, unsigned long long flags) { return *exec = g, OK; }
result cuGraphExecDestroy(graph *g) { return OK; }

result cuGraphAddKernelNode(size_t *handle, graph *g, const size_t *after, size_t count, const node_params *p) {
  if (!(g->count & (g->count - 1))) g->nodes = realloc(g->nodes, (2 * g->count + 1) * sizeof(launch));
  g->nodes[g->count] = decode(p->function, p->grid[0], p->args);
  return ADD(NodesBuilt, 1), *handle = ++g->count, OK;
}

result cuGraphExecKernelNodeSetParams(graph *g, size_t handle, const node_params *p) {
  return ADD(NodeUpdates, 1), g->nodes[handle - 1] = decode(p->function, p->grid[0], p->args), OK;
}

result cuGraphLaunch(graph *g, void *stream) {
  for (size_t i = 0; i < g->count; i++) execute(&g->nodes[i]);
  return last_kernel = ++enqueued, ADD(GraphLaunches, 1), OK;
}
