// This is a CUDA driver that interprets the PTX which it is given. Every call completes before it returns. It appends
// traps, the instructions that have run and the length of each launch to the file that the macro LOG names.
#pragma GCC optimize("fp-contract=off", "no-strict-aliasing", "tree-vectorize")
#if __x86_64__
#pragma GCC target("avx2,fma,f16c,bmi,bmi2")
#endif
#include <pthread.h>

#include "../call.h"
#include "ptx.h"
#include "parse.h"
#include "execute.h"
#include "schedule.h"

#ifndef CAPABILITY
#define CAPABILITY 86
#endif

typedef int result;
typedef uint64_t address;
enum { OK, INVALID, OUT_OF_MEMORY, BAD_DEVICE = 101, INVALID_PTX = 218, NOT_FOUND = 500, ILLEGAL_ADDRESS = 700 };
enum { ALLOCATIONS = 1 << 18, GAP = 4096 + 256 };
static const size_t memory = 4ul << 30;
static region allocations[ALLOCATIONS];
static int allocated;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

result cuInit(unsigned flags) { return OK; }
result cuDriverGetVersion(int *v) { return *v = 13000, OK; }
result cuGetErrorString(result r, const char **s) { return *s = r == ILLEGAL_ADDRESS ? trap_text : "an error", OK; }
result cuDeviceGetCount(int *n) { return *n = 1, OK; }
result cuDeviceGet(int *d, int n) { return *d = n, n ? BAD_DEVICE : OK; }
result cuDeviceGetName(char *name, int n, int d) { return snprintf(name, n, "PTX interpreter"), OK; }
result cuDeviceTotalMem_v2(size_t *n, int d) { return *n = memory, OK; }
result cuDeviceGetAttribute(int *v, int which, int d) {
  enum { MULTIPROCESSORS = 16, THREADS_PER_MULTIPROCESSOR = 39, MAJOR = 75, MINOR };
  if (which == MULTIPROCESSORS || which == THREADS_PER_MULTIPROCESSOR) return *v = which == MULTIPROCESSORS ? 128 : 1536, OK;
  return *v = which == MAJOR ? CAPABILITY / 10 : which == MINOR ? CAPABILITY % 10 : 0, OK;
}
result cuDevicePrimaryCtxRetain(void **c, int d) { return *c = &lock, OK; }
result cuDevicePrimaryCtxRelease_v2(int d) { return OK; }
result cuCtxSetCurrent(void *c) { return OK; }
result cuStreamCreate(void **s, unsigned flags) { return *s = &lock, OK; }
result cuStreamDestroy_v2(void *s) { return OK; }
result cuEventCreate(void **e, unsigned flags) { return *e = &lock, OK; }
result cuEventDestroy_v2(void *e) { return OK; }
result cuEventRecord(void *e, void *s) { return OK; }
result cuEventSynchronize(void *e) { return OK; }
result cuMemHostAlloc(void **p, size_t n, unsigned flags) { return *p = malloc(n), OK; }
result cuMemFreeHost(void *p) { return free(p), OK; }
result cuMemsetD8Async(address at, unsigned char v, size_t n, void *s) { return memset((void *)at, v, n), OK; }
result cuMemcpyHtoDAsync_v2(address to, const void *from, size_t n, void *s) { return memcpy((void *)to, from, n), OK; }
result cuMemcpyDtoHAsync_v2(void *to, address from, size_t n, void *s) { return memcpy(to, (void *)from, n), OK; }

// An allocation is aligned to 256 bytes and no more, and has a gap before it.
result cuMemAlloc_v2(address *at, size_t n) {
  void *p;
  if (allocated == ALLOCATIONS || posix_memalign(&p, 512, GAP + n)) return OUT_OF_MEMORY;
  pthread_mutex_lock(&lock);
  allocations[allocated++] = (region){ *at = (address)memset((char *)p + GAP, 0xa5, n), n};
  return pthread_mutex_unlock(&lock), OK;
}

result cuMemFree_v2(address at) {
  result r = INVALID;
  pthread_mutex_lock(&lock);
  for (int i = allocated; r && i--;)
    if (allocations[i].base == at) allocations[i] = allocations[--allocated], free((void *)(at - GAP)), r = OK;
  return pthread_mutex_unlock(&lock), r;
}

result cuCtxSetLimit(int which, size_t value) {
  FILE *log = fopen(LOG, "a");
  if (log) fprintf(log, "limit %d is %zu\n", which, value), fclose(log);
  return OK;
}

static void report(kernel *k, int trap) {
  FILE *log = fopen(LOG, "a");
  if (!log) return;
  if (trap) fprintf(log, "trap %s: %s: %s\n", k ? k->name : "parser", trap_text, k && running ? running->text : "");
  if (k && !trap) fprintf(log, "took %lu\n", longest);
  if (k && k->fresh) {
    fprintf(log, "ran %s ", k->name);
    for (int i = 0; i < k->count; i++) fputc('0' + k->code[i].ran, log);
    fputc('\n', log), k->fresh = 0;
  }
  fclose(log);
}

result cuModuleLoadDataEx(kernel **module, const char *ptx, unsigned n, int *options, void **values) {
  pthread_mutex_lock(&lock);
  if (setjmp(trapped)) return report(0, 1), pthread_mutex_unlock(&lock), INVALID_PTX;
  int is_optimized = 1;
  for (unsigned i = 0; i < n; i++)
    if (options[i] == 7) is_optimized = values[i] != 0; // This option is CU_JIT_OPTIMIZATION_LEVEL.
  // A real optimizer may miscompile an own kernel, and the built-in ones would be slow without it.
  if (is_optimized == !!strstr(ptx, ".entry own_kernel(")) return pthread_mutex_unlock(&lock), INVALID_PTX;
  *module = parse(ptx);
  return pthread_mutex_unlock(&lock), OK;
}

result cuModuleGetFunction(kernel **f, kernel *module, const char *name) {
  return *f = module, strcmp(name, module->name) ? NOT_FOUND : OK;
}

// allow lets the next launch access the allocation that an address points into.
static void allow(address at) {
  for (int i = 0; i < region_count; i++)
    if (at - regions[i].base < regions[i].size) return;
  for (int i = allocated; at && i--;)
    if (at - allocations[i].base < allocations[i].size && region_count < sizeof regions / sizeof *regions)
      regions[region_count++] = allocations[i];
}

result cuLaunchKernel(void *f, unsigned gx, unsigned gy, unsigned gz, unsigned bx, unsigned by, unsigned bz,
                      unsigned shared, void *stream, void **args, void **extra) {
  kernel *k = f;
  if (!gx || gx > 0x7fffffff || gy != 1 || gz != 1 || by != 1 || bz != 1) return INVALID;
  pthread_mutex_lock(&lock);
  region_count = 0, running = 0;
  for (int i = 0; i < k->variables && k->variable[i].space == mod_param; i++) {
    memcpy(k->variable[i].data, args[i], k->variable[i].size);
    if (k->variable[i].size == 8) allow(*(address *)args[i]);
  }
  int is_own = !strcmp(k->name, "own_kernel"); // Its only argument is a struct with all its addresses.
  for (size_t i = 0; is_own && i < k->variable[0].size / sizeof(address); i++) allow(((address *)args[0])[i]);
  const call *x = is_own ? NULL : args[5];
  for (uint32_t i = 0; x && x->op == BATCH && i < x->m; i++)
    for (int j = 0; j < 4; j++) allow(*(address *)args[j] + members_of(*(address *)args[4], x)[i].distances[j]);
  if (setjmp(trapped)) return report(k, 1), pthread_mutex_unlock(&lock), ILLEGAL_ADDRESS;
  launch(k, gx, bx);
  report(k, 0);
  return pthread_mutex_unlock(&lock), OK;
}

#define NEED
#include "../graphs.h"
