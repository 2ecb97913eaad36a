#include "../../twins/files.h"

enum { N = 192, STEPS = 600 };

static float c[N * N], spare[N * N];

static inline void conduct(const float *image, float speckle, int y, int x, int left, int right) {
  float here = image[y * N + x];
  float north = image[max(y - 1, 0) * N + x] - here, south = image[min(y + 1, N - 1) * N + x] - here;
  float west = image[y * N + left] - here, east = image[y * N + right] - here;
  float gradient = (north * north + south * south + west * west + east * east) / (here * here);
  float laplacian = (north + south + west + east) / here, mean = 1 + laplacian / 4;
  float variation = (gradient / 2 - laplacian * laplacian / 16) / (mean * mean);
  float k = 1 / (1 + (variation - speckle) / (speckle * (1 + speckle)));
  c[y * N + x] = k < 0 ? 0 : k > 1 ? 1 : k;
}

static inline void diffuse(float *next, const float *image, int y, int x, int left, int right) {
  int i = y * N + x, north = max(y - 1, 0) * N + x, south = min(y + 1, N - 1) * N + x;
  float here = image[i];
  next[i] = here + 0.02f * (c[i] * (image[north] - here) + c[south] * (image[south] - here) +
                            c[i] * (image[y * N + left] - here) + c[y * N + right] * (image[y * N + right] - here));
}

int main(int, char **argv) {
  float *image = load("speckled.bin", sizeof spare), *next = spare;
  for (int t = 0; t < STEPS; t++) {
    float speckle = 0.05f / (1 + t / 50.0f);
#pragma omp parallel for
    for (int y = 0; y < N; y++) {
      conduct(image, speckle, y, 0, 0, 1);
#pragma omp simd
      for (int x = 1; x < N - 1; x++) conduct(image, speckle, y, x, x - 1, x + 1);
      conduct(image, speckle, y, N - 1, N - 2, N - 1);
    }
#pragma omp parallel for
    for (int y = 0; y < N; y++) {
      diffuse(next, image, y, 0, 0, 1);
#pragma omp simd
      for (int x = 1; x < N - 1; x++) diffuse(next, image, y, x, x - 1, x + 1);
      diffuse(next, image, y, N - 1, N - 2, N - 1);
    }
    float *swap = image;
    image = next, next = swap;
  }
  return save(argv[1], image, sizeof spare);
}
