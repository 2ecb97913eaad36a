package device

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// A kernel that faults ends its process, and a driver reports the error long after the launch, so the kernel is
// normally unknown. To identify it, a device announces a kernel before running it whenever nothing else is in flight.

// A KernelWatcher is told which of a device's fast kernels, its tuned implementations, is running. Its methods must not
// use the device.
type KernelWatcher interface {
	// Running says that until the next call, any fault is caused by the named fast kernel. The empty name means none.
	Running(name string)
	// Wrong says that a fast kernel has given wrong results in its trial.
	Wrong(name, why string)
}

// FastKernels returns a digest of the device's fast kernels, or "" if it has none.
func (d *Device) FastKernels() string {
	if _, ok := d.b.(tunable); !ok {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(simt.FastSource())))
}

// WatchKernels tells w about the trials of fast kernels. Until isolateUntil, it also isolates every command: the
// command runs alone and is waited for, which is slow, but lets w attribute a fault to its kernel. Call WatchKernels
// before the first Session.
func (d *Device) WatchKernels(w KernelWatcher, isolateUntil time.Time) {
	withTuner(d.b, func(t *simt.Tuner) {
		t.OnTrial = w.Running
		t.OnWrong = func(c kernel.Choice) { w.Wrong(c.Name, c.Reason) }
		if !time.Now().Before(isolateUntil) {
			return
		}
		d.watcher, d.isolateUntil = w, isolateUntil
		d.queue.backend = nil
		// Isolated commands do not use CUDA graphs, so a fault in graphs would not recur. Their trial is repeated
		// instead.
		t.Earlier = slices.DeleteFunc(t.Earlier, func(c kernel.Choice) bool { return c.Name == simt.Graphs && c.Used })
		prepare := t.Prepare
		t.Prepare = func(name string) error { // The driver's compiler can crash too.
			w.Running(name)
			defer w.Running("")
			return prepare(name)
		}
	})
}

// launchWatched runs commands on the backend. During the isolation that WatchKernels has asked for, it launches them
// one at a time and tells the watcher the kernel of each, so that a fault can be attributed to it.
func (d *Device) launchWatched(stop <-chan struct{}, cmds []kernel.Command) error {
	if d.watcher == nil || !time.Now().Before(d.isolateUntil) {
		return d.b.Launch(stop, cmds)
	}
	withTuner(d.b, func(t *simt.Tuner) { t.Tune(cmds) })
	defer d.watcher.Running("")
	for i, call := range kernel.Calls(cmds) {
		withTuner(d.b, func(t *simt.Tuner) { d.watcher.Running(t.KernelFor(&cmds[i])) })
		if err := d.b.Launch(stop, call); err != nil {
			return err
		}
	}
	return nil
}
