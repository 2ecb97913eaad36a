package worker

import (
	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/device/challenge"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/frame"
)

// challenge answers the steps of one challenge until the agent disconnects or the device fails.
func (w *process) challenge() error {
	session := w.dev.Session(0, kernel.Reference{})
	defer session.Close()
	var spec challenge.Spec
	if err := w.receiveChallenge(&spec); err != nil {
		return err
	}
	prover, err := challenge.NewProver(session, spec)
	for answer := (challenge.Answer{}); err == nil; {
		var step challenge.Step
		if err := w.sendAnswer(answer); err != nil {
			return err
		}
		if err := w.receiveChallenge(&step); err != nil {
			return err
		}
		answer, err = prover.Answer(step)
	}
	return w.conn.Send(frame.TypeMeasured, 0, frame.Measured{End: true, Err: clipText(err.Error())})
}

func (w *process) receiveChallenge(into any) error {
	var q frame.Request
	if err := w.expect(frame.TypeRequest, &q); err != nil {
		return err
	}
	return cbor.Unmarshal(q.Bytes, into)
}

func (w *process) sendAnswer(a challenge.Answer) error {
	b, err := cbor.Marshal(a)
	if err != nil {
		return err
	}
	return w.conn.Send(frame.TypeAnswer, 0, frame.Request{Bytes: b})
}
