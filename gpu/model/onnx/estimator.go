package onnx

import (
	"errors"

	"idlemesh/gpu/internal/runner/machine"
)

// ScriptRuns is the number of equal runs of a scripted model that show its peak of device memory. Its first runs
// replace small buffers by larger ones.
const ScriptRuns = 3

// An Estimator predicts the device memory and the cost of consecutive runs of one session, without computing them.
// Their peak of memory can exceed that of each run alone, because variables stay, and buffers that were sized for one
// shape may not suit the next.
type Estimator struct {
	device  countingDevice
	session *Session
	outputs []Tensor
}

// NewEstimator returns an Estimator for a session from NewSessionFor.
func (m *Model) NewEstimator(t Target) (*Estimator, error) {
	e := &Estimator{}
	e.device.Fixed = true
	on := t.newMachine(&e.device)
	on.Dry = true
	var err error
	e.session, err = m.newSession(on)
	return e, err
}

// NewDryWorkspace returns a workspace whose device computes nothing, and a function that describes its work so far.
// Where a run needs the result of a kernel, it fails with an error that wraps ErrNotFixed, or continues with zeros.
func (m *Model) NewDryWorkspace(t Target) (w *Workspace, total func() Estimate, err error) {
	device := &countingDevice{}
	w, err = m.NewWorkspace(t, device)
	if err != nil {
		return nil, nil, err
	}
	w.store.Machine.Dry = true
	return w, func() Estimate {
		device.setProducts(w.store.Machine.LargeProducts)
		return device.Estimate
	}, nil
}

// ErrNotFixed is wrapped by the error of a dry run that cannot be traced to its end.
var ErrNotFixed = machine.ErrNotFixed

// Run traces the session's next run, and returns the error that Session.Run would.
func (e *Estimator) Run(inputs ...Tensor) error {
	on := e.session.machine
	on.Guessed = false
	var err error
	e.outputs, err = e.session.Run(inputs...)
	e.device.Fixed = e.device.Fixed && err == nil
	if errors.Is(err, machine.ErrNotFixed) || on.Guessed {
		return nil
	}
	return err
}

// Outputs returns the outputs of the last run with arbitrary elements, or nil if it could not be traced to its end.
func (e *Estimator) Outputs() []Tensor { return e.outputs }

// Trim accounts for a call of Session.Trim, which frees the device memory of intermediate results.
func (e *Estimator) Trim() { e.session.Trim() }

// Variables lists the variables that the estimated runs have used, sorted by name. They are on no real device.
func (e *Estimator) Variables() []Variable { return e.session.Variables() }

// Total describes all runs so far.
func (e *Estimator) Total() Estimate {
	total := e.device.Estimate
	total.setProducts(e.session.machine.LargeProducts)
	for _, v := range e.session.savedVariables() {
		value := e.session.machine.Variable(v.Name, nil)
		size := uint64(value.Len() * value.Type.Size())
		total.State += size
		if value.Type == Float32 {
			total.Float32State += size
		}
	}
	return total
}

func (e *Estimate) setProducts(p machine.Products) { e.LargeProducts, e.HalfFLOP = p.Int8, p.HalfFLOP }
