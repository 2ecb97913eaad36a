package device

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// Lockstep returns a Device that repeats every launch of d on the CPU, and is lost at the first command whose results
// differ. The error starts with that kernel's name. The new Device is slow, and owns the backend of d, which must have
// had no Session.
func (d *Device) Lockstep() *Device {
	b := &lockstep{Backend: d.b, cpu: cpu.New(0), twins: map[kernel.Buffer]twin{}, onLost: func(error) {}}
	return New(b, min(d.maxQuota, cpu.DefaultVRAM))
}

// A lockstep backend keeps a copy of each buffer on the CPU.
type lockstep struct {
	Backend
	cpu    *cpu.Backend
	onLost func(error)

	mu    sync.Mutex
	twins map[kernel.Buffer]twin
}

// A twin is the CPU's copy of a buffer.
type twin struct {
	handle kernel.Buffer
	size   uint64
}

// bufferContents holds the bytes of some of the device's buffers.
type bufferContents map[kernel.Buffer][]byte

func (l *lockstep) OnLost(f func(error)) {
	l.onLost = f
	if b, ok := l.Backend.(interface{ OnLost(func(error)) }); ok {
		b.OnLost(f)
	}
}

func (l *lockstep) WithTuner(f func(*simt.Tuner)) { withTuner(l.Backend, f) }

func (l *lockstep) NoteConfinement() { noteConfinement(l.Backend) }

func (l *lockstep) OwnKernels() *offload.Runner { return runnerOf(l.Backend) }

func (l *lockstep) Close() error { return errors.Join(l.Backend.Close(), l.cpu.Close()) }

// Alloc allocates a buffer on the device and its copy on the CPU, and returns the device's handle.
func (l *lockstep) Alloc(size uint64) (kernel.Buffer, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	copied, err := l.cpu.Alloc(size)
	if err != nil {
		return 0, err
	}
	b, err := l.Backend.Alloc(size)
	if err != nil {
		l.cpu.Free(copied)
		return 0, err
	}
	l.twins[b] = twin{copied, size}
	return b, nil
}

func (l *lockstep) Free(b kernel.Buffer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cpu.Free(l.twins[b].handle)
	l.Backend.Free(b)
	delete(l.twins, b)
}

func (l *lockstep) Write(b kernel.Buffer, off uint64, p []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writeLocked(b, off, p)
}

func (l *lockstep) writeLocked(b kernel.Buffer, off uint64, p []byte) error {
	return errors.Join(l.Backend.Write(b, off, p), l.cpu.Write(l.twins[b].handle, off, p))
}

// Launch runs the list as a whole, because a backend fuses and batches neighbouring commands. If the results differ, it
// bisects for the shortest prefix of the list whose results do.
func (l *lockstep) Launch(_ <-chan struct{}, cmds []kernel.Command) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	before, err := l.outputsLocked(cmds)
	if err != nil {
		return err
	}
	difference, err := l.compareLocked(cmds, before)
	if err != nil || difference == "" {
		return err
	}
	ends := []int{0} // A prefix must not part a launch from its arguments.
	for i, call := range kernel.Calls(cmds) {
		ends = append(ends, i+len(call))
	}
	agree, differ := 0, len(ends)-1
	for agree+1 < differ {
		middle := (agree + differ) / 2
		found, err := l.compareLocked(cmds[:ends[middle]], before)
		switch {
		case err != nil:
			return err
		case found == "":
			agree = middle
		default:
			differ, difference = middle, found
		}
	}
	c := &cmds[ends[differ]-1]
	name := kernel.Find(c.Op).Name
	l.WithTuner(func(t *simt.Tuner) {
		if fast := t.KernelFor(c); fast != "" {
			name = fast
		}
	})
	err = fmt.Errorf("%s differs from the CPU in %s: %s", name, selftest.Describe(*c), difference)
	l.onLost(err)
	return err
}

// outputsLocked returns the present contents of the buffers that cmds write.
func (l *lockstep) outputsLocked(cmds []kernel.Command) (bufferContents, error) {
	checker := kernel.Checker{Size: func(b kernel.Buffer) uint64 { return l.twins[b].size }}
	all := bufferContents{}
	for i := range cmds {
		for _, span := range checker.Spans(&cmds[i]) {
			if !span.Written || all[span.Buffer] != nil {
				continue
			}
			t := l.twins[span.Buffer]
			all[span.Buffer] = make([]byte, t.size)
			if err := l.cpu.Read(t.handle, 0, all[span.Buffer]); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

// compareLocked runs cmds on both devices from the given contents. It describes a difference of the results, if any.
func (l *lockstep) compareLocked(cmds []kernel.Command, before bufferContents) (difference string, _ error) {
	for b, data := range before {
		if err := l.writeLocked(b, 0, data); err != nil {
			return "", err
		}
	}
	copied := make([]kernel.Command, len(cmds))
	for i, c := range cmds {
		for _, o := range []*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C} {
			o.Buffer = l.twins[o.Buffer].handle
		}
		copied[i] = c
	}
	if err := errors.Join(l.Backend.Launch(nil, cmds), l.cpu.Launch(nil, copied)); err != nil {
		return "", err
	}
	for b, data := range before {
		got, want := make([]byte, len(data)), make([]byte, len(data))
		if err := errors.Join(l.Backend.Read(b, 0, got), l.cpu.Read(l.twins[b].handle, 0, want)); err != nil {
			return "", err
		}
		if !bytes.Equal(got, want) {
			return fmt.Sprint(selftest.Compare(got, want, 0)), nil
		}
	}
	return "", nil
}
