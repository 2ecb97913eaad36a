#include "../../twins/files.h"

enum { N = 2048, PASSES = 8 };

static inline uint8_t middle(uint8_t a, uint8_t b, uint8_t c) { return max(min(a, b), min(max(a, b), c)); }

int main(int, char **argv) {
  uint8_t *image = load("noisy.npy", N * N), *next = memcpy(malloc(N * N), image, N * N);
  for (int pass = 0; pass < PASSES; pass++) {
#pragma omp parallel for
    for (int y = 1; y < N - 1; y++) {
      const uint8_t *restrict from = image + y * N;
      uint8_t *restrict to = next + y * N;
      for (int x = 1; x < N - 1; x++) {
        uint8_t low[3], mid[3], high[3];
        for (int row = 0; row < 3; row++) {
          const uint8_t *p = from + (row - 1) * N + x;
          low[row] = min(p[-1], min(p[0], p[1]));
          mid[row] = middle(p[-1], p[0], p[1]);
          high[row] = max(p[-1], max(p[0], p[1]));
        }
        to[x] = middle(max(low[0], max(low[1], low[2])), middle(mid[0], mid[1], mid[2]),
                       min(high[0], min(high[1], high[2])));
      }
    }
    uint8_t *swap = image;
    image = next, next = swap;
  }
  return save(argv[1], image, N * N);
}
