package array

import (
	"encoding/binary"
	"slices"
	"sync"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

// This file implements the calling convention that docs/reference/go-kernels.md describes.

// emptyInput is the address that a kernel gets for an empty slice: the start of the address range for its inputs.
const emptyInput = 0x4000_0000

// fuelEstimates holds, by kernel name, the fuel limit that the host found at the last launch. Graph.Lend guards it.
var fuelEstimates = sync.OnceValue(func() map[string]uint32 { return map[string]uint32{} })

// launch runs the items on the device.
func (m *mapping) launch(rows *lazy.Tensor) {
	items := count(m.shape)
	cells := slices.Concat(m.cells[:]...)
	operands := []*lazy.Tensor{rows, uploadBytes(reinterpret[byte](cells))}
	for _, arg := range m.arguments {
		if arg.tensor == nil {
			arg.tensor = uploadBytes(arg.data)
		}
		operands = append(operands, arg.tensor)
	}
	abort.On(graph().Lend(operands, func(addresses []kernel.Operand) error {
		call := kernel.Map{
			Items: uint32(items), Rows: addresses[0], RowSize: uint32(m.rowSize), Cells: addresses[1],
			Sums:   uint32(len(m.cells[sumList])),
			Minima: uint32(len(m.cells[minimumList])), Maxima: uint32(len(m.cells[maximumList])),
			Estimate: fuelEstimates()[m.name],
		}
		for i, arg := range m.arguments {
			source, detail := arg.encode(addresses[2+i], items)
			call.Arguments = append(call.Arguments, source, kernel.Argument{Type: kernel.I64Argument, Value: detail})
		}
		err := guest.Map(m.name, &call)
		fuelEstimates()[m.name] = call.Estimate
		return err
	}))
	operands[1].Read(0, reinterpret[byte](cells))
	for _, list := range m.cells {
		cells = cells[copy(list, cells):]
	}
}

// encode returns the two Wasm arguments that stand for one Go parameter. The source is the address of the elements, or
// a small number for an argument without memory. The detail is a value, a length, or the divisor and modulus by which
// an item finds its element.
func (arg *argument) encode(address kernel.Operand, items int) (source kernel.Argument, detail uint64) {
	source = kernel.Argument{Type: kernel.I32Argument, Value: emptyInput}
	if size := uint64(ceilDiv(sizeOf(arg.tensor), wordSize) * wordSize); size > 0 {
		source = kernel.Argument{Type: kernel.InputArgument, Buffer: address.Buffer, Value: address.Offset, Size: size}
	}
	switch arg.source {
	case fromNumber:
		source.Value = 0
		if arg.number.CanInt() {
			return source, uint64(arg.number.Int())
		}
		var bits [8]byte
		copy(bits[:], memoryOf(arg.number))
		return source, binary.LittleEndian.Uint64(bits[:])
	case fromCells:
		source.Value = uint64(arg.firstCell)
		return source, uint64(len(arg.cells))
	case fromAll:
		return source, uint64(arg.length)
	case fromPosition:
		source.Value = 1
	}
	if arg.length == items {
		return source, 0
	}
	return source, uint64(arg.divisor)<<32 | uint64(arg.length)
}

func uploadBytes(data []byte) *lazy.Tensor {
	t := graph().Empty(kernel.U8, len(data))
	t.Write(0, data)
	return t
}
