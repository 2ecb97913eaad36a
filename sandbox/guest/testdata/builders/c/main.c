// This module does the same as its sibling in Go.
#include <stdbool.h>

#include "idlemesh.h"

static mesh_buffer buffers[4];

static mesh_operand operand(int index, uint8_t type) { return mesh_typed(mesh_at(buffers[index]), type); }

static void submit_list(const mesh_command *list, size_t n) {
  char why[512];
  if (!mesh_submit_all(list, n)) printf("device refused: %s\n", mesh_error(why, sizeof why));
}

static void submit(mesh_command c) { submit_list(&c, 1); }

int main(void) {
  mesh_require_version9();
  for (int i = 0; i < 4; i++) buffers[i] = mesh_alloc(1 << 28);
  mesh_expr x = mesh_expr_load_a(0), y = mesh_expr_load_b(1), z = mesh_expr_load_c(7);
  mesh_expr yes = mesh_expr_apply(mesh_expr_sub(mesh_expr_mul(x, x), mesh_expr_constant(1.5)), MESH_UNARY_RELU);
  mesh_expr no = mesh_expr_combine(mesh_expr_div(y, z), MESH_BINARY_MAX, x);
  mesh_expr formula = mesh_expr_select(mesh_expr_compare(x, MESH_COMPARE_LESS, y), yes, no);
#include "samples.h"
  submit_list(samples, sizeof samples / sizeof *samples);

  mesh_operand dst = mesh_at(buffers[0]), a = operand(1, MESH_TYPE_BF16), b = mesh_at(buffers[2]);
  submit(mesh_op_gemm(.dst = dst, .a = a, .b = b, .m = 4096, .n = 4096, .k = 4096));
  submit(mesh_op_gemm(.dst = dst, .a = a, .b = b, .m = 4099, .n = 4000, .k = 3000, .batch = 2, .trans_a = true));
  submit(mesh_op_gemm(.dst = dst, .a = a, .b = b, .m = 9, .n = 4000, .k = 3000, .batch = 999, .batch_stride_a = 3,
                      .batch_stride_b = 5));
  static mesh_command fills[5000];
  for (int i = 0; i < 5000; i++) fills[i] = mesh_op_fill(.dst = dst, .rows = 1, .cols = 1, .value = 0.1);
  submit_list(fills, 5000);

  submit(mesh_op_binary(.dst = dst, .a = b, .b = b, .shape = {2, 3, 4, 5}, .func = MESH_BINARY_MUL,
                        .broadcast_b = {[2] = true}));
  submit(mesh_op_gemm(.dst = dst, .a = a, .b = b, .m = 2, .n = 3, .k = 5, .batch = 2, .lead_a = 6, .lead_b = 8,
                      .trans_b = true));
  submit(mesh_op_gemm(.dst = dst, .a = a, .b = b, .m = 2, .n = 3, .k = 5, .batch = 2, .broadcast_b = true));
  submit(mesh_op_sdpa(.dst = dst, .queries = b, .kv = b, .tokens = 1, .heads = 1, .head_dim = 24, .kv_heads = 1,
                      .sequences = 1, .kv_rows = 1, .tiles = 1));
  submit(mesh_op_delta_rule(.dst = dst, .qkv = b, .decays = b, .state = mesh_at(buffers[3]), .tokens = 3, .heads = 2,
                            .head_dim = 16, .key_heads = 1));

  mesh_expr polynomial = mesh_expr_constant(1);
  for (int i = 0; i < 5; i++) polynomial = mesh_expr_add(mesh_expr_mul(polynomial, x), mesh_expr_constant(2));
  submit(mesh_op_expression(.dst = dst, .a = b, .shape = {1, 1, 1, 1}, .expr = polynomial));
  submit(mesh_op_softmax(.dst = dst, .x = a, .rows = 1, .cols = 1));
  float result = 0;
  return mesh_read(buffers[0], 0, &result, sizeof result);
}
