package meshtest

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// A SlowCPU takes a fixed time for each kernel call of an Adder, in one run at a time.
//
// It pauses the guest instead of sleeping in the call, because virtual time stands still while the session's lock is
// contended.
type SlowCPU struct {
	Each  time.Duration
	Calls atomic.Int64
}

// Start starts an in-process worker with such a device. It is a sandbox.StartFunc.
func (d *SlowCPU) Start(ctx context.Context) (*sandbox.Process, error) {
	var worker atomic.Pointer[frame.Conn]
	var run atomic.Uint32
	p, err := Cheat(func(c Call) error {
		if !IsAddition(c.Command) {
			return c.Honest()
		}
		d.Calls.Add(1)
		id := run.Load()
		hold := func(still bool) error { return worker.Load().Send(frame.TypeHold, id, frame.Hold{Still: still}) }
		time.AfterFunc(d.Each, func() { _ = hold(false) }) // It fails only if the worker is gone.
		// The worker has handled the first frame when it reads the second.
		return errors.Join(hold(true), hold(true), c.Honest())
	}).Start(ctx)
	if err != nil {
		return nil, err
	}
	noteRun := func(c *frame.Conn, x frame.Frame) error {
		if x.Type == frame.TypeStart {
			run.Store(x.Run)
		}
		return sendUnchanged(c, x)
	}
	worker.Store(intercept(p, noteRun, sendUnchanged))
	return p, nil
}
