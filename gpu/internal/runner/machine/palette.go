package machine

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/kernel"
)

const (
	paletteBytes = 4 * contract.PaletteSize
	// maxExpandCommands keeps a submission of many small planes within what a device accepts at once.
	maxExpandCommands = 256
)

// A Coded is a range of a tensor's elements, each of which is given by a signed byte and a table.
type Coded struct {
	First, Count int
	// Tables holds contract.PaletteSize float32 for each channel. The code -128 selects the first.
	Tables []byte
	// Plane is the number of consecutive elements in one channel. The channels take turns from the tensor's start.
	Plane int
	// Upload copies the codes, padded to whole words, to the device.
	Upload func(to kernel.Operand) error
}

// Expand overwrites a range of a float32 tensor on the device with the elements that some codes stand for.
func (s *Store) Expand(r *Resident, c Coded) {
	channels := len(c.Tables) / paletteBytes
	if channels == 0 || len(c.Tables)%paletteBytes != 0 || c.Plane < contract.MinPlane {
		abort.Errorf("codes need whole tables, and planes of at least %d elements", contract.MinPlane)
	}
	if c.Count == 0 {
		return
	}
	constants := binary.LittleEndian.AppendUint32(nil, math.Float32bits(contract.PaletteSize/2))
	constants = append(constants, c.Tables...)
	codesBlock := s.pool.take(uint64(c.Count+3) / 4 * 4)
	defer s.pool.give(codesBlock)
	indexBlock := s.pool.take(4 * uint64(c.Count))
	defer s.pool.give(indexBlock)
	constantBlock := s.pool.take(uint64(len(constants)))
	defer s.pool.give(constantBlock)

	codes := kernel.Operand{Buffer: codesBlock.buffer, Offset: codesBlock.offset, Type: kernel.I8}
	indices := kernel.Operand{Buffer: indexBlock.buffer, Offset: indexBlock.offset, Type: kernel.I32}
	bias := kernel.Operand{Buffer: constantBlock.buffer, Offset: constantBlock.offset}
	abort.On(c.Upload(codes))
	abort.On(s.device.Write(bias.Buffer, bias.Offset, constants))

	// The range itself holds the codes as floats, until the lookups overwrite it.
	elements := wordsAfter(r.Elements(), c.First)
	n := uint32(c.Count)
	list := []kernel.Command{
		{Op: kernel.Cast, Dst: elements, A: codes, M: 1, N: n},
		{Op: kernel.Add, Dst: elements, A: elements, B: bias, M: n, N: 1, Flags: kernel.ByRow},
		{Op: kernel.Cast, Dst: indices, A: elements, M: 1, N: n},
	}
	for done := 0; done < c.Count; {
		position := c.First + done
		length := min(c.Plane-position%c.Plane, c.Count-done)
		table := wordsAfter(bias, 1+position/c.Plane%channels*contract.PaletteSize)
		list = append(list, kernel.Command{Op: kernel.GetRows, Dst: wordsAfter(elements, done), A: table,
			B: wordsAfter(indices, done), M: uint32(length), N: 1, K: contract.PaletteSize})
		done += length
		if len(list) == maxExpandCommands || done == c.Count {
			s.Machine.submit(list...)
			list = list[:0]
		}
	}
}

func wordsAfter(o kernel.Operand, words int) kernel.Operand {
	o.Offset += 4 * uint64(words)
	return o
}
