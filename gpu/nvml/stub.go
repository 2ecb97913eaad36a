//go:build !linux || !cgo

package nvml

import "fmt"

// A Sensor monitors all NVIDIA GPUs on this machine. This build has only a stub.
type Sensor struct {
	// Worker reports whether pid is an Idlemesh worker started by another node or command on this machine. Such
	// processes are excluded from Sample.Foreign and Sample.ForeignLoad. The function may be nil. Set it before the
	// first Read.
	Worker func(pid int) bool
}

// Open always fails in this build, with ErrNoDriver.
func Open(string) (*Sensor, error) {
	return nil, fmt.Errorf("%w: NVML requires a Linux build with cgo", ErrNoDriver)
}

// Read always returns ErrNoDriver in this build.
func (*Sensor) Read([]int) ([]Sample, error) { return nil, ErrNoDriver }

// Driver always returns "" in this build.
func (*Sensor) Driver() string { return "" }

// Close does nothing.
func (*Sensor) Close() error { return nil }
