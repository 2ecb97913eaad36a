// Package weights has what a model learns, on a device: values, their slopes, and AdamW,
// which lets values follow these.
//
// A Set is for one goroutine.
package weights

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
)

// A Tensor has Out rows of In numbers.
type Tensor struct {
	Name    string
	In, Out int
	Plain   bool // one that does not decay, as norms and biases do not
	at      uint64
}

// Size returns how many numbers it has.
func (t Tensor) Size() uint64 { return uint64(t.In) * uint64(t.Out) }

// A Weight is a tensor on the device and its slope, the gradient of the loss by it. One that
// does not learn has none.
type Weight struct{ Value, Slope kernel.Operand }

// A Set is all that is learnt together. In each of its buffers the tensors stand one after
// another, those that decay first.
type Set struct {
	Tensors []Tensor

	dev                          kernel.Device
	decay, size                  uint64 // elements
	values, slopes, means, total kernel.Buffer
}

// New takes room for tensors, all zero.
func New(dev kernel.Device, all []Tensor) (*Set, error) {
	s := &Set{dev: dev}
	for _, plain := range []bool{false, true} {
		for _, t := range all {
			if t.Plain == plain {
				t.at = s.size
				s.size += t.Size()
				s.Tensors = append(s.Tensors, t)
			}
		}
		if !plain {
			s.decay = s.size
		}
	}
	if s.size > math.MaxUint32 {
		return nil, fmt.Errorf("%d numbers are too many to learn here", s.size)
	}
	for _, want := range []struct {
		b    *kernel.Buffer
		size uint64
	}{{&s.values, s.size}, {&s.slopes, s.size}, {&s.means, 2 * s.size}, {&s.total, 1}} {
		var err error
		if *want.b, err = dev.Alloc(4 * want.size); err != nil {
			return nil, fmt.Errorf("room to learn: %w", err)
		}
	}
	return s, nil
}

// Find returns the weight of that name, which there must be.
func (s *Set) Find(name string) Weight {
	for _, t := range s.Tensors {
		if t.Name == name {
			at := func(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b, Offset: 4 * t.at} }
			return Weight{at(s.values), at(s.slopes)}
		}
	}
	panic("no weight " + name)
}

// Draw gives those that decay values that keep what passes them as large as it was, times
// gain, and the others the value plain.
func (s *Set) Draw(seed uint64, gain, plain float64) error {
	r := rand.New(rand.NewPCG(seed, 0))
	for _, t := range s.Tensors {
		p := make([]byte, 0, 4*t.Size())
		for range t.Size() {
			v := plain
			if !t.Plain {
				v = r.NormFloat64() * gain / math.Sqrt(float64(t.In))
			}
			p = binary.LittleEndian.AppendUint32(p, bits(v))
		}
		if err := s.Write(t, 0, p); err != nil {
			return err
		}
	}
	return nil
}

// Read returns a tensor's values in binary32, little endian.
func (s *Set) Read(t Tensor) ([]byte, error) {
	p := make([]byte, 4*t.Size())
	return p, s.dev.Read(s.values, 4*t.at, p)
}

// Write changes a tensor's values from byte off on.
func (s *Set) Write(t Tensor, off uint64, p []byte) error {
	return s.dev.Write(s.values, 4*t.at+off, p)
}

// Means is the size in numbers of what AdamW remembers.
func (s *Set) Means() uint64 { return 2 * s.size }

// ReadMeans returns what AdamW remembers, for a checkpoint.
func (s *Set) ReadMeans() ([]byte, error) {
	p := make([]byte, 4*s.Means())
	return p, s.dev.Read(s.means, 0, p)
}

// WriteMeans changes it from byte off on.
func (s *Set) WriteMeans(off uint64, p []byte) error { return s.dev.Write(s.means, off, p) }

// A Rule says how values follow their slopes.
type Rule struct {
	Rate  float64
	Decay float64 // of those that do, at each step, by this share of Rate
	Clip  float64 // the most that all slopes are long together
}

const (
	memory, spread = 0.9, 0.99 // of slopes and of their squares
	tiny           = 1e-8
)

// Follow returns the commands of step number t, counted from 1, after which slopes are zero.
func (s *Set) Follow(t int, r Rule) []kernel.Command {
	slopes, total := kernel.Operand{Buffer: s.slopes}, kernel.Operand{Buffer: s.total}
	n := uint32(s.size)
	cmds := []kernel.Command{
		{Op: kernel.Reduce, M: 1, N: n, K: 1, Dst: total, A: slopes, Params: [10]uint32{kernel.SquaresOf}},
		{Op: kernel.ClipNorm, M: 1, N: n, Dst: slopes, A: slopes, B: total, Params: [10]uint32{bits(r.Clip)}},
	}
	for _, part := range []struct {
		from, to uint64
		decay    float64
	}{{0, s.decay, r.Decay}, {s.decay, s.size, 0}} {
		if part.from == part.to {
			continue
		}
		cmds = append(cmds, kernel.Command{Op: kernel.AdamW, M: 1, N: uint32(part.to - part.from),
			Dst: kernel.Operand{Buffer: s.values, Offset: 4 * part.from},
			A:   kernel.Operand{Buffer: s.slopes, Offset: 4 * part.from},
			C:   kernel.Operand{Buffer: s.means, Offset: 8 * part.from},
			Params: [10]uint32{bits(r.Rate), bits(memory), bits(spread), bits(tiny), bits(part.decay),
				bits(1 - math.Pow(memory, float64(t))), bits(1 - math.Pow(spread, float64(t)))}})
	}
	return append(cmds, kernel.Command{Op: kernel.Fill, M: 1, N: n, Dst: slopes})
}

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }

// Slopes returns where all slopes are, and how many.
func (s *Set) Slopes() (kernel.Operand, uint32) {
	return kernel.Operand{Buffer: s.slopes}, uint32(s.size)
}
