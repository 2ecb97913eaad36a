#include "files.h"

enum { PHOTONS = 500000, LAYERS = 200 };
constexpr float THICKNESS = 10;
constexpr float ALBEDO = 0.9f;

static inline float uniform(uint64_t *state) {
  *state += 0x9e3779b97f4a7c15;
  uint64_t z = (*state ^ *state >> 30) * 0xbf58476d1ce4e5b9;
  z = (z ^ z >> 27) * 0x94d049bb133111eb;
  return ((int32_t)(z >> 40) + 1) * 0x1p-24f;
}

int main(int, char **argv) {
  double sums[LAYERS] = {};
#pragma omp parallel for reduction(+ : sums)
  for (int photon = 0; photon < PHOTONS; photon++) {
    uint64_t state = (uint64_t)photon << 32;
    float depth = 0, cosine = 1;
    for (float weight = 1; weight > 1e-3f; weight *= ALBEDO) {
      depth -= cosine * logf(uniform(&state));
      if (depth < 0 || depth >= THICKNESS) break;
      sums[min(depth * (LAYERS / THICKNESS), LAYERS - 1)] += weight * (1 - ALBEDO);
      cosine = 2 * uniform(&state) - 1;
    }
  }
  float absorbed[LAYERS];
  for (int i = 0; i < LAYERS; i++) absorbed[i] = sums[i];
  return save(argv[1], absorbed, sizeof absorbed);
}
