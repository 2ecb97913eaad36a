package kernellink

import (
	"slices"
	"strings"

	"idlemesh/sandbox/wasmbin"
)

// This file adapts the few functions of C's math library that break the rules of kernels.

// unrollRecursion lets a kernel call C's frexp, which calls itself once after it has scaled a subnormal number. That
// call goes to a copy, in which it is a fault. The result is that copy, or nil for any other function.
func (f *function) unrollRecursion() *function {
	isRecursive := slices.ContainsFunc(f.code, func(in instruction) bool { return in.callee == f })
	if !isRecursive || !slices.Contains([]string{"frexp", "frexpf", "frexpl"}, f.Name) {
		return nil
	}
	inner := *f
	inner.code = slices.Clone(f.code)
	for i, in := range f.code {
		if in.callee == f {
			f.code[i].callee = &inner
			in.callee, in.Opcode, in.Bytes, in.reason = nil, opUnreachable, []byte{opUnreachable}, "recursion"
			inner.code[i] = in
		}
	}
	return &inner
}

// keepSignLocal lets a kernel call C's lgamma. That function passes the address of the global variable signgam to its
// reentrant form, which stores the result's sign there. A kernel has no global variables, so the sign goes to a new
// frame on the stack instead. The frame needs no epilogue, because the format restores the stack pointer at a return.
func (f *function) keepSignLocal() {
	if !slices.Contains([]string{"lgamma", "lgammaf", "lgammal"}, f.Name) {
		return
	}
	call := slices.IndexFunc(f.code, func(in instruction) bool {
		return in.callee != nil && strings.Contains(in.callee.Name, "lgamma") && strings.HasSuffix(in.callee.Name, "_r")
	})
	if call < 1 || f.code[call-1].Opcode != opI32Const {
		return
	}
	added := func(operand uint32, bytes ...byte) instruction {
		return instruction{Instruction: wasmbin.Instruction{
			Opcode: uint32(bytes[0]), Operand: operand, Bytes: bytes, Address: f.code[call].Address,
		}}
	}
	stackPointer := added(0, opGlobalGet, 0)
	f.code[call-1] = stackPointer
	f.code = slices.Insert(f.code, 0, stackPointer, added(stackAlignment, opI32Const, stackAlignment),
		added(0, opI32Sub), added(0, opGlobalSet, 0))
}
