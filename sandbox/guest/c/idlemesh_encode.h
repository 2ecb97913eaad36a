// This part of idlemesh.h has the operand types, the versions of the kernel table, and the builders' helpers.

// mesh_require_version6 makes the module ask for at least version 6 of the kernel table. It does nothing at run time,
// but links a marker into the module. The builders call it for the kernels that need it.
static inline void mesh_require_version6(void) {
  const char *volatile marker = "MESH_KERNELS:needs=6";
  (void)marker;
}

// mesh_require_version7 is like mesh_require_version6, for version 7.
static inline void mesh_require_version7(void) {
  const char *volatile marker = "MESH_KERNELS:needs=7";
  (void)marker;
}

// mesh_typed returns the operand with an element type, such as MESH_TYPE_BF16.
static inline mesh_operand mesh_typed(mesh_operand o, uint8_t type) {
  o.type = type;
  return o;
}

// mesh_mxfp4 returns the operand with the type MXFP4, and makes the module ask for a kernel table that has this type.
static inline mesh_operand mesh_mxfp4(mesh_operand o) {
  mesh_require_version7();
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
