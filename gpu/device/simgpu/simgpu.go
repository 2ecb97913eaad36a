// Package simgpu simulates a GPU model on the CPU. It reports that model's name, memory and speed.
//
// It is for `meshctl dev` and tests. Info always has Simulated set, and a mesh pays for simulated work only if its
// parameters allow it. A Backend has the same concurrency guarantees as cpu.Backend.
package simgpu

import (
	"fmt"
	"strings"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// HostMemory is the real memory limit of a simulated GPU in bytes. Allocations beyond it fail, regardless of the
// model's VRAM.
const HostMemory = 1 << 30

// A Model describes a GPU model that can be simulated.
type Model struct {
	Name  string
	VRAM  uint64 // bytes
	Speed uint32 // speed in thousandths of the reference GPU's speed
}

// Models lists the GPU models that New accepts.
var Models = [...]Model{
	{"rtx4090", 24 << 30, 1000},
	{"rtx3090", 24 << 30, 430},
	{"rtx3060", 12 << 30, 155},
	{"a4000", 16 << 30, 230},
	{"l4", 24 << 30, 365},
	{"t4", 16 << 30, 98},
	{"a100", 80 << 30, 1450},
	{"h100", 80 << 30, 2500},
}

// A Backend computes on the CPU and reports itself as a simulated GPU.
type Backend struct {
	*cpu.Backend
	model Model
}

// New returns a simulated GPU of the named model.
func New(name string) (*Backend, error) {
	var names []string
	for _, m := range Models {
		if m.Name == name {
			return &Backend{cpu.New(HostMemory), m}, nil
		}
		names = append(names, m.Name)
	}
	return nil, fmt.Errorf("no simulated model %q: use one of %s", name, strings.Join(names, ", "))
}

// Info describes the simulated GPU.
func (b *Backend) Info() kernel.Info {
	return kernel.Info{
		Model: b.model.Name, Backend: "simulated", VRAM: b.model.VRAM, Speed: b.model.Speed, Simulated: true,
	}
}
