package kernellink

import (
	"fmt"
	"slices"

	"idlemesh/gpu/device/custom"
)

// stackAlignment is the alignment of the stack pointer in LLVM's ABI for Wasm.
const stackAlignment = 16

// stackSize returns the bytes of stack that the kernel's deepest chain of calls needs. Each item clears its stack, so a
// small one is faster. The kernel must not be recursive.
func (k *kernel) stackSize() (uint32, *Refusal) {
	depths := map[*function]uint64{}
	isKnown := true
	var largest *function
	var largestFrame uint64
	var depth func(*function) uint64
	depth = func(f *function) uint64 {
		if d, ok := depths[f]; ok {
			return d
		}
		frame, isFixed := f.frameSize()
		isKnown = isKnown && isFixed
		if frame > largestFrame {
			largest, largestFrame = f, frame
		}
		var deepest uint64
		for _, in := range f.code {
			if in.callee != nil {
				deepest = max(deepest, depth(in.callee))
			}
		}
		depths[f] = frame + deepest
		return depths[f]
	}
	size := (depth(k.root) + stackAlignment - 1) / stackAlignment * stackAlignment
	switch {
	case size > custom.MaxStack:
		author := caller{position: largest.firstPosition()}
		return 0, author.refuse(
			fmt.Sprintf("needs %d bytes of stack, of which %s takes %d, and the limit is %d",
				size, largest.name(), largestFrame, custom.MaxStack),
			"make the local arrays smaller, or keep them in the row")
	case !isKnown:
		return custom.MaxStack, nil
	}
	return uint32(size), nil
}

func (f *function) firstPosition() string {
	for _, in := range f.code {
		if in.position != "" {
			return in.position
		}
	}
	return ""
}

// frameSize returns the bytes by which a function's prologue moves the stack pointer. It reports false if the function
// may need more, as for an array of variable length. A size that is too small causes a fault, and never a wrong result.
func (f *function) frameSize() (size uint64, isFixed bool) {
	start := slices.IndexFunc(f.code, func(in instruction) bool { return in.Opcode == opGlobalGet })
	if start < 0 {
		return 0, true
	}
	// Unoptimised code passes each value through a local.
	var code []instruction
	for _, in := range f.code[start+1:] {
		if in.Opcode < opLocalGet || in.Opcode > opLocalTee {
			code = append(code, in)
		}
	}
	if len(code) < 2 || code[0].Opcode != opI32Const {
		return 0, false
	}
	switch code[1].Opcode {
	case opI32Sub:
		size = uint64(code[0].Operand)
	case opI32Add:
		size = uint64(-code[0].Operand)
	default:
		return 0, false
	}
	if mask, ok := maskAt(code, 2); ok { // The frame has a stricter alignment than the stack.
		size += uint64(-mask)
	}
	for i := range len(code) - 2 {
		// This is how alloca rounds its size before it subtracts that.
		if mask, ok := maskAt(code, i); ok && -mask == stackAlignment && code[i+2].Opcode == opI32Sub {
			return size, false
		}
	}
	return size, true
}

// maskAt returns the constant of an i32.const at the index i, if an i32.and follows it and rounds down.
func maskAt(code []instruction, i int) (mask uint32, ok bool) {
	if i+1 >= len(code) || code[i].Opcode != opI32Const || code[i+1].Opcode != opI32And {
		return 0, false
	}
	return code[i].Operand, -code[i].Operand <= custom.MaxStack
}
