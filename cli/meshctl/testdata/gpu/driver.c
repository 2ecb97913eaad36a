// A fake libcuda.so.1 and libnvidia-ml.so.1 with one 24 GiB GPU that computes nothing.
// All processes share the driver's state through files in the directory STATE:
//
//   uvm            simulates /dev/nvidia-uvm; cuInit fails without it
//   processes/PID  "GIB LOAD" of each process that has a context
//   reads          grows by one byte each time NVML lists the processes
//   wsl            if it exists, NVML cannot list processes
//   watched        if it exists, creating a context blocks until NVML has listed the processes three times
//   container      if it exists, NVML reports process IDs of another namespace
//   sockets        if it exists, creating a context also tries to create a pair of sockets
#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

typedef unsigned long long u64;

// use_resources opens more files and maps more memory than the limits of a CPU-only worker allow.
static int use_resources(void) {
  for (int i = 0; i < 200; i++)
    if (open("/dev/null", O_RDONLY) < 0) return 304;
  return mmap(0, 5ull << 29, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0) == MAP_FAILED ? 2 : 0;
}

static long reads(void) {
  struct stat s;
  return stat(STATE "/reads", &s) ? 0 : s.st_size;
}

static FILE *process(int pid, const char *mode) {
  char path[4096];
  snprintf(path, sizeof path, "%s/processes/%d", STATE, pid);
  return fopen(path, mode);
}

int cuInit(unsigned flags) {
  static int started;
  return access(STATE "/uvm", F_OK) ? 999 : started++ ? 0 : use_resources();
}
int cuDevicePrimaryCtxRetain(void **c, int d) {
  int pair[2];
  if (!access(STATE "/sockets", F_OK)) socketpair(AF_UNIX, SOCK_STREAM, 0, pair);
  FILE *f = process(getpid(), "w");
  fputs("1 90\n", f), fclose(f);
  for (long n = reads(); !access(STATE "/watched", F_OK) && reads() < n + 3;) usleep(10000);
  return *c = "context", use_resources();
}
int cuDevicePrimaryCtxRelease_v2(int d) { return fclose(process(getpid(), "w")); }
int cuDriverGetVersion(int *v) { return *v = 13000, 0; }
int cuDeviceGet(int *d, int n) { return *d = n, n ? 101 : 0; }
int cuDeviceGetName(char *name, int n, int d) { return strcpy(name, "Fake GPU"), 0; }
int cuDeviceTotalMem_v2(size_t *n, int d) { return *n = 24ull << 30, 0; }
int cuDeviceGetAttribute(int *v, int which, int d) { return *v = 8, 0; }
int cuGetErrorString(int r, const char **s) { return *s = "fake error", 0; }
int cuModuleGetFunction(void **f, void *module, const char *name) { return *f = "kernel", 0; }
int cuMemAlloc_v2(u64 *at, size_t n) { return *at = 4096, 0; }
int cuMemHostAlloc(void **p, size_t n, unsigned flags) { return *p = calloc(1, n), 0; }

#define NOTHING(name) int name() { return 0; }
NOTHING(cuDeviceGetCount) NOTHING(cuCtxSetCurrent) NOTHING(cuModuleLoadDataEx) NOTHING(cuMemFree_v2) NOTHING(cuMemFreeHost)
NOTHING(cuMemsetD8Async) NOTHING(cuMemcpyHtoDAsync_v2) NOTHING(cuMemcpyDtoHAsync_v2) NOTHING(cuStreamCreate) NOTHING(cuStreamDestroy_v2)
NOTHING(cuEventCreate) NOTHING(cuEventDestroy_v2) NOTHING(cuEventRecord) NOTHING(cuEventSynchronize) NOTHING(cuLaunchKernel)
NOTHING(nvmlInit_v2) NOTHING(nvmlShutdown)

int nvmlDeviceGetCount_v2(unsigned *n) { return *n = 1, 0; }
int nvmlDeviceGetHandleByIndex_v2(unsigned i, const char **d) { return *d = "gpu", 0; }

struct running { unsigned pid; u64 memory; unsigned instances[2]; };
struct sample { unsigned pid; u64 time; unsigned load, others[3]; };
static struct running running[16];
static struct sample samples[16];
static unsigned count;

static int list(void *to, unsigned *n, void *from, size_t each) {
  int fits = to && *n >= count;
  if (fits) memcpy(to, from, count * each);
  return *n = count, fits ? 0 : 7; // insufficient size
}

int nvmlDeviceGetComputeRunningProcesses_v3(void *d, unsigned *n, void *to) {
  if (!access(STATE "/wsl", F_OK)) return 3; // not supported
  DIR *dir = opendir(STATE "/processes");
  count = 0;
  for (struct dirent *e; count < 16 && (e = readdir(dir));) {
    unsigned pid = atoi(e->d_name), gib, load;
    FILE *f = getpgid(pid) < 0 ? 0 : process(pid, "r");
    if (!access(STATE "/container", F_OK)) pid += 1000000;
    if (f && fscanf(f, "%u %u", &gib, &load) == 2)
      running[count] = (struct running){pid, (u64)gib << 30}, samples[count++] = (struct sample){pid, reads(), load};
    if (f) fclose(f);
  }
  closedir(dir);
  if (list(to, n, running, sizeof *running)) return 7;
  FILE *f = fopen(STATE "/reads", "a");
  return fputc('.', f), fclose(f);
}
int nvmlDeviceGetProcessUtilization(void *d, void *to, unsigned *n, u64 since) { return list(to, n, samples, sizeof *samples); }
