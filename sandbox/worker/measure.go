package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/device"
	"idlemesh/sandbox/frame"
)

// measure handles a Measure frame: it benchmarks or checks the device, or lists the available backends.
func (w *process) measure(ctx context.Context, f frame.Frame) error {
	var q frame.Measure
	if err := f.Into(&q); err != nil {
		return err
	}
	if q.Challenge {
		return w.challenge()
	}
	end := frame.Measured{End: true}
	if q.Check {
		var err error
		if q.Prepare {
			err = w.dev.Compile(w.sendStep)
		}
		if err == nil {
			end.Free, err = w.dev.Check()
		}
		if err != nil {
			end.Err = clipText(err.Error())
		}
		end.Denied = clipText(w.denied.String())
		if err = w.conn.Send(frame.TypeMeasured, 0, end); err == nil && w.diagnoses {
			_, _ = w.conn.Receive() // The context must last until the agent has looked at it, and disconnects.
		}
		return err
	}
	if q.Limit == 0 && !q.SelfTest && !q.Conform && !q.Load && !q.OwnKernels {
		for _, p := range device.Paths() {
			end.Paths = append(end.Paths, frame.Path{
				Device: p.Device, Opens: p.Opens, Why: clipText(p.Why), UUID: p.UUID,
			})
		}
		return w.conn.Send(frame.TypeMeasured, 0, end)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	watched := make(chan struct{})
	// Cancel the benchmark if the agent disconnects. The agent sends no more frames, so the read below returns only
	// in that case.
	go func() {
		defer close(watched)
		_, _ = w.conn.Receive()
		stop()
	}()
	var err error
	switch {
	case q.Conform:
		err = w.dev.Conform(int(q.From), q.Short, w.sendStep, w.sendVerdict)
	case q.Load:
		end.Load, err = w.loadTest(ctx, q)
	case q.OwnKernels:
		end.Lacks, err = w.testOwnKernels()
	default:
		var m any
		if m, err = w.benchmark(ctx, q, w.sendStep); err == nil {
			end.Result, err = cbor.Marshal(m)
		}
	}
	if err != nil {
		end.Err = clipText(err.Error())
	}
	err = w.conn.Send(frame.TypeMeasured, 0, end)
	<-watched
	return err
}

// sendStep reports progress. Like sendVerdict, it fails only when the agent is gone.
func (w *process) sendStep(s device.Step) {
	_ = w.conn.Send(frame.TypeMeasured, 0, frame.Measured{
		Done: uint32(s.Done), Total: uint32(s.Total), Name: s.Name, Fast: s.Fast, Case: s.Case,
	})
}

func (w *process) sendVerdict(v device.Verdict) {
	v.Why, v.Unavailable = clipText(v.Why), clipText(v.Unavailable)
	_ = w.conn.Send(frame.TypeMeasured, 0, frame.Measured{Verdict: new(frame.Verdict(v))})
}

// testOwnKernels returns what the device lacks for own kernels, or the error of its compiler.
func (w *process) testOwnKernels() (lacks string, _ error) {
	err := w.dev.CheckOwnKernels()
	if errors.Is(err, device.ErrNoOwnKernels) {
		before, after, _ := strings.Cut(err.Error(), device.ErrNoOwnKernels.Error()+": ")
		return clipText(cmp.Or(after, before)), nil
	}
	return "", err
}

// shortLoad is the most bytes that the short form of the load test fills.
const shortLoad = 128 << 20

func (w *process) loadTest(ctx context.Context, q frame.Measure) (frame.Load, error) {
	var most uint64
	if q.Short {
		most = shortLoad
	}
	load, err := w.dev.LoadTest(ctx, time.Duration(q.Limit)*time.Millisecond, most, w.sendStep)
	return frame.Load(load), err
}

// benchmark returns the kernel.Measured or the kernel.Report that q asks for.
func (w *process) benchmark(ctx context.Context, q frame.Measure, progress func(device.Step)) (any, error) {
	limit := time.Duration(q.Limit) * time.Millisecond
	if !q.SelfTest {
		return w.dev.Measure(ctx, limit, progress)
	}
	r, err := w.dev.SelfTest(q.TuneAll, progress)
	for i, c := range r.Choices { // A reason can quote the compiler's whole log.
		r.Choices[i].Reason = fmt.Sprintf("%.200s", clipText(c.Reason))
	}
	if err == nil && limit > 0 {
		err = w.dev.Compare(ctx, &r, limit, progress)
	}
	return r, err
}

// clipText truncates s and makes it valid UTF-8, so that it fits in a frame.
func clipText(s string) string {
	return strings.ToValidUTF8(s[:min(len(s), 1<<10)], "?")
}
