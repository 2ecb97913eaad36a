package custom

import "idlemesh/gpu/kernel"

// A scratch holds the buffers that the host needs for Maps.
type scratch struct {
	device  Device
	buffers []kernel.Buffer
}

func (s *scratch) alloc(size uint64) (kernel.Buffer, error) {
	b, err := s.device.Alloc(roundUp(size, 4))
	if err == nil {
		s.buffers = append(s.buffers, b)
	}
	return b, err
}

// releaseFrom frees all buffers but the first few.
func (s *scratch) releaseFrom(kept int) {
	for _, b := range s.buffers[kept:] {
		_ = s.device.Free(b) // This fails only for a closed session, which has freed the buffer.
	}
	s.buffers = s.buffers[:kept]
}

func roundUp(n, multiple uint64) uint64 { return (n + multiple - 1) / multiple * multiple }

func words(b kernel.Buffer, offset uint64) kernel.Operand {
	return kernel.Operand{Buffer: b, Type: kernel.I32, Offset: offset}
}

// appendCopy adds a command that copies some bytes, unless they are none.
func appendCopy(cmds []kernel.Command, to, from kernel.Operand, size uint64) []kernel.Command {
	if size == 0 {
		return cmds
	}
	to.Type, from.Type = kernel.F32, kernel.F32 // The kernel Copy keeps every bit.
	return append(cmds, kernel.Command{Op: kernel.Copy, Dst: to, A: from, M: 1, N: uint32(size / 4)})
}
