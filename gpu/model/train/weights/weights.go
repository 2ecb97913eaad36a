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
	"idlemesh/gpu/model/internal/tensor"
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
			p = binary.LittleEndian.AppendUint32(p, math.Float32bits(float32(v)))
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
	var ops tensor.Recorder
	elements := func(b kernel.Buffer, from, to uint64) tensor.Tensor {
		return tensor.Tensor{Buffer: b, Offset: 4 * from, Rows: 1, Cols: int(to - from)}
	}
	update := func(from, to uint64, decay float64) {
		if from < to {
			ops.AdamW(elements(s.values, from, to), elements(s.grads, from, to), elements(s.moments, 2*from, 2*to),
				tensor.AdamWOptions{Step: t, Rate: r.Rate, Beta1: beta1, Beta2: beta2, Epsilon: epsilon, Decay: decay})
		}
	}
	grads := elements(s.grads, 0, s.size)
	ops.ClipNorm(grads, elements(s.squaredNorm, 0, 1), r.Clip)
	update(0, s.decay, r.Decay)
	update(s.decay, s.size, 0)
	ops.Zero(grads)
	return ops.Commands
}

// Gradients returns the location and number of all gradient elements.
func (s *Set) Gradients() (kernel.Operand, uint32) {
	return kernel.Operand{Buffer: s.grads}, uint32(s.size)
}

// A Region is a named buffer of float32 values that belongs in a checkpoint.
type Region struct {
	Name   string
	Buffer kernel.Buffer
	Bytes  uint64
}

// State returns the buffers of all parameters, in the order of Tensors, and of AdamW's moment estimates.
func (s *Set) State() (values, moments Region) {
	return Region{"parameters", s.values, 4 * s.size}, Region{"moments", s.moments, 4 * s.Moments()}
}
