// This file lets one launch run a batch of independent commands. Their arguments lie in a table in scratch memory, so
// the launch itself, and a CUDA graph that holds it, stays the same when positions and seeds change.
//
// The call of a batch has op BATCH. It has m members, and the launch is their stage n. The table starts 16·q[0] bytes
// into scratch memory, and the members' own scratch memory q[1] bytes into it.
enum { BATCH = 0, STAGES = 4 };

// A member is one command of a batch. It mirrors the type of that name in batch.go.
typedef struct {
  long dst, a, b, c, scratch; // distances in bytes from the pointers of the launch
  uint end[STAGES];           // work-groups of this member and those before it
  call x;
} member;

// find_member returns the member that a work-group belongs to, and makes *group relative to that member. It returns
// null for the spare work-groups at the end of the grid.
INLINE global const member *find_member(global const float *scratch, const call *batch, size_t *group) {
  global const member *table = (global const member *)(scratch + 4 * (size_t)batch->q[0]);
  uint low = 0, high = batch->m, first = 0;
  while (low < high) {
    uint middle = (low + high) / 2, end = table[middle].end[batch->n];
    if (end <= *group) low = middle + 1, first = end;
    else high = middle;
  }
  *group -= first;
  return low < batch->m ? table + low : 0;
}

#define MOVE(p, distance) p = (global float *)((global char *)p + (distance))

// ENTER_MEMBER gives a kernel the arguments of the work-group's member, or ends the work-group.
#define ENTER_MEMBER                                                        \
  {                                                                         \
    global const member *own = find_member(scratch, &launch, &group);       \
    if (!own) return;                                                       \
    MOVE(dst, own->dst), MOVE(a, own->a), MOVE(b, own->b), MOVE(c, own->c); \
    MOVE(scratch, own->scratch + launch.q[1]);                              \
    x = own->x;                                                             \
  }

// A BATCH_KERNEL starts with BATCHED, or with MAYBE_BATCHED if it also runs single commands. These declare the call x,
// and the variable group that stands in for group_id.
#define BATCH_KERNEL(name) SIGNATURE(name, launch)
#define BATCHED                     \
  size_t group = group_id(&launch); \
  call x;                           \
  ENTER_MEMBER
#define MAYBE_BATCHED               \
  size_t group = group_id(&launch); \
  call x = launch;                  \
  if (launch.op == BATCH) ENTER_MEMBER

// RECONVERGE ends a kernel that has both barriers and an early return. Without a final barrier, PoCL 3 lets all threads
// follow the first one's branches after the last barrier, so that they write out of bounds.
#ifdef __NVPTX__
#define RECONVERGE
#else
#define RECONVERGE barrier(CLK_LOCAL_MEM_FENCE);
#endif

// thread_of stands in for thread_id.
INLINE size_t thread_of(size_t group) { return group * SIZE + get_local_id(0); }
