package worker

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/internal/engine"
)

// hostMemoryPerDevice raises a worker's memory limit for each further device, whose context needs host memory too.
const hostMemoryPerDevice = 1 << 30

// openDevices opens the worker's devices. It returns the process's memory limit.
func (w *process) openDevices(s frame.Setup) (memory uint64, err error) {
	if s.JITCache != "" && w.setenv != nil {
		if err := w.setenv("CUDA_CACHE_PATH", s.JITCache); err != nil {
			return 0, err
		}
	}
	if memory, err = w.openDevice(s); err != nil {
		return 0, err
	}
	if s.Lockstep {
		w.dev = w.dev.Lockstep()
	}
	w.devices = []*device.Device{w.dev}
	for name := range strings.Lines(s.More) {
		d, err := w.open(strings.TrimSuffix(name, "\n"), s.VRAM)
		if err != nil {
			return 0, err
		}
		w.devices = append(w.devices, d)
		if !hasDriver(d.Info().Backend) && s.Memory > 0 {
			d.KeepWarm(s.Memory / 8)
		}
		if memory > 0 {
			memory += hostMemoryPerDevice
		}
	}
	for i, d := range w.devices {
		for name := range strings.FieldsSeq(s.Off) {
			d.TurnOff(name)
		}
		d.WatchKernels(&kernelReporter{w: w, device: uint8(i)}, time.Now().Add(time.Duration(s.Isolate)*time.Millisecond))
		d.OnLost(func(why error) {
			w.fail(frame.Fault{Device: uint8(i), Lost: true, Hung: errors.Is(why, device.ErrHung)}, why)
		})
		if !s.Measures {
			d.UseFallbacks(strings.Fields(s.Blamed))
			w.reportFaults(d, uint8(i))
		}
	}
	return memory, nil
}

// reportFaults makes the worker fail when one of its devices does.
func (w *process) reportFaults(d *device.Device, index uint8) {
	// A device without a driver, which is the CPU, fails only if the tenant exceeds the host's limit of memory. Such a
	// failure is no fault of the device.
	isBehindDriver := hasDriver(d.Info().Backend)
	d.OnFault(func(why error) {
		f := frame.Fault{Device: index, Compiler: errors.Is(why, device.ErrCompiler)}
		if wrong, ok := errors.AsType[*device.Miscompilation](why); ok {
			f.Blame = wrong.Blame
		}
		if f.Compiler || isBehindDriver {
			w.fail(f, why)
		}
	})
}

// fail tells the agent which device has failed and exits, before a guest can see the error and be billed for it.
func (w *process) fail(f frame.Fault, why error) {
	if calls := w.denied.String(); calls != "" {
		why = fmt.Errorf("%w; the sandbox denied these system calls: %s", why, calls)
	}
	fmt.Fprintln(os.Stderr, "worker exiting:", why)
	f.Why = clipText(why.Error())
	_ = w.conn.Send(frame.TypeFault, 0, f)
	w.die()
}

// A kernelReporter is the device.KernelWatcher of one device. Its frames fail only when the agent is gone.
type kernelReporter struct {
	w       *process
	device  uint8
	running string // The device runs one launch at a time, so no lock is needed.
}

// Running implements device.KernelWatcher.
func (r *kernelReporter) Running(name string) {
	if name != r.running {
		r.running = name
		_ = r.w.conn.Send(frame.TypeKernel, 0, frame.Kernel{Device: r.device, Name: name})
	}
}

// Wrong implements device.KernelWatcher. A worker that is dedicated to a test reports wrong kernels in its result
// instead.
func (r *kernelReporter) Wrong(name, why string) {
	if !r.w.measures {
		_ = r.w.conn.Send(frame.TypeKernel, 0, frame.Kernel{Device: r.device, Name: name, Wrong: clipText(why)})
	}
}

func (w *process) closeDevices() (err error) {
	for _, d := range w.devices {
		err = errors.Join(err, d.Close())
	}
	return err
}

func (w *process) hasDriver() bool {
	return slices.ContainsFunc(w.devices, func(d *device.Device) bool { return hasDriver(d.Info().Backend) })
}

// openGroup opens a run's session on n devices. A worker that replays has one device, which serves as each of them.
func (w *process) openGroup(n int, vram uint64, ref kernel.Reference) engine.Group {
	devices := make([]*device.Device, n)
	for i := range devices {
		devices[i] = w.devices[i%len(w.devices)]
	}
	return device.NewGroup(devices, vram, ref)
}

func (w *process) moreInfo() (all []kernel.Info) {
	for _, d := range w.devices[1:] {
		all = append(all, d.Info())
	}
	return all
}

func (w *process) moreMemory() (all []frame.Memory) {
	for _, d := range w.devices[1:] {
		all = append(all, frame.Memory{VRAM: sharedVRAM(d), Context: d.ContextMemory(), Exclusive: d.Exclusive()})
	}
	return all
}

// sharedVRAM returns the device memory that this process shares with other workers. It is zero for the CPU and replay
// backends.
func sharedVRAM(d *device.Device) uint64 {
	switch d.Info().Backend {
	case "cpu", device.Replay:
		return 0
	}
	return d.Quota()
}
