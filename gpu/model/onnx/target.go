package onnx

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/machine"
)

// A Target describes the device for which a session chooses and sizes its commands. The zero value suits a CPU.
//
// Every device can run the commands for every backend. With kernel.ExactMath, the backend changes the cost and the
// memory of a run, but never its results.
type Target struct {
	// Backend is "cuda" or "opencl" for a GPU, as guest.GPUBackend returns it. Any other name stands for a CPU.
	Backend string
	// Math is the setting by which the session's Device relaxes commands, such as guest.Device.Math. With
	// kernel.HalfMath on CUDA, convolutions and attention use the kernels that run on the tensor cores.
	Math kernel.Math
	// Kernels is the version of the device's kernel table, such as guest.KernelVersion. From version 6 on, quantized
	// linear layers compute in int8, so their sums stay exact beyond 2^24. PyTorch's operators always need version 6.
	Kernels kernel.Version
}

// Targets returns one target for each way in which a session can run a model.
func Targets() []Target {
	return []Target{{}, {Backend: "cuda"}, {Backend: "cuda", Math: kernel.HalfMath},
		{Kernels: kernel.LatestVersion}, {Backend: "cuda", Kernels: kernel.LatestVersion},
		{Backend: "cuda", Math: kernel.HalfMath, Kernels: kernel.LatestVersion}}
}

func (t Target) newMachine(d Device) *machine.Machine {
	m := machine.New(d)
	m.Kernels = t.Kernels
	m.GPU = t.Backend == "cuda" || t.Backend == "opencl"
	m.TensorCores = t.Backend == "cuda" && t.Math == kernel.HalfMath
	return m
}
