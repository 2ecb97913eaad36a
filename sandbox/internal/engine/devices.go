package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/fxamacker/cbor/v2"
	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/transcript"
)

// A Group is the Accelerator of a run that has several devices.
type Group interface {
	Accelerator
	// Select chooses the device on which Alloc and Load create buffers.
	Select(index int)
}

// A GroupFunc is like an OpenFunc for a run with n devices. The quota applies to each of them.
type GroupFunc func(n int, vram uint64, ref kernel.Reference) Group

// Devices describes the devices of an engine that has several.
type Devices struct {
	More  []kernel.Info // the devices after the first
	Group GroupFunc     // opens all of them
}

// checkDevices returns an error unless the engine has as many devices as the run needs. An export needs only one
// device, however many the job had. So does a replay or a recomputation, which takes the devices' descriptions from the
// earlier run.
func (r *run) checkDevices() error {
	repeats := r.spec.Export || r.spec.Replay.Size > 0 || r.spec.Trace != nil && r.spec.Trace.Recompute != nil
	switch n := r.deviceCount(); {
	case n > maxDevices:
		return badModule{fmt.Errorf("the run has %d devices, at most %d are allowed", n, maxDevices)}
	case n > 1 && (r.eng.cfg.Devices.Group == nil || n != 1+len(r.gpu.more) && !repeats):
		return fmt.Errorf("the run needs %d devices, but the worker has %d", n, 1+len(r.gpu.more))
	}
	return nil
}

const maxDevices = 16

func (r *run) deviceCount() int { return int(max(r.spec.Devices, 1)) }

// newAccelerator opens the run's devices.
func (r *run) newAccelerator() Accelerator {
	ref := kernel.Reference{FLOPS: r.spec.FLOPS, Bandwidth: r.spec.Bandwidth, Kernels: r.spec.Kernels}
	if r.deviceCount() == 1 {
		return r.eng.open(r.spec.Limits.VRAM, ref)
	}
	return r.eng.cfg.Devices.Group(r.deviceCount(), r.spec.Limits.VRAM, ref)
}

// selectDevice makes one of the run's devices the current one. The transcript does not record the call, because its
// result depends only on the Spec.
func (r *run) selectDevice(index uint32) error {
	if index >= uint32(r.deviceCount()) {
		return fmt.Errorf("no device %d: the task has %d; submit it with --gpus", index, r.deviceCount())
	}
	if g, ok := r.gpu.device.(Group); ok {
		r.gpu.selected = index
		g.Select(int(index))
	}
	return nil
}

// selectedInfo describes the current device.
func (s *deviceState) selectedInfo() kernel.Info {
	if s.selected == 0 || int(s.selected) > len(s.more) {
		return s.info
	}
	return s.more[s.selected-1]
}

// onCPU reports whether all of the run's devices compute with the CPU backend.
func (s *deviceState) onCPU() bool {
	for _, i := range s.more {
		if !i.OnCPU() {
			return false
		}
	}
	return s.info.OnCPU()
}

// encodeMore returns transcript.Header.More for the run.
func (s *deviceState) encodeMore() (all [][]byte, err error) {
	for _, i := range s.more {
		i.Speed = 0
		b, e := canonical.Marshal(i)
		all, err = append(all, b), errors.Join(err, e)
	}
	return all, err
}

// adoptDevices makes a replay see the devices of its transcript.
func (r *run) adoptDevices(h transcript.Header) error {
	if 1+len(h.More) != r.deviceCount() {
		return fmt.Errorf("the header describes %d devices, want %d", 1+len(h.More), r.deviceCount())
	}
	err := cbor.Unmarshal(h.Device, &r.gpu.info)
	r.gpu.more = make([]kernel.Info, len(h.More))
	for i, b := range h.More {
		err = errors.Join(err, cbor.Unmarshal(b, &r.gpu.more[i]))
	}
	return err
}

func deviceCount(_ context.Context, r *run, _ api.Memory, s []uint64) { s[0] = uint64(r.deviceCount()) }

func setDevice(_ context.Context, r *run, _ api.Memory, s []uint64) (uint64, error) {
	err := r.selectDevice(uint32(s[0]))
	return status(err), err
}
