package worker

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"idlemesh/gpu"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/engine"
	"idlemesh/sandbox/frame"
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
	w.devices = []*gpu.Device{w.dev}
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
		fail := func(why error) { w.fail(i, why) }
		d.OnLost(fail)
		// The memory of any other device is the host's, whose limit is the tenant's to respect.
		if hasDriver(d.Info().Backend) && !s.Measures {
			d.OnFault(fail)
		}
	}
	return memory, nil
}

// fail tells the agent which device has failed and exits, before a guest can see the error and be billed for it.
func (w *process) fail(device int, why error) {
	if calls := w.denied.String(); calls != "" {
		why = fmt.Errorf("%w; the sandbox denied these system calls: %s", why, calls)
	}
	fmt.Fprintln(os.Stderr, "worker exiting:", why)
	_ = w.conn.Send(frame.TypeFault, 0, frame.Fault{Device: uint8(device), Why: clipText(why.Error())})
	w.die()
}

func (w *process) closeDevices() (err error) {
	for _, d := range w.devices {
		err = errors.Join(err, d.Close())
	}
	return err
}

func (w *process) hasDriver() bool {
	return slices.ContainsFunc(w.devices, func(d *gpu.Device) bool { return hasDriver(d.Info().Backend) })
}

// openGroup opens a run's session on n devices. A worker that replays has one device, which serves as each of them.
func (w *process) openGroup(n int, vram uint64, ref kernel.Reference) engine.Group {
	devices := make([]*gpu.Device, n)
	for i := range devices {
		devices[i] = w.devices[i%len(w.devices)]
	}
	return gpu.NewGroup(devices, vram, ref)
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
func sharedVRAM(d *gpu.Device) uint64 {
	switch d.Info().Backend {
	case "cpu", gpu.Replay:
		return 0
	}
	return d.Quota()
}
