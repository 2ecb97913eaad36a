// Package operand reads and writes the operands of the commands that run an own kernel, for the host and for all back
// ends. Package ir has the terms.
//
// A Cache is not safe for concurrent use.
package operand

import (
	"encoding/binary"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
	"idlemesh/gpu/kernel"
)

// A Range is some bytes of a buffer.
type Range struct {
	Buffer       kernel.Buffer
	Offset, Size uint64
}

func rangeOf(o kernel.Operand, size uint64) Range { return Range{o.Buffer, o.Offset, size} }

// A Call is a decoded Custom, or a Launch with its Arguments.
type Call struct {
	First, Items              uint32
	Rows, Cells, Report, Code Range
	Inputs                    []Range
	Signature                 wasm.Signature
	// Uniforms lacks the arguments of a Custom until TakeArguments has run.
	Uniforms []uint64
}

// Decode fills in c from the valid commands of one call, and reuses c's slices.
func (c *Call) Decode(cmds []kernel.Command) {
	last := &cmds[len(cmds)-1]
	params := &last.Params
	c.First, c.Items = params[kernel.CustomFirstItem], last.M
	c.Rows = rangeOf(last.Dst, 4*uint64(last.M)*uint64(last.N))
	c.Signature, c.Inputs = wasm.Signature{}, c.Inputs[:0]
	c.Uniforms = append(c.Uniforms[:0], []uint64{
		ir.RowSize: 4 * uint64(last.N), ir.InputsSize: 4 * uint64(last.K), ir.FuelLimit: uint64(params[kernel.CustomFuel]),
		ir.Sums: uint64(params[kernel.CustomSums]), ir.Minima: uint64(params[kernel.CustomMinima]),
		ir.Maxima: uint64(params[kernel.CustomMaxima]),
	}...)
	if last.Op == kernel.Custom {
		c.Signature.IsJoined = true
		c.Inputs = append(c.Inputs, rangeOf(last.A, 4*uint64(last.K)))
		c.Report = rangeOf(last.C, kernel.ReportSize)
		c.Cells = Range{last.C.Buffer, last.C.Offset + kernel.ReportSize, 8 * last.Cells()}
		c.Code = rangeOf(last.B, 8*uint64(params[kernel.CustomArguments])+uint64(last.L))
		c.Uniforms = append(c.Uniforms, make([]uint64, params[kernel.CustomArguments])...)
		return
	}
	c.Report, c.Cells = rangeOf(last.C, kernel.LaunchReportSize), rangeOf(last.A, 8*last.Cells())
	c.Code = rangeOf(last.B, uint64(last.L))
	c.Signature.KeepsRows = last.Flags&kernel.KeepRows != 0
	if size := c.Uniforms[ir.RowSize]; size <= wasm.MaxFixedRow {
		c.Signature.RowSize = uint16(size)
	}
	c.decodeArguments(cmds[:len(cmds)-1], last)
}

func (c *Call) decodeArguments(cmds []kernel.Command, launch *kernel.Command) {
	numbers := make([]uint64, 0, kernel.MaxArguments)
	for i := range cmds {
		a := &cmds[i]
		for j := range int(a.L) {
			numbers = append(numbers, a.Number(j))
		}
		for j, size := range a.InputSizes() {
			if size > 0 {
				c.Inputs = append(c.Inputs, rangeOf([...]kernel.Operand{a.A, a.B, a.C}[j], uint64(size)))
			}
		}
	}
	inputs, page := c.Inputs, uint64(wasm.InputsAddress/kernel.InputPage)
	for i := range int(launch.Params[kernel.CustomArguments]) {
		var value uint64
		switch c.Signature.Kinds[i] = launch.ArgumentKind(i); c.Signature.Kinds[i] {
		case kernel.NextNumber:
			value, numbers = numbers[0], numbers[1:]
		case kernel.NextInput:
			value, inputs = inputs[0].Size, inputs[1:]
			c.Signature.Pages[i] = uint8(page)
			page += kernel.PagesOf(value)
		}
		c.Uniforms = append(c.Uniforms, value)
	}
}

// TakeArguments returns the kernel's module in the contents of c.Code. A Custom has its arguments there too.
func (c *Call) TakeArguments(contents []byte) (code []byte) {
	for i := ir.FirstArgument; c.Signature.IsJoined && i < len(c.Uniforms); i++ {
		c.Uniforms[i], contents = binary.LittleEndian.Uint64(contents), contents[8:]
	}
	return contents
}

// InvalidReport returns the report of a call for which Cache.Get has no kernel.
func (c *Call) InvalidReport() (r ir.Report) {
	r.AddFault(c.First, ir.FaultAt(ir.Invalid, 0))
	return r
}

// A Report is the contents of Call.Report. That of a Custom ends after the second word.
type Report []byte

func (r Report) word(i int) uint64 {
	if len(r) <= 8*i {
		return 0
	}
	return binary.LittleEndian.Uint64(r[8*i:])
}

// Items returns what the report says about items.
func (r Report) Items() ir.Report {
	return ir.Report{FirstFault: r.word(0), MostFuel: r.word(1), Fuel: r.word(2)}
}

// Launches returns the number of Launch commands that have run.
func (r Report) Launches() uint64 { return r.word(3) }

// Cancels reports whether a fault of an earlier Launch keeps the next one from running.
func (r Report) Cancels() bool { return len(r) == kernel.LaunchReportSize && r.word(0) != 0 }

// Finish counts a call, and adds those of its items that the report lacks.
func (r Report) Finish(items ir.Report) {
	items.Merge(r.Items())
	words := [...]uint64{items.FirstFault, items.MostFuel, items.Fuel, r.Launches() + 1}
	for i := range len(r) / 8 {
		binary.LittleEndian.PutUint64(r[8*i:], words[i])
	}
}
