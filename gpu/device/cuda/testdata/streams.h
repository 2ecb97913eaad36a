// This file has the streams and events of the fake CUDA driver. They promise no more than CUDA's specification does.
//
// An operation runs only when the host waits for an event behind it in its own stream. If FAKE_CUDA_SEED is set when a
// stream is created, any call may also advance that stream by a random number of operations. A copy touches host memory
// only when it runs, and no call that frees memory waits for the device.

typedef struct stream stream;

typedef struct {
  stream *in;        // null until the event has been recorded
  uint64_t position; // operations of that stream up to and including the latest record
  int timed, destroyed;
  struct timespec time;
} event;

typedef struct operation {
  struct operation *next;
  enum { FILL, UPLOAD, DOWNLOAD, KERNEL, RECORD } kind;
  char *to;
  const char *from;
  size_t size;
  uint64_t value; // the byte of a fill, or the checksum of a copy's host memory when the copy was enqueued
  event *event;
  struct {
    cl_kernel function;
    size_t groups, threads;
    address pointers[5];
    call x;
  } launch;
} operation;

struct stream {
  result (*finish)(stream *); // The fake cuBLAS calls this, and then computes at once.
  stream *next;
  context *owner;
  operation *head, *tail;
  uint64_t enqueued, finished;
  uint64_t held_back; // kernels that WDDM would not have passed to the GPU, because no query or wait has followed them
  unsigned seed;      // zero for a stream that never runs ahead
};

static stream *streams;

// checksum reads every byte, and is a bijection of each word, so it changes if any single word does.
static uint64_t checksum(const char *p, size_t n) {
  uint64_t sum = 0, word;
  for (; n >= 8; p += 8, n -= 8) memcpy(&word, p, 8), sum = (sum << 7 | sum >> 57) + word;
  for (; n > 0; p++, n--) sum = (sum << 7 | sum >> 57) + (unsigned char)*p;
  return sum;
}

// check_launch looks at a launch when it runs, because only then does device memory hold its batch table.
static const char *check_launch(const operation *o) {
  const address *pointers = o->launch.pointers;
  const call *x = &o->launch.x;
  if (x->op != BATCH) {
    for (int i = 0; i < 5; i++)
      if (pointers[i] && !is_allocated(pointers[i], 1, DEVICE)) return "a kernel has a pointer to unallocated memory";
    return 0;
  }
  const member *members = members_of(pointers[4], x);
  if (!is_allocated((address)members, x->m * sizeof(member), DEVICE)) return "a batch table is not allocated";
  for (const member *m = members; m < members + x->m; m++) {
    if (m->x.op == BATCH || m->x.op > 255) return "a batch table holds other data";
    for (int i = 0; i < 4; i++) {
      address at = pointers[i] + m->distances[i];
      if (at && !is_allocated(at, 1, DEVICE)) return "a batch table has a pointer to unallocated memory";
    }
  }
  return 0;
}

static const char *run_kernel(const stream *s, const operation *o) {
  if (s->owner->device_index == CRASHING) return "a kernel has crashed";
  if (o->launch.x.op == BATCH) clFinish(queue); // An earlier kernel must not change the table while it is checked.
  const char *wrong = check_launch(o);
  if (wrong) return wrong;
  cl_kernel f = o->launch.function;
  const call *x = &o->launch.x;
  if (machine_faults(f, x->op == BATCH ? members_of(o->launch.pointers[4], x)->x.n : x->n)) return "a faulty kernel has run";
  char name[64] = " ";
  cl_int e = clGetKernelInfo(f, CL_KERNEL_FUNCTION_NAME, sizeof name - 2, name + 1, 0);
#ifdef SKIPPED_KERNEL
  if (!strcmp(name + 1, SKIPPED_KERNEL)) return 0;
#endif
#ifdef PREFER_FAST // The plain kernels that have fast ones are delayed, so that the portable twins win their trials.
  if (strstr(" gemm_gguf_chain gemm_gguf_tiled gemm_gguf_lanes attention ", strcat(name, " "))) usleep(200000);
#endif
  for (int i = 0; i < 5; i++) e |= clSetKernelArgSVMPointer(f, i, (void *)o->launch.pointers[i]);
  e |= clSetKernelArg(f, 5, sizeof(call), &o->launch.x);
  size_t global = o->launch.groups * o->launch.threads;
  e |= clEnqueueNDRangeKernel(queue, f, 1, 0, &global, &o->launch.threads, 0, 0, 0);
  return e ? "OpenCL has refused a kernel" : 0;
}

// run returns what is wrong with an operation, or null once it has run.
static const char *run(const stream *s, const operation *o) {
  if (o->kind == KERNEL) return run_kernel(s, o);
  clFinish(queue);
  if (o->kind == RECORD) return clock_gettime(CLOCK_MONOTONIC, &o->event->time), (char *)0;
  if (!is_allocated((address)o->to, o->size, o->kind == DOWNLOAD ? PINNED : DEVICE) ||
      o->from && !is_allocated((address)o->from, o->size, o->kind == UPLOAD ? PINNED : DEVICE))
    return "a transfer uses memory that is not allocated, or not pinned";
  if (o->kind == UPLOAD && checksum(o->from, o->size) != o->value)
    return "the source of an upload changed before the copy ran";
  if (o->kind == DOWNLOAD && checksum(o->to, o->size) != o->value)
    return "the destination of a download changed before the copy ran";
  o->kind == FILL ? memset(o->to, o->value, o->size) : memcpy(o->to, o->from, o->size);
  return 0;
}

// advance runs a stream up to a position. After a failure, it discards the operations. The caller holds the lock.
static result advance(stream *s, uint64_t position) {
  for (operation *o; s->finished < position && (o = s->head); s->finished++, free(o)) {
    s->head = o->next;
    const char *wrong = s->owner->error ? 0 : run(s, o);
    if (wrong) fail(s->owner, wrong);
  }
  clFinish(queue);
  return s->owner->error;
}

static result finish(stream *s) {
  LOCKED;
  return s->held_back = 0, advance(s, s->enqueued);
}

// run_ahead lets the streams with a seed make progress that nobody has asked for. The caller holds the lock.
static void run_ahead(void) {
  for (stream *s = streams; s; s = s->next)
    if (s->seed && s->head && rand_r(&s->seed) % 8 == 0)
      advance(s, s->finished + 1 + rand_r(&s->seed) % (s->enqueued - s->finished));
}

static stream *new_stream(void) {
  stream *s = calloc(1, sizeof *s);
  const char *seed = getenv("FAKE_CUDA_SEED");
  *s = (stream){finish, streams, current, .seed = seed ? atoi(seed) : 0};
  return streams = s;
}

// resolve returns the context's default stream for null. That stream is not ordered with the non-blocking ones.
static stream *resolve(stream *s) {
  if (!s && !current->default_stream) current->default_stream = new_stream();
  return s ? s : current->default_stream;
}

// enqueue reports no error of the operation itself, which a later call returns. The caller holds the lock.
static result enqueue(stream *s, operation o) {
  s = resolve(s);
  if (s->owner != current) return INVALID_HANDLE;
  operation *added = memcpy(malloc(sizeof o), &o, sizeof o);
  *(s->head ? &s->tail->next : &s->head) = added;
  s->tail = added, s->enqueued++, s->held_back += o.kind == KERNEL;
  if (o.kind == RECORD) o.event->in = s, o.event->position = s->enqueued;
  return run_ahead(), OK;
}

// is_in_use reports whether an operation that has not run points into a range. The caller holds the lock.
static int is_in_use(address start, size_t size) {
  for (stream *s = streams; s; s = s->next)
    for (operation *o = s->head; o; o = o->next) {
      if ((address)o->to - start < size || (address)o->from - start < size) return 1;
      for (int i = o->launch.x.op == BATCH ? 4 : 0; i < 5; i++) // A batch's other pointers may lie anywhere.
        if (o->launch.pointers[i] - start < size) return 1;
    }
  return 0;
}

result cuStreamCreate(stream **s, unsigned flags) {
  NEED;
  LOCKED;
  return *s = new_stream(), OK;
}

// The work of a destroyed stream still runs.
result cuStreamDestroy_v2(stream *s) {
  LOCKED;
  advance(s, s->enqueued);
  for (stream **link = &streams; *link; link = &(*link)->next)
    if (*link == s) return *link = s->next, s->owner = 0, OK;
  return INVALID_HANDLE;
}

result cuStreamQuery(stream *s) {
  NEED;
  LOCKED;
  s = resolve(s), s->held_back = 0;
  return run_ahead(), s->head ? NOT_READY : OK;
}

// fake_held_back returns the kernels of all streams that WDDM would still hold back.
uint64_t fake_held_back(void) {
  LOCKED;
  uint64_t n = 0;
  for (stream *s = streams; s; s = s->next) n += s->held_back;
  return n;
}

// Events and streams are never freed, so that the use of a destroyed one is an error and not a crash.
result cuEventCreate(event **e, unsigned flags) {
  enum { DISABLE_TIMING = 2 };
  NEED;
  return *e = calloc(1, sizeof **e), (*e)->timed = !(flags & DISABLE_TIMING), OK;
}

result cuEventDestroy_v2(event *e) {
  LOCKED;
  return e->destroyed++ ? INVALID_HANDLE : OK;
}

result cuEventRecord(event *e, stream *s) {
  NEED;
  LOCKED;
  return e->destroyed ? INVALID_HANDLE : enqueue(s, (operation){.kind = RECORD, .event = e});
}

// An event that has never been recorded counts as complete.
result cuEventSynchronize(event *e) {
  NEED;
  sched_yield(); // Other threads can enqueue work while a real driver waits.
  LOCKED;
  if (e->destroyed) return INVALID_HANDLE;
  if (!e->in || !e->in->owner) return OK;
  return e->in->held_back = 0, advance(e->in, e->position);
}

#ifndef MACHINE // A simulated machine can skip kernels, whose times would then be meaningless.
result cuEventElapsedTime(float *ms, const event *start, const event *end) {
  NEED;
  LOCKED;
  if (!start->timed || !end->timed || !start->in || !end->in) return INVALID_HANDLE;
  if (start->in->finished < start->position || end->in->finished < end->position) return NOT_READY;
  return *ms = (end->time.tv_sec - start->time.tv_sec) * 1e3 + (end->time.tv_nsec - start->time.tv_nsec) / 1e6, OK;
}
#endif

result cuMemsetD8Async(address at, unsigned char v, size_t n, stream *s) {
  NEED;
  LOCKED;
  return enqueue(s, (operation){.kind = FILL, .to = (char *)at, .size = n, .value = v});
}

result cuMemcpyHtoDAsync_v2(address to, const char *from, size_t n, stream *s) {
  NEED;
  LOCKED;
  return enqueue(s, (operation){.kind = UPLOAD, .to = (char *)to, .from = from, .size = n, .value = checksum(from, n)});
}

// The destination holds garbage until the copy has run.
result cuMemcpyDtoHAsync_v2(char *to, address from, size_t n, stream *s) {
  NEED;
  LOCKED;
  uint64_t sum = checksum(memset(to, GARBAGE, n), n);
  return enqueue(s, (operation){.kind = DOWNLOAD, .to = to, .from = (char *)from, .size = n, .value = sum});
}

// A launch copies its arguments before it returns.
result cuLaunchKernel(void *f, unsigned gx, unsigned gy, unsigned gz, unsigned bx, unsigned by, unsigned bz,
                      unsigned shared, void *s, void **args, void **extra) {
  NEED;
  if (!f || !gx || gx > 0x7fffffff) return INVALID;
  operation o = {.kind = KERNEL, .launch = {f, gx, bx, .x = *(call *)args[5]}};
  for (int i = 0; i < 5; i++) o.launch.pointers[i] = *(address *)args[i];
  LOCKED;
  return enqueue(s, o);
}
