// This part of idlemesh.h has the operand types and the builders' helpers.

// These two functions do nothing, because every new job has both versions of the kernel table.
static inline void mesh_require_version6(void) {}
static inline void mesh_require_version7(void) {}

// mesh_require_version9 makes the module's jobs ask for the kernel table that has gemm_half. The compiler may not
// remove the volatile access, so the text stays in the binary.
static inline void mesh_require_version9(void) {
  const char *volatile marker = "needs the array kernels of table version 9";
  (void)marker;
}

// mesh_typed returns the operand with an element type, such as MESH_TYPE_BF16.
static inline mesh_operand mesh_typed(mesh_operand o, uint8_t type) {
  o.type = type;
  return o;
}

// mesh_mxfp4 returns the operand with the type MXFP4.
static inline mesh_operand mesh_mxfp4(mesh_operand o) {
  return mesh_typed(o, MESH_TYPE_MXFP4);
}

// mesh__default_type replaces only the type F32, so that the device still refuses an operand of a conflicting type.
static inline mesh_operand mesh__default_type(mesh_operand o, uint8_t type) {
  return o.type == MESH_TYPE_F32 ? mesh_typed(o, type) : o;
}

static inline mesh_operand mesh__type_like(mesh_operand o, mesh_operand other) {
  return mesh__default_type(o, other.type);
}

static inline mesh_operand mesh__random_type(mesh_operand o, mesh_distribution d) {
  return d.number == MESH_RANDOM_BITS.number ? mesh__default_type(o, MESH_TYPE_I32) : o;
}

static inline mesh_operand mesh__page_table_type(mesh_operand o, uint32_t pages) {
  return pages ? mesh__default_type(o, MESH_TYPE_I32) : o;
}

// mesh__element_bits converts v to the element type of o, by the rules of the cast kernel.
static inline uint32_t mesh__element_bits(double v, mesh_operand o) {
  if (o.type != MESH_TYPE_I32) return mesh_bits((float)v);
  if (v != v) return 0;
  if (v < INT32_MIN) v = INT32_MIN;
  if (v > INT32_MAX) v = INT32_MAX;
  return (uint32_t)(int32_t)v;
}

static inline uint16_t mesh__flag_if(_Bool set, uint16_t flag) { return set ? flag : 0; }
static inline uint32_t mesh__float_bits(float v) { return mesh_bits(v); }
static inline uint32_t mesh__low_word(uint64_t v) { return (uint32_t)v; }
static inline uint32_t mesh__high_word(uint64_t v) { return (uint32_t)(v >> 32); }
static inline uint32_t mesh__pack_pair(const uint16_t v[2]) { return v[0] | (uint32_t)v[1] << 16; }

// mesh__pack_axes gives each axis four bits. It saturates, so that an invalid axis stays invalid.
static inline uint32_t mesh__pack_axes(const uint32_t axes[4]) {
  uint32_t packed = 0;
  for (int i = 0; i < 4; i++) packed |= (axes[i] < 15 ? axes[i] : 15) << 4 * i;
  return packed;
}

static inline uint32_t mesh__saturating_mul(uint32_t a, uint32_t b) {
  return (uint64_t)a * b > UINT32_MAX ? UINT32_MAX : a * b;
}

// mesh__axis_stride returns an operand's stride along an axis. Without strides, it is dense apart from its broadcast
// axes.
static inline uint32_t mesh__axis_stride(const uint32_t strides[4], const _Bool broadcast[4], const uint32_t shape[4],
                                         int axis) {
  if (broadcast[axis]) return 0;
  if (strides[0] || strides[1] || strides[2] || strides[3]) return strides[axis];
  uint32_t stride = 1;
  for (int i = axis + 1; i < 4; i++) {
    if (!broadcast[i]) stride = mesh__saturating_mul(stride, shape[i]);
  }
  return stride;
}

// mesh__batch_stride leaves the stride at 0 if there is no batch, because the device then refuses any other.
static inline uint32_t mesh__batch_stride(uint32_t stride, _Bool broadcast, uint32_t batch, uint32_t dense) {
  if (broadcast) return 0;
  return stride == 0 && batch > 1 ? dense : stride;
}

// mesh__matrix_size returns the number of elements in a stored matrix, including the padding of its rows.
static inline uint32_t mesh__matrix_size(uint32_t rows, uint32_t cols, _Bool transposed, uint32_t lead) {
  if (lead == 0) return mesh__saturating_mul(rows, cols);
  return mesh__saturating_mul(transposed ? cols : rows, lead);
}

static inline uint32_t mesh__scale_bits(float scale, uint32_t head_dim) {
  return mesh_bits(scale != 0 ? scale : (float)(1 / __builtin_sqrt(head_dim)));
}

static inline uint32_t mesh__beta_index(uint32_t index, uint32_t tokens, uint32_t heads) {
  return index ? index : mesh__saturating_mul(tokens, heads);
}
