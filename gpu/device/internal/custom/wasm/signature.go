package wasm

import (
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/kernel"
)

// MaxFixedRow is the largest size of a row for which a kernel is compiled. It bounds the programs of one kernel.
const MaxFixedRow = 256

// A Signature is what the commands that share a program have in common.
type Signature struct {
	// IsJoined says that all inputs are one window at InputsAddress, as in a custom command. The rest is then zero.
	IsJoined  bool
	KeepsRows bool
	RowSize   uint16 // is zero unless it is fixed
	Kinds     [kernel.MaxArguments]kernel.ArgumentKind
	// Pages holds the address of each argument that is an input, in units of kernel.InputPage.
	Pages [kernel.MaxArguments]uint8
}

// An input is the window of an argument, or of all inputs if they are joined.
type input struct {
	start uint32
	size  uint32 // the index of that uniform
}

// pushArguments pushes the values of the kernel's arguments, and notes the windows of the inputs.
func (c *compiler) pushArguments() {
	if c.signature.IsJoined {
		c.inputs = []input{{InputsAddress, ir.InputsSize}}
	}
	for i, t := range c.program.Arguments {
		index, kind := uint32(ir.FirstArgument+i), c.signature.Kinds[i]
		value := c.Compute(t, ir.Instr{Op: ir.Uniform, Imm: index})
		switch {
		case kind == kernel.NextInput && t != ir.I32:
			refuse(c.module.functions[c.module.entry].source.at, "argument %d is an input, and no address", i+1)
		case kind == kernel.NextInput:
			c.inputs = append(c.inputs, input{uint32(c.signature.Pages[i]) * kernel.InputPage, index})
			if !c.isFindingOrigins() {
				value = c.Const(t, uint64(c.inputs[len(c.inputs)-1].start))
			}
		case kind != kernel.NextNumber:
			value = c.Const(t, uint64(kind-kernel.AlwaysZero))
		}
		c.push(value)
	}
	c.program.Inputs = len(c.inputs)
}
