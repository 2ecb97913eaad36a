// This file stands between the interpreter's scheduler and its instructions. It counts executions and memory accesses.

enum { POINTERS = 5, SECTOR = 32, LINE = 128, BANKS = 32, L1_SECTORS = (32 << 10) / SECTOR, SET_SIZE = 1 << 21 };
enum { ONE = 0x3f800000 };
static const u64 TABLE_OFFSET = 1ul << 32;

// The pointers of a launch are so far apart that an address tells which of them it comes from.
static u64 base_of(int pointer) { return (pointer + 1ul) << 52; }
static int pointer_of(u64 address) { return ((address + (1ul << 51)) >> 52) - 1; }

// A stream has the reads or the writes through one pointer. See the type in package roofline.
typedef struct {
  s64 start, end;
  u64 unique, moved;  // sectors
  int waves;
  double unshared[16];
} stream;
static stream streams[2 * POINTERS];

// A site has the counts of one instruction.
typedef struct {
  u64 by_warp[8], executions, in_sequence, wavefronts, misses, unique;
  stream *stream;
  u32 known_lanes, known_wavefronts;     // the last bank conflicts that were worked out
  u32 last_visitor, visitors, distinct;  // see measure_sharing
} site;
static site *sites;

static char *is_needed, *table;
static u64 table_size;

// While prefix_left is above zero, a work-group ends after that many instructions, and only first addresses count.
static int prefix_left, prefix_number;
static jmp_buf prefix_ended;

// The set holds the sectors that a work-group has touched. The L1 cache is direct-mapped, and writes go through it.
static struct {
  u64 key, generation;
} set[SET_SIZE];
static u64 generation, set_count, l1[L1_SECTORS];

static void begin_group(void) {
  generation++;
  set_count = 0;
  memset(l1, 0, sizeof l1);
}

// hash keeps the sectors of a cache line together.
static inline u64 hash(u64 sector) { return (sector / 4 * 0x9e3779b97f4a7c15 >> 40) * 4 + sector % 4; }

// is_new adds a key to the set, and reports whether it was missing.
static int is_new(u64 key) {
  u64 i = hash(key) % SET_SIZE;
  for (; set[i].generation == generation; i = (i + 4) % SET_SIZE)
    if (set[i].key == key) return 0;
  if (++set_count > SET_SIZE / 2) begin_group();  // No cache would still hold the first sectors.
  set[i].key = key;
  set[i].generation = generation;
  return 1;
}

// results returns the number of registers that an instruction writes. They are its first operands.
static int results(instruction *in) {
  switch (in->op) {
    case op_st: case op_cp: case op_prefetch: case op_bra: case op_ret: case op_exit: case op_bar: return 0;
    case op_ld: case op_ldmatrix: return in->count - 1;
  }
  return in->listed > 0 ? in->listed : 1;
}

static int is_access(instruction *in) { return HAS(global) || HAS(shared); }

// find_needed marks the instructions on which a branch or an address depends. The result of a product counts as 1.
static void find_needed(kernel *k) {
  char *is_used = calloc(k->regs, 1);
  is_needed = calloc(k->count, 1);
  for (int changed = 1; changed;) {
    changed = 0;
#define USE(reg) (changed |= !is_used[reg], is_used[reg] = 1)
    for (instruction *in = k->code + k->count; in-- > k->code;) {
      int n = results(in), needed = in->op == op_st && HAS(local);
      int is_product = in->op == op_fma || in->op == op_mma || in->op == op_dp4a;
      for (int i = 0; i < n; i++) {
        if (is_product) k->reg[in->r[i]].value = ONE;
        else needed |= is_used[in->r[i]];
      }
      USE(in->guard);
      if (is_access(in)) USE(in->r[n]);
      for (int i = n; (needed || in->op == op_cp) && i < in->count; i++) USE(in->r[i]);
      is_needed[in - k->code] = needed;
    }
  }
}

// shared_wavefronts returns the passes in which the banks serve an access. A pass gives a lane at most 8 bytes.
static int shared_wavefronts(const u64 *addresses, u32 active, int size) {
  int unit = size < 4 ? 4 : size, most = unit > 8 ? 2 : 1, in_bank[BANKS] = {0};
  EACH {
    int is_repeated = 0;
    for (int before = 0; before < l; before++)
      is_repeated |= active >> before & 1 && (addresses[before] ^ addresses[l]) < unit;
    if (!is_repeated && ++in_bank[addresses[l] / 4 % BANKS] > most) most++;
  }
  return most;
}

static void observe_shared(site *s, instruction *in, const u64 *addresses, u32 active, int size, int warp) {
  if (s->by_warp[warp] <= 1 || s->known_lanes != active) {
    s->known_lanes = active;
    s->known_wavefronts = in->op == op_ldmatrix ? 0 : shared_wavefronts(addresses, active, size);
    for (int i = 0; in->op == op_ldmatrix && i < results(in); i++) {
      int in_banks[8] = {0}, most = 0;
      for (int row = 0; row < 8; row++)
        if (++in_banks[addresses[8 * i + row] / 16 % 8] > most) most++;
      s->known_wavefronts += most;
    }
  }
  s->wavefronts += s->known_wavefronts;
}

static int is_in_table(u64 address) { return address - base_of(POINTERS - 1) - TABLE_OFFSET < table_size; }

static void observe_sector(site *s, u64 sector, int is_written) {
  int pointer = pointer_of(sector * SECTOR);
  if (pointer < 0 || pointer >= POINTERS) TRAP("an address belongs to no operand");
  stream *o = s->stream = &streams[is_written * POINTERS + pointer];
  s64 offset = sector * SECTOR - base_of(pointer);
  if (!o->moved || offset < o->start) o->start = offset;
  if (!o->moved || offset + SECTOR > o->end) o->end = offset + SECTOR;
  o->moved++;
  if (is_new(sector | (u64)is_written << 63)) o->unique++, s->unique++;
}

// observe_global counts a wavefront for each cache line of an access. The table of a batch stays in the L1 cache.
static void observe_global(site *s, instruction *in, const u64 *addresses, u32 active) {
  u64 sectors[32];
  int count = 0, has_missed = 0;
  EACH {
    u64 sector = (addresses[l] + in->offset) / SECTOR;
    int i = count, is_new_line = 1;
    while (i-- && sectors[i] != sector) is_new_line &= (sectors[i] ^ sector) >= LINE / SECTOR;
    if (i >= 0) continue;
    sectors[count++] = sector;
    s->wavefronts += is_new_line;
    u64 *slot = &l1[hash(sector) % L1_SECTORS];
    if (is_in_table(sector * SECTOR) || in->op == op_ld && *slot == sector) continue;
    *slot = sector;
    has_missed = 1;
    observe_sector(s, sector, in->op == op_st);
  }
  s->misses += has_missed;
}

static void observe_first_address(site *s, u64 address) {
  if (s->last_visitor == prefix_number) return;
  s->last_visitor = prefix_number;
  s->visitors++;
  s->distinct += is_new(address / SECTOR + (s - sites) * 0x9e3779b97f4a7c15);
}

// invent_results gives a load its values. Only the table of a batch has contents.
static void invent_results(instruction *in, lanes *r, u32 active) {
  int n = results(in), size = in->t[0].bits / 8;
  EACH {
    u64 address = r[in->r[n]][l] + in->offset;
    for (int i = 0; i < n; i++) {
      u64 *to = &r[in->r[i]][l];
      *to = in->t[0].kind == 'f' ? ONE : 0;
      if (is_in_table(address)) memcpy(to, table + (address - base_of(POINTERS - 1) - TABLE_OFFSET) + i * size, size);
    }
  }
}

static inline void observe(kernel *k, instruction *in, lanes *r, u32 active, int first_thread) {
  int needed = is_needed[in - k->code];
  if (!is_access(in)) {
    if (needed) execute(k, in, r, active, first_thread);
    return;
  }
  if (!active || in->op == op_prefetch) return;
  site *s = &sites[in - k->code];
  const u64 *addresses = r[in->r[in->op == op_cp ? 1 : results(in)]];
  if (prefix_left) {
    if (HAS(global)) observe_first_address(s, addresses[__builtin_ctz(active)]);
  } else if (HAS(global))
    observe_global(s, in, addresses, active);
  else
    observe_shared(s, in, addresses, active, (in->listed ? in->listed : 1) * in->t[0].bits / 8, first_thread / 32);
  if (needed) invent_results(in, r, active);
}

static inline void count_execution(int pc, int warp) {
  if (!prefix_left) sites[pc].by_warp[warp]++;
  else if (!--prefix_left) longjmp(prefix_ended, 1);
}

#define EXECUTE observe
#define COUNT count_execution
