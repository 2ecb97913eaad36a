// This file runs a grid, one warp at a time. It traps on a barrier or a warp instruction that the threads do not reach
// together. Registers and shared memory start out poisoned.

// The profiler defines these macros to observe each instruction.
#ifndef EXECUTE
#define EXECUTE execute
#define COUNT(pc, warp)
#endif

// executed counts the instructions of each warp of the current work-group, and longest is the largest count in a launch.
static u64 executed[MAX_WARPS], longest;

// advance runs a warp until all its threads wait at a barrier or have ended. The threads that are furthest back run
// first, and those at a warp instruction wait for the others.
static void advance(kernel *k, warp *w, int first_thread) {
  for (u32 parked = 0, ready; (ready = w->live & ~w->waiting);) {
    if (ready == parked) {
      for (int l = 0; l < 32; l++)
        if (~ready || w->pc[l] != w->pc[0]) TRAP("the threads of a warp do not reach a warp instruction together");
      parked = 0;
    }
    int pc = k->count, next = k->count + 1;
    u32 group = 0, active = ready & ~parked;
    EACH
      if (w->pc[l] < pc) pc = w->pc[l];
    EACH
      if (w->pc[l] == pc)
        group |= 1u << l;
      else if (w->pc[l] < next)
        next = w->pc[l];
    for (; group && pc < next; pc++) {
      if (pc == k->count) TRAP("execution passes the end of the kernel");
      instruction *in = running = &k->code[pc];
      if (++executed[first_thread / 32] > longest) longest++;
      COUNT(pc, first_thread / 32);
      active = group;
      if (in->guard)
        EACH
          if ((w->r[in->guard][l] & 1) == in->negated) active &= ~(1u << l);
      if (!in->ran) in->ran = k->fresh = 1;
      if (in->op == op_bra) {
        if (active == group) {
          pc = in->target - 1;
          continue;
        }
        if (active && HAS(uni)) TRAP("a uniform branch diverges");
        EACH
          w->pc[l] = in->target;
        if (active && in->target < next) next = in->target;
        group &= ~active;
      } else if (in->op == op_ret || in->op == op_exit)
        w->live &= ~active, group &= ~active;
      else if (in->op == op_bar) {
        EACH
          w->pc[l] = pc + 1;
        w->waiting |= active, group &= ~active;
      } else if (in->op >= op_shfl && ~active) {
        parked |= group;
        break;
      } else
        EXECUTE(k, in, w->r, active, first_thread);
    }
    active = group;
    EACH
      w->pc[l] = pc;
  }
}

// Later work-groups inherit the registers of earlier ones, as on a GPU.
static lanes *register_file;

static void reset_registers(kernel *k, int threads) {
  register_file = realloc(register_file, sizeof(lanes) * k->regs * threads / 32);
  for (int i = 0; i < threads / 32; i++)
    for (int j = 0; j < k->regs; j++)
      for (int l = 0; l < 32; l++) register_file[i * k->regs + j][l] = k->reg[j].value;
}

// run_group runs the first count warps of a work-group.
static void run_group(kernel *k, u32 group, u32 groups, int threads, int count) {
  static warp warps[MAX_WARPS];
  memset(executed, 0, sizeof executed);
  for (int i = 0; i < count; i++) {
    lanes *r = (warps[i] = (warp){register_file + i * k->regs, ~0u}).r;
    for (int l = 0; l < 32; l++)
      r[TID][l] = 32 * i + l, r[NTID][l] = threads, r[CTAID][l] = group, r[NCTAID][l] = groups;
  }
  for (int barrier = 1; barrier;) {
    phase++, barrier = 0;
    for (warp *w = warps; w < warps + count; w++) {
      advance(k, w, 32 * (w - warps));
      u32 active = w->waiting;
      EACH
        if (barrier && barrier != w->pc[l])
          TRAP("threads wait at different barriers");
        else
          barrier = w->pc[l];
      w->waiting = 0;
    }
  }
}

// launch runs a one-dimensional grid, whose arguments are already in the kernel's variables. Call it under
// setjmp(trapped).
static void launch(kernel *k, u32 groups, int threads) {
  int count = threads / 32;
  if (threads % 32 || count > MAX_WARPS || k->threads && k->threads != threads) TRAP("%d threads in a group", threads);
  reset_registers(k, threads);
  for (int t = 0; t < threads; t++) copy_queues[t].count = 0;  // A trap may have left copies.
  longest = 0;
  for (u32 group = 0; group < groups; group++) {
    for (variable *v = k->variable; v < k->variable + k->variables; v++)
      for (u64 i = 0; v->space != mod_param && i < v->size / 4 * (v->space == mod_local ? threads : 1); i++)
        ((u32 *)v->data)[i] = POISON;
    run_group(k, group, groups, threads, count);
    for (int t = 0; t < threads; t++)
      if (copy_queues[t].count) TRAP("thread %d ends before its copy's wait", t);
  }
}
