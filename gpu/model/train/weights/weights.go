// Package weights holds trainable parameters, their gradients and AdamW state on a device.
//
// A Set is not safe for concurrent use.
package weights

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/kernel"
)

// A Tensor is a parameter matrix with the shape Out × In.
type Tensor struct {
	Name    string
	In, Out int
	Plain   bool // exempt from weight decay; set for norms and biases
	offset  uint64
}

// Size returns the number of elements.
func (t Tensor) Size() uint64 { return uint64(t.In) * uint64(t.Out) }

// A Weight locates a parameter on the device. Slope is its gradient, and is zero for a frozen parameter.
type Weight struct{ Value, Slope kernel.Operand }

// A Set holds the parameters that one optimizer updates. They are contiguous in each buffer, with the weight-decayed
// ones first.
type Set struct {
	Tensors []Tensor

	dev                                 kernel.Device
	decay, size                         uint64 // number of elements with weight decay, and total number of elements
	values, grads, moments, squaredNorm kernel.Buffer
}

// New allocates zeroed parameters.
func New(dev kernel.Device, all []Tensor) (*Set, error) {
	s := &Set{dev: dev}
	for _, plain := range []bool{false, true} {
		for _, t := range all {
			if t.Plain == plain {
				t.offset = s.size
				s.size += t.Size()
				s.Tensors = append(s.Tensors, t)
			}
		}
		if !plain {
			s.decay = s.size
		}
	}
	if s.size > math.MaxUint32 {
		return nil, fmt.Errorf("%d parameters exceed the limit of 2^32-1", s.size)
	}
	for _, want := range []struct {
		b    *kernel.Buffer
		size uint64
	}{{&s.values, s.size}, {&s.grads, s.size}, {&s.moments, 2 * s.size}, {&s.squaredNorm, 1}} {
		var err error
		if *want.b, err = dev.Alloc(4 * want.size); err != nil {
			return nil, fmt.Errorf("allocate parameters: %w", err)
		}
	}
	return s, nil
}

// Find returns the parameter with the given name, and panics if there is none.
func (s *Set) Find(name string) Weight {
	for _, t := range s.Tensors {
		if t.Name == name {
			at := func(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b, Offset: 4 * t.offset} }
			return Weight{at(s.values), at(s.grads)}
		}
	}
	panic("no weight " + name)
}

// Init initializes the parameters. Those with weight decay are drawn from a normal distribution with standard
// deviation gain/sqrt(fan-in). All others, such as norms and biases, are set to the constant given as the last
// argument.
func (s *Set) Init(seed uint64, gain, plain float64) error {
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

// Read returns the values of a tensor as little-endian float32.
func (s *Set) Read(t Tensor) ([]byte, error) {
	p := make([]byte, 4*t.Size())
	return p, s.dev.Read(s.values, 4*t.offset, p)
}

// Write overwrites the values of a tensor, starting at byte off.
func (s *Set) Write(t Tensor, off uint64, p []byte) error {
	return s.dev.Write(s.values, 4*t.offset+off, p)
}

// Moments returns the number of elements in AdamW's first and second moment estimates.
func (s *Set) Moments() uint64 { return 2 * s.size }

// ReadMoments returns AdamW's moment estimates, for a checkpoint.
func (s *Set) ReadMoments() ([]byte, error) {
	p := make([]byte, 4*s.Moments())
	return p, s.dev.Read(s.moments, 0, p)
}

// WriteMoments overwrites the moment estimates, starting at byte off.
func (s *Set) WriteMoments(off uint64, p []byte) error { return s.dev.Write(s.moments, off, p) }

// AdamW holds the hyperparameters of an optimizer step.
type AdamW struct {
	Rate  float64
	Decay float64 // decoupled weight decay, multiplied by Rate
	Clip  float64 // maximum global norm of the gradient
}

const (
	beta1, beta2 = 0.9, 0.99 // decay rates of the first and second moments
	epsilon      = 1e-8
)

// Step returns the commands for optimizer step t, where the first step is 1. The commands clip the gradients, update
// the parameters and then zero the gradients.
func (s *Set) Step(t int, r AdamW) []kernel.Command {
	grads, total := kernel.Operand{Buffer: s.grads}, kernel.Operand{Buffer: s.squaredNorm}
	n := uint32(s.size)
	cmds := []kernel.Command{
		{Op: kernel.Reduce, M: 1, N: n, K: 1, Dst: total, A: grads, Params: [10]uint32{kernel.SquaresOf}},
		{Op: kernel.ClipNorm, M: 1, N: n, Dst: grads, A: grads, B: total, Params: [10]uint32{bits(r.Clip)}},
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
			A:   kernel.Operand{Buffer: s.grads, Offset: 4 * part.from},
			C:   kernel.Operand{Buffer: s.moments, Offset: 8 * part.from},
			Params: [10]uint32{bits(r.Rate), bits(beta1), bits(beta2), bits(epsilon), bits(part.decay),
				bits(1 - math.Pow(beta1, float64(t))), bits(1 - math.Pow(beta2, float64(t)))}})
	}
	return append(cmds, kernel.Command{Op: kernel.Fill, M: 1, N: n, Dst: grads})
}

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }

// Gradients returns the location and number of all gradient elements.
func (s *Set) Gradients() (kernel.Operand, uint32) {
	return kernel.Operand{Buffer: s.grads}, uint32(s.size)
}
