// With -DMACHINE='"DIR"', the fake driver simulates the machine that files in DIR describe, for all processes at once:
//
//   gpus       one line per GPU, in CUDA's order: ID, compute capability, MiB and model. Every byte of its UUID is ID.
//   broken.ID  while it exists, every call in a context of that GPU fails
//   full.ID    while it exists, allocations of more than a page fail, as if another program had taken the memory
//   hold.ID    while it exists, waiting for the GPU blocks once the process has launched as many kernels as it says;
//              the driver then creates waiting.ID
//   faulty     names a kernel or cuda_graphs, which then faults; a number after a kernel's name limits that
//              to commands with this N
//   instant    while it exists, kernels and copies do nothing, which keeps benchmarks short
//   jit        grows by one byte whenever a process finds no compiled kernels under CUDA_CACHE_PATH
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

static struct {
  int id, capability, launches;
  size_t mib;
  char model[64];
} gpus[DEVICES];
static int count;

static const char *state_file(char *path, const char *name) {
  return sprintf(path, "%s/%s.%d", MACHINE, name, gpus[current->device_index].id), path;
}

static int is(const char *state) {
  char path[4096];
  return !access(state_file(path, state), F_OK);
}

static int is_held(void) {
  char path[4096];
  int after = 0;
  FILE *f = fopen(state_file(path, "hold"), "r");
  if (f) fscanf(f, "%d", &after), fclose(f);
  return f && gpus[current->device_index].launches >= after;
}

static void append(const char *path) {
  int fd = open(path, O_WRONLY | O_CREAT | O_APPEND, 0600);
  write(fd, ".", 1), close(fd);
}

// machine_init also generates the machine code of all kernels. PoCL would otherwise run a linker at the first launch
// of each, which a confined worker cannot do.
static result machine_init(void) {
  if (count) return OK;
  FILE *f = fopen(MACHINE "/gpus", "r");
  if (!f) return NO_DEVICE;
  while (count < DEVICES &&
         fscanf(f, "%d %d %zu %63[^\n]", &gpus[count].id, &gpus[count].capability, &gpus[count].mib, gpus[count].model) == 4)
    count++;
  fclose(f);
  size_t size;
  if (build_program()) return UNKNOWN;
  return clGetProgramInfo(program, CL_PROGRAM_BINARY_SIZES, sizeof size, &size, 0) ? UNKNOWN : OK;
}

static void use_jit_cache(void) {
  char path[4096], *dir = getenv("CUDA_CACHE_PATH");
  if (!dir) return;
  snprintf(path, sizeof path, "%s/kernels", dir);
  if (access(path, F_OK)) mkdir(dir, 0700), append(path), append(MACHINE "/jit");
}

// machine_name remembers the name of a function, because its variants are one kernel in OpenCL.
static struct {
  void *function;
  char name[64];
} functions[4096];
static int function_count;

static void machine_name(void *function, const char *name) {
  LOCKED;
  int i = function_count++ % 4096;
  functions[i].function = function, snprintf(functions[i].name, sizeof functions[i].name, "%s", name);
}

// is_faulty reports whether the named kernel faults in a command with the given N.
static int is_faulty(const char *name, unsigned n) {
  char faulty[64] = "";
  unsigned only = n;
  FILE *f = fopen(MACHINE "/faulty", "r");
  if (f) fscanf(f, "%63s %u", faulty, &only), fclose(f);
  return !strcmp(name, faulty) && n == only;
}

static int machine_faults(void *function, unsigned n) {
  for (int i = 0; i < function_count && i < 4096; i++)
    if (functions[i].function == function) return is_faulty(functions[i].name, n);
  return 0;
}

// machine_call is called by every function that needs a context, and by cuMemAlloc again with the size.
static result machine_call(const char *function, size_t bytes) {
  char path[4096];
  if (bytes) return bytes > 4096 && is("full");
  if (!strcmp(function, "cuModuleLoadDataEx")) use_jit_cache();
  if (!strcmp(function, "cuLaunchKernel")) gpus[current->device_index].launches++;
  if (!strcmp(function, "cuEventSynchronize") && is_held())
    for (append(state_file(path, "waiting")); is("hold") && !is("broken");) usleep(20000);
  if (!strcmp(function, "cuGraphLaunch") && is_faulty("cuda_graphs", 0)) current->error = ILLEGAL_ADDRESS;
  return is("broken");
}

static int machine_skips(const char *function) {
  return (!strcmp(function, "cuLaunchKernel") || strstr(function, "Async")) && !access(MACHINE "/instant", F_OK);
}

result cuDeviceGetCount(int *n) { return *n = count, OK; }
result cuDeviceGet(int *d, int n) { return *d = n, n < count ? OK : BAD_DEVICE; }
result cuDeviceGetName(char *name, int n, int d) { return snprintf(name, n, "%s", gpus[d].model), OK; }
result cuDeviceTotalMem_v2(size_t *n, int d) { return *n = gpus[d].mib << 20, OK; }
result cuDeviceGetAttribute(int *v, int which, int d) { return *v = which == 75 ? gpus[d].capability / 10 : which == 76 ? gpus[d].capability % 10 : 0, OK; }
result cuDeviceGetUuid(unsigned char id[16], int d) { return memset(id, gpus[d].id, 16), OK; }
result cuMemGetInfo_v2(size_t *free, size_t *total) { return *total = gpus[current->device_index].mib << 20, *free = *total - used, OK; }
