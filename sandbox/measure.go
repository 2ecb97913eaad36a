package sandbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/sandbox/frame"
)

// The timeout of a device benchmark is the requested duration multiplied by a slowdown factor, plus a fixed grace
// period. It is generous because even the smallest benchmark is slow on a busy machine.
const (
	measureSlowdown = 4
	measureGrace    = 3 * time.Minute
)

// Measure benchmarks the device in a dedicated worker for about the given duration. It returns the worker's
// description of the device and the result, a CBOR-encoded kernel.Measured. The callback is invoked before each step.
// Cancelling ctx stops the benchmark.
func (p *Pool) Measure(
	ctx context.Context, limit time.Duration, report func(frame.Measured),
) (frame.Hello, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, measureGrace+measureSlowdown*limit)
	defer cancel()
	ms := max(uint32(limit.Milliseconds()), 1)
	hello, end, err := p.queryWorker(ctx, frame.Measure{Limit: ms}, report)
	if err == nil && end.Err != "" {
		err = errors.New(end.Err)
	}
	if err != nil {
		return hello, nil, fmt.Errorf("measure: %w", err)
	}
	return hello, end.Result, nil
}

// Paths lists the backends that could run kernels on this machine, best first.
func (p *Pool) Paths(ctx context.Context) ([]frame.Path, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	unready := ensureDeviceFiles(ctx)
	_, end, err := p.queryWorker(ctx, frame.Measure{}, nil)
	for i, path := range end.Paths {
		if !path.Opens && unready != nil {
			end.Paths[i].Why += ": " + unready.Error()
		}
	}
	return end.Paths, err
}

// queryWorker starts a dedicated worker, sends it the request q, and stops the worker once it has replied.
func (p *Pool) queryWorker(
	ctx context.Context, q frame.Measure, report func(frame.Measured),
) (frame.Hello, frame.Measured, error) {
	w, err := p.launch(ctx, frame.Setup{Measures: true})
	if err != nil {
		return frame.Hello{}, frame.Measured{}, err
	}
	p.mu.Lock()
	p.alive[w] = true
	p.mu.Unlock()
	stop := context.AfterFunc(ctx, func() { w.end(ctx.Err()) })
	end, err := w.measure(q, report)
	stop()
	w.end(errIdle)
	_ = w.proc.Wait() // the exit status adds no information
	p.mu.Lock()
	delete(p.alive, w)
	p.mu.Unlock()
	close(w.gone)
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
	}
	return w.hello, end, err
}

// measure sends a benchmark request to the worker. It passes each progress frame to the report callback and returns
// the final frame.
func (w *worker) measure(q frame.Measure, report func(frame.Measured)) (frame.Measured, error) {
	if err := w.conn.Send(frame.TypeMeasure, 0, q); err != nil {
		return frame.Measured{}, errors.Join(ErrWorkerLost, err)
	}
	const most = 100 // maximum number of progress frames
	for range most {
		f, err := w.conn.Receive()
		if err != nil {
			return frame.Measured{}, errors.Join(ErrWorkerLost, err)
		}
		var m frame.Measured
		if f.Type != frame.TypeMeasured || f.Run != 0 {
			return m, fmt.Errorf("%w: got frame type %d, want a benchmark result", errProtocol, f.Type)
		}
		if err := f.Into(&m); err != nil {
			return m, err
		}
		if m.End {
			return m, nil
		}
		if report != nil {
			report(m)
		}
	}
	return frame.Measured{}, fmt.Errorf("%w: the benchmark reported more than %d steps", errProtocol, most)
}
