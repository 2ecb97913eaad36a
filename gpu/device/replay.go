package device

import (
	"math"
	"sync/atomic"

	"idlemesh/gpu/kernel"
)

// Replay is the device name that makes Open return a device that computes nothing. It is used to replay a recorded
// run, whose device results come from the recording.
const Replay = kernel.Absent

// A noopBackend accepts every call and computes nothing.
type noopBackend struct{ last atomic.Uint32 }

func (*noopBackend) Info() kernel.Info {
	return kernel.Info{Model: "none", Backend: Replay, VRAM: math.MaxInt64}
}

func (a *noopBackend) Alloc(uint64) (kernel.Buffer, error)          { return kernel.Buffer(a.last.Add(1)), nil }
func (*noopBackend) Free(kernel.Buffer)                             {}
func (*noopBackend) Write(kernel.Buffer, uint64, []byte) error      { return nil }
func (*noopBackend) Read(kernel.Buffer, uint64, []byte) error       { return nil }
func (*noopBackend) Launch(<-chan struct{}, []kernel.Command) error { return nil }
func (*noopBackend) Close() error                                   { return nil }
