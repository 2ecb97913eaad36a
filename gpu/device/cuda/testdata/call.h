// These types mirror the arguments of a kernel in package simt, for drivers that look into them.
#include <stdint.h>

typedef struct {
  uint32_t op, flags, types[4], m, n, k, l, p[10], q[6], first_wave, slices, slice, saved;
} call;

// A call with this op stands for a batch of m members.
enum { BATCH = 0 };

typedef struct {
  uint64_t distances[5];
  uint32_t end[4];
  call x;
} member;

static inline const member *members_of(uint64_t scratch, const call *batch) {
  return (const member *)(scratch + 16ul * batch->q[0]);
}

// A record describes a launch, and the members of a batch follow it. It mirrors the type in package roofline.
typedef struct {
  char kernel[32];
  uint64_t groups, operands[4];
  call x;
} record;
