// For each file under /in, this program prints why it cannot be loaded, or saves the results of a kernel for it.
#include <dirent.h>

#include "idlemesh.h"

MESH_KERNEL(functions, uint32_t item, float *row, const float *numbers) {
  float x = numbers[item];
  mesh_rng rng = mesh_rng_new(7, item);
  row[0] = mesh_expf(x), row[1] = mesh_logf(x);
  mesh_sincosf(x, &row[2], &row[3]);
  row[4] = mesh_rng_uniform(&rng), row[5] = mesh_rng_exponential(&rng), row[6] = mesh_rng_normal(&rng);
}

enum { CELLS = 10000 };

MESH_KERNEL(deposit, uint32_t item, void *row, const float *terms) { mesh_cell_add_float(item % CELLS, terms[item]); }
MESH_KERNEL(rounded, uint32_t cell, float *row, const int64_t *sums) { *row = mesh_float_sum(sums, cell); }

static int save_sums(void) {
  mesh_array terms = mesh_open_npy("/in/terms", float);
  mesh_items deposits = {.count = terms.count, .cells = mesh_alloc_cells(CELLS * MESH_FLOAT_SUM, 0, 0)};
  mesh_items cells = {.count = CELLS, .rows = mesh_alloc(CELLS * sizeof(float)), .row_size = sizeof(float)};
  return mesh_map(deposit, &deposits, mesh_input(terms.buffer, terms.size)) ||
         mesh_map(rounded, &cells, mesh_input(deposits.cells.buffer, CELLS * MESH_FLOAT_SUM * sizeof(int64_t))) ||
         mesh_save_npy("/out/sums", float, cells.rows, CELLS);
}

static int run(const char *name, int is_copied) {
  char path[300];
  snprintf(path, sizeof path, "/in/%s", name);
  mesh_array x = is_copied ? mesh_load_npy(path, float) : mesh_open_npy(path, float);
  if (!x.buffer) return 1;
  mesh_items items = {.count = x.count, .rows = mesh_alloc(7 * x.size + 4), .row_size = 7 * sizeof(float)};
  snprintf(path, sizeof path, "/out/%s-%s", is_copied ? "loaded" : "opened", name);
  return (x.count && mesh_map(functions, &items, mesh_input(x.buffer, x.size))) ||
         mesh_save_npy(path, float, items.rows, x.count, 7);
}

int main(void) {
  char why[512];
  mesh_must(!save_sums(), "sums");
  DIR *inputs = opendir("/in");
  for (struct dirent *entry; (entry = readdir(inputs));) {
    if (entry->d_type == DT_REG && (run(entry->d_name, 1) || run(entry->d_name, 0))) puts(mesh_error(why, sizeof why));
  }
}
