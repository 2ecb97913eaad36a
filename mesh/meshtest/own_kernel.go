package meshtest

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
)

// countdownKernel has the inputs a, b, c and d. An item adds a[item] + b[item] + c[item] + d[item] to its row and to a
// sum, where d holds bytes. It then loops that many times.
const countdownKernel = "\x00asm\x01\x00\x00\x00" +
	"\x01\x0f\x02\x60\x06\x7f\x7f\x7f\x7f\x7f\x7f\x00\x60\x02\x7f\x7e\x00" +
	"\x02\x16\x01\x0emesh_kernel_v1\x03add\x00\x01" + "\x03\x02\x01\x00" + "\x05\x03\x01\x00\x01" +
	"\x07\x05\x01\x01k\x00\x01" + "\x0a\x50\x01\x4e\x01\x01\x7f" +
	"\x20\x00\x41\x02\x74\x22\x06\x20\x02\x6a\x28\x02\x00" + // a[item]
	"\x20\x06\x20\x03\x6a\x28\x02\x00\x6a" + "\x20\x06\x20\x04\x6a\x28\x02\x00\x6a" + // + b[item] + c[item]
	"\x20\x00\x20\x05\x6a\x2d\x00\x00\x6a\x21\x06" + // + d[item]
	"\x20\x01\x20\x01\x28\x02\x00\x20\x06\x6a\x36\x02\x00" + "\x41\x00\x20\x06\xad\x10\x00" + // the row and the sum
	"\x03\x40\x20\x06\x41\x01\x6b\x22\x06\x0d\x00\x0b" + "\x0b"

// CountdownItems is the number of items of Countdown's kernel.
const CountdownItems = 37

// Countdown returns an Adder whose every addition is followed by an own kernel, and what it prints on an honest device.
// The kernel updates its rows and a sum. Its four inputs need two commands, and the last ends within a word. One item
// exceeds the first limit of fuel, so the host has to undo a launch.
func Countdown(steps int) (p Program, prints string) {
	type memory struct {
		Sum          int64
		Rows, Counts [CountdownItems]uint32
		Bytes        [CountdownItems + 3]byte
	}
	var start memory
	for i := range CountdownItems {
		start.Rows[i], start.Counts[i], start.Bytes[i] = uint32(i), uint32(1+i%5), byte(i)
	}
	start.Counts[CountdownItems-2] = 3000
	end := start
	for i := range CountdownItems {
		added := uint32(steps) * (3*start.Counts[i] + uint32(start.Bytes[i]))
		end.Rows[i] += added
		end.Sum += int64(added)
	}

	p, prints = Adder(steps, 1)
	sum := uint64(4 * len(p.Data))
	rows := sum + 8
	counts := kernel.Argument{Type: kernel.InputArgument, Buffer: 1, Value: rows + 4*CountdownItems}
	counts.Size = 4 * CountdownItems
	bytes := kernel.Argument{Type: kernel.InputArgument, Buffer: 1, Value: counts.Value + counts.Size}
	bytes.Size = CountdownItems
	p.Kernel = []byte(countdownKernel)
	p.Map = kernel.Map{
		Items: CountdownItems, Rows: kernel.Operand{Buffer: 1, Offset: rows}, RowSize: 4, KeepsRows: true,
		Cells: kernel.Operand{Buffer: 1, Offset: sum}, Sums: 1, Arguments: []kernel.Argument{counts, counts, counts, bytes},
	}
	words := make([]float32, binary.Size(start)/4)
	_, _ = binary.Decode(bytesOf(start), binary.LittleEndian, words) // The sizes are equal.
	p.Data = append(p.Data, words...)
	return p, prints + string(bytesOf(end))
}

// appendMap adds the command and the request of Map to the module's memory, which ends with List.
func (a Program) appendMap(memory []byte) []byte {
	m := a.Map
	requestAddr := uint32(len(memory) + kernel.Size)
	argumentsAddr := requestAddr + uint32(binary.Size(kernel.MapRequest{}))
	request := kernel.MapRequest{
		Name: argumentsAddr + uint32(binary.Size(m.Arguments)), NameSize: 1, First: m.First, Items: m.Items,
		Rows: m.Rows.Buffer, RowSize: m.RowSize, RowsOffset: m.Rows.Offset,
		Cells: m.Cells.Buffer, Sums: m.Sums, Minima: m.Minima, Maxima: m.Maxima, CellsOffset: m.Cells.Offset,
		Arguments: argumentsAddr, ArgumentCount: uint32(len(m.Arguments)), Fuel: m.Fuel,
	}
	command := kernel.MapCommand(requestAddr, m.KeepsRows)
	return slices.Concat(memory, bytesOf(command), bytesOf(request), bytesOf(m.Arguments), []byte("k"))
}

// IsCountdown reports whether a call runs all items of Countdown's kernel.
func IsCountdown(c Call) bool { return c.Op == kernel.Launch && c.M == CountdownItems }

// InflateFuel is a cheat that bills every item of a launch for its limit, which is the most that the host believes.
func InflateFuel(c Call) error {
	const fuelOffset = 16
	if err := c.Honest(); err != nil || c.Op != kernel.Launch {
		return err
	}
	fuel := bytesOf(uint64(c.M) * uint64(c.Params[kernel.CustomFuel]))
	return c.b.Write(c.C.Buffer, c.C.Offset+fuelOffset, fuel)
}
