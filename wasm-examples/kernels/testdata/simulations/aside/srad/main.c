// This program removes speckle from a small image by anisotropic diffusion, like Rodinia's SRAD.
#include <stdio.h>

#include "idlemesh.h"

enum { N = 192, STEPS = 600 };

MESH_KERNEL(conduct, uint32_t i, float *coefficient, const float *image, float speckle) {
  uint32_t y = i / N, x = i % N;
  float here = image[i];
  float north = image[y > 0 ? i - N : i] - here, south = image[y < N - 1 ? i + N : i] - here;
  float west = image[x > 0 ? i - 1 : i] - here, east = image[x < N - 1 ? i + 1 : i] - here;
  float gradient = (north * north + south * south + west * west + east * east) / (here * here);
  float laplacian = (north + south + west + east) / here, mean = 1 + laplacian / 4;
  float variation = (gradient / 2 - laplacian * laplacian / 16) / (mean * mean);
  float c = 1 / (1 + (variation - speckle) / (speckle * (1 + speckle)));
  *coefficient = c < 0 ? 0 : c > 1 ? 1 : c;
}

MESH_KERNEL(diffuse, uint32_t i, float *next, const float *image, const float *c) {
  uint32_t y = i / N, x = i % N;
  uint32_t north = y > 0 ? i - N : i, south = y < N - 1 ? i + N : i;
  uint32_t west = x > 0 ? i - 1 : i, east = x < N - 1 ? i + 1 : i;
  float here = image[i];
  *next = here + 0.02f * (c[i] * (image[north] - here) + c[south] * (image[south] - here) +
                          c[i] * (image[west] - here) + c[east] * (image[east] - here));
}

int main(void) {
  static float pixels[N * N];
  FILE *file = fopen("/in/d/speckled.bin", "rb");
  if (!file || fread(pixels, sizeof pixels, 1, file) != 1) return 1;
  mesh_buffer image = mesh_alloc(sizeof pixels);
  mesh_must(!mesh_write(image, 0, pixels, sizeof pixels), "write");
  mesh_items c = {.count = N * N, .rows = mesh_alloc(sizeof pixels), .row_size = sizeof(float)};
  mesh_items next = {.count = N * N, .rows = mesh_alloc(sizeof pixels), .row_size = sizeof(float)};
  for (int t = 0; t < STEPS; t++) {
    mesh_must(!mesh_map(conduct, &c, mesh_input(image, sizeof pixels), 0.05f / (1 + t / 50.0f)), "conduct");
    mesh_must(!mesh_map(diffuse, &next, mesh_input(image, sizeof pixels), mesh_input(c.rows, sizeof pixels)), "diffuse");
    mesh_buffer swap = image;
    image = next.rows, next.rows = swap;
  }
  mesh_must(!mesh_read(image, 0, pixels, sizeof pixels), "read");
  file = fopen("/out/r.bin", "wb");
  return fwrite(pixels, sizeof pixels, 1, file) != 1 || fclose(file);
}
