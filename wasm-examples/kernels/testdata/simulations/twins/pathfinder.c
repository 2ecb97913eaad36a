#include "files.h"

enum { WIDTH = 100000, HEIGHT = 500 };

int main(int, char **argv) {
  static int32_t rows[2][WIDTH];
  const uint8_t *wall = load("wall.bin", WIDTH * HEIGHT);
  for (int y = 0; y < HEIGHT; y++, wall += WIDTH) {
    int32_t *above = rows[y % 2], *cost = rows[1 - y % 2];
    cost[0] = min(above[0], above[1]) + wall[0];
#pragma omp parallel for simd
    for (int x = 1; x < WIDTH - 1; x++) cost[x] = min(above[x], min(above[x - 1], above[x + 1])) + wall[x];
    cost[WIDTH - 1] = min(above[WIDTH - 2], above[WIDTH - 1]) + wall[WIDTH - 1];
  }
  return save(argv[1], rows[HEIGHT % 2], sizeof rows[0]);
}
