// This module computes a softmax on the provider's device. Run it with
//
//   meshctl submit .
//
// Each --input NAME=PATH is mounted at /in/NAME. Files written to /out become the job's outputs.
// idlemesh/idlemesh_builders.h has a builder for every kernel.
#include <stdio.h>

#include "idlemesh.h"

int main(void) {
  float values[] = {1, 2, 3};
  mesh_buffer row = mesh_alloc(sizeof values);
  mesh_must(row && !mesh_write(row, 0, values, sizeof values), "write");
  mesh_command list[] = {mesh_op_softmax(.dst = mesh_at(row), .x = mesh_at(row), .rows = 1, .cols = 3)};
  mesh_must(mesh_submit_all(list, 1), "softmax");
  mesh_must(!mesh_read(row, 0, values, sizeof values), "read");
  printf("softmax: %.3f %.3f %.3f\n", values[0], values[1], values[2]);
  return 0;
}
