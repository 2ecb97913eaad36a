package onnx

import "idlemesh/gpu/kernel"

// An Estimate describes a session's first run.
type Estimate struct {
	// Fixed reports whether the whole run could be traced. That fails if an ONNX operator computes with a kernel's
	// result in the module, or if loops run very long. The other fields then cover only the part before that point.
	Fixed bool
	// Memory is the peak of device memory in bytes.
	Memory uint64
	// Cost is the exact cost of the kernels.
	Cost kernel.Cost
	// State is the size in bytes of the tensors of Session.State.
	State uint64
	// Float32State is the part of State that Session.StateOnDevice does not download.
	Float32State uint64
	// LargeProducts is about the cost in int8 of the matmuls whose arithmetic Target.Precision selects. It is the same
	// for both precisions.
	LargeProducts kernel.Cost
	// HalfFLOP is the part of their FLOP that computes in 16 bits unless the precision is int8.
	HalfFLOP uint64
}

// Estimate traces a run without computing or loading large weights. It returns the error that Run would, such as for
// shapes that fit the declarations but not each other.
func (m *Model) Estimate(inputs ...Tensor) (Estimate, error) {
	return m.EstimateFor(Target{}, inputs...)
}

// EstimateFor traces the first run of a session for the given target, and returns its memory and cost. As with
// Estimate, nothing is computed.
func (m *Model) EstimateFor(t Target, inputs ...Tensor) (Estimate, error) {
	e, err := m.NewEstimator(t)
	if err != nil {
		return Estimate{}, err
	}
	err = e.Run(inputs...)
	return e.Total(), err
}

// A countingDevice validates commands and adds up their costs.
type countingDevice struct {
	Estimate
	sizes []uint64 // by handle, minus one
	used  uint64
}

// charged rounds a size up to the granularity of a device's quota.
func charged(size uint64) uint64 { return (size + 255) &^ 255 }

func (d *countingDevice) Alloc(size uint64) (kernel.Buffer, error) {
	d.sizes, d.used = append(d.sizes, size), d.used+charged(size)
	d.Memory = max(d.Memory, d.used)
	return kernel.Buffer(len(d.sizes)), nil
}

func (d *countingDevice) FromInput(_ string, _, size uint64) (kernel.Buffer, error) {
	return d.Alloc(size)
}

func (d *countingDevice) Free(b kernel.Buffer) {
	d.used, d.sizes[b-1] = d.used-charged(d.sizes[b-1]), 0
}

func (*countingDevice) Write(kernel.Buffer, uint64, []byte) error { return nil }
func (*countingDevice) Read(kernel.Buffer, uint64, []byte) error  { return nil }

func (d *countingDevice) Submit(list []kernel.Command) (kernel.Event, error) {
	checker := kernel.Checker{Size: func(b kernel.Buffer) uint64 { return d.sizes[b-1] }}
	cost, _, err := checker.List(list, kernel.Reference{})
	d.Cost = d.Cost.Add(cost)
	return 1, err
}
