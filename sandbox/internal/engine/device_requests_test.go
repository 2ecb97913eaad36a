package engine

import (
	"bytes"
	"errors"
	"testing"

	gpu "idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// An uploadCounter is a session that counts the bytes that are written to it.
type uploadCounter struct {
	*gpu.Session
	uploaded int
}

func (c *uploadCounter) Write(b kernel.Buffer, off uint64, p []byte) error {
	c.uploaded += len(p)
	return c.Session.Write(b, off, p)
}

var _ zeroingDevice = (*gpu.Group)(nil)

func TestZerosAreUploadedOnlyIfTheBackendCannotMakeThem(t *testing.T) {
	const size = copyChunk + 5
	for name, c := range map[string]struct {
		backend  gpu.Backend
		uploaded int
	}{
		"with Zero":    {cpu.New(0), 0},
		"without Zero": {struct{ gpu.Backend }{cpu.New(0)}, size},
	} {
		t.Run(name, func(t *testing.T) {
			device := gpu.New(c.backend, 0)
			defer device.Close()
			session := device.Session(0, kernel.Reference{})
			defer session.Close()
			contents := bytes.Repeat([]byte{7}, size)
			b, err := session.Alloc(size)
			if err != nil {
				t.Fatal(err)
			}
			counter := &uploadCounter{Session: session}
			err = errors.Join(session.Write(b, 0, contents), zeroBuffer(counter, kernel.HeldBuffer{Handle: b, Size: size}),
				session.Read(b, 0, contents))
			if err != nil || !bytes.Equal(contents, make([]byte, size)) {
				t.Errorf("the buffer is not zero (%v)", err)
			}
			if counter.uploaded != c.uploaded {
				t.Errorf("%d bytes were uploaded, want %d", counter.uploaded, c.uploaded)
			}
		})
	}
}
