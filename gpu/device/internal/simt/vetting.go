package simt

import (
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/device/internal/conformance"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// CanUse reports whether the named fast path can run any of cmds, if sizes do not matter.
func CanUse(name string, cmds []kernel.Command) bool {
	if name == Graphs {
		return len(cmds) >= MinGraph
	}
	return slices.ContainsFunc(cmds, func(c kernel.Command) bool {
		names := candidates(&c, true)
		return slices.Contains(names[:], name)
	})
}

// TrialCases returns the commands of a fast path's trial as cases. With large, the last has the size of a real model.
func TrialCases(name string, large bool) []conformance.Case {
	tr := trialOf(name)
	all := []conformance.Case{conformance.Compared("trial", selftest.Ordinary, tr.check...)}
	if large && tr.timed.Op != 0 {
		all = append(all, conformance.Compared(selftest.Describe(tr.timed), selftest.Ordinary, tr.timed))
	}
	return all
}

func trialOf(name string) trial {
	all := trials()
	return all[slices.IndexFunc(all, func(t trial) bool { return t.name == name })]
}

// vet runs the conformance cases that a fast path can take, with and without it. A trial has one shape, so it misses
// an error at the edge of a tile or in a special value.
func (t *Tuner) vet(name string) error {
	if t.cases == nil {
		t.cases = conformance.Exact()
	}
	defer func(was bool) { t.Plan.Eager = was }(t.Plan.Eager)
	t.Plan.Eager = true
	for _, c := range t.cases {
		if !CanUse(name, c.Commands) {
			continue
		}
		if err := c.Run(switched{t.Device, t, name, true}, switched{t.Device, t, name, false}); err != nil {
			return fmt.Errorf("%w, in %s", err, c.Name)
		}
	}
	return nil
}

// A switched device launches commands with one fast path enabled or disabled.
type switched struct {
	selftest.Device
	tuner *Tuner
	name  string
	on    bool
}

func (s switched) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	s.tuner.beginTrial(s.name, s.on)
	defer s.tuner.endTrial()
	return s.Device.Launch(stop, cmds)
}

// Recheck vets the fast paths in use again, including those that an earlier process has chosen. It disables the ones
// that are wrong, and reports whether there were any.
func (t *Tuner) Recheck() (found bool) {
	for _, name := range FastNames() {
		choice := t.choices[name]
		if !choice.Used {
			continue
		}
		if err := t.vet(name); errors.Is(err, conformance.ErrWrong) {
			found = true
			choice = kernel.Choice{Name: name, Reason: err.Error(), Wrong: true}
			t.Earlier = slices.Insert(t.Earlier, 0, choice)
		}
		t.Set(choice)
	}
	return found
}

// TurnOff disables a fast path for the life of the Tuner, without ever running it.
func (t *Tuner) TurnOff(name string) {
	t.off = append(t.off, name)
	t.forget(name)
}

// UseOnly disables every fast path but the named one, which then runs commands of any size without a trial. The empty
// name leaves only the plain kernels. An error says why the device lacks the fast path.
func (t *Tuner) UseOnly(name string) (err error) {
	if name != "" {
		err = t.Prepare(name)
	}
	t.Plan.Eager = true
	for _, other := range FastNames() {
		t.Set(kernel.Choice{Name: other, Used: other == name && err == nil})
	}
	return err
}

// KernelFor returns the fast kernel that runs c, or "" if the plain one does.
func (t *Tuner) KernelFor(c *kernel.Command) string {
	t.Plan.c = *c // The choice depends on the depth of the current command.
	return t.Plan.choose(c)
}
