// The kernels in this file compute operand A of the block-scaled matmul that follows them, and quantize it while it is
// still in the cache. They take the arguments of their own command. A is dense, and has q[0] rows of q[1] whole blocks.
// The matmul's kernel is q[2].

// A work-group of an elementwise kernel has FUSED_BLOCKS blocks. This must match fusedBlocks in scaled.go.
enum { FUSED_BLOCKS = 64 };

// pack_result quantizes the blocks from first to end, which this work-group has written.
INLINE void pack_result(global float *scratch, global const float *dst, const call *x, uint first, uint end) {
  call product = {.op = x->q[2], .k = x->q[1] * BLOCK_TERMS, .q = {0, x->q[0]}};
  barrier(CLK_GLOBAL_MEM_FENCE);
#pragma nounroll
  for (uint block = first + get_local_id(0); block < end; block += SIZE) {
    float v[BLOCK_TERMS];
    load_block(v, dst, F32, (size_t)block * BLOCK_TERMS, 1, BLOCK_TERMS);
    store_block(scratch, &product, (uint2)(block / x->q[1], block % x->q[1]), false, v);
  }
  RECONVERGE
}

KERNEL(rmsnorm_pack) {
  local float s[STAGE];
  cursor u = UNSLICED;
  uint row = group_id(&x);
  rmsnorm_row(&u, dst + row * x.n, a + row * x.n, b, &x, s);
  pack_result(scratch, dst, &x, row * x.q[1], (row + 1) * x.q[1]);
}

KERNEL(layernorm_pack) {
  local float s[STAGE];
  cursor u = UNSLICED;
  uint row = group_id(&x);
  layernorm_row(&u, dst + row * x.n, a + row * x.n, b, c, &x, s);
  pack_result(scratch, dst, &x, row * x.q[1], (row + 1) * x.q[1]);
}

KERNEL(swiglu_pack) {
  uint first = group_id(&x) * FUSED_BLOCKS, end = min(first + FUSED_BLOCKS, x.q[0] * x.q[1]);
  for (uint i = first * BLOCK_TERMS + get_local_id(0); i < end * BLOCK_TERMS; i += SIZE) dst[i] = swiglu_of(a[i], b[i]);
  pack_result(scratch, dst, &x, first, end);
}

KERNEL(expression_pack) {
  uint first = group_id(&x) * FUSED_BLOCKS, end = min(first + FUSED_BLOCKS, x.q[0] * x.q[1]);
  for (uint i = first * BLOCK_TERMS + get_local_id(0); i < end * BLOCK_TERMS; i += SIZE) dst[i] = evaluate(a, b, c, &x, i);
  pack_result(scratch, dst, &x, first, end);
}
