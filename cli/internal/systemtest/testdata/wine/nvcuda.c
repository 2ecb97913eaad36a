// This is a fake nvcuda.dll with one GPU, whose memory is host memory. It implements the kernels fill and pairwise in C
// and reports all others as missing. Like the real driver, it keeps the current context per thread and does not zero
// new memory.
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <windows.h>

enum { OK, INVALID, OUT_OF_MEMORY, BAD_DEVICE = 101, NO_CONTEXT = 201, INVALID_PTX = 218, NOT_FOUND = 500 };

static int context, stream, event; // Only the addresses matter.
static DWORD current;              // This is the thread-local slot of the current context.

#define NEED_CONTEXT \
  if (TlsGetValue(current) != &context) return NO_CONTEXT

BOOL WINAPI DllMain(HINSTANCE self, DWORD reason, void *reserved) {
  if (reason == DLL_PROCESS_ATTACH) current = TlsAlloc();
  return TRUE;
}

// A driver may print, which must not corrupt the worker's frames.
int cuInit(unsigned flags) {
  DWORD written;
  WriteFile(GetStdHandle(STD_OUTPUT_HANDLE), "fake driver\n", 12, &written, NULL);
  return OK;
}

int cuDriverGetVersion(int *v) { return *v = 13000, OK; }
int cuGetErrorString(int r, const char **s) { return *s = r == NOT_FOUND ? "named symbol not found" : "an error", OK; }
int cuDeviceGetCount(int *n) { return *n = 1, OK; }
int cuDeviceGet(int *d, int ordinal) { return *d = 0, ordinal ? BAD_DEVICE : OK; }
int cuDeviceGetName(char *name, int n, int d) { return snprintf(name, n, "Fake GPU"), OK; }
int cuDeviceGetUuid(char uuid[16], int d) { return memset(uuid, 0x11, 16), OK; }
int cuDeviceTotalMem_v2(size_t *n, int d) { return *n = 8ull << 30, OK; }
int cuMemGetInfo_v2(size_t *available, size_t *total) { return *available = 7ull << 30, *total = 8ull << 30, OK; }
int cuDeviceGetAttribute(int *v, int which, int d) { return *v = which == 75 ? 8 : 9, OK; } // capability 8.9
int cuDevicePrimaryCtxRetain(void **c, int d) { return *c = &context, OK; }
int cuDevicePrimaryCtxRelease_v2(int d) { return OK; }
int cuCtxSetCurrent(void *c) { return TlsSetValue(current, c), OK; }

int cuStreamCreate(void **s, unsigned flags) { NEED_CONTEXT; return *s = &stream, OK; }
int cuStreamDestroy_v2(void *s) { return OK; }
int cuEventCreate(void **e, unsigned flags) { NEED_CONTEXT; return *e = &event, OK; }
int cuEventDestroy_v2(void *e) { return OK; }
int cuEventRecord(void *e, void *s) { NEED_CONTEXT; return e == &event && s == &stream ? OK : INVALID; }
int cuEventSynchronize(void *e) { NEED_CONTEXT; return e == &event ? OK : INVALID; }

int cuMemAlloc_v2(void **p, size_t n) {
  NEED_CONTEXT;
  return (*p = malloc(n)) ? memset(*p, 0xa5, n), OK : OUT_OF_MEMORY;
}
int cuMemFree_v2(void *p) { NEED_CONTEXT; return free(p), OK; }
int cuMemHostAlloc(void **p, size_t n, unsigned flags) { return cuMemAlloc_v2(p, n); }
int cuMemFreeHost(void *p) { return cuMemFree_v2(p); }
int cuMemsetD8Async(void *p, unsigned char v, size_t n, void *s) { NEED_CONTEXT; return memset(p, v, n), OK; }
int cuMemcpyHtoDAsync_v2(void *to, void *from, size_t n, void *s) { NEED_CONTEXT; return memcpy(to, from, n), OK; }
int cuMemcpyDtoHAsync_v2(void *to, void *from, size_t n, void *s) { NEED_CONTEXT; return memcpy(to, from, n), OK; }

// A call mirrors simt.Args.
typedef struct {
  uint32_t op, flags, types[4], m, n, k, l, p[10], q[6];
} call;

typedef void kernel(size_t i, float *dst, const float *a, const float *b, const call *x);

static void fill(size_t i, float *dst, const float *a, const float *b, const call *x) { memcpy(&dst[i], x->p, 4); }

static void pairwise(size_t i, float *dst, const float *a, const float *b, const call *x) {
  enum { MUL = 33, BY_ROW = 1 };
  float w = b[x->flags & BY_ROW ? i % x->n : i];
  dst[i] = x->op == MUL ? a[i] * w : a[i] + w;
}

int cuModuleLoadDataEx(void **module, const char *ptx, unsigned n, int *options, void **values) {
  NEED_CONTEXT;
  return *module = &context, strstr(ptx, ".entry") ? OK : INVALID_PTX;
}

int cuModuleGetFunction(kernel **f, void *module, const char *name) {
  NEED_CONTEXT;
  *f = !strcmp(name, "fill") ? fill : !strcmp(name, "pairwise") ? pairwise : NULL;
  return *f ? OK : NOT_FOUND;
}

int cuLaunchKernel(kernel *f, unsigned gx, unsigned gy, unsigned gz, unsigned bx, unsigned by, unsigned bz,
                   unsigned shared, void *s, void **args, void **extra) {
  NEED_CONTEXT;
  if (!gx || gy != 1 || gz != 1 || !bx || by != 1 || bz != 1 || s != &stream || extra) return INVALID;
  const call *x = args[5];
  for (size_t i = 0; i < (size_t)gx * bx && i < (size_t)x->m * x->n; i++)
    f(i, *(float **)args[0], *(float **)args[1], *(float **)args[2], x);
  return OK;
}
