// Package conformance holds the cases that every backend must pass. It has a plain Go float64 reference implementation
// of each kernel and keeps no mutable state. Tests run the cases through package kerneltest, and the released binary
// runs them on its user's device.
package conformance

import (
	"errors"
	"fmt"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// A Device is the part of a backend that runs a Case.
type Device = selftest.Device

// ErrWrong is wrapped by the error of a Case that ran to its end, and gave a wrong result.
var ErrWrong = errors.New("its result is wrong")

// A Case is a command list with a way to judge its results.
type Case struct {
	Name string
	// Commands says which kernels and shapes the case uses. Its buffers mean nothing.
	Commands []kernel.Command

	run func(d, reference Device) error
}

// Run runs the case on d, and frees its buffers. The cases of Reference do not use the reference device.
func (c Case) Run(d, reference Device) error { return c.run(d, reference) }

// Compared returns a case that compares the results of cmds with those of the reference device. It generates its
// inputs only when it runs.
func Compared(name string, v selftest.Values, cmds ...kernel.Command) Case {
	return Case{Name: name, Commands: cmds, run: func(d, reference Device) error {
		return compareDevices(selftest.NewCase(name, v, cmds...), d, reference)
	}}
}

// withAllValues returns an exact case of the command for each kind of input values.
func withAllValues(c kernel.Command) (all []Case) {
	for v, values := range []string{"ordinary", "tiny", "zeros", "special"} {
		all = append(all, Compared(selftest.Describe(c)+"/"+values, selftest.Values(v), c))
	}
	return all
}

// lists returns exact cases for command lists whose commands share operands.
func lists(cases []*selftest.Case) (all []Case) {
	for _, c := range cases {
		all = append(all, Case{Name: c.Name, Commands: c.Commands(), run: func(d, reference Device) error {
			return compareDevices(c, d, reference)
		}})
	}
	return all
}

// compareDevices runs a case on d and on the reference device. The error wraps ErrWrong if the results differ.
func compareDevices(c *selftest.Case, d, reference Device) error {
	want, err := c.Run(reference)
	if err != nil {
		return fmt.Errorf("reference: %w", err)
	}
	got, err := c.Run(d)
	if err != nil {
		return err
	}
	if err := selftest.Compare(got, want, 0); err != nil {
		return fmt.Errorf("%w: %w", ErrWrong, err)
	}
	return nil
}
