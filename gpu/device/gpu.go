// Package device opens a compute device and shares it safely between runs. It validates every command, enforces memory
// quotas, zeroes memory and meters work.
//
// Only worker processes import this package. A Device is shared by the runs of one tenant, each with its own Session,
// and is safe for concurrent use.
//
// Guests can read the errors of Session methods through last_error, and transcripts record them. The text of those
// errors must not change, or existing transcripts will no longer replay.
package device

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/opencl"
	"idlemesh/gpu/device/simgpu"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// A Backend executes validated commands. Packages cpu, cuda, opencl and simgpu each provide one that passes
// kerneltest. Callers only pass handles that the backend returned, and ranges within those buffers.
type Backend interface {
	Info() kernel.Info
	Alloc(size uint64) (kernel.Buffer, error) // returns zeroed memory
	Free(kernel.Buffer)                       // zeroes the memory before releasing it
	Write(b kernel.Buffer, off uint64, p []byte) error
	Read(b kernel.Buffer, off uint64, p []byte) error
	// Launch runs cmds in order and returns when they have finished. If stop is closed, it returns an error promptly.
	Launch(stop <-chan struct{}, cmds []kernel.Command) error
	Close() error
}

var (
	_ Backend = (*cpu.Backend)(nil)
	_ Backend = (*opencl.Backend)(nil)
	_ Backend = (*simgpu.Backend)(nil)

	_ asyncBackend = (*opencl.Backend)(nil)
)

// A Device wraps a Backend with a memory quota, a weight cache and a fair scheduler.
type Device struct {
	b         Backend
	maxQuota  uint64        // largest value that Resize can give quota, in bytes
	scheduler fairScheduler // lets one session at a time run commands
	queue     queue
	onLost    func(error) // called when the device fails for good; may be nil
	onFault   func(error) // see OnFault; may be nil

	watcher      KernelWatcher // nil unless the device isolates commands
	isolateUntil time.Time

	mu      sync.Mutex
	quota   uint64
	used    uint64
	padded  uint64              // most bytes that the driver may have added to the live buffers
	weights map[string]*weights // weight cache, keyed by name
	warm    uint64              // bytes of cached weights that no session uses
	maxWarm uint64              // maximum bytes of unused weights to keep cached
	clock   uint64

	onUsed   func(bytes uint64) // see OnUsed; may be nil
	reported uint64             // the last argument of onUsed
}

// Open opens the named device: "cpu", "cuda:N", "cuda:UUID", "opencl:N" or "sim:MODEL". The names "auto" and "" select
// the first usable CUDA GPU and fall back to the CPU. The name "replay" selects a device that validates and meters
// commands without computing them, for runs whose results are already recorded.
//
// The quota limits the total bytes allocated by all sessions. Zero means all device memory.
func Open(name string, quota uint64) (*Device, error) {
	kind, which, _ := strings.Cut(name, ":")
	switch {
	case name == "", name == "auto":
		if b := firstGPU(); b != nil {
			return New(b, quota), nil
		}
		return New(cpu.New(quota), quota), nil
	case name == "cpu":
		return New(cpu.New(quota), quota), nil
	case name == Replay:
		return New(&noopBackend{}, quota), nil
	case kind == "cuda" && strings.HasPrefix(which, uuidPrefix):
		b, err := openCUDAByUUID(which)
		if err != nil {
			return nil, fmt.Errorf("open device %s: %w", name, err)
		}
		return New(b, quota), nil
	case kind == "cuda", kind == "opencl":
		n, err := strconv.ParseUint(which, 10, 16)
		if err != nil {
			return nil, fmt.Errorf("open device %q: want %s:N, where N is a GPU index starting at 0", name, kind)
		}
		open := openCUDA
		if kind == "opencl" {
			open = func(n int) (Backend, error) { return opencl.Open(n) }
		}
		b, err := open(int(n))
		if err != nil {
			return nil, fmt.Errorf("open device %s: %w", name, err)
		}
		return New(b, quota), nil
	case kind == "sim":
		b, err := simgpu.New(which)
		if err != nil {
			return nil, fmt.Errorf("open device: %w", err)
		}
		return New(b, quota), nil
	}
	return nil, fmt.Errorf("open device %q: want auto, cpu, cuda:N, opencl:N or sim:MODEL", name)
}

// New returns a Device that adds validation and a memory quota to b. The Device takes ownership of b.
func New(b Backend, quota uint64) *Device {
	if vram := b.Info().VRAM; quota == 0 || quota > vram {
		quota = vram
	}
	d := &Device{b: b, maxQuota: quota, quota: quota, weights: map[string]*weights{}, maxWarm: quota}
	d.queue.backend, _ = b.(asyncBackend)
	return d
}

// Info describes the device.
func (d *Device) Info() kernel.Info { return d.b.Info() }

// HasArrayKernels reports whether the device has the kernels of kernel.ArraySpecs, which need float64.
func (d *Device) HasArrayKernels() bool { return selftest.Has(d.b, kernel.ArrayMap) }

// Quota returns the maximum number of bytes that all sessions together can allocate.
func (d *Device) Quota() uint64 { return d.maxQuota }

// Resize sets the total memory limit for all sessions to the given number of bytes, capped at Quota. It evicts unused
// cached weights to fit, but never takes memory away from a session.
func (d *Device) Resize(most uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for d.quota = min(most, d.maxQuota); d.used > d.quota && d.evictLocked(); {
	}
	d.noteSpareLocked(0)
}

// Close frees all device memory. Calls on sessions that are still open fail afterwards.
func (d *Device) Close() error {
	d.drain()
	return d.b.Close()
}

// alloc allocates size bytes of device memory and counts charge bytes (size, rounded up) against the device's quota.
// It evicts unused cached model weights if memory is short.
func (d *Device) alloc(size, charge uint64) (kernel.Buffer, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.allocLocked(size, charge)
}

func (d *Device) allocLocked(size, charge uint64) (kernel.Buffer, error) {
	for charge > d.quota-min(d.used, d.quota) {
		if !d.evictLocked() {
			return 0, fmt.Errorf("%w: other runs hold %d of the device's %d bytes", ErrQuota, d.used, d.quota)
		}
	}
	for {
		d.noteSpareLocked(charge)
		b, err := d.b.Alloc(size)
		if err == nil {
			d.used, d.padded = d.used+charge, d.padded+padding(charge)
			d.reportUsedLocked()
			return b, nil
		}
		if !d.evictLocked() {
			return 0, d.allocFailedLocked(charge, err)
		}
	}
}

func (d *Device) free(b kernel.Buffer, charge uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.freeLocked(b, charge)
}

func (d *Device) freeLocked(b kernel.Buffer, charge uint64) {
	d.b.Free(b)
	d.used, d.padded = d.used-charge, d.padded-padding(charge)
	d.noteSpareLocked(0)
	d.reportUsedLocked()
}

// reportStep is the change in allocated bytes that OnUsed reports. Smaller ones are too frequent to be worth a call.
const reportStep = 16 << 20

// OnUsed registers f to be called with the bytes that all sessions and the weight cache hold, whenever that total has
// changed by 16 MiB. The call precedes the first use of a new buffer, and f must not use d.
func (d *Device) OnUsed(f func(bytes uint64)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onUsed = f
}

func (d *Device) reportUsedLocked() {
	change := max(d.used, d.reported) - min(d.used, d.reported)
	if d.onUsed != nil && change >= reportStep {
		d.reported = d.used
		d.onUsed(d.used)
	}
}

// launch waits until the scheduler grants the device to the session that owns s, then runs cmds. The result begun is
// false if stop was closed before the commands started.
func (d *Device) launch(s *share, stop <-chan struct{}, cmds []kernel.Command) (begun bool, err error) {
	if !d.scheduler.acquire(s, stop) {
		return false, ErrClosed
	}
	defer d.watch()()
	start := time.Now()
	defer func() {
		busy := time.Since(start)
		s.busy.Add(uint64(busy))
		d.scheduler.release(s, busy)
	}()
	return true, d.launchFailed(stop, d.launchWatched(stop, cmds))
}
