// Pause points for C. They let a node snapshot an ordinary program with a main function, at any call
// depth, so that the program can resume elsewhere if the node is lost.
//
// Include this header in the file that defines main, build with -mexec-model=reactor, and run
// binaryen's wasm-opt --asyncify so that the call stack can be unwound and rewound. The header
// provides the step export; see docs/module-author.md.
#ifndef IDLEMESH_PAUSE_H
#define IDLEMESH_PAUSE_H

#include <stdint.h>
#include <stdlib.h>

// MESH_PAUSE_ROOM is the space in bytes for the locals of all functions on the stack at a pause.
#ifndef MESH_PAUSE_ROOM
#define MESH_PAUSE_ROOM (256 << 10)
#endif

// Asyncify replaces these imports with functions inside the module.
#define MESH_ASYNCIFY(name) __attribute__((import_module("asyncify"), import_name(name)))
MESH_ASYNCIFY("start_unwind") void mesh_start_unwind(void *frames);
MESH_ASYNCIFY("stop_unwind") void mesh_stop_unwind(void);
MESH_ASYNCIFY("start_rewind") void mesh_start_rewind(void *frames);
MESH_ASYNCIFY("stop_rewind") void mesh_stop_rewind(void);

static struct {
  char *next, *end; // bounds of the saved frames, in the layout that asyncify expects
  char frames[MESH_PAUSE_ROOM];
  enum { MESH_RUNS, MESH_LEAVES, MESH_RETURNS } state;
  void *stack; // shadow stack pointer at the pause
} mesh_paused;

static void mesh_leave_or_return(void) {
  if (mesh_paused.state == MESH_RETURNS) {
    mesh_stop_rewind();
    mesh_paused.state = MESH_RUNS;
    return;
  }
  mesh_paused.state = MESH_LEAVES;
  mesh_paused.next = mesh_paused.frames;
  mesh_paused.end = mesh_paused.frames + MESH_PAUSE_ROOM;
  mesh_start_unwind(&mesh_paused);
}

int __main_void(void); // defined by libc; calls main with its arguments

// The functions that start unwinding and rewinding must not be inlined. Clang runs wasm-opt if it is
// installed, and wasm-opt would inline them into direct callers.
static void (*volatile mesh_leaving)(void) = mesh_leave_or_return;
static int (*volatile mesh_main)(void) = __main_void;

// mesh_pause marks a point where the program may be snapshotted, so it may return on another node. It
// takes a few microseconds; call it between once a millisecond and once a minute.
static inline void mesh_pause(void) { mesh_leaving(); }

static inline void *mesh_stack(void) {
  void *at;
  __asm__ volatile(".globaltype __stack_pointer, i32\nglobal.get __stack_pointer\nlocal.set %0" : "=r"(at)::"memory");
  return at;
}

static inline void mesh_set_stack(void *at) {
  __asm__ volatile(".globaltype __stack_pointer, i32\nlocal.get %0\nglobal.set __stack_pointer" ::"r"(at) : "memory");
}

// The node calls step repeatedly until it returns 0.
__attribute__((export_name("step"))) int mesh_step(void) {
  void *own = mesh_stack();
  if (mesh_paused.state == MESH_LEAVES) {
    mesh_paused.state = MESH_RETURNS;
    mesh_set_stack(mesh_paused.stack);
    mesh_start_rewind(&mesh_paused);
  }
  int code = mesh_main();
  if (mesh_paused.state != MESH_LEAVES) exit(code);
  mesh_stop_unwind();
  mesh_paused.stack = mesh_stack();
  mesh_set_stack(own);
  return 1;
}

#endif
