// The Idlemesh guest API for C: job progress, logs and metrics, and device buffers and kernels.
//
// It needs only the headers beside it, and works only for WASI preview 1. A module has a
// single thread, and every call blocks it. A failed device call returns handle 0 or a non-zero status,
// and mesh_error returns the reason. Names that start with mesh__ are private.
#ifndef IDLEMESH_H
#define IDLEMESH_H

#include <errno.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "idlemesh_abi.h"
#include "idlemesh_tables.h"
#include "idlemesh_explain.h"

// Levels of log lines.
enum { MESH_DEBUG, MESH_INFO, MESH_WARN, MESH_ERROR };

// mesh_progress reports the job's progress to the tenant. A total of 0 means unknown.
static inline void mesh_progress(uint64_t done, uint64_t total, const char *text) {
  mesh_job_v1_progress(done, total, text, strlen(text));
}

// mesh_log writes a line to the job's log.
static inline void mesh_log(uint32_t level, const char *text) { mesh_job_v1_log(level, text, strlen(text)); }

// mesh_metric reports a named value. The result keeps the last value of each name.
static inline void mesh_metric(const char *name, double value) { mesh_job_v1_metric(name, strlen(name), value); }

// mesh_checkpoint stores bytes off the node. If the node is lost, the module restarts elsewhere and
// reads the newest checkpoint with mesh_restore.
static inline void mesh_checkpoint(const void *data, size_t size) { mesh_job_v1_checkpoint(data, size); }

// mesh_restore copies up to size bytes of this task's last checkpoint and returns its full size,
// or 0 if there is none.
static inline size_t mesh_restore(void *data, size_t size) { return mesh_job_v1_restore(data, size); }

// mesh_preempt_notice returns the milliseconds until the run is preempted from this node, or -1 if
// no preemption is pending.
static inline int64_t mesh_preempt_notice(void) { return (int64_t)mesh_job_v1_preempt_notice(); }

// mesh_next_request waits for a service request, copies it to data and returns its length. A request longer than size
// bytes is not copied, and the next call returns the same request again. The result is -1 if the run cannot receive
// requests.
static inline int32_t mesh_next_request(void *data, size_t size) { return (int32_t)mesh_job_v1_next_request(data, size); }

// mesh_respond answers the most recent request. In a durable service, data follows what mesh_write_reply and
// mesh_reply_from_device have appended, and may be empty.
static inline void mesh_respond(const void *data, size_t size) { mesh_job_v1_respond(data, size); }

// A mesh_buffer is a handle to device memory; 0 is invalid.
typedef uint32_t mesh_buffer;

// A mesh_event identifies a submitted command list; 0 is invalid.
typedef uint64_t mesh_event;

// A mesh_operand is a buffer and a byte offset in it. An unused operand must be zero.
typedef struct {
  mesh_buffer buffer;
  uint8_t type, zero[3];
  uint64_t offset;
} mesh_operand;

// A mesh_command is one kernel call. Fields that the kernel does not use must be zero.
typedef struct {
  uint16_t op, flags;
  uint32_t stream; // 0
  mesh_operand dst, a, b, c;
  uint32_t m, n, k, l;
  uint32_t params[10]; // integers, or floats converted with mesh_bits
} mesh_command;

_Static_assert(sizeof(mesh_command) == MESH_COMMAND_SIZE, "mesh_command has the wrong size");

// mesh_device_count returns the number of devices that the task has, which is the job's --gpus or 1.
static inline uint32_t mesh_device_count(void) { return mesh_gpu_v1_device_count(); }

// mesh_set_device chooses the device on which buffers are created, and which mesh_info describes. 0 is success.
static inline int mesh_set_device(uint32_t index) { return mesh_gpu_v1_set_device(index); }

// mesh_alloc returns a zeroed buffer of size bytes, or 0 on failure.
static inline mesh_buffer mesh_alloc(uint64_t size) { return mesh_gpu_v1_alloc(size); }

// mesh_from_input returns a read-only buffer with size bytes at offset of the file at path under /in, or 0 on failure.
// A size of 0 means the rest of the file. The data bypasses the module's memory, so the file may be larger than that.
static inline mesh_buffer mesh_from_input(const char *path, uint64_t offset, uint64_t size) {
  return mesh_gpu_v1_buffer_from_input(path, strlen(path), offset, size);
}

// mesh_free releases a buffer. The device zeroes it.
static inline void mesh_free(mesh_buffer b) { mesh_gpu_v1_free(b); }

// mesh_write copies len bytes at p to the buffer at offset. 0 is success.
static inline int mesh_write(mesh_buffer b, uint64_t offset, const void *p, size_t len) {
  return mesh_gpu_v1_write(b, offset, p, len);
}

// mesh_read copies len bytes from the buffer at offset to p, after all work submitted
// before. 0 is success.
static inline int mesh_read(mesh_buffer b, uint64_t offset, void *p, size_t len) {
  return mesh_gpu_v1_read(b, offset, p, len);
}

// The next five functions let a durable service handle requests and replies of up to 1 GiB that do not fit in its
// memory. Call mesh_take_request first, and mesh_respond last. A longer reply ends the job.

// mesh_take_request begins the current call and returns the size of its request, or -1 if none awaits a reply.
static inline int32_t mesh_take_request(void) { return mesh_next_request(NULL, 0); }

// mesh_read_request copies len bytes of the request, starting at from, to p. 0 is success.
static inline int mesh_read_request(size_t from, void *p, size_t len) { return mesh_job_v1_read_request(from, p, len); }

// mesh_request_to_device copies len bytes of the request, starting at from, to the buffer at offset. 0 is success.
static inline int mesh_request_to_device(mesh_buffer b, uint64_t offset, size_t from, size_t len) {
  return mesh_gpu_v1_write_from_request(b, offset, from, len);
}

// mesh_write_reply appends len bytes at p to the reply. 0 is success.
static inline int mesh_write_reply(const void *p, size_t len) { return mesh_job_v1_write_reply(p, len); }

// mesh_reply_from_device appends len bytes of the buffer at offset to the reply, after all work submitted before.
// 0 is success.
static inline int mesh_reply_from_device(mesh_buffer b, uint64_t offset, size_t len) {
  return mesh_gpu_v1_read_to_reply(b, offset, len);
}

// mesh_submit queues n commands to run in order. Either all are accepted, or none is and it returns 0.
static inline mesh_event mesh_submit(const mesh_command *list, size_t n) { return mesh_gpu_v1_submit(list, n); }

// mesh_wait returns when ev is done. 0 is success.
static inline int mesh_wait(mesh_event ev) { return mesh_gpu_v1_wait(ev); }

static inline const char *mesh__last_error(char *text, size_t size) {
  text[mesh_gpu_v1_last_error(text, size - 1)] = 0;
  return text;
}

// mesh__own_error holds the SDK's own last failure, which counts until the device's message changes. All files of a
// module share it, because it is weak.
typedef struct {
  char text[512], of_device[1024];
} mesh__failure;
__attribute__((weak)) mesh__failure mesh__own_error;

// mesh__fail records a message for mesh_error, and returns 1.
__attribute__((format(printf, 1, 2))) static inline int mesh__fail(const char *format, ...) {
  va_list arguments;
  va_start(arguments, format);
  vsnprintf(mesh__own_error.text, sizeof mesh__own_error.text, format, arguments);
  va_end(arguments);
  mesh__last_error(mesh__own_error.of_device, sizeof mesh__own_error.of_device);
  return 1;
}

// mesh_error copies the last error message into text, which has size bytes, and returns text. It appends notes
// that name kernels, element types and the builders' fields, and say what to do.
static inline const char *mesh_error(char *text, size_t size) {
  char message[1024];
  mesh__last_error(message, sizeof message);
  if (*mesh__own_error.text && !strcmp(message, mesh__own_error.of_device)) {
    snprintf(text, size, "%s", mesh__own_error.text);
  } else {
    mesh__explain(text, size, message);
  }
  return text;
}

// mesh_info copies the device's JSON description into text, which has size bytes, and returns text.
static inline const char *mesh_info(char *text, size_t size) {
  text[mesh_gpu_v1_info(text, size - 1)] = 0;
  return text;
}

// mesh_must prints the last error and exits with status 1 if ok is false.
static inline void mesh_must(int ok, const char *what) {
  char why[512];
  if (ok) return;
  fprintf(stderr, "%s: %s\n", what, mesh_error(why, sizeof why));
  exit(1);
}

// mesh_at returns an f32 operand at the start of a buffer, and mesh_ints an i32 operand.
static inline mesh_operand mesh_at(mesh_buffer b) { return (mesh_operand){.buffer = b}; }
static inline mesh_operand mesh_ints(mesh_buffer b) { return (mesh_operand){.buffer = b, .type = MESH_TYPE_I32}; }

// mesh_skip advances an operand by n four-byte elements.
static inline mesh_operand mesh_skip(mesh_operand o, uint64_t n) {
  o.offset += 4 * n;
  return o;
}

// mesh_bits returns the bit pattern of a float, for use in params.
static inline uint32_t mesh_bits(float v) {
  uint32_t bits;
  memcpy(&bits, &v, sizeof bits);
  return bits;
}

#include "idlemesh_encode.h"
#include "idlemesh_expr.h"
#include "idlemesh_builders.h"
#include "idlemesh_submit.h"
#include "idlemesh_map.h"
#include "idlemesh_loop.h"
#include "idlemesh_sums.h"
#include "idlemesh_math.h"
#include "idlemesh_npy.h"

// The positional constructors below set only the required fields of some kernels. Prefer the builders of
// idlemesh_builders.h, which cover every kernel and field.

// dst[m,n] = op(a)[m,k] · op(b)[k,n]
static inline mesh_command mesh_gemm(mesh_operand dst, mesh_operand a, mesh_operand b, uint32_t m, uint32_t n, uint32_t k) {
  return (mesh_command){.op = MESH_GEMM, .dst = dst, .a = a, .b = b, .m = m, .n = n, .k = k};
}

// mesh_scale makes a gemm compute alpha · (a · b) + beta · dst. An alpha of 0 counts as 1.
static inline mesh_command mesh_scale(mesh_command gemm, float alpha, float beta) {
  gemm.params[6] = mesh_bits(alpha), gemm.params[7] = mesh_bits(beta);
  return gemm;
}

// dst[m,n] = a / sqrt(mean square of its row + eps)
static inline mesh_command mesh_rmsnorm(mesh_operand dst, mesh_operand a, uint32_t m, uint32_t n, float eps) {
  return (mesh_command){.op = MESH_RMSNORM, .dst = dst, .a = a, .m = m, .n = n, .params = {mesh_bits(eps)}};
}

// dst[m,n] = softmax of each row of a
static inline mesh_command mesh_softmax(mesh_operand dst, mesh_operand a, uint32_t m, uint32_t n) {
  return (mesh_command){.op = MESH_SOFTMAX, .dst = dst, .a = a, .m = m, .n = n};
}

// dst[m,n] = a + b
static inline mesh_command mesh_add(mesh_operand dst, mesh_operand a, mesh_operand b, uint32_t m, uint32_t n) {
  return (mesh_command){.op = MESH_ADD, .dst = dst, .a = a, .b = b, .m = m, .n = n};
}

// dst[m,n] = a · b, element by element
static inline mesh_command mesh_mul(mesh_operand dst, mesh_operand a, mesh_operand b, uint32_t m, uint32_t n) {
  return (mesh_command){.op = MESH_MUL, .dst = dst, .a = a, .b = b, .m = m, .n = n};
}

// dst[m,n] = a · sigmoid(a) · b, element by element
static inline mesh_command mesh_swiglu(mesh_operand dst, mesh_operand a, mesh_operand b, uint32_t m, uint32_t n) {
  return (mesh_command){.op = MESH_SWIGLU, .dst = dst, .a = a, .b = b, .m = m, .n = n};
}

// dst[m,n] = the rows of table[k,n] selected by the integer indices rows[m]
static inline mesh_command mesh_get_rows(mesh_operand dst, mesh_operand table, mesh_operand rows, uint32_t m, uint32_t n, uint32_t k) {
  return (mesh_command){.op = MESH_GET_ROWS, .dst = dst, .a = table, .b = rows, .m = m, .n = n, .k = k};
}

// dst[tokens,heads,dim] = RoPE applied to a, using the position and freqs[dim/2]
static inline mesh_command mesh_rope(mesh_operand dst, mesh_operand a, mesh_operand freqs, uint32_t tokens, uint32_t heads, uint32_t dim, uint32_t position) {
  return (mesh_command){.op = MESH_ROPE, .dst = dst, .a = a, .b = freqs, .m = tokens, .n = heads, .k = dim, .params = {position}};
}

// Writes key[m,n] and value[m,n] into the KV caches keys[size,n] and values[size,n], starting at row `at`.
static inline mesh_command mesh_kv_append(mesh_operand keys, mesh_operand values, mesh_operand key, mesh_operand value, uint32_t m, uint32_t n, uint32_t size, uint32_t at) {
  return (mesh_command){.op = MESH_KV_APPEND, .dst = keys, .a = key, .b = value, .c = values, .m = m, .n = n, .k = size, .params = {at}};
}

// dst[tokens,heads,dim] = attention of the queries a over the KV caches. The kv parameter is the number of KV heads.
static inline mesh_command mesh_attention(mesh_operand dst, mesh_operand a, mesh_operand keys, mesh_operand values, uint32_t tokens, uint32_t heads, uint32_t dim, uint32_t kv, uint32_t position, uint32_t rows) {
  return (mesh_command){.op = MESH_ATTENTION, .dst = dst, .a = a, .b = keys, .c = values, .m = tokens, .n = heads, .k = dim, .l = kv, .params = {position, rows}};
}

// dst[m] (integers) = argmax of each row of a[m,n]
static inline mesh_command mesh_argmax(mesh_operand dst, mesh_operand a, uint32_t m, uint32_t n) {
  return (mesh_command){.op = MESH_ARGMAX, .dst = dst, .a = a, .m = m, .n = n};
}

// dst[m,k] = the k largest values of each row of a[m,n]; which[m,k] (integers) = their indices
static inline mesh_command mesh_topk(mesh_operand dst, mesh_operand which, mesh_operand a, uint32_t m, uint32_t n, uint32_t k) {
  return (mesh_command){.op = MESH_TOPK, .dst = dst, .a = a, .c = which, .m = m, .n = n, .k = k};
}

// dst[m] (integers) = an index sampled from each row of a[m,n]; 0 disables top_k or top_p
static inline mesh_command mesh_sample(mesh_operand dst, mesh_operand a, uint32_t m, uint32_t n, float temperature, uint32_t top_k, float top_p, uint64_t seed, uint64_t counter) {
  return (mesh_command){.op = MESH_SAMPLE, .dst = dst, .a = a, .m = m, .n = n, .k = top_k,
                        .params = {seed, seed >> 32, counter, counter >> 32, mesh_bits(temperature), mesh_bits(top_p)}};
}

// Fills dst[m,n] with the bit pattern of a float (mesh_bits) or an integer
static inline mesh_command mesh_fill(mesh_operand dst, uint32_t m, uint32_t n, uint32_t bits) {
  return (mesh_command){.op = MESH_FILL, .dst = dst, .m = m, .n = n, .params = {bits}};
}

// dst[m,n] = a; lda and ldd are the row strides in elements, and 0 means n
static inline mesh_command mesh_copy(mesh_operand dst, mesh_operand a, uint32_t m, uint32_t n, uint32_t lda, uint32_t ldd) {
  return (mesh_command){.op = MESH_COPY, .dst = dst, .a = a, .m = m, .n = n, .params = {lda, ldd}};
}

#endif
