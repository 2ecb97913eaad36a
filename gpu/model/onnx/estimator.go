package onnx

import (
	"errors"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/machine"
)

// An Estimator is like Model.EstimateFor for the consecutive runs of one session. Their peak of device memory can
// exceed that of each run alone, because variables stay, and buffers that were sized for one shape may not suit the
// next.
type Estimator struct {
	device  countingDevice
	session *Session
	traced  map[uint64]kernel.Cost // the large products of the traced runs, by their total FLOP
}

// NewEstimator returns an Estimator for a session from NewSessionFor.
func (m *Model) NewEstimator(t Target) (*Estimator, error) {
	e := &Estimator{traced: map[uint64]kernel.Cost{}}
	e.device.Fixed = true
	on := t.newMachine(&e.device)
	on.Dry = true
	var err error
	e.session, err = m.newSession(on)
	return e, err
}

// Run traces the session's next run, and returns the error that Session.Run would.
func (e *Estimator) Run(inputs ...Tensor) error {
	on := e.session.machine
	on.Guessed = false
	on.LargeProducts = kernel.Cost{}
	before := e.device.Cost
	_, err := e.session.Run(inputs...)
	e.countLargeProducts(e.device.Cost.FLOP-before.FLOP, on.LargeProducts)
	e.device.Fixed = e.device.Fixed && err == nil
	if errors.Is(err, machine.ErrNotFixed) || on.Guessed {
		return nil
	}
	return err
}

// countLargeProducts adds those of a run. A replay reports none, so it gets those of a trace with the same FLOP.
func (e *Estimator) countLargeProducts(flop uint64, large kernel.Cost) {
	if large.FLOP > 0 {
		e.traced[flop] = large
	}
	e.device.LargeProducts = e.device.LargeProducts.Add(e.traced[flop])
}

// Variables is like Session.Variables.
func (e *Estimator) Variables() []Variable { return e.session.Variables() }

// Total describes all runs so far.
func (e *Estimator) Total() Estimate {
	total := e.device.Estimate
	for _, v := range e.session.savedVariables() {
		value := e.session.machine.Variable(v.Name, nil)
		total.State += uint64(value.Len() * value.Type.Size())
	}
	return total
}
