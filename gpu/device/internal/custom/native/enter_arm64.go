package native

import "runtime"

// canExecute reports whether generated code can run here. Windows would also need its instruction cache flushed, which
// mapExecutable does not do.
func canExecute() bool { return runtime.GOOS != "windows" }

// enter calls machine code with the address of its frame in X0. The code leaves X18 and those from X27 on alone.
//
//go:noescape
func enter(code *byte, frame *uint64)
