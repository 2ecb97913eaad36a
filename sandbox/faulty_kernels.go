package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"idlemesh/sandbox/frame"
)

// A faulty fast kernel crashes its worker. A worker announces a kernel that it runs alone, as it does on the first
// trial of that kernel, so a crash at that time identifies the kernel, which is then turned off. After any other crash,
// the device's next workers run every command alone for a while, so that the kernel is identified if the fault recurs.

// isolationTime is how long workers run each command alone after a crash that could not be attributed to a kernel. It
// bounds the slowdown from a fault that never recurs.
const isolationTime = 10 * time.Minute

// A KernelError says that a fast kernel or a miscompiled own kernel may have ended a run, on a device that still works.
// The run's outcome is unknown, and it can succeed if it starts again.
type KernelError struct {
	// Kernel names the faulty kernel, which the next run avoids. If it is empty, that run may identify the kernel.
	Kernel string
	Err    error
}

// Error returns the reason.
func (e *KernelError) Error() string {
	if e.Kernel == "" {
		return e.Err.Error()
	}
	return fmt.Sprintf("%v, in the kernel %s", e.Err, e.Kernel)
}

// Unwrap returns the error with which the worker has ended.
func (e *KernelError) Unwrap() error { return e.Err }

// receive returns the worker's next frame, apart from those about kernels, which it handles.
func (w *worker) receive() (frame.Frame, error) {
	for {
		f, err := w.conn.Receive()
		if err != nil || f.Type != frame.TypeKernel {
			return f, err
		}
		var k frame.Kernel
		if err := f.Into(&k); err != nil {
			return f, err
		}
		if int(k.Device) >= len(w.devices) {
			return f, fmt.Errorf("%w: it named a kernel of unknown device %d", errProtocol, k.Device)
		}
		if k.Wrong != "" {
			w.devices[k.Device].TurnOff(k.Name, strings.ToValidUTF8(clip(k.Wrong, 512), ""))
			continue
		}
		w.mu.Lock()
		w.kernels[k.Device] = k.Name
		w.mu.Unlock()
	}
}

// suspects returns the devices whose kernels may have ended a worker with the given error, and the fast kernel that
// each was running alone, or "".
func (w *worker) suspects(why error) map[*Device]string {
	fault, isFault := errors.AsType[*DeviceError](why)
	hasCrashed := errors.Is(why, io.EOF) || errors.Is(why, io.ErrUnexpectedEOF) || errors.Is(why, syscall.EPIPE)
	switch {
	case w.hello.FastKernels == "", !isFault && !hasCrashed, isFault && !fault.lost:
		return nil
	case isFault && fault.hung && w.yields: // The owner may have starved the worker.
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	all := map[*Device]string{}
	for i, d := range w.devices {
		if !isFault || fault.Device == d.index {
			all[d] = w.kernels[i]
		}
	}
	return all
}

// blameKernel examines the error with which a worker has ended. If a fast kernel may be the cause, it returns a
// KernelError, after turning the kernel off or, if the kernel is unknown, making the next workers isolate commands to
// find it. Otherwise it returns err.
func (w *worker) blameKernel(ctx context.Context, err error) error {
	suspects := w.suspects(err)
	for d := range suspects {
		if _, errCheck := d.Check(ctx); errCheck != nil { // A broken device fails in whichever kernel it runs.
			return err
		}
	}
	for d, kernel := range suspects {
		if kernel == "" {
			continue
		}
		d.TurnOff(kernel, clip(fmt.Sprint("it has ended a worker: ", err), 512))
		if _, isOff := d.TurnedOff()[kernel]; isOff && !strings.Contains("\n"+w.off, "\n"+kernel+"\n") {
			return &KernelError{Kernel: kernel, Err: err}
		}
	}
	if len(suspects) == 0 || time.Now().Before(w.isolateUntil) {
		return err
	}
	for d := range suspects {
		d.isolate()
	}
	return &KernelError{Err: err}
}

// isolate has the device's next workers run each command alone.
func (d *Device) isolate() {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	if now := time.Now(); !now.Before(d.isolateUntil) {
		d.isolateUntil = now.Add(isolationTime)
		d.replaceWorkersLocked()
	}
}
