#include "../../twins/files.h"

enum { COUNT = 128 * 128, STEPS = 500 };
constexpr float SPACING = 1.0f / 64;
constexpr float DT = 1e-3f;

int main(int, char **argv) {
  static float spare[COUNT][6];
  float (*particles)[6] = load("cloth.bin", sizeof spare), (*next)[6] = spare;
  int32_t (*neighbours)[4] = load("neighbours.bin", COUNT * sizeof *neighbours);
  for (int t = 0; t < STEPS; t++) {
#pragma omp parallel for
    for (int i = 0; i < COUNT; i++) {
      float *p = particles[i], force[3] = {0, 0, -9.8f};
      for (int n = 0; n < 4; n++) {
        if (neighbours[i][n] == i) continue;
        float *q = particles[neighbours[i][n]], d[3] = {q[0] - p[0], q[1] - p[1], q[2] - p[2]};
        float pull = 5e4f * (1 - SPACING / sqrtf(d[0] * d[0] + d[1] * d[1] + d[2] * d[2]));
        for (int k = 0; k < 3; k++) force[k] += pull * d[k] + 50 * (q[3 + k] - p[3 + k]);
      }
      float radius = sqrtf(p[0] * p[0] + p[1] * p[1] + p[2] * p[2]);
      float push = radius < 0.5f ? 5e4f * (0.5f / radius - 1) : 0;
      for (int k = 0; k < 3; k++) {
        next[i][3 + k] = p[3 + k] + DT * (force[k] + push * p[k]);
        next[i][k] = p[k] + DT * next[i][3 + k];
      }
    }
    float (*swap)[6] = particles;
    particles = next, next = swap;
  }
  return save(argv[1], particles, sizeof spare);
}
