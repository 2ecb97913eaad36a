// This file executes cp.async. A copy may land at any time until its thread has waited for it, so locate traps on every
// access to its destination until then. Other threads must also pass a barrier after that wait.

enum { MAX_COPIES = 64 };

typedef struct {
  u64 to, size, group;
  unsigned char bytes[16];
} copy;

// A thread's copies are in the order of their groups. The next commit closes the group with the number committed.
static struct copy_queue {
  int count;
  u64 committed;
  copy copies[MAX_COPIES];
} copy_queues[32 * MAX_WARPS];

static void set_in_flight(kernel *k, copy *c, int in_flight) {
  variable *v = &k->variable[c->to / WINDOW - 1];
  for (u64 b = 0; b < c->size; b++) v->shadows[c->to - v->base + b].in_flight = in_flight;
}

// store_copy writes bytes to the destination of a copy, as a store of its thread would.
static void store_copy(kernel *k, copy *c, int thread, const void *bytes) {
  instruction store = {.op = op_st, .modifiers = 1ul << mod_shared};
  memcpy(locate(k, &store, c->to, c->size, thread, bytes), bytes, c->size);
}

static void start_copy(kernel *k, instruction *in, int thread, u64 to, u64 from, u64 size) {
  static const u64 garbage[2] = {0x7fc5a5a57fc5a5a5, 0x7fc5a5a57fc5a5a5};
  struct copy_queue *q = &copy_queues[thread];
  int is_valid_size = size == 16 || HAS(ca) && (size == 4 || size == 8);
  if (in->count != 3 || in->offset || !is_valid_size || q->count == MAX_COPIES) TRAP("unsupported form");
  copy *c = &q->copies[q->count++];
  *c = (copy){to, size, q->committed};
  memcpy(c->bytes, locate(k, in, from, size, thread, 0), size);
  store_copy(k, c, thread, garbage);
  set_in_flight(k, c, 1);
}

// finish_copies completes a thread's committed groups, except for so many of the latest.
static void finish_copies(kernel *k, int thread, u64 spared) {
  struct copy_queue *q = &copy_queues[thread];
  copy *c = q->copies;
  for (; q->count && c->group + spared < q->committed; c++, q->count--) {
    set_in_flight(k, c, 0);
    store_copy(k, c, thread, c->bytes);
  }
  memmove(q->copies, c, q->count * sizeof *c);
}

static void execute_copy(kernel *k, instruction *in, int thread, u64 first, u64 second, u64 third) {
  if (HAS(global)) start_copy(k, in, thread, first, second, third);
  if (HAS(commit_group) || HAS(wait_all)) copy_queues[thread].committed++;
  if (HAS(wait_group) || HAS(wait_all)) finish_copies(k, thread, HAS(wait_all) ? 0 : first);
}
