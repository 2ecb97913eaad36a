// This is a fake libnvidia-ml.so.1. It reports the GPUs listed in the file named by FAKE_NVML: one line per GPU,
// with the fields of struct gpu in order. A value of -1 makes that query unsupported. With -DOLD it exports only
// the functions that the oldest drivers have.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct gpu {
  int reachable, load, celsius, milliwatts, pid, pid_load, ecc, mig, throttle;
};

static struct gpu gpus[16];
static int count;

static int read_gpus(void) {
  FILE *f = fopen(getenv("FAKE_NVML"), "r");
  if (!f) return 9; // driver not loaded
  for (count = 0; count < 16; count++) {
    struct gpu *c = &gpus[count];
    if (fscanf(f, "%d %d %d %d %d %d %d %d %d", &c->reachable, &c->load, &c->celsius, &c->milliwatts, &c->pid, &c->pid_load, &c->ecc,
               &c->mig, &c->throttle) != 9)
      break;
  }
  fclose(f);
  return 0;
}

static int report(int v, unsigned *out) {
  if (v < 0) return 3; // not supported
  *out = v;
  return 0;
}

static int report64(int v, unsigned long long *out) {
  if (v < 0) return 3;
  *out = v;
  return 0;
}

int nvmlInit_v2(void) { return read_gpus(); }
int nvmlShutdown(void) { return 0; }
int nvmlDeviceGetCount_v2(unsigned *n) {
  int err = read_gpus();
  *n = count;
  return err;
}
int nvmlDeviceGetHandleByIndex_v2(unsigned i, struct gpu **d) {
  *d = &gpus[i];
  return gpus[i].reachable ? 0 : 15; // GPU is lost
}
int nvmlDeviceGetName(struct gpu *d, char *name, unsigned n) {
  snprintf(name, n, "Fake %d", (int)(d - gpus));
  return 0;
}
int nvmlDeviceGetTemperature(struct gpu *d, int sensor, unsigned *t) { return report(d->celsius, t); }

#ifndef OLD
int nvmlSystemGetDriverVersion(char *s, unsigned n) {
  snprintf(s, n, "550.54.14");
  return 0;
}
int nvmlDeviceGetUUID(struct gpu *d, char *s, unsigned n) {
  // Every byte of the UUID is the GPU's index, which is the ID that the fake CUDA driver knows it by.
  char x[33];
  for (int i = 0; i < 16; i++) sprintf(x + 2 * i, "%02x", (int)(d - gpus));
  snprintf(s, n, "GPU-%.8s-%.4s-%.4s-%.4s-%.12s", x, x, x, x, x);
  return 0;
}
int nvmlDeviceGetHandleByUUID(const char *uuid, struct gpu **d) {
  unsigned i;
  int err = read_gpus();
  if (err) return err;
  return sscanf(uuid, "GPU-%2x", &i) == 1 && i < count ? nvmlDeviceGetHandleByIndex_v2(i, d) : 6; // not found
}
int nvmlDeviceGetPowerUsage(struct gpu *d, unsigned *mw) { return report(d->milliwatts, mw); }
int nvmlDeviceGetTotalEnergyConsumption(struct gpu *d, unsigned long long *mj) { return report64(d->milliwatts, mj); }
int nvmlDeviceGetTotalEccErrors(struct gpu *d, int type, int counter, unsigned long long *n) { return report64(d->ecc, n); }
int nvmlDeviceGetCurrentClocksThrottleReasons(struct gpu *d, unsigned long long *bits) { return report64(d->throttle, bits); }
int nvmlDeviceGetMigMode(struct gpu *d, unsigned *now, unsigned *later) {
  *later = 0;
  return report(d->mig, now);
}
int nvmlDeviceGetMemoryInfo(struct gpu *d, unsigned long long m[3]) {
  m[0] = 24ull << 30, m[1] = 20ull << 30, m[2] = 4ull << 30;
  return 0;
}
int nvmlDeviceGetUtilizationRates(struct gpu *d, unsigned u[2]) {
  u[1] = 0;
  return report(d->load, u);
}
// This reports two processes: the configured PID and 4242.
int nvmlDeviceGetComputeRunningProcesses_v3(struct gpu *d, unsigned *n, struct { unsigned pid; unsigned long long used; unsigned gi, ci; } *p) {
  unsigned have = d->pid > 0 ? 2 : 0, capacity = *n;
  *n = have;
  if (capacity < have) return 7; // insufficient size
  if (have) memset(p, 0, 2 * sizeof *p), p[0].pid = d->pid, p[1].pid = 4242;
  return 0;
}
// With FAKE_NVML_DESKTOP, a game has 3 GiB, and the compute process with the configured PID also draws.
int nvmlDeviceGetGraphicsRunningProcesses_v3(struct gpu *d, unsigned *n, struct { unsigned pid; unsigned long long used; unsigned gi, ci; } *p) {
  if (!getenv("FAKE_NVML_DESKTOP")) return *n = 0, 0;
  unsigned capacity = *n;
  if (*n = 3, capacity < 3) return 7;
  memset(p, 0, 3 * sizeof *p);
  p[0].pid = 500, p[0].used = 3ull << 30;
  p[1].pid = d->pid, p[1].used = 1ull << 30;
  p[2].pid = 501, p[2].used = -1; // NVML_VALUE_NOT_AVAILABLE
  return 0;
}
int nvmlDeviceGetProcessUtilization(struct gpu *d, struct { unsigned pid; unsigned long long time; unsigned sm, mem, enc, dec; } *p, unsigned *n,
                                    unsigned long long since) {
  if (d->pid_load < 0) return 3;
  if (getenv("FAKE_NVML_GARBAGE")) {
    // One real sample, newer than the previous one, comes with three that each have an impossible field.
    if (since >= 1ull << 62) return 6;
    if (!p || *n < 4) return *n = 4, 7;
    *n = 4;
    memset(p, 0, 4 * sizeof *p);
    p[0].pid = d->pid, p[0].time = since + 1, p[0].sm = d->pid_load;
    p[1].pid = 7, p[1].time = 1ull << 62, p[1].sm = 1;
    p[2].pid = 8, p[2].time = since + 1, p[2].sm = 4000;
    p[3].pid = 0xdeadbeef, p[3].time = since + 1, p[3].sm = 2;
    return 0;
  }
  if (since >= 2000) return 6; // NVML_ERROR_NOT_FOUND: no new samples
  if (!p || *n < 3) {
    *n = 3;
    return 7;
  }
  *n = 3;
  memset(p, 0, 3 * sizeof *p);
  p[0].pid = d->pid, p[0].time = 1000, p[0].sm = 99;
  p[1].pid = d->pid, p[1].time = 2000, p[1].sm = d->pid_load;
  p[2].pid = 4242, p[2].time = 2000, p[2].sm = 7;
  return 0;
}
#endif
