#include "files.h"

enum { N = 1024, STEPS = 30, AMBIENT = 80 };

static inline float step(const float *heat, const float *power, int y, int x, int left, int right) {
  float here = heat[y * N + x];
  float vertical = heat[max(y - 1, 0) * N + x] + heat[min(y + 1, N - 1) * N + x] - 2 * here;
  float horizontal = heat[y * N + left] + heat[y * N + right] - 2 * here;
  return here + 0.5f * (power[y * N + x] + 0.2f * vertical + 0.25f * horizontal + 0.01f * (AMBIENT - here));
}

int main(int, char **argv) {
  size_t size = N * N * sizeof(float);
  float *power = load("power.npy", size), *heat = malloc(size), *next = malloc(size);
  for (int i = 0; i < N * N; i++) heat[i] = AMBIENT;
  for (int t = 0; t < STEPS; t++) {
#pragma omp parallel for
    for (int y = 0; y < N; y++) {
      next[y * N] = step(heat, power, y, 0, 0, 1);
#pragma omp simd
      for (int x = 1; x < N - 1; x++) next[y * N + x] = step(heat, power, y, x, x - 1, x + 1);
      next[y * N + N - 1] = step(heat, power, y, N - 1, N - 2, N - 1);
    }
    float *swap = heat;
    heat = next, next = swap;
  }
  return save(argv[1], heat, size);
}
