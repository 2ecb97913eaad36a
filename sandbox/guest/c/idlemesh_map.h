// This part of idlemesh.h lets a module bring its own kernels. See docs/own-kernels-c-rust.md.

// MESH_KERNEL begins the definition of a kernel, which is also an ordinary function without a result:
//
//   MESH_KERNEL(scale, uint32_t item, float *row, const float *x, float factor) { *row = x[item] * factor; }
//
// The first two parameters are the item's number and its row. The others are numbers, or pointers to inputs.
#define MESH_KERNEL(name, ...) __attribute__((export_name("kernel:" #name))) void name(__VA_ARGS__)

// These functions update a cell. Only a kernel that mesh_map runs can call them.
static inline void mesh_cell_add(uint32_t sum, int64_t value) { mesh_kernel_v1_add(sum, (uint64_t)value); }
static inline void mesh_cell_min(uint32_t minimum, int64_t value) { mesh_kernel_v1_min(minimum, (uint64_t)value); }
static inline void mesh_cell_max(uint32_t maximum, int64_t value) { mesh_kernel_v1_max(maximum, (uint64_t)value); }

// A mesh_cells describes a buffer of int64_t, which holds the sums, then the minima, then the maxima.
typedef struct {
  mesh_buffer buffer;
  uint32_t sums, minima, maxima;
  uint64_t offset; // of the first cell, in bytes
} mesh_cells;

// mesh_alloc_cells returns sums of 0, minima of INT64_MAX and maxima of INT64_MIN. Their buffer is 0 on failure.
static inline mesh_cells mesh_alloc_cells(uint32_t sums, uint32_t minima, uint32_t maxima) {
  enum { CHUNK = 256 };
  uint64_t count = (uint64_t)sums + minima + maxima;
  mesh_cells cells = {mesh_alloc(count * sizeof(int64_t)), sums, minima, maxima, 0};
  for (uint64_t at = sums; at < count && cells.buffer; at += CHUNK) {
    int64_t values[CHUNK];
    size_t n = count - at < CHUNK ? (size_t)(count - at) : CHUNK;
    for (size_t i = 0; i < n; i++) values[i] = at + i < count - maxima ? INT64_MAX : INT64_MIN;
    if (mesh_write(cells.buffer, at * sizeof(int64_t), values, n * sizeof(int64_t))) {
      mesh_free(cells.buffer);
      cells.buffer = 0;
    }
  }
  return cells;
}

// A mesh_items says which items a kernel runs for, and where their results go. Only count is required.
typedef struct {
  uint32_t first, count;
  mesh_buffer rows;
  uint32_t row_size;    // in bytes, and a multiple of 4
  uint64_t rows_offset; // of the first item's row, in bytes
  mesh_cells cells;
  uint32_t fuel;  // the limit for each item; with 0, the host finds one
  uint32_t found; // the limit that the host has found, and tries first when these items are used again
  int in_place;   // each row starts with its contents, and not with zeros
} mesh_items;

// A mesh_argument is a number or an input. mesh_map converts numbers itself.
typedef struct {
  uint32_t type;
  mesh_buffer buffer;
  uint64_t bits, size;
} mesh_argument;

// mesh_input_at returns the argument for a pointer to size bytes of a buffer. The offset is a multiple of 4.
static inline mesh_argument mesh_input_at(mesh_buffer b, uint64_t offset, uint64_t size) {
  return (mesh_argument){1, b, offset, size};
}

// mesh_input returns the argument for a pointer to the first size bytes of a buffer.
static inline mesh_argument mesh_input(mesh_buffer b, uint64_t size) { return mesh_input_at(b, 0, size); }

// mesh_map(kernel, &items, arguments...) runs a kernel for each item, and waits for it. 0 is success. Each of up to 16
// arguments is an input, or a number of the parameter's own width and kind: write 2.0f for a float, and 2LL for an
// int64_t.
#define mesh_map(kernel, ...) ((void)sizeof(&kernel), MESH__MAP(#kernel, __VA_ARGS__, mesh__end))

static inline mesh_argument mesh__same(mesh_argument a) { return a; }
static inline mesh_argument mesh__i32(uint32_t v) { return (mesh_argument){0x7f, 0, v, 0}; }
static inline mesh_argument mesh__i64(uint64_t v) { return (mesh_argument){0x7e, 0, v, 0}; }
static inline mesh_argument mesh__f32(float v) { return (mesh_argument){0x7d, 0, mesh_bits(v), 0}; }

static inline mesh_argument mesh__f64(double v) {
  mesh_argument a = {0x7c, 0, 0, 0};
  memcpy(&a.bits, &v, sizeof v);
  return a;
}

// No value has the type of this parameter, so a pointer into the module's memory is an error at compile time. The
// compiler shows the type's name and the line of the declaration, which therefore say what to do.
typedef struct { char unused; } number_or_mesh_input;
mesh_argument mesh__other(number_or_mesh_input); // Copy the data to a buffer, and pass mesh_input(buffer, size).

#define MESH__ARGUMENT(x)                                                                                    \
  _Generic((x), mesh_argument: mesh__same, float: mesh__f32, double: mesh__f64, long long: mesh__i64,        \
           unsigned long long: mesh__i64, long: mesh__i32, unsigned long: mesh__i32, int: mesh__i32,         \
           unsigned: mesh__i32, short: mesh__i32, unsigned short: mesh__i32, char: mesh__i32,                \
           signed char: mesh__i32, unsigned char: mesh__i32, _Bool: mesh__i32, default: mesh__other)(x)

// A list of arguments is padded with mesh__end, whose type is 0.
#define mesh__end ((mesh_argument){0, 0, 0, 0})
#define MESH__ENDS mesh__end, mesh__end, mesh__end, mesh__end
#define MESH__MAP(name, items, ...) mesh__map(name, items, MESH__ARGUMENTS(__VA_ARGS__))
#define MESH__ARGUMENTS(...) MESH__EXPAND(MESH__LIST, __VA_ARGS__, MESH__ENDS, MESH__ENDS, MESH__ENDS, MESH__ENDS, 0)
#define MESH__EXPAND(macro, ...) macro(__VA_ARGS__)
#define MESH__FOUR(a, b, c, d) MESH__ARGUMENT(a), MESH__ARGUMENT(b), MESH__ARGUMENT(c), MESH__ARGUMENT(d)
#define MESH__LIST(a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, last, ...)                                    \
  ((const mesh_argument[]){MESH__FOUR(a, b, c, d), MESH__FOUR(e, f, g, h), MESH__FOUR(i, j, k, l),               \
                           MESH__FOUR(m, n, o, p), MESH__ARGUMENT(last), mesh__end})

// A mesh__request is what the host function launch takes; see docs/reference/kernel-format.md.
typedef struct {
  const char *name;
  uint32_t name_size, first, count;
  mesh_buffer rows;
  uint32_t row_size;
  uint64_t rows_offset;
  mesh_cells cells;
  const mesh_argument *arguments;
  uint32_t argument_count, fuel, found;
} mesh__request;

_Static_assert(sizeof(mesh__request) == 72 && sizeof(mesh_argument) == 24, "map's structures have the wrong sizes");

static inline mesh__request mesh__request_for(const char *name, const mesh_items *items,
                                              const mesh_argument *arguments) {
  mesh__request r = {name, strlen(name), items->first, items->count, items->rows, items->row_size,
                     items->rows_offset, items->cells, arguments, 0, items->fuel, items->found};
  while (arguments[r.argument_count].type) r.argument_count++;
  return r;
}

// mesh__map_command returns the command that stands for a request in a list of the host function launch.
static inline mesh_command mesh__map_command(mesh__request *r, const mesh_items *items) {
  enum { LAUNCH = 162, KEEP_ROWS = 1 };
  return (mesh_command){.op = LAUNCH, .flags = items->in_place ? KEEP_ROWS : 0, .params = {(uintptr_t)r}};
}

// mesh__launch_list runs a list, and returns 0 for success.
static inline int mesh__launch_list(const mesh_command *list, uint32_t n, uint32_t times) {
  if (!mesh_gpu_v1_launch(list, n, times)) return 0;
  *mesh__own_error.text = 0; // A kernel's fault may have the words of an earlier one, and is still the last error.
  return 1;
}

static inline int mesh__map(const char *name, mesh_items *items, const mesh_argument *arguments) {
  mesh__request r = mesh__request_for(name, items, arguments);
  mesh_command command = mesh__map_command(&r, items);
  int status = mesh__launch_list(&command, 1, 1);
  items->found = r.found;
  return status;
}
