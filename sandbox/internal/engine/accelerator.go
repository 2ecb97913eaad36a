package engine

import (
	"context"

	"idlemesh/gpu/kernel"
)

// An Accelerator is one run's session on the device. Close frees everything that the run still holds. Spent may be
// called from any goroutine; the other methods are for one goroutine.
type Accelerator interface {
	Alloc(size uint64) (kernel.Buffer, error)
	Free(kernel.Buffer) error
	// Load returns a read-only buffer of size bytes. It calls fill for each chunk of the contents, unless a buffer
	// with that name is already on the device.
	Load(name string, size uint64, fill func(off uint64, p []byte) error) (kernel.Buffer, error)
	Write(b kernel.Buffer, off uint64, p []byte) error
	Read(b kernel.Buffer, off uint64, p []byte) error
	Submit(cmds []kernel.Command) (kernel.Event, error)
	Wait(context.Context, kernel.Event) error
	Spent() kernel.Spent
	// Save describes the session's buffers and usage, and Restore recreates them in a new session. Restore calls fill
	// to reread the buffers that came from Load.
	Save() kernel.Held
	Restore(h kernel.Held, fill func(name string, off uint64, p []byte) error) error
	Close() error
}

// An OpenFunc opens a run's Accelerator. Its arguments are the device memory quota in bytes, where zero means the
// whole device, and the reference GPU that is used to meter kernels.
type OpenFunc func(vram uint64, ref kernel.Reference) Accelerator
