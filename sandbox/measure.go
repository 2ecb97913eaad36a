package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/frame"
)

// The timeout of a device benchmark is the requested duration multiplied by a slowdown factor, plus a fixed grace
// period. It is generous because even the smallest benchmark is slow on a busy machine.
const (
	measureSlowdown = 4
	measureGrace    = 3 * time.Minute
)

// Measure calls Device.Measure on the first device.
func (p *Pool) Measure(
	ctx context.Context, limit time.Duration, report func(frame.Measured),
) (frame.Hello, []byte, error) {
	return p.devices[0].Measure(ctx, limit, report)
}

// Measure benchmarks the device in a dedicated worker for about the given duration. It returns the worker's
// description of the device and the result, a CBOR-encoded kernel.Measured. The callback is invoked before each step.
// Cancelling ctx stops the benchmark. If a fast kernel ends it, that kernel is turned off, and it starts again.
func (d *Device) Measure(
	ctx context.Context, limit time.Duration, report func(frame.Measured),
) (frame.Hello, []byte, error) {
	for isolates := false; ; {
		hello, result, err := d.measureOnce(ctx, limit, isolates, report)
		faulty, isKernels := errors.AsType[*KernelError](err)
		switch {
		case isKernels && (faulty.Kernel != "" || !isolates):
			isolates = faulty.Kernel == ""
		case err != nil:
			return hello, nil, fmt.Errorf("measure: %w", err)
		case isolates: // The fault has not recurred, and these times are not the device's.
			return hello, nil, errors.New("measure: the device has failed once, but not when its kernels ran one by one")
		default:
			return hello, result, nil
		}
	}
}

// measureOnce runs one benchmark in a worker, and returns the worker's Hello and the encoded result. With isolates, the
// worker at first runs each command alone, so that a failure can be blamed on a kernel.
func (d *Device) measureOnce(
	ctx context.Context, limit time.Duration, isolates bool, report func(frame.Measured),
) (frame.Hello, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, measureGrace+measureSlowdown*limit)
	defer cancel()
	var s frame.Setup
	if isolates {
		s.Isolate = uint32(isolationTime.Milliseconds())
	}
	var used *worker
	hello, end, err := d.converse(ctx, false, s, func(w *worker) (frame.Measured, error) {
		used = w
		return w.measure(frame.Measure{Limit: max(uint32(limit.Milliseconds()), 1)}, report)
	})
	if err != nil && used != nil {
		err = used.blameKernel(ctx, err)
	}
	return hello, end.Result, err
}

// Paths lists the backends that could run kernels on this machine, best first. Each NVIDIA GPU must pass a Check.
func (p *Pool) Paths(ctx context.Context) ([]frame.Path, error) { return p.Inspect(ctx, nil) }

// Inspect lists the backends that could run kernels on this machine, as Paths does. If holding is not nil, it also
// fills in Path.Denied, and calls holding for each GPU that works, while the worker with the given process ID has a
// context on it. The calls are concurrent.
func (p *Pool) Inspect(ctx context.Context, holding func(device string, pid int)) ([]frame.Path, error) {
	paths, err := p.List(ctx)
	var wg sync.WaitGroup
	for i := range paths {
		if path := &paths[i]; path.Opens && mayUseCUDA(path.Device) {
			wg.Go(func() { // The index is in no DeviceSet, because the GPU is not one of the pool's.
				var inspect func(int)
				if holding != nil {
					inspect = func(pid int) { holding(path.Device, pid) }
				}
				end, err := p.newDevice(record.MaxDevices, path.Device).check(ctx, inspect)
				path.Denied = end.Denied
				if err != nil {
					path.Opens, path.Why = false, path.Why+": "+err.Error()
				}
			})
		}
	}
	wg.Wait()
	return paths, err
}

// List is like Paths, but only opens each device and runs nothing on it.
func (p *Pool) List(ctx context.Context) ([]frame.Path, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	unready := ensureDeviceFiles(ctx)
	_, end, err := p.queryWorker(ctx, nil, frame.Setup{Lists: true}, func(w *worker) (frame.Measured, error) {
		return w.measure(frame.Measure{}, nil)
	})
	for i, path := range end.Paths {
		if !path.Opens && unready != nil {
			end.Paths[i].Why += ": " + unready.Error()
		}
	}
	return end.Paths, err
}

// converse calls talk with a dedicated worker. With publish, later workers get the kernels that this one compiled
// and chose.
func (d *Device) converse(
	ctx context.Context, publish bool, s frame.Setup, talk func(*worker) (frame.Measured, error),
) (frame.Hello, frame.Measured, error) {
	dir, err := d.p.workerDir()
	if err != nil {
		return frame.Hello{}, frame.Measured{}, err
	}
	defer os.RemoveAll(dir)
	s.JITCache = d.copyJITCache(dir)
	release := func() {}
	hello, end, err := d.p.queryWorker(ctx, []*Device{d}, s, func(w *worker) (end frame.Measured, err error) {
		if w.hello.Exclusive {
			if release, err = d.dedicate(ctx); err != nil {
				return end, err
			}
		}
		return talk(w)
	})
	release()
	if err == nil && end.Err != "" {
		err = errors.New(end.Err)
	}
	if err == nil && publish {
		d.publishJITCache(s.JITCache)
	}
	return hello, end, err
}

// queryWorker starts a dedicated worker, calls talk with it, and stops the worker when talk returns.
func (p *Pool) queryWorker(
	ctx context.Context, devices []*Device, s frame.Setup, talk func(*worker) (frame.Measured, error),
) (frame.Hello, frame.Measured, error) {
	p.activity.begin()
	defer p.activity.end()
	s.Measures = true
	w, err := p.launch(ctx, devices, s)
	if err != nil {
		return frame.Hello{}, frame.Measured{}, err
	}
	p.mu.Lock()
	p.alive[w] = true
	p.mu.Unlock()
	stop := context.AfterFunc(ctx, func() { w.end(ctx.Err()) })
	end, err := talk(w)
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
	const most = 100
	return w.measureSteps(q, most, report)
}

// measureSteps sends a benchmark request to the worker, passes each progress frame to report, and returns the final
// frame. It fails if the worker sends more than most frames.
func (w *worker) measureSteps(q frame.Measure, most int, report func(frame.Measured)) (frame.Measured, error) {
	if err := w.conn.Send(frame.TypeMeasure, 0, q); err != nil {
		return frame.Measured{}, errors.Join(ErrWorkerLost, err)
	}
	for range most {
		f, err := w.receive()
		if err != nil {
			return frame.Measured{}, errors.Join(ErrWorkerLost, err)
		}
		var m frame.Measured
		if f.Type == frame.TypeFault {
			return m, w.fault(f)
		}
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
