// Package emit writes the program of an own kernel as OpenCL C or as PTX.
//
// An own kernel is a function that a tenant's module brings; see package ir. The text consists of this package's own
// words and of numbers. No name or other text of the tenant's is in it, and the program's constants are in a buffer.
// The functions are safe for concurrent use.
package emit

import (
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/operand"
)

// EntryPoint is the name of the function in the text. It needs one thread for each item, in blocks of GroupSize, and
// ignores further threads. Its last argument is a struct of the words from Parameters. In OpenCL, which cannot pass an
// address, the buffers of Ranges precede that.
const EntryPoint = "own_kernel"

// GroupSize is the number of threads in a block. A block of this size fits even if each thread takes the most
// registers.
const GroupSize = 2 * ir.GroupItems

// These are the indices of the ranges of memory that a kernel uses.
const (
	rowsRange = iota
	cellsRange
	reportRange
	ConstantsRange
	firstInputRange
)

// Ranges returns the ranges of memory that a call uses. That of the program's constants is left zero.
func Ranges(c *operand.Call) []operand.Range {
	return append([]operand.Range{c.Rows, c.Cells, c.Report, {}}, c.Inputs...)
}

// These are the indices of the parameters. The places of the ranges follow the uniforms.
const (
	zeroWord = iota // is always zero, which a compiler cannot know
	firstWord
	itemsWord
	firstUniformWord
)

// Parameters returns the parameters of a call. Places has the address of each range, or in OpenCL its offset.
func Parameters(c *operand.Call, places []uint64) []uint64 {
	words := []uint64{firstWord: uint64(c.First), itemsWord: uint64(c.Items)}
	return append(append(words, c.Uniforms...), places...)
}

// placeWord returns the index of the parameter that holds the place of a range.
func placeWord(p *ir.Program, index int) int {
	return firstUniformWord + ir.FirstArgument + len(p.Arguments) + index
}

// rangeOf returns the range of a window other than the stack.
func rangeOf(w ir.Window) int {
	if w >= ir.Inputs {
		return firstInputRange + int(w-ir.Inputs)
	}
	return [...]int{ir.Constants: ConstantsRange, ir.Row: rowsRange}[w]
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
