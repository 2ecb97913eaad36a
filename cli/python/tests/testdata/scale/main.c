// This module multiplies the matrix x by its argument, and copies the vector ids.
#include "idlemesh.h"

MESH_KERNEL(scale, uint32_t item, float *row, const float *x, float factor) { *row = x[item] * factor; }

int main(int, char **argv) {
  mesh_array x = mesh_open_npy("/in/x.npy", float), ids = mesh_load_npy("/in/ids.npy", int64_t);
  mesh_must(x.buffer && ids.buffer, "load");
  mesh_items items = {.count = x.count, .rows = mesh_alloc(x.size), .row_size = sizeof(float)};
  mesh_must(!mesh_map(scale, &items, mesh_input(x.buffer, x.size), strtof(argv[1], NULL)), "scale");
  mesh_must(!mesh_save_npy("/out/y.npy", float, items.rows, x.shape[0], x.shape[1]), "save");
  mesh_must(!mesh_save_npy("/out/ids.npy", int64_t, ids.buffer, ids.count), "save");
}
