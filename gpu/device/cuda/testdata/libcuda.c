// This is a fake CUDA driver for tests. It ignores the PTX that it is given and runs the kernel sources in the
// directory KERNELS on the CPU, through OpenCL.
//
// It is as strict as CUDA's specification allows: see streams.h and memory.h. When its caller breaks a rule, it prints
// the reason, and every later call in that context fails with error 700, even after the context has been released.
#define CL_TARGET_OPENCL_VERSION 200
#define CL_USE_DEPRECATED_OPENCL_1_2_APIS
#include <CL/cl.h>
#include <pthread.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "call.h"

#ifndef VERSION
#define VERSION 13000 // of CUDA, as cuDriverGetVersion gives it
#endif

typedef int result;
typedef uint64_t address;

enum { OK, INVALID, OUT_OF_MEMORY, UNAVAILABLE = 46, NO_DEVICE = 100, BAD_DEVICE, NO_CONTEXT = 201, INVALID_PTX = 218 };
enum { OPERATING_SYSTEM = 304, INVALID_HANDLE = 400, NOT_FOUND = 500, NOT_READY = 600, ILLEGAL_ADDRESS = 700, UNKNOWN = 999 };

#ifdef MACHINE // The file machine.h describes the devices instead.
enum { OLD = -6, NO_SM70, CRASHING, COMPILE_ERROR, TAKEN, SPILLING, DEVICES = 16 };
#else
// Each device index simulates a different condition.
enum { HEALTHY, OLD, NO_SM70, CRASHING, COMPILE_ERROR, TAKEN, SPILLING, DEVICES };
static const char *names[] = {"Test GPU", "Old GPU", "New GPU", "Crashing GPU", "Compile Error GPU", "Taken GPU",
                              "Spilling GPU"};
static const int versions[] = {70, 61, 120, 80, 70, 70, 70};
#endif

enum { MEMORY = 1 << 29 };

typedef struct {
  int device_index;
  result error; // sticky
  void *default_stream;
} context;

static context contexts[DEVICES];
static int retained[DEVICES];
static __thread context *current;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static cl_context cl;
static cl_device_id device;
static cl_command_queue queue;
static cl_program program;
static size_t used;

// LOCKED holds the lock until the end of the enclosing block.
static void unlock(int *unused) { pthread_mutex_unlock(&lock); }
#define LOCKED __attribute__((cleanup(unlock))) int locked = pthread_mutex_lock(&lock)

// fail breaks a context for good. The caller holds the lock.
static result fail(context *c, const char *why) {
  if (!c->error) fprintf(stderr, "fake CUDA driver: %s\n", why);
  return c->error = ILLEGAL_ADDRESS;
}

// append_source copies a file of KERNELS and the files that it includes.
static void append_source(FILE *to, const char *name) {
  char line[4096], included[64];
  snprintf(line, sizeof line, "%s/%s", KERNELS, name);
  FILE *from = fopen(line, "r");
  while (from && fgets(line, sizeof line, from))
    if (sscanf(line, "#include \"%63[^\"]", included) == 1) append_source(to, included);
    else fputs(line, to);
  if (from) fclose(from);
}

// build_program gives PoCL no path, because its cache of compiled kernels would then be useless in another clone.
static cl_int build_program(void) {
  char *source;
  size_t size;
  FILE *text = open_memstream(&source, &size);
  append_source(text, "cuda.cl"), fclose(text);
  program = clCreateProgramWithSource(cl, 1, (const char **)&source, 0, 0), free(source);
  return clBuildProgram(program, 1, &device, "", 0, 0);
}

#ifdef MACHINE
#include "machine.h"
#else
static result machine_init(void) { return OK; }
static int machine_skips(const char *function) { return 0; }
static result machine_call(const char *function, size_t bytes) { return OK; }
static void machine_name(void *function, const char *name) {}
static int machine_faults(void *function, unsigned n) { return 0; }
result cuDeviceGetCount(int *n) { return *n = DEVICES, OK; }
result cuDeviceGet(int *d, int n) { return *d = n, n < DEVICES ? OK : BAD_DEVICE; }
result cuDeviceGetName(char *name, int n, int d) { return snprintf(name, n, "%s", names[d]), OK; }
result cuDeviceTotalMem_v2(size_t *n, int d) { return *n = MEMORY, OK; }
result cuDeviceGetAttribute(int *v, int which, int d) {
  enum { COMPUTE_MODE = 20, MAJOR = 75, MINOR, EXCLUSIVE_PROCESS = 3 };
  *v = which == MAJOR ? versions[d] / 10 : which == MINOR ? versions[d] % 10 : 0;
  if (which == COMPUTE_MODE && d == TAKEN) *v = EXCLUSIVE_PROCESS;
  return OK;
}
result cuDeviceGetUuid(unsigned char id[16], int d) { return memset(id, 0x10 + d, 16), OK; }
result cuMemGetInfo_v2(size_t *free, size_t *total) {
  LOCKED;
  return *free = used < MEMORY ? MEMORY - used : 0, *total = MEMORY, OK;
}
#endif

#define NEED                                            \
  if (!current || !retained[current->device_index]) return NO_CONTEXT; \
  if (machine_call(__func__, 0)) return ILLEGAL_ADDRESS; \
  if (machine_skips(__func__)) return OK; \
  if (current->error) return current->error

result cuInit(unsigned flags) {
  setenv("PATH", "/usr/bin:/bin", 0); // PoCL needs PATH to find a linker, and workers have no environment
  setenv("POCL_WORK_GROUP_SPECIALIZATION", "0", 1); // All tests then share one compiled copy of each kernel.
  pthread_mutex_lock(&lock);
  cl_platform_id platform;
  cl_int e = 0;
  if (!cl && (clGetPlatformIDs(1, &platform, 0) || clGetDeviceIDs(platform, CL_DEVICE_TYPE_ALL, 1, &device, 0))) e = 1;
  if (!cl && !e) {
    cl = clCreateContext(0, 1, &device, 0, 0, &e);
    queue = clCreateCommandQueue(cl, device, 0, &e);
  }
  pthread_mutex_unlock(&lock);
  return e ? NO_DEVICE : machine_init();
}

result cuDriverGetVersion(int *v) { return *v = VERSION, OK; }
result cuGetErrorString(result r, const char **s) {
  return *s = r == ILLEGAL_ADDRESS ? "an illegal memory access was encountered" : r == BAD_DEVICE ? "invalid device ordinal" : "an error", OK;
}

// NVIDIA's driver listens on an abstract Unix socket, and does not document which call opens it. This one does so as late
// as possible, and for every context.
static result listen_once(void) {
  struct sockaddr_un at = {AF_UNIX}; // With only the family, the kernel chooses an abstract name.
  int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
  int failed = fd < 0 || bind(fd, (struct sockaddr *)&at, sizeof at.sun_family) || listen(fd, 1);
  return close(fd), failed ? OPERATING_SYSTEM : OK;
}

result cuDevicePrimaryCtxRetain(void **c, int d) {
  if (d == TAKEN) return UNAVAILABLE;
  if (listen_once()) return OPERATING_SYSTEM;
  return retained[d]++, contexts[d].device_index = d, *c = &contexts[d], OK;
}
result cuDevicePrimaryCtxRelease_v2(int d) { return retained[d]--, OK; }
result cuCtxSetCurrent(void *c) { return current = c, OK; }

result cuModuleLoadDataEx(void **module, const void *ptx, unsigned n, int *options, void **values) {
  NEED;
  char *log = "", none[1];
  size_t size = 0;
  for (unsigned i = 0; i < n; i++) {
    if (options[i] == 5) log = values[i];
    if (options[i] == 6) size = (size_t)values[i];
  }
  if (current->device_index == NO_SM70 && strstr(ptx, ".target sm_70")) return snprintf(log, size, "sm_70 is no longer supported"), INVALID_PTX;
  if (current->device_index == COMPILE_ERROR) return snprintf(log, size, "line 7: simulated compile error"), INVALID_PTX;
  if (!strstr(ptx, ".entry")) return snprintf(log, size, "no kernel"), INVALID_PTX;
  pthread_mutex_lock(&lock);
  cl_int e = 0;
  if (!program) {
    e = build_program();
    if (e) clGetProgramBuildInfo(program, device, CL_PROGRAM_BUILD_LOG, size, log, 0);
  }
  pthread_mutex_unlock(&lock);
  return *module = program, e ? INVALID_PTX : OK;
}

result cuModuleGetFunction(void **f, void *module, const char *name) {
  NEED;
  cl_int e;
  char portable[64]; // Outside PTX, the variants name__variant are a single kernel.
  snprintf(portable, sizeof portable, "%.*s", (int)(strstr(name, "__") ? strstr(name, "__") - name : strlen(name)), name);
  *f = clCreateKernel(module, portable, &e);
  if (!e) machine_name(*f, name);
  return e ? NOT_FOUND : OK;
}

#include "memory.h"
#include "streams.h"
#include "graphs.h"
