package tasktest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
)

// transferSize exceeds the staging memory of the CUDA backend, so that one task alone must reuse it.
const transferSize = 10 << 20

func randomBytes(seed byte, n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}

// load uploads weights, and reads them back. It also returns the start of a new buffer, which must be zero.
func load(d *device.Device) ([]byte, error) {
	s := d.Session(0, kernel.Reference{})
	defer s.Close()
	data := randomBytes(1, transferSize)
	weights, err := s.Load("random", transferSize, func(off uint64, p []byte) error {
		copy(p, data[off:])
		return nil
	})
	if err != nil {
		return nil, err
	}
	const largerThanPool = 65 << 20 // The backend returns this buffer to its driver at once.
	fresh, err := s.Alloc(largerThanPool)
	if err != nil {
		return nil, err
	}
	result := make([]byte, transferSize+1024)
	return result, errors.Join(s.Read(weights, 0, result[:transferSize]), s.Read(fresh, 0, result[transferSize:]))
}

// zeros clears one of two buffers while a write to it may be in flight, and then changes its start. It returns both.
func zeros(d *device.Device) ([]byte, error) {
	s := d.Session(0, kernel.Reference{})
	defer s.Close()
	var buffers [2]kernel.Buffer
	data := randomBytes(3, transferSize)
	for i := range buffers {
		var err error
		if buffers[i], err = s.Alloc(transferSize); err != nil {
			return nil, err
		}
		if err := s.Write(buffers[i], 0, data); err != nil {
			return nil, err
		}
	}
	const changed = 100
	result := make([]byte, 2*transferSize)
	err := errors.Join(s.Zero(buffers[0]), s.Write(buffers[0], 0, data[:changed]),
		s.Read(buffers[0], 0, result[:transferSize]), s.Read(buffers[1], 0, result[transferSize:]))
	if want := slices.Concat(data[:changed], make([]byte, transferSize-changed), data); !slices.Equal(result, want) {
		err = errors.Join(err, errors.New("the buffers do not hold what was written last"))
	}
	return result, err
}

// snapshots moves a buffer from session to session as a resumed task does, and changes it between the moves.
func snapshots(d *device.Device) (state []byte, err error) {
	const handle = 1
	held := kernel.Held{Last: handle, Buffers: []kernel.HeldBuffer{{Handle: handle, Size: transferSize}}}
	state = randomBytes(2, transferSize)
	for round := range uint32(3) {
		if held, err = resume(d, held, state, round); err != nil {
			return nil, fmt.Errorf("round %d: %w", round, err)
		}
	}
	return state, nil
}

// resume restores a session with one buffer, runs a kernel on it, and saves it to state again.
func resume(d *device.Device, held kernel.Held, state []byte, round uint32) (kernel.Held, error) {
	s := d.Session(0, kernel.Reference{})
	defer s.Close()
	if err := s.Restore(held, nil); err != nil {
		return held, err
	}
	h := held.Buffers[0].Handle
	if err := s.Write(h, 0, state); err != nil {
		return held, err
	}
	const words, chunk = 1000, 1 << 20
	move := kernel.Command{Op: kernel.Copy, M: 1, N: words,
		A:   kernel.Operand{Buffer: h, Offset: transferSize - 4*words},
		Dst: kernel.Operand{Buffer: h, Offset: uint64(round) * chunk}}
	if _, err := s.Submit([]kernel.Command{move}); err != nil {
		return held, err
	}
	clear(state) // Write must have made its own copy.
	off := uint64(0)
	for p := range slices.Chunk(state, chunk) {
		if err := s.ReadLater(h, off, p); err != nil {
			return held, err
		}
		off += chunk
	}
	err := s.Flush()
	return s.Save(), err
}
