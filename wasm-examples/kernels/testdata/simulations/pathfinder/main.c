// This program finds the cheapest paths down a wall of bytes, like Rodinia's pathfinder.
#include <stdio.h>

#include "idlemesh.h"

enum { WIDTH = 100000, HEIGHT = 500 };

MESH_KERNEL(descend, uint32_t x, int32_t *cost, const int32_t *above, const uint8_t *wall) {
  int32_t least = above[x];
  if (x > 0 && above[x - 1] < least) least = above[x - 1];
  if (x < WIDTH - 1 && above[x + 1] < least) least = above[x + 1];
  *cost = least + wall[x];
}

int main(void) {
  static int32_t costs[WIDTH];
  mesh_buffer wall = mesh_from_input("/in/d/wall.bin", 0, 0), above = mesh_alloc(sizeof costs);
  mesh_items items = {.count = WIDTH, .rows = mesh_alloc(sizeof costs), .row_size = sizeof costs[0]};
  for (int y = 0; y < HEIGHT; y++) {
    mesh_must(!mesh_map(descend, &items, mesh_input(above, sizeof costs), mesh_input_at(wall, y * WIDTH, WIDTH)), "map");
    mesh_buffer swap = above;
    above = items.rows, items.rows = swap;
  }
  mesh_must(!mesh_read(above, 0, costs, sizeof costs), "read");
  FILE *file = fopen("/out/r.bin", "wb");
  return fwrite(costs, sizeof costs, 1, file) != 1 || fclose(file);
}
