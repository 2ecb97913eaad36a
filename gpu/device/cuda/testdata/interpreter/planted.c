// This is the interpreter with planted errors. The kernel that the macro WRONG names leaves out launches of one row,
// and the one that CRASHES names faults. The one that DELAYED names is slow, so that its fast twin wins its trial.
#define cuLaunchKernel launch_correctly
#include "libcuda.c"
#undef cuLaunchKernel

#include <signal.h>
#include <unistd.h>

result cuLaunchKernel(void *f, unsigned gx, unsigned gy, unsigned gz, unsigned bx, unsigned by, unsigned bz,
                      unsigned shared, void *stream, void **args, void **extra) {
  const char *name = ((kernel *)f)->name;
  const call *x = strcmp(name, WRONG) ? NULL : args[5];
  if (x && x->op == BATCH) x = &members_of(*(address *)args[4], x)->x;
  if (x && x->m == 1) return OK;
  if (!strcmp(name, CRASHES)) raise(SIGSEGV);
  if (!strcmp(name, DELAYED)) usleep(300000);
  return launch_correctly(f, gx, gy, gz, bx, by, bz, shared, stream, args, extra);
}
