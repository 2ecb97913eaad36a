package native

import "golang.org/x/sys/cpu"

// canExecute reports whether the CPU has the extensions that the generated code uses. LZCNT is not tested, because
// every CPU with the others has it.
func canExecute() bool {
	return cpu.X86.HasAVX2 && cpu.X86.HasBMI1 && cpu.X86.HasBMI2 && cpu.X86.HasPOPCNT
}

// enter calls machine code with the address of its frame in RDI. The code may change every register but RSP and RBP.
//
//go:noescape
func enter(code *byte, frame *uint64)
