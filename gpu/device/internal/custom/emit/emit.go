// Package emit writes the program of an own kernel as OpenCL C or as PTX.
//
// An own kernel is a function that a tenant's module brings; see package ir. The text consists of this package's own
// words and of numbers. No name or other text of the tenant's is in it, and the program's constants are in a buffer.
// The functions are safe for concurrent use.
package emit

import (
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/kernel"
)

// EntryPoint is the name of the function in the text. It takes the operands Dst, A, B and C of a Custom command, then
// the program's constants, and then Parameters. It needs one thread for each item, and ignores further threads.
const EntryPoint = "own_kernel"

// Parameters is the last argument of the entry point.
type Parameters struct {
	// Offsets holds the byte offset of each operand in its buffer. Only OpenCL uses them, because it cannot pass an
	// address.
	Offsets [4]uint64
	// Zero is always zero, which a compiler cannot know.
	Zero         uint64
	First, Items uint32
	Uniforms     [ir.FirstArgument]uint32
}

// ParametersOf returns the parameters of a command.
func ParametersOf(c *kernel.Command, uniforms []uint64) Parameters {
	p := Parameters{
		Offsets: [4]uint64{c.Dst.Offset, c.A.Offset, c.B.Offset, c.C.Offset},
		First:   c.Params[kernel.CustomFirstItem], Items: c.M,
	}
	for i := range p.Uniforms {
		p.Uniforms[i] = uint32(uniforms[i])
	}
	return p
}

// variables returns the registers that a program assigns, in ascending order.
func variables(p *ir.Program) (all []ir.Reg) {
	isAssigned := make([]bool, len(p.Registers))
	for _, in := range p.Code {
		isAssigned[in.Dst] = true
	}
	for r := 1; r < len(isAssigned); r++ {
		if isAssigned[r] {
			all = append(all, ir.Reg(r))
		}
	}
	return all
}
