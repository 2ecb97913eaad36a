//go:build !wasip1

package guest

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"unsafe"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// nativeMemory is the size of the native device in bytes. It is that of a large GPU.
const nativeMemory = 32 << 30

// A nativeDevice implements the device's host functions outside the sandbox, with the kernels of a provider's CPU.
type nativeDevice struct {
	mu      sync.Mutex
	backend *cpu.Backend
	buffers map[kernel.Buffer]nativeBuffer
	events  uint64
	refusal string
}

type nativeBuffer struct {
	size     uint64
	readOnly bool
}

// native returns the device of this process, as a module has that of its task.
var native = sync.OnceValue(func() *nativeDevice {
	return &nativeDevice{backend: cpu.New(nativeMemory), buffers: map[kernel.Buffer]nativeBuffer{}}
})

// call runs the body of a host function, and returns its status.
func call(body func(d *nativeDevice) error) uint32 {
	d := native()
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := body(d); err != nil {
		d.refusal = err.Error()
		return 1
	}
	return 0
}

func bytesAt(p unsafe.Pointer, n uint32) []byte { return unsafe.Slice((*byte)(p), n) }

func (d *nativeDevice) alloc(buffer nativeBuffer) (kernel.Buffer, error) {
	if buffer.size == 0 {
		return 0, errors.New("a buffer has at least one byte")
	}
	b, err := d.backend.Alloc(buffer.size)
	if err == nil {
		d.buffers[b] = buffer
	}
	return b, err
}

func (d *nativeDevice) checkRange(b kernel.Buffer, off uint64, n uint32) error {
	if size := d.buffers[b].size; size == 0 || off > size || size-off < uint64(n) {
		return fmt.Errorf("%d bytes at %d exceed buffer %d, which has %d", n, off, b, size)
	}
	return nil
}

func alloc(size uint64) uint32 {
	var b kernel.Buffer
	call(func(d *nativeDevice) (err error) {
		b, err = d.alloc(nativeBuffer{size: size})
		return err
	})
	return uint32(b)
}

// bufferFromInput reads a local file, because there is no /in outside the sandbox.
func bufferFromInput(path unsafe.Pointer, n uint32, off, size uint64) uint32 {
	var b kernel.Buffer
	call(func(d *nativeDevice) error {
		data, err := readRange(string(bytesAt(path, n)), off, size)
		if err != nil {
			return err
		}
		if b, err = d.alloc(nativeBuffer{size: uint64(len(data)), readOnly: true}); err != nil {
			return err
		}
		return d.backend.Write(b, 0, data)
	})
	return uint32(b)
}

// readRange returns size bytes of a file, or its rest if size is zero.
func readRange(path string, off, size uint64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	stat, err := file.Stat()
	if err != nil {
		return nil, err
	}
	length := uint64(stat.Size())
	if off > length || length-off < size {
		return nil, fmt.Errorf("%d bytes at %d exceed %s, which has %d", size, off, path, length)
	}
	if size == 0 {
		size = length - off
	}
	data := make([]byte, size)
	_, err = file.ReadAt(data, int64(off))
	return data, err
}

func free(handle uint32) {
	call(func(d *nativeDevice) error {
		if b := kernel.Buffer(handle); d.buffers[b].size > 0 {
			d.backend.Free(b)
			delete(d.buffers, b)
		}
		return nil
	})
}

func write(handle uint32, off uint64, p unsafe.Pointer, n uint32) uint32 {
	return call(func(d *nativeDevice) error {
		b := kernel.Buffer(handle)
		if err := d.checkRange(b, off, n); err != nil {
			return err
		}
		if d.buffers[b].readOnly {
			return fmt.Errorf("buffer %d holds an input, which is read only", b)
		}
		return d.backend.Write(b, off, bytesAt(p, n))
	})
}

func read(handle uint32, off uint64, p unsafe.Pointer, n uint32) uint32 {
	return call(func(d *nativeDevice) error {
		b := kernel.Buffer(handle)
		if err := d.checkRange(b, off, n); err != nil {
			return err
		}
		return d.backend.Read(b, off, bytesAt(p, n))
	})
}

func submit(p unsafe.Pointer, n uint32) (event uint64) {
	call(func(d *nativeDevice) error {
		cmds := unsafe.Slice((*kernel.Command)(p), n)
		checker := kernel.Checker{
			Size:  func(b kernel.Buffer) uint64 { return d.buffers[b].size },
			Fixed: func(b kernel.Buffer) bool { return d.buffers[b].readOnly },
		}
		if _, _, err := checker.List(cmds, kernel.Reference{}); err != nil {
			return err
		}
		if err := d.backend.Launch(nil, cmds); err != nil {
			return err
		}
		d.events++
		event = d.events
		return nil
	})
	return event
}

func wait(event uint64) uint32 {
	return call(func(d *nativeDevice) error {
		if event == 0 || event > d.events {
			return fmt.Errorf("event %d was not submitted", event)
		}
		return nil
	})
}

func lastError(p unsafe.Pointer, n uint32) uint32 {
	d := native()
	d.mu.Lock()
	defer d.mu.Unlock()
	return uint32(copy(bytesAt(p, n), d.refusal))
}

func info(p unsafe.Pointer, n uint32) uint32 {
	return uint32(copy(bytesAt(p, n), fmt.Sprintf(`{"model":"cpu","backend":"cpu","vram":%d}`, nativeMemory)))
}

func deviceCount() uint32 { return 1 }

func setDevice(index uint32) uint32 {
	return call(func(*nativeDevice) error {
		if index != 0 {
			return fmt.Errorf("there is no device %d; outside the sandbox, the CPU is the only one", index)
		}
		return nil
	})
}

func launch(unsafe.Pointer, uint32, uint32) uint32 {
	return call(func(*nativeDevice) error {
		return errors.New("own kernels are compiled only for the sandbox; call the Go function, as array.Map does")
	})
}
