// This is a fake nvml.dll for the GPU of nvcuda.c. It includes NVIDIA's header, so its signatures and struct layouts
// are the real ones. It behaves as under WDDM: the desktop's programs count as computing, and no process has a known
// memory use. While the file C:\game exists, a game loads the GPU. With -DOLD it has the first process list format.
#define NVML_LIB_EXPORT
#define NVML_NO_UNVERSIONED_FUNC_DEFS
#include <nvml.h>
#include <stdio.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

#define UUID "GPU-11111111-1111-1111-1111-111111111111"
#define RESULT(assignment) return gpu.handle == GPU.handle ? (assignment, NVML_SUCCESS) : NVML_ERROR_INVALID_ARGUMENT
#define GPU ((nvmlDevice_t){(void *)0x1234567800})
#define LOAD (access("C:\\game", F_OK) ? 0 : 90)

typedef unsigned long long u64;
enum { SHELL = 1000, BROWSER = 1004, GAME = 5000000 };

nvmlReturn_t nvmlInit_v2(void) { return NVML_SUCCESS; }
nvmlReturn_t nvmlShutdown(void) { return NVML_SUCCESS; }
nvmlReturn_t nvmlSystemGetDriverVersion(char *s, unsigned n) { return snprintf(s, n, "581.29"), NVML_SUCCESS; }
nvmlReturn_t nvmlDeviceGetCount_v2(unsigned *n) { return *n = 1, NVML_SUCCESS; }
nvmlReturn_t nvmlDeviceGetHandleByIndex_v2(unsigned i, nvmlDevice_t *gpu) {
  return *gpu = GPU, i ? NVML_ERROR_INVALID_ARGUMENT : NVML_SUCCESS;
}
nvmlReturn_t nvmlDeviceGetHandleByUUID(const char *uuid, nvmlDevice_t *gpu) {
  return *gpu = GPU, strcmp(uuid, UUID) ? NVML_ERROR_NOT_FOUND : NVML_SUCCESS;
}

nvmlReturn_t nvmlDeviceGetName(nvmlDevice_t gpu, char *s, unsigned n) { RESULT(snprintf(s, n, "Fake GPU")); }
nvmlReturn_t nvmlDeviceGetUUID(nvmlDevice_t gpu, char *s, unsigned n) { RESULT(snprintf(s, n, UUID)); }
nvmlReturn_t nvmlDeviceGetPciInfo_v3(nvmlDevice_t gpu, nvmlPciInfo_t *p) {
  RESULT((*p = (nvmlPciInfo_t){.domain = 1, .bus = 0x65, .device = 2}));
}
nvmlReturn_t nvmlDeviceGetMemoryInfo(nvmlDevice_t gpu, nvmlMemory_t *m) {
  RESULT((*m = (nvmlMemory_t){.total = 8ull << 30, .free = 7ull << 30, .used = 1ull << 30}));
}
nvmlReturn_t nvmlDeviceGetUtilizationRates(nvmlDevice_t gpu, nvmlUtilization_t *u) {
  RESULT((*u = (nvmlUtilization_t){.gpu = LOAD, .memory = 3}));
}
nvmlReturn_t nvmlDeviceGetTemperature(nvmlDevice_t gpu, nvmlTemperatureSensors_t sensor, unsigned *celsius) {
  RESULT(*celsius = sensor == NVML_TEMPERATURE_GPU ? 41 : 0);
}
nvmlReturn_t nvmlDeviceGetPowerUsage(nvmlDevice_t gpu, unsigned *mw) { RESULT(*mw = 20000); }
nvmlReturn_t nvmlDeviceGetEnforcedPowerLimit(nvmlDevice_t gpu, unsigned *mw) { RESULT(*mw = 450000); }
nvmlReturn_t nvmlDeviceGetTotalEnergyConsumption(nvmlDevice_t gpu, u64 *mj) { RESULT(*mj = 1ull << 40); }
nvmlReturn_t nvmlDeviceGetTotalEccErrors(nvmlDevice_t gpu, nvmlMemoryErrorType_t type, nvmlEccCounterType_t counter,
                                         u64 *n) {
  RESULT(*n = type == NVML_MEMORY_ERROR_TYPE_UNCORRECTED && counter == NVML_VOLATILE_ECC ? 0 : 99);
}
nvmlReturn_t nvmlDeviceGetCurrentClocksThrottleReasons(nvmlDevice_t gpu, u64 *bits) {
  RESULT(*bits = nvmlClocksThrottleReasonSwPowerCap);
}
nvmlReturn_t nvmlDeviceGetDisplayActive(nvmlDevice_t gpu, nvmlEnableState_t *on) { RESULT(*on = NVML_FEATURE_ENABLED); }
nvmlReturn_t nvmlDeviceGetMigMode(nvmlDevice_t gpu, unsigned *now, unsigned *later) { return NVML_ERROR_NOT_SUPPORTED; }

#ifdef OLD
typedef nvmlProcessInfo_v1_t process;
#define VERSIONED(name) name
#else
typedef nvmlProcessInfo_t process;
#define VERSIONED(name) name##_v3
#endif

static nvmlReturn_t list(const unsigned *pids, unsigned have, unsigned *n, process *to) {
  unsigned capacity = *n;
  if (*n = have, capacity < have) return NVML_ERROR_INSUFFICIENT_SIZE;
  for (unsigned i = 0; i < have; i++) to[i] = (process){.pid = pids[i], .usedGpuMemory = NVML_VALUE_NOT_AVAILABLE};
  return NVML_SUCCESS;
}

// While the file C:\training exists, one more process computes without drawing.
nvmlReturn_t VERSIONED(nvmlDeviceGetComputeRunningProcesses)(nvmlDevice_t gpu, unsigned *n, process *to) {
  return list((unsigned[]){SHELL, BROWSER, GAME, 2000}, access("C:\\training", F_OK) ? 3 : 4, n, to);
}
nvmlReturn_t VERSIONED(nvmlDeviceGetGraphicsRunningProcesses)(nvmlDevice_t gpu, unsigned *n, process *to) {
  return list((unsigned[]){SHELL, BROWSER, GAME}, 3, n, to);
}

nvmlReturn_t nvmlDeviceGetProcessUtilization(nvmlDevice_t gpu, nvmlProcessUtilizationSample_t *to, unsigned *n,
                                             u64 since) {
  if (!LOAD) return NVML_ERROR_NOT_FOUND;
  if (!to || *n < 2) return *n = 2, NVML_ERROR_INSUFFICIENT_SIZE;
  struct timeval now;
  gettimeofday(&now, NULL);
  u64 time = now.tv_sec * 1000000ull + now.tv_usec;
  to[0] = (nvmlProcessUtilizationSample_t){.pid = SHELL, .timeStamp = time, .smUtil = 1, .memUtil = 7};
  to[1] = (nvmlProcessUtilizationSample_t){.pid = GAME, .timeStamp = time, .smUtil = LOAD - 1, .memUtil = 7};
  return *n = 2, NVML_SUCCESS;
}
