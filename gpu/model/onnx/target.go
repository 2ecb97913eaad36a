package onnx

import (
	"slices"

	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/internal/runner/ops"
	"idlemesh/gpu/kernel"
)

// A Target describes the device for which a session chooses and sizes its commands. The zero value suits a CPU.
//
// Every device can run the commands for every backend. The backend changes the cost and the memory of a run, but
// never its results.
type Target struct {
	// Backend is "cuda" or "opencl" for a GPU, as guest.GPUBackend returns it. Any other name stands for a CPU.
	Backend string
	// Math, unless it is kernel.ExactMath, makes large linear layers and convolutions compute in 16 bits. Below version
	// 10 of the kernel table they stay in float32.
	Math kernel.Math
	// Autocast is like Math for only those nodes of a graph from PyTorch that ask for 16 bits.
	Autocast bool
	// Kernels is the version of the device's kernel table, such as guest.KernelVersion. From version 6 on, quantized
	// linear layers compute in int8, so their sums stay exact beyond 2^24. PyTorch's operators always need version 6.
	// From version 7 on, their attention is one kernel, which rounds differently and draws other dropout.
	Kernels kernel.Version
	// Precision selects the arithmetic of large linear layers. Int8Precision changes the results, alike on every
	// device, and needs version 7 of the kernel table. Below version 10 they stay in float32.
	Precision kernel.Precision
}

// Targets returns one target for each way in which a session can run a model in float32.
func Targets() []Target {
	return []Target{
		{}, {Backend: "cuda"}, {Kernels: kernel.LatestVersion}, {Backend: "cuda", Kernels: kernel.LatestVersion},
	}
}

// Targets returns one target for each way in which a session can run this model with the given settings.
func (m *Model) Targets(math kernel.Math, precision kernel.Precision) []Target {
	all := []Target{
		{Kernels: kernel.LatestVersion, Precision: precision, Math: math},
		{Kernels: kernel.LatestVersion, Precision: precision, Math: math, Backend: "cuda"},
	}
	if precision == kernel.Int8Precision || math != kernel.ExactMath || m.AsksForHalf() {
		all = slices.Insert(all, 1, Target{Kernels: kernel.VersionWith(false, m.NeedsArrayKernels()), Backend: "cuda"})
	}
	switch graph := m.source.Graph; {
	case precision == kernel.Int8Precision || m.NeedsArrayKernels():
		return all
	case ops.UsesVersion7(graph):
		// With version 6, a GPU needs memory for large tiles of attention's scores. A CPU's are small.
		return slices.Insert(all, 1, Target{Kernels: 6, Backend: "cuda"})
	case ops.IsFromPyTorch(graph): // Its operators need version 6.
		return all
	}
	return append(all, Target{}, Target{Backend: "cuda"})
}

func (t Target) newMachine(d Device) *machine.Machine {
	m := machine.New(d)
	t.configure(m)
	return m
}

func (t Target) check() error {
	if t.Precision == kernel.Int8Precision && !t.Kernels.Has(kernel.GemmRotated) {
		return errOldForInt8
	}
	return nil
}

func (t Target) configure(m *machine.Machine) {
	m.Kernels = t.Kernels
	m.Int8 = t.Precision == kernel.Int8Precision
	m.GPU = t.Backend == "cuda" || t.Backend == "opencl"
	m.Half = t.Math != kernel.ExactMath
	m.Autocast = t.Autocast
}
