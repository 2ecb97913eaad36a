// This header wraps the CUDA driver API, which is loaded at run time with dlopen. Every function sets the
// current context itself, because a goroutine may run on a different OS thread for each call.
#include <dlfcn.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

typedef int result; // 0 is success
typedef uint64_t address;

enum {
  BLOCKING = 1, // CU_EVENT_BLOCKING_SYNC: a waiting thread sleeps
  NO_TIMING = 2,    // CU_EVENT_DISABLE_TIMING
  NON_BLOCKING = 1,    // CU_STREAM_NON_BLOCKING: no implicit sync with the default stream
  ERROR_LOG = 5,
  ERROR_LOG_SIZE = 6,
  STAGE = 4 << 20, // size in bytes of each half of the pinned staging buffer
};

#define FUNCTIONS(F)                                                                     \
  F(init, "cuInit", (unsigned))                                                          \
  F(version, "cuDriverGetVersion", (int *))                                              \
  F(count, "cuDeviceGetCount", (int *))                                                  \
  F(device, "cuDeviceGet", (int *, int))                                                 \
  F(name, "cuDeviceGetName", (char *, int, int))                                         \
  F(total, "cuDeviceTotalMem_v2", (size_t *, int))                                       \
  F(attribute, "cuDeviceGetAttribute", (int *, int, int))                                \
  F(retain, "cuDevicePrimaryCtxRetain", (void **, int))                                  \
  F(release, "cuDevicePrimaryCtxRelease_v2", (int))                                      \
  F(current, "cuCtxSetCurrent", (void *))                                                \
  F(load, "cuModuleLoadDataEx", (void **, const void *, unsigned, int *, void **))       \
  F(function, "cuModuleGetFunction", (void **, void *, const char *))                    \
  F(alloc, "cuMemAlloc_v2", (address *, size_t))                                         \
  F(free, "cuMemFree_v2", (address))                                                     \
  F(pin, "cuMemHostAlloc", (void **, size_t, unsigned))                                  \
  F(unpin, "cuMemFreeHost", (void *))                                                    \
  F(fill, "cuMemsetD8Async", (address, unsigned char, size_t, void *))                   \
  F(in, "cuMemcpyHtoDAsync_v2", (address, const void *, size_t, void *))                 \
  F(out, "cuMemcpyDtoHAsync_v2", (void *, address, size_t, void *))                      \
  F(stream, "cuStreamCreate", (void **, unsigned))                                       \
  F(destroy_stream, "cuStreamDestroy_v2", (void *))                                      \
  F(event, "cuEventCreate", (void **, unsigned))                                         \
  F(destroy_event, "cuEventDestroy_v2", (void *))                                        \
  F(record, "cuEventRecord", (void *, void *))                                           \
  F(wait, "cuEventSynchronize", (void *))                                                \
  F(launch, "cuLaunchKernel",                                                            \
    (void *, unsigned, unsigned, unsigned, unsigned, unsigned, unsigned, unsigned, void *, void **, void **)) \
  F(explain, "cuGetErrorString", (result, const char **))

typedef struct {
#define F(name, symbol, args) result(*name) args;
  FUNCTIONS(F)
#undef F
} library;

// These are the cuBLAS functions. cuBLAS is optional, because it is not part of the driver.
#define CUBLAS_FUNCTIONS(F)                                                              \
  F(create, "cublasCreate_v2", (void **))                                                \
  F(destroy, "cublasDestroy_v2", (void *))                                               \
  F(stream, "cublasSetStream_v2", (void *, void *))                                      \
  F(sgemm, "cublasSgemmStridedBatched",                                                  \
    (void *, int, int, int, int, int, const float *, const float *, int, long long, const float *, int, long long, \
     const float *, float *, int, long long, int))

typedef struct {
#define F(name, symbol, args) result(*name) args;
  CUBLAS_FUNCTIONS(F)
#undef F
  void *handle; // null if cuBLAS is not in use
} cublas;

// A gpu is one device and the resources that the begin function creates on it.
typedef struct {
  library f;
  cublas p;
  int device;
  void *context, *stream, *done, *copied[2];
  char *stage; // double buffer: one half is filled while the other is transferred
} gpu;

// A launch mirrors simt.Launch.
typedef struct {
  uint64_t function, groups;
  address at[5];
  uint32_t call[26];
} launch;

// open_library loads the driver. It returns an error message, or null on success.
static const char *open_library(library *f, const char *path) {
  void *h = dlopen(path, RTLD_NOW | RTLD_LOCAL);
  if (!h) return dlerror();
  setenv("CUDA_DEVICE_ORDER", "PCI_BUS_ID", 0); // number GPUs in the same order as NVML
#define F(name, symbol, args)                                                            \
  if (!(*(void **)&f->name = dlsym(h, symbol))) return "missing symbol " symbol;
  FUNCTIONS(F)
#undef F
  return 0;
}

static result explain(library *f, result r, const char **text) { return f->explain(r, text); }

#define TRY(call)                                                                        \
  do {                                                                                   \
    result r = (call);                                                                   \
    if (r) return r;                                                                     \
  } while (0)

// describe queries a GPU without creating a context. Attributes 75 and 76 are its compute capability.
static result describe(library *f, int which, int *device, char name[256], size_t *memory, int version[3]) {
  TRY(f->init(0));
  TRY(f->version(&version[0]));
  TRY(f->device(device, which));
  TRY(f->name(name, 256, *device));
  TRY(f->total(memory, *device));
  TRY(f->attribute(&version[1], 75, *device));
  return f->attribute(&version[2], 76, *device);
}

static result begin(gpu *c) {
  TRY(c->f.retain(&c->context, c->device));
  TRY(c->f.current(c->context));
  TRY(c->f.stream(&c->stream, NON_BLOCKING));
  TRY(c->f.event(&c->done, BLOCKING | NO_TIMING));
  for (int i = 0; i < 2; i++) TRY(c->f.event(&c->copied[i], BLOCKING | NO_TIMING));
  return c->f.pin((void **)&c->stage, 2 * STAGE, 0);
}

// end releases the context, along with everything that was created, allocated or loaded in it.
static void end(gpu *c) {
  if (!c->context) return;
  c->f.current(c->context);
  if (c->p.handle) c->p.destroy(c->p.handle);
  if (c->stage) c->f.unpin(c->stage);
  for (int i = 0; i < 2; i++)
    if (c->copied[i]) c->f.destroy_event(c->copied[i]);
  if (c->done) c->f.destroy_event(c->done);
  if (c->stream) c->f.destroy_stream(c->stream);
  c->f.current(0);
  c->f.release(c->device);
  c->context = c->stream = c->done = c->copied[0] = c->copied[1] = c->stage = c->p.handle = 0;
}

// load JIT-compiles a PTX module and looks up the named kernel.
static result load(gpu *c, const char *ptx, const char *name, uint64_t *f, char *log, size_t size) {
  int options[] = {ERROR_LOG, ERROR_LOG_SIZE};
  void *values[] = {log, (void *)size}, *module;
  TRY(c->f.current(c->context));
  TRY(c->f.load(&module, ptx, 2, options, values));
  return c->f.function((void **)f, module, name);
}

// alloc allocates device memory and zeroes it before any later work on the stream.
static result alloc(gpu *c, size_t n, address *at) {
  TRY(c->f.current(c->context));
  TRY(c->f.alloc(at, n));
  return c->f.fill(*at, 0, n, c->stream);
}

static result zero(gpu *c, address at, size_t n) {
  TRY(c->f.current(c->context));
  return c->f.fill(at, 0, n, c->stream);
}

// release zeroes device memory, waits for that to finish and frees the memory.
static result release(gpu *c, address at, size_t n) {
  TRY(zero(c, at, n));
  TRY(c->f.record(c->copied[0], c->stream));
  TRY(c->f.wait(c->copied[0]));
  return c->f.free(at);
}

static result copy_in(gpu *c, address to, const char *from, size_t n) {
  TRY(c->f.current(c->context));
  for (int half = 0; n > 0; half = !half) {
    size_t part = n < STAGE ? n : STAGE;
    TRY(c->f.wait(c->copied[half]));
    memcpy(c->stage + half * STAGE, from, part);
    TRY(c->f.in(to, c->stage + half * STAGE, part, c->stream));
    TRY(c->f.record(c->copied[half], c->stream));
    to += part, from += part, n -= part;
  }
  for (int half = 0; half < 2; half++) TRY(c->f.wait(c->copied[half]));
  return 0;
}

static result copy_out(gpu *c, char *to, address from, size_t n) {
  TRY(c->f.current(c->context));
  char *pending = 0; // destination of the half that is being transferred
  size_t rest = 0;
  for (int half = 0; n > 0 || rest > 0; half = !half) {
    size_t part = n < STAGE ? n : STAGE;
    if (part) {
      TRY(c->f.out(c->stage + half * STAGE, from, part, c->stream));
      TRY(c->f.record(c->copied[half], c->stream));
    }
    if (rest) {
      TRY(c->f.wait(c->copied[!half]));
      memcpy(pending, c->stage + !half * STAGE, rest);
    }
    pending = to, rest = part;
    to += part, from += part, n -= part;
  }
  return 0;
}

// open_cublas loads and initializes cuBLAS. It returns an error message, or null on success.
static const char *open_cublas(gpu *c, const char *path) {
  void *h = dlopen(path, RTLD_NOW | RTLD_LOCAL);
  if (!h) return dlerror();
#define F(name, symbol, args)                                                            \
  if (!(*(void **)&c->p.name = dlsym(h, symbol))) return "missing symbol " symbol;
  CUBLAS_FUNCTIONS(F)
#undef F
  c->f.current(c->context);
  return c->p.create(&c->p.handle) || c->p.stream(c->p.handle, c->stream) ? "initialization failed" : 0;
}

enum { TRANS_A = 1, TRANS_B = 2, NO_MEMORY = 2, FAILED = 999 };

// multiply computes alpha·A·B + beta·Dst as Dstᵀ = Bᵀ·Aᵀ, because cuBLAS is column-major. q holds Dst's batch
// stride as two words.
static result multiply(gpu *c, const launch *l) {
  if (!c->p.handle) return FAILED;
  const uint32_t *x = l->call, m = x[6], n = x[7], k = x[8], batch = x[9] ? x[9] : 1, *p = x + 10, *q = x + 20;
  int a = x[1] & TRANS_A ? 1 : 0, b = x[1] & TRANS_B ? 1 : 0;
  int lda = p[0] ? p[0] : a ? m : k, ldb = p[1] ? p[1] : b ? k : n, ldd = p[2] ? p[2] : n;
  float alpha = 1, beta;
  if (p[6]) memcpy(&alpha, &p[6], 4);
  memcpy(&beta, &p[7], 4);
  result r = c->p.sgemm(c->p.handle, b, a, n, m, k, &alpha, (const float *)l->at[2], ldb, p[4], (const float *)l->at[1], lda, p[3],
                        &beta, (float *)l->at[0], ldd, (long long)q[1] << 32 | q[0], batch);
  return r == 3 ? NO_MEMORY : r ? FAILED : 0;
}

// run enqueues the n launches in order, with 256 threads per work-group, and waits for them to finish.
static result run(gpu *c, const launch *l, size_t n) {
  TRY(c->f.current(c->context));
  for (const launch *end = l + n; l < end; l++) {
    if (!l->function) { // function 0 means a cuBLAS call
      TRY(multiply(c, l));
      continue;
    }
    void *args[6];
    for (int i = 0; i < 5; i++) args[i] = (void *)&l->at[i];
    args[5] = (void *)l->call;
    TRY(c->f.launch((void *)l->function, l->groups, 1, 1, 256, 1, 1, 0, c->stream, args, 0));
  }
  TRY(c->f.record(c->done, c->stream));
  return c->f.wait(c->done);
}
