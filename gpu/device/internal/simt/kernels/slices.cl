// This file lets a kernel spread its long loops over several launches, without changing the order of its arithmetic.
//
// Each such loop is a pass, and runs in as many slices as the call says. Every launch executes the whole kernel, but
// only one slice of one pass has iterations. The other passes are empty: a finished one gets its result back from
// scratch memory, and a later one yields a value that nothing keeps. A kernel that reads its own output therefore stores
// it only in a pass, or in the last slice. The number of passes of each kernel must match depth.go.

// A cursor is a thread's position in the passes of a kernel.
typedef struct {
  global ulong *saved; // the thread's next saved value; they are SIZE apart
  uint slices;         // zero if the launch runs every pass in full
  int slice;           // relative to the start of the current pass
  size_t from, to;     // iterations of the current pass that this launch runs
} cursor;

// SAVED is the largest number of values that a thread saves. It must match savedValues in split.go.
enum { SAVED = 36 };

// cursor_of returns a cursor before the first pass. It needs the scratch memory and the call of the launch itself.
INLINE cursor cursor_of(global float *scratch, const call *x) {
  global ulong *saved = (global ulong *)scratch + 2 * (size_t)x->saved + get_group_id(0) * SAVED * SIZE;
  return (cursor){saved + get_local_id(0), x->slices, x->slice + x->slices, 0, 0};
}

// UNSLICED is the cursor of a kernel whose loops are always short.
#define UNSLICED {0, 0, 0, 0, 0}

// begin_pass starts a loop of n iterations, which is cut only at multiples of unit.
INLINE void begin_pass(cursor *u, size_t n, size_t unit) {
  u->slice -= u->slices, u->from = 0, u->to = n;
  if (!u->slices) return;
  size_t each = (n / u->slices / unit + 1) * unit;
  u->from = min(n, each * max(u->slice, 0)), u->to = min(n, each * max(u->slice + 1, 0));
}

INLINE bool is_last_slice(const cursor *u) { return !u->slices || u->slice == u->slices - 1; }

// resume_bits returns the i-th value that the current pass has suspended, or the initial one before it has done so.
INLINE ulong resume_bits(const cursor *u, uint i, ulong initial) { return u->slice > 0 ? u->saved[i * SIZE] : initial; }

// suspend_bits saves the next value of the current pass. Every thread must save the same number of values.
INLINE void suspend_bits(cursor *u, ulong v) {
  if (u->slices) *u->saved = v;
  u->saved += SIZE;
}

INLINE float resume(const cursor *u, uint i, float initial) {
  return as_float((uint)resume_bits(u, i, as_uint(initial)));
}

INLINE void suspend(cursor *u, float v) { suspend_bits(u, as_uint(v)); }

// resume16 and suspend16 handle 16 sums that start from zero.
INLINE void resume16(const cursor *u, float *v) {
#pragma unroll
  for (uint i = 0; i < 16; i++) v[i] = resume(u, i, 0);
}

INLINE void suspend16(cursor *u, const float *v) {
#pragma unroll
  for (uint i = 0; i < 16; i++) suspend(u, v[i]);
}

// EACH is a pass in which the threads of a work-group share n elements.
#define EACH(u, i, n)     \
  begin_pass(u, n, SIZE); \
  for (size_t i = (u)->from + get_local_id(0); i < (u)->to; i += SIZE)
