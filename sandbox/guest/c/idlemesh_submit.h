// This part of idlemesh.h submits work that exceeds the limits of one list.

// mesh__advance moves an F32 or BF16 operand by count strides, which are in elements.
static inline void mesh__advance(mesh_operand *o, uint64_t count, uint64_t stride) {
  o->offset += (o->type == MESH_TYPE_BF16 ? 2 : 4) * count * stride;
}

// mesh__halve_gemm divides a valid matmul along its rows or its batch, whichever is longer. It returns 0 if it cannot.
static inline int mesh__halve_gemm(mesh_command c, mesh_command halves[2]) {
  enum { lead_a, lead_b, lead_dst, batch_a, batch_b, batch_dst };
  uint32_t *p = c.params;
  uint32_t length = c.m > c.l ? c.m : c.l;
  uint32_t half = (length / 2 + 1) & ~1u; // An even count keeps BF16 operands aligned to words.
  uint64_t row_stride_a = p[lead_a] ? p[lead_a] : c.k;
  uint64_t row_stride_dst = p[lead_dst] ? p[lead_dst] : c.n;
  if ((c.op != MESH_GEMM && c.op != MESH_GEMM_FAST && c.op != MESH_GEMM_F16) || length <= 2) return 0;

  // The strides whose defaults depend on m become explicit.
  if (c.flags & MESH_TRANS_A) {
    if (!p[lead_a]) p[lead_a] = c.m;
    row_stride_a = 1;
  }
  if (c.l > 1 && !p[batch_dst]) {
    if (c.m * row_stride_dst > UINT32_MAX) return 0;
    p[batch_dst] = (uint32_t)(c.m * row_stride_dst);
  }

  mesh_command rest = c;
  if (c.m >= c.l) {
    c.m = half;
    rest.m -= half;
    mesh__advance(&rest.a, half, row_stride_a);
    mesh__advance(&rest.dst, half, row_stride_dst);
  } else {
    c.l = half;
    rest.l -= half;
    mesh__advance(&rest.a, half, p[batch_a]);
    mesh__advance(&rest.b, half, p[batch_b]);
    mesh__advance(&rest.dst, half, p[batch_dst]);
  }
  if (rest.l == 1) rest.params[batch_a] = rest.params[batch_b] = rest.params[batch_dst] = 0;
  halves[0] = c;
  halves[1] = rest;
  return 1;
}

// mesh_submit_all queues one or more commands in as many lists as the device's limits require, and returns the last
// event. It also divides a gemm, gemm_fast or gemm_f16 that exceeds a list by itself. The bits of a gemm do not change.
//
// If the device refuses a list, the result is 0, and the earlier lists still run. The error counts commands from the
// start of the refused list.
static inline mesh_event mesh_submit_all(const mesh_command *list, size_t n) {
  for (; n > MESH_MAX_COMMANDS; n -= MESH_MAX_COMMANDS, list += MESH_MAX_COMMANDS) {
    if (!mesh_submit_all(list, MESH_MAX_COMMANDS)) return 0;
  }
  char why[256];
  mesh_event event = mesh_submit(list, n);
  if (event || !strstr(mesh__last_error(why, sizeof why), "submit it in parts")) return event;
  mesh_command halves[2];
  if (n == 1) {
    if (!mesh__halve_gemm(*list, halves)) return 0;
    list = halves;
    n = 2;
  }
  return mesh_submit_all(list, n / 2) ? mesh_submit_all(list + n / 2, n - n / 2) : 0;
}
