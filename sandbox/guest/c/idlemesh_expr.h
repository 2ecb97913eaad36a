// This part of idlemesh.h builds the programs of the expression kernel.

enum { MESH__MAX_PROGRAM = 40, MESH__MAX_PLANES = 8 };
enum {
  MESH__CONSTANT = 1,
  MESH__SELECT = 2,
  MESH__DUP = 3,
  MESH__LOAD = 0x20,
  MESH__UNARY = 0x40,
  MESH__BINARY = 0x60,
  MESH__INVALID = 0xff,
};

// A mesh_expr is an elementwise formula for mesh_op_expression. Its program may have 40 bytes, of which a constant takes
// five and any other step one. It may have four values on the stack.
typedef struct {
  uint8_t code[MESH__MAX_PROGRAM + 1]; // A program that reaches the last byte is too long, and stops growing.
  uint8_t size;
} mesh_expr;

static inline mesh_expr mesh__push(mesh_expr x, uint8_t byte) {
  if (x.size < sizeof x.code) x.code[x.size++] = byte;
  return x;
}

static inline mesh_expr mesh__step(uint8_t opcode) { return (mesh_expr){.code = {opcode}, .size = 1}; }

static inline mesh_expr mesh__concat(mesh_expr x, mesh_expr y) {
  for (int i = 0; i < y.size; i++) x = mesh__push(x, y.code[i]);
  return x;
}

static inline mesh_expr mesh__load(uint32_t operand, uint32_t plane) {
  return mesh__step(plane < MESH__MAX_PLANES ? MESH__LOAD + MESH__MAX_PLANES * operand + plane : MESH__INVALID);
}

static inline mesh_expr mesh__binary(mesh_expr x, uint8_t function, mesh_expr y) {
  if (!memcmp(&x, &y, sizeof x)) y = mesh__step(MESH__DUP);
  return mesh__push(mesh__concat(x, y), MESH__BINARY + function);
}

static inline void mesh__encode(uint32_t *params, mesh_expr x) {
  if (x.size > MESH__MAX_PROGRAM) x = mesh__step(MESH__INVALID);
  memcpy(params, x.code, MESH__MAX_PROGRAM);
}

// These functions return the element of operand a, b or c. An operand holds up to eight tensors of one shape, one after
// the other, and plane selects among them.
static inline mesh_expr mesh_expr_load_a(uint32_t plane) { return mesh__load(0, plane); }
static inline mesh_expr mesh_expr_load_b(uint32_t plane) { return mesh__load(1, plane); }
static inline mesh_expr mesh_expr_load_c(uint32_t plane) { return mesh__load(2, plane); }

// mesh_expr_constant returns a number.
static inline mesh_expr mesh_expr_constant(float v) {
  mesh_expr x = {.code = {MESH__CONSTANT}, .size = 1 + sizeof v};
  memcpy(x.code + 1, &v, sizeof v);
  return x;
}

// mesh_expr_apply returns f(x). The device refuses a function that has parameters.
static inline mesh_expr mesh_expr_apply(mesh_expr x, mesh_unary_func f) { return mesh__push(x, MESH__UNARY + f.number); }

// mesh_expr_combine returns f(x, y).
static inline mesh_expr mesh_expr_combine(mesh_expr x, mesh_binary_func f, mesh_expr y) {
  return mesh__binary(x, f.number, y);
}

// These functions return x + y, x - y, x·y and x/y.
static inline mesh_expr mesh_expr_add(mesh_expr x, mesh_expr y) { return mesh_expr_combine(x, MESH_BINARY_ADD, y); }
static inline mesh_expr mesh_expr_sub(mesh_expr x, mesh_expr y) { return mesh_expr_combine(x, MESH_BINARY_SUB, y); }
static inline mesh_expr mesh_expr_mul(mesh_expr x, mesh_expr y) { return mesh_expr_combine(x, MESH_BINARY_MUL, y); }
static inline mesh_expr mesh_expr_div(mesh_expr x, mesh_expr y) { return mesh_expr_combine(x, MESH_BINARY_DIV, y); }

// mesh_expr_compare returns 1 where the comparison of x with y holds, and 0 elsewhere.
static inline mesh_expr mesh_expr_compare(mesh_expr x, mesh_comparison c, mesh_expr y) {
  return mesh__binary(x, c.number, y);
}

// mesh_expr_select returns no where x is zero, and yes elsewhere.
static inline mesh_expr mesh_expr_select(mesh_expr x, mesh_expr yes, mesh_expr no) {
  return mesh__push(mesh__concat(mesh__concat(x, yes), no), MESH__SELECT);
}
