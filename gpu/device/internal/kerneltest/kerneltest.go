// Package kerneltest is the conformance suite that every backend must pass. It runs the cases of package conformance as
// subtests, and keeps no mutable state. Only tests import it.
package kerneltest

import (
	"testing"

	"idlemesh/gpu/device/internal/conformance"
	"idlemesh/gpu/kernel"
)

// A Device is the part of a backend that the suite uses.
type Device interface {
	Alloc(size uint64) (kernel.Buffer, error)
	Write(b kernel.Buffer, off uint64, p []byte) error
	Read(b kernel.Buffer, off uint64, p []byte) error
	Launch(stop <-chan struct{}, cmds []kernel.Command) error
}

// A Backend is a Device that can also free its buffers.
type Backend interface {
	Device
	Free(kernel.Buffer)
}

// Run checks every kernel of d against its reference, over many shapes and special values. Copied or selected values
// must match bit for bit. Computed values must be within 2^-18 times the sum of the magnitudes of their terms. Run
// logs the number of kernels and cases.
func Run(t *testing.T, d Device) {
	all := conformance.Reference()
	runAll(t, all, keepsBuffers{d}, nil)
	seen := map[kernel.Op]bool{}
	for _, c := range all {
		seen[c.Commands[0].Op] = true
	}
	for _, s := range kernel.Specs {
		if !seen[s.Op] {
			t.Errorf("%s: no case", s.Name)
		}
	}
	t.Logf("%d kernels, %d cases", len(seen), len(all))
}

// RunExact checks that the kernels of d give the same bits as those of the reference. The sizes cross the edges of
// every tile.
func RunExact(t *testing.T, d, reference Backend) { runAll(t, conformance.Exact(), d, reference) }

// RunLong checks that d gives the reference's bits for commands with long loops or wide grids. They are small enough
// for an emulator, so a backend splits them only if a test has lowered its limit on the length of a launch.
func RunLong(t *testing.T, d, reference Backend) { runAll(t, conformance.Long(), d, reference) }

func runAll(t *testing.T, cases []conformance.Case, d, reference Backend) {
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			if err := c.Run(d, reference); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// keepsBuffers makes a Backend of a Device.
type keepsBuffers struct{ Device }

func (keepsBuffers) Free(kernel.Buffer) {}
