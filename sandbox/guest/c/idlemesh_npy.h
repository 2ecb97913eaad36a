// This part of idlemesh.h reads and writes NumPy's .npy files. See docs/own-kernels-c-rust.md.

enum { MESH_MAX_RANK = 8 };

// A mesh_array is a buffer whose elements have a shape, and lie row after row.
typedef struct {
  mesh_buffer buffer;
  uint32_t rank, shape[MESH_MAX_RANK];
  uint64_t count, size; // the elements, and their bytes
} mesh_array;

// mesh_load_npy(path, type) copies a file, whose elements must have that C type, to a new buffer. That is 0 on failure.
#define mesh_load_npy(path, type) mesh__load_npy(path, MESH__DTYPE(type), 1)

// mesh_open_npy(path, type) is the same for a file under /in, but faster. Its buffer is read-only.
#define mesh_open_npy(path, type) mesh__load_npy(path, MESH__DTYPE(type), 0)

// mesh_save_npy(path, type, buffer, lengths...) writes the start of a buffer as an array of that shape. 0 is success.
#define mesh_save_npy(path, type, buffer, ...) \
  mesh__save_npy(path, MESH__DTYPE(type), buffer, (const uint64_t[]){__VA_ARGS__}, \
                 sizeof((const uint64_t[]){__VA_ARGS__}) / sizeof(uint64_t))

// MESH__DTYPE is NumPy's code for a type, which is its kind and its size.
#define MESH__DTYPE(type)                                                                                            \
  _Generic((type)0, float: "f4", double: "f8", _Bool: "b1", int8_t: "i1", int16_t: "i2", int32_t: "i4", int64_t: "i8", \
           uint8_t: "u1", uint16_t: "u2", uint32_t: "u4", uint64_t: "u8")

enum { MESH__NPY_HEADER = 4096, MESH__NPY_CHUNK = 1 << 18 };

// mesh__npy_value returns what follows a key in a header without spaces, or an empty string.
static inline const char *mesh__npy_value(const char *header, const char *key) {
  const char *found = strstr(header, key);
  return found ? found + strlen(key) : "";
}

// mesh__read_npy_header stores a file's dictionary without its spaces, and leaves the file at its elements. It reports
// whether the file has such a header.
static inline int mesh__read_npy_header(FILE *file, char header[MESH__NPY_HEADER]) {
  unsigned char prefix[8];
  uint32_t length = 0;
  if (!fread(prefix, sizeof prefix, 1, file) || memcmp(prefix, "\x93NUMPY", 6)) return 0;
  if (!fread(&length, prefix[6] == 1 ? 2 : 4, 1, file)) return 0;
  if (length >= MESH__NPY_HEADER || !fread(header, length, 1, file)) return 0;
  char *end = header;
  for (uint32_t i = 0; i < length; i++) {
    if (header[i] != ' ') *end++ = header[i];
  }
  *end = 0;
  return 1;
}

// mesh__parse_shape reads the lengths up to a closing parenthesis, and reports whether an array can have them.
static inline int mesh__parse_shape(const char *text, mesh_array *a) {
  for (a->count = 1; *text != ')'; text += *text == ',') {
    char *end;
    unsigned long long length = strtoull(text, &end, 10);
    if (*text < '0' || *text > '9' || length > UINT32_MAX || a->rank == MESH_MAX_RANK) return 0;
    a->shape[a->rank++] = (uint32_t)length;
    a->count *= length;
    if (a->count > UINT32_MAX) return 0;
    text = end;
  }
  return 1;
}

// mesh__describe_npy fills all of an array but its buffer, and leaves the file at its elements. 0 is success.
static inline int mesh__describe_npy(FILE *file, const char *path, const char *dtype, mesh_array *a) {
  char header[MESH__NPY_HEADER];
  if (!mesh__read_npy_header(file, header)) return mesh__fail("%s is not a .npy file; write it with numpy.save", path);
  const char *have = mesh__npy_value(header, "'descr':'");
  if (!*have || *have == '>' || strncmp(have + 1, dtype, 2) || have[3] != '\'') {
    return mesh__fail("%s has the dtype '%.*s', and the module asks for '%s'; convert it with astype('%s')", path,
                      (int)strcspn(have, "'"), have, dtype, dtype);
  }
  if (*mesh__npy_value(header, "'fortran_order':") != 'F') {
    return mesh__fail("%s is in Fortran's order; convert it with numpy.ascontiguousarray", path);
  }
  if (!mesh__parse_shape(mesh__npy_value(header, "'shape':("), a)) {
    return mesh__fail("%s needs a shape of at most 8 axes and fewer than 2^32 elements; divide or reshape it", path);
  }
  a->size = a->count * (uint64_t)(dtype[1] - '0');
  struct stat status;
  if (stat(path, &status) || (uint64_t)status.st_size != (uint64_t)ftell(file) + a->size) {
    return mesh__fail("%s does not have the %llu bytes that its shape needs; save it again", path, a->size);
  }
  return 0;
}

// mesh__transfer copies size bytes between a file and the start of a buffer, in either direction. 0 is success.
static inline int mesh__transfer(FILE *file, const char *path, mesh_buffer b, uint64_t size, int to_file) {
  char *chunk = (char *)malloc(MESH__NPY_CHUNK);
  int status = chunk ? 0 : mesh__fail("%s: the module is out of memory", path);
  for (uint64_t at = 0; at < size && !status; at += MESH__NPY_CHUNK) {
    size_t n = size - at < MESH__NPY_CHUNK ? (size_t)(size - at) : MESH__NPY_CHUNK;
    if (to_file) status = mesh_read(b, at, chunk, n);
    if (status) break;
    size_t copied = to_file ? fwrite(chunk, 1, n, file) : fread(chunk, 1, n, file);
    if (copied != n) status = mesh__fail("%s: %s", path, strerror(errno));
    if (!to_file && !status) status = mesh_write(b, at, chunk, n);
  }
  free(chunk);
  return status;
}

static inline mesh_array mesh__load_npy(const char *path, const char *dtype, int is_writable) {
  mesh_array a = {0, 0, {0}, 0, 0};
  FILE *file = fopen(path, "rb");
  if (!file) {
    mesh__fail("%s: %s; a job's inputs are under /in", path, strerror(errno));
    return a;
  }
  if (!mesh__describe_npy(file, path, dtype, &a)) {
    int copies = is_writable || !a.size;
    a.buffer = copies ? mesh_alloc(a.size ? a.size : 4) : mesh_from_input(path, (uint64_t)ftell(file), a.size);
    if (copies && a.buffer && mesh__transfer(file, path, a.buffer, a.size, 0)) {
      mesh_free(a.buffer);
      a.buffer = 0;
    }
  }
  fclose(file);
  return a;
}

static inline int mesh__save_npy(const char *path, const char *dtype, mesh_buffer b, const uint64_t *shape, size_t rank) {
  enum { PREFIX = 10, ALIGNMENT = 64 };
  char header[4 * ALIGNMENT];
  uint64_t size = (uint64_t)(dtype[1] - '0');
  int length = snprintf(header, sizeof header, "{'descr': '<%s', 'fortran_order': False, 'shape': (", dtype);
  for (size_t i = 0; i < rank; i++) {
    if (i == MESH_MAX_RANK || shape[i] > UINT32_MAX || __builtin_mul_overflow(size, shape[i], &size)) {
      return mesh__fail("%s needs a shape of at most 8 lengths, from 0 to 2^32 - 1", path);
    }
    length += snprintf(header + length, sizeof header - (size_t)length, "%llu,", shape[i]);
  }
  FILE *file = fopen(path, "wb");
  if (!file) return mesh__fail("%s: %s; a job's outputs go under /out", path, strerror(errno));
  int padded = (PREFIX + length + 3 + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT - PREFIX; // The header ends with ")}\n".
  fprintf(file, "\x93NUMPY%c%c%c%c%s%-*s\n", 1, 0, padded, 0, header, padded - length - 1, ")}");
  int status = mesh__transfer(file, path, b, size, 1);
  if (fclose(file) && !status) status = mesh__fail("%s: %s", path, strerror(errno));
  return status;
}
