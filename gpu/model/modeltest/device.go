// Package modeltest builds model files and a CPU device for tests. Only tests import it.
package modeltest

import (
	"fmt"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// A Device is a CPU device that serves the same input under every path.
type Device struct {
	*device.Session
	Input []byte
}

// NewDevice opens a device that is closed when the test ends.
func NewDevice(t testing.TB, input []byte) Device {
	s := device.New(cpu.New(0), 0).Session(0, kernel.Reference{})
	t.Cleanup(func() { s.Close() })
	return Device{s, input}
}

// FromInput returns a buffer with size bytes of the input, starting at off.
func (d Device) FromInput(_ string, off, size uint64) (kernel.Buffer, error) {
	return d.Load(fmt.Sprint(off), size, func(at uint64, p []byte) error {
		copy(p, d.Input[off+at:])
		return nil
	})
}
