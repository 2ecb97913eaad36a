package custom

import (
	"encoding/binary"
	"errors"
	"fmt"

	"idlemesh/gpu/kernel"
)

var errImpossibleReport = errors.New("the device has given an impossible report")

// inputAlignment is the multiple of bytes at which each input starts for the kernel.
const inputAlignment = 16

// A launcher holds the operands of one Map's commands.
type launcher struct {
	device  Device
	kernel  *Kernel
	request *kernel.Map

	command kernel.Command // a template, without the range of items and the limit of fuel
	buffers []kernel.Buffer
	usage   Usage
}

func (l *launcher) rowSize() uint64 { return max(uint64(l.request.RowSize), 1) }

func (l *launcher) cellsCopy() kernel.Operand {
	return kernel.Operand{Buffer: l.command.C.Buffer, Offset: kernel.ReportSize}
}

// check validates a Map, so that an error speaks of the Map and not of the commands made from it. The ranges of the
// buffers are left for the device to check.
func (l *launcher) check() error {
	m, takes := l.request, l.kernel.Arguments
	switch {
	case len(m.Arguments) != len(takes):
		return fmt.Errorf("it takes %d arguments after the item and its row, and has got %d", len(takes), len(m.Arguments))
	case m.RowSize%4 != 0 || m.RowSize > kernel.MaxRowSize:
		return fmt.Errorf("a row has %d bytes, and must have a multiple of 4 up to %d", m.RowSize, kernel.MaxRowSize)
	case uint64(m.Sums)+uint64(m.Minima)+uint64(m.Maxima) > kernel.MaxCells:
		return fmt.Errorf("it may have at most %d cells", kernel.MaxCells)
	case m.Fuel > kernel.MaxItemFuel:
		return fmt.Errorf("an item may have at most %d units of fuel, not %d", kernel.MaxItemFuel, m.Fuel)
	case uint64(m.First)+uint64(m.Items) > 1<<32:
		return errors.New("the number of an item must be below 2^32; pass a larger base as an argument")
	}
	var total uint64
	for i, a := range m.Arguments {
		switch {
		case a.Type != takes[i] && (a.Type != Input || takes[i] != I32):
			return fmt.Errorf("argument %d is %v, and the kernel takes %v", i+1, a.Type, takes[i])
		case a.Type != Input:
		case a.Value%4 != 0:
			return fmt.Errorf("argument %d starts at byte %d, which is not a multiple of 4", i+1, a.Value)
		case a.Size > kernel.MaxInputsSize-total:
			return fmt.Errorf("its inputs exceed %d bytes; run it on parts of them", uint64(kernel.MaxInputsSize))
		default:
			total = roundUp(total+a.Size, inputAlignment)
		}
	}
	return nil
}

func roundUp(n, multiple uint64) uint64 { return (n + multiple - 1) / multiple * multiple }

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

func words(b kernel.Buffer, offset uint64) kernel.Operand {
	return kernel.Operand{Buffer: b, Type: kernel.I32, Offset: offset}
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

// appendCopy adds a command that copies some bytes, unless they are none.
func appendCopy(cmds []kernel.Command, to, from kernel.Operand, size uint64) []kernel.Command {
	if size == 0 {
		return cmds
	}
	to.Type, from.Type = kernel.F32, kernel.F32 // The kernel Copy keeps every bit.
	return append(cmds, kernel.Command{Op: kernel.Copy, Dst: to, A: from, M: 1, N: uint32(size / 4)})
}

func (l *launcher) alloc(size uint64) (kernel.Buffer, error) {
	b, err := l.device.Alloc(roundUp(size, 4))
	if err == nil {
		l.buffers = append(l.buffers, b)
	}
	return b, err
}

func (l *launcher) release() {
	for _, b := range l.buffers {
		_ = l.device.Free(b) // This fails only for a closed session, which has freed the buffer.
	}
}
