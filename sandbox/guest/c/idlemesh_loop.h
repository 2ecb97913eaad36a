// This part of idlemesh.h records the step of a loop, which the host then repeats without returning to the module.

// A mesh__recorded owns what one recorded command needs until the loop has run.
typedef struct mesh__recorded {
  struct mesh__recorded *earlier;
  mesh_command command;
  mesh_buffer buffer;
  mesh__request request;
  mesh_argument arguments[];
} mesh__recorded;

// A mesh_loop is a recorded step. It is empty if it is zero. mesh_repeat reports any failure of the recording.
typedef struct {
  mesh__recorded *last;
  uint32_t length;
  int has_failed, has_run;
} mesh_loop;

// mesh__add_command adds an empty command with room for some arguments. It returns NULL on failure.
static inline mesh__recorded *mesh__add_command(mesh_loop *loop, uint32_t arguments) {
  mesh__recorded *r = calloc(1, sizeof *r + arguments * sizeof *r->arguments);
  if (!r) {
    loop->has_failed = mesh__fail("the module has no memory to record a step; raise --memory");
    return NULL;
  }
  r->earlier = loop->last;
  loop->last = r;
  loop->length++;
  return r;
}

// mesh_record(&loop, kernel, &items, arguments...) adds a mesh_map to the step. It copies the items and the arguments,
// but their buffers must remain until mesh_repeat returns.
#define mesh_record(loop, kernel, ...) ((void)sizeof(&kernel), MESH__RECORD(loop, #kernel, __VA_ARGS__, mesh__end))
#define MESH__RECORD(loop, name, items, ...) mesh__record(loop, name, items, MESH__ARGUMENTS(__VA_ARGS__))

static inline void mesh__record(mesh_loop *loop, const char *name, const mesh_items *items,
                                const mesh_argument *arguments) {
  mesh__request request = mesh__request_for(name, items, arguments);
  mesh__recorded *r = mesh__add_command(loop, request.argument_count);
  if (!r) return;
  memcpy(r->arguments, arguments, request.argument_count * sizeof *arguments);
  request.arguments = r->arguments;
  r->request = request;
  r->command = mesh__map_command(&r->request, items);
}

// mesh_record_command adds a built-in kernel to the step.
static inline void mesh_record_command(mesh_loop *loop, mesh_command command) {
  mesh__recorded *r = mesh__add_command(loop, 0);
  if (r) r->command = command;
}

// mesh_advancing returns an input for the kernels that are recorded after it. In the first repetition it has the bytes
// of first, and in each later one the bytes that follow. Its size must be a multiple of 4.
static inline mesh_argument mesh_advancing(mesh_loop *loop, mesh_argument first) {
  enum { ADVANCE_A = 0x8000 };
  if (first.size == 0 || first.size % 4 || first.size > UINT32_MAX) {
    loop->has_failed = mesh__fail("an advancing input has %llu bytes; pad it to a multiple of 4 below 4 GiB",
                                  (unsigned long long)first.size);
    return first;
  }
  mesh__recorded *r = mesh__add_command(loop, 0);
  if (!r) return first;
  r->buffer = mesh_alloc(first.size);
  if (!r->buffer) loop->has_failed = 1;
  mesh_operand from = {.buffer = first.buffer, .offset = first.bits};
  r->command = (mesh_command){
      .op = MESH_COPY, .flags = ADVANCE_A, .dst = mesh_at(r->buffer), .a = from, .m = 1, .n = first.size / 4};
  return mesh_input(r->buffer, first.size);
}

static inline int mesh__launch(const mesh_loop *loop, uint32_t times) {
  mesh_command *list = calloc(loop->length, sizeof *list);
  if (!list) return mesh__fail("the module has no memory to repeat a step; raise --memory");
  uint32_t i = loop->length;
  for (const mesh__recorded *r = loop->last; r; r = r->earlier) list[--i] = r->command;
  int status = mesh__launch_list(list, loop->length, times);
  free(list);
  return status;
}

// mesh_repeat runs the step a number of times, waits for its kernels, and empties the loop. 0 is success. It fails if
// nothing has been recorded since its last call.
static inline int mesh_repeat(mesh_loop *loop, uint32_t times) {
  int status = loop->has_failed;
  if (!status && loop->has_run && loop->length == 0) {
    return mesh__fail("the last mesh_repeat has emptied the loop; record the step again before each mesh_repeat");
  }
  int has_run = loop->has_run || loop->length > 0;
  if (!status && loop->length > 0) status = mesh__launch(loop, times);
  while (loop->last) {
    mesh__recorded *r = loop->last;
    loop->last = r->earlier;
    if (r->buffer) mesh_free(r->buffer);
    free(r);
  }
  *loop = (mesh_loop){.has_run = has_run};
  return status;
}
