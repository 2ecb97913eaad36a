package custom

import (
	"encoding/binary"
	"errors"
	"fmt"

	"idlemesh/gpu/kernel"
)

// inputAlignment is the multiple of bytes at which each input starts for the kernel.
const inputAlignment = 16

// A launcher holds the operands of one Map's commands.
type launcher struct {
	scratch
	kernel  *Kernel
	request *kernel.Map

	command kernel.Command // a template, without the range of items and the limit of fuel
	usage   Usage
}

func (l *launcher) rowSize() uint64 { return max(uint64(l.request.RowSize), 1) }

func (l *launcher) cellsCopy() kernel.Operand {
	return kernel.Operand{Buffer: l.command.C.Buffer, Offset: kernel.ReportSize}
}

// prepare puts the kernel, its arguments and its inputs on the device.
func (l *launcher) prepare() (err error) {
	m, c := l.request, &l.command
	*c = kernel.Command{Op: kernel.Custom, N: m.RowSize / 4, L: uint32(len(l.kernel.code))}
	c.Params[kernel.CustomArguments] = uint32(len(m.Arguments))
	c.Params[kernel.CustomSums], c.Params[kernel.CustomMinima], c.Params[kernel.CustomMaxima] = m.Sums, m.Minima, m.Maxima
	if c.N > 0 {
		c.Dst = words(m.Rows.Buffer, m.Rows.Offset)
	}
	var contents []byte
	var inputs []input
	var end uint64
	for _, a := range m.Arguments {
		if a.Type == Input {
			start := roundUp(end, inputAlignment)
			if a.Size > 0 {
				inputs, end = append(inputs, input{a, start}), start+a.Size
			}
			a.Value = InputsAddress + start
		}
		contents = binary.LittleEndian.AppendUint64(contents, a.Value)
	}
	contents = append(contents, l.kernel.code...)
	c.K = uint32(roundUp(end, 4) / 4)
	if c.A, err = l.join(inputs, end); err != nil {
		return err
	}
	reportAndCells := kernel.ReportSize + 8*c.Cells()
	scratch, err := l.alloc(reportAndCells + uint64(len(contents)))
	if err != nil {
		return err
	}
	c.C, c.B = words(scratch, 0), words(scratch, reportAndCells)
	return l.device.Write(scratch, reportAndCells, contents)
}

// An input is an argument with its position among all inputs.
type input struct {
	kernel.Argument
	start uint64
}

// join returns one range of device memory, of size bytes, that holds all inputs at their positions. It copies them into
// a new buffer, unless there is only one and it ends at a word boundary.
func (l *launcher) join(inputs []input, size uint64) (kernel.Operand, error) {
	switch {
	case len(inputs) == 0:
		return kernel.Operand{}, nil
	case len(inputs) == 1 && size%4 == 0:
		return words(inputs[0].Buffer, inputs[0].Value), nil
	}
	joined, err := l.alloc(size)
	if err != nil {
		return kernel.Operand{}, fmt.Errorf("copy the inputs into one range: %w", err)
	}
	var cmds []kernel.Command
	for _, in := range inputs {
		whole := in.Size &^ 3
		cmds = appendCopy(cmds, words(joined, in.start), words(in.Buffer, in.Value), whole)
		if rest := make([]byte, in.Size-whole); len(rest) > 0 { // Commands move only whole words.
			err = errors.Join(err, l.device.Read(in.Buffer, in.Value+whole, rest))
			err = errors.Join(err, l.device.Write(joined, in.start+whole, rest))
		}
	}
	if err == nil && len(cmds) > 0 {
		_, err = l.device.Submit(cmds)
	}
	return words(joined, 0), err
}
