// This file has the memory of the fake CUDA driver. Device memory is OpenCL's shared virtual memory.

enum { GARBAGE = 0xa5, MAX_BLOCKS = 1 << 16 };
enum place { DEVICE, PINNED };

// A block is an allocation. A freed one stays mapped, so that a late access is reported and does not crash.
static struct block {
  char *at;
  size_t size;
  enum place place;
  int free;
} blocks[MAX_BLOCKS];
static int block_count;

// is_allocated reports whether a range lies within one live allocation. The caller holds the lock.
static int is_allocated(address at, size_t n, enum place place) {
  for (struct block *b = blocks + block_count; b-- > blocks;)
    if (at - (address)b->at < b->size) return !b->free && b->place == place && at + n <= (address)b->at + b->size;
  return 0;
}

static int is_in_use(address start, size_t size);

// has_room reports whether the device can give more bytes. Like WDDM, the SPILLING device takes system memory instead
// of failing.
static int has_room(size_t n) { return used + n <= (current->device_index == SPILLING ? 2 * MEMORY : MEMORY); }

// allocate returns memory that is full of garbage.
static result allocate(void **at, size_t n, enum place place) {
  LOCKED;
  struct block *b = blocks;
  while (b < blocks + block_count && !(b->free && b->size == n && b->place == place)) b++;
  if (place == DEVICE && !has_room(n) || b == blocks + MAX_BLOCKS) return OUT_OF_MEMORY;
  if (b == blocks + block_count) {
    *b = (struct block){place == DEVICE ? clSVMAlloc(cl, CL_MEM_READ_WRITE, n, 0) : malloc(n), n, place};
    if (!b->at) return OUT_OF_MEMORY;
    block_count++;
  }
  b->free = 0, used += place == DEVICE ? n : 0;
  return *at = memset(b->at, GARBAGE, n), OK;
}

static result release(address at, enum place place) {
  LOCKED;
  for (struct block *b = blocks; b < blocks + block_count; b++) {
    if ((address)b->at != at || b->free || b->place != place) continue;
    if (is_in_use(at, b->size)) return fail(current, "memory was freed before the work on it had run");
    return b->free = 1, used -= place == DEVICE ? b->size : 0, OK;
  }
  return INVALID;
}

result cuMemAlloc_v2(address *at, size_t n) {
  NEED;
  return machine_call(__func__, n) ? OUT_OF_MEMORY : allocate((void **)at, n, DEVICE);
}

result cuMemFree_v2(address at) {
  NEED;
  return release(at, DEVICE);
}

result cuMemHostAlloc(void **p, size_t n, unsigned flags) {
  NEED;
  return allocate(p, n, PINNED);
}

result cuMemFreeHost(void *p) {
  NEED;
  return release((address)p, PINNED);
}

// count_graph_memory charges or refunds the device memory of an executable graph. Before CUDA 12.4, that is 64 KB for
// each kernel. NVIDIA gives no figure for later drivers, so theirs is a guess.
#define COUNTS_GRAPH_MEMORY
static result count_graph_memory(long nodes) {
  long bytes = nodes * (VERSION < 12040 ? 64 << 10 : 4 << 10);
  LOCKED;
  if (bytes > 0 && !has_room(bytes)) return OUT_OF_MEMORY;
  return used += bytes, OK;
}
