package sandbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/device/challenge"
	"idlemesh/sandbox/frame"
)

// Challenge prepares a challenge in a dedicated worker, and calls run with a function that performs its steps. The
// worker exits when run returns or ctx is cancelled. The caller must keep runs from using the challenge's memory.
func (d *Device) Challenge(
	ctx context.Context, spec challenge.Spec, run func(answer func(challenge.Step) (challenge.Answer, error)) error,
) error {
	if spec.Keep { // Idle workers cache buffers.
		if err := d.StopIdleWorkers(ctx); err != nil {
			return err
		}
	}
	d.addChecking(1)
	defer d.addChecking(-1)
	if err := d.rebalance(ctx); err != nil { // This makes room for the worker's context.
		return err
	}
	setup := frame.Setup{Background: spec.Keep} // A memory test is long, and slowness does not fail it.
	_, _, err := d.converse(ctx, false, setup, func(w *worker) (end frame.Measured, _ error) {
		if err := w.conn.Send(frame.TypeMeasure, 0, frame.Measure{Challenge: true}); err != nil {
			return end, errors.Join(ErrWorkerLost, err)
		}
		if _, err := w.askChallenge(spec); err != nil {
			return end, err
		}
		return end, run(func(s challenge.Step) (challenge.Answer, error) { return w.askChallenge(s) })
	})
	return err
}

// askChallenge sends a challenge.Spec or a challenge.Step to the worker and returns its answer.
func (w *worker) askChallenge(request any) (a challenge.Answer, _ error) {
	b, err := cbor.Marshal(request)
	if err != nil {
		return a, err
	}
	if err := w.conn.Send(frame.TypeRequest, 0, frame.Request{Bytes: b}); err != nil {
		return a, errors.Join(ErrWorkerLost, err)
	}
	f, err := w.receive()
	if err != nil {
		return a, errors.Join(ErrWorkerLost, err)
	}
	switch f.Type {
	case frame.TypeFault:
		return a, w.fault(f)
	case frame.TypeMeasured:
		var end frame.Measured
		err := f.Into(&end)
		return a, errors.Join(err, errors.New(end.Err))
	case frame.TypeAnswer:
		var reply frame.Request
		if err := f.Into(&reply); err != nil {
			return a, err
		}
		err := cbor.Unmarshal(reply.Bytes, &a)
		return a, err
	}
	return a, fmt.Errorf("%w: got frame type %d, want the answer to a challenge", errProtocol, f.Type)
}
