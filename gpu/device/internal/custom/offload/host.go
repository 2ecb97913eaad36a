package offload

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

// A Host is the CPU's backend, which defines the results of own kernels.
type Host interface {
	Memory
	Alloc(size uint64) (kernel.Buffer, error)
	Free(kernel.Buffer)
	Launch(stop <-chan struct{}, cmds []kernel.Command) error
	Close() error
}

const (
	// MaxHostBytes bounds the operands that are copied to the host, whose memory the guest needs too.
	MaxHostBytes = 1 << 30
	transferSize = 4 << 20
)

// A mirror is a call whose operands have been copied from the device to the host.
type mirror struct {
	runner           *Runner
	onDevice, onHost *operand.Call
	cmds             []kernel.Command
	buffers          []kernel.Buffer
}

// written returns the ranges that a call changes.
func written(c *operand.Call) []operand.Range { return []operand.Range{c.Rows, c.Cells, c.Report} }

func ranges(c *operand.Call) []operand.Range {
	return slices.Concat(written(c), []operand.Range{c.Code}, c.Inputs)
}

func bytesOf(c *operand.Call) (total uint64) {
	for _, r := range ranges(c) {
		total += r.Size
	}
	return total
}

// newMirror copies the operands of a call to the host. The caller must release the mirror, even after an error.
func (r *Runner) newMirror(c *operand.Call, cmds []kernel.Command) (*mirror, error) {
	if r.host == nil {
		r.host = r.newHost()
	}
	m := &mirror{runner: r, onDevice: c, onHost: new(operand.Call), cmds: slices.Clone(cmds)}
	if err := m.allocate(); err != nil {
		return m, err
	}
	from := ranges(c)
	for i, to := range ranges(m.onHost) {
		if err := transfer(r.host, to, r.Memory, from[i]); err != nil {
			return m, err
		}
	}
	return m, nil
}

// allocate gives each operand a buffer of its own on the host. It first numbers the operands, so that decoding the
// commands tells their sizes.
func (m *mirror) allocate() error {
	var operands []*kernel.Operand
	for i := range m.cmds {
		c := &m.cmds[i]
		operands = append(operands, &c.Dst, &c.A, &c.B, &c.C)
	}
	for i, o := range operands {
		o.Buffer, o.Offset = kernel.Buffer(i), 0
	}
	m.onHost.Decode(m.cmds)
	sizes := make([]uint64, len(operands))
	for _, r := range ranges(m.onHost) {
		sizes[r.Buffer] = max(sizes[r.Buffer], r.Offset+r.Size)
	}
	for i, o := range operands {
		if sizes[i] == 0 {
			*o = kernel.Operand{}
			continue
		}
		b, err := m.runner.host.Alloc((sizes[i] + 7) &^ 7)
		if err != nil {
			return err
		}
		o.Buffer, m.buffers = b, append(m.buffers, b)
	}
	m.onHost.Decode(m.cmds)
	return nil
}

func (m *mirror) release() {
	for _, b := range m.buffers {
		m.runner.host.Free(b)
	}
}

func transfer(to Memory, at operand.Range, from Memory, source operand.Range) error {
	buffer := make([]byte, min(source.Size, transferSize))
	for done := uint64(0); done < source.Size; done += transferSize {
		part := buffer[:min(transferSize, source.Size-done)]
		if err := from.Read(source.Buffer, source.Offset+done, part); err != nil {
			return err
		}
		if err := to.Write(at.Buffer, at.Offset+done, part); err != nil {
			return err
		}
	}
	return nil
}

// run runs the call on the host. Like compiling, that does not count towards the time after which a GPU is hung.
func (m *mirror) run() error {
	defer m.runner.Compiler.Begin()()
	return m.runner.host.Launch(nil, m.cmds)
}

// copyBack replaces the device's results with the host's.
func (m *mirror) copyBack() error {
	to := written(m.onDevice)
	for i, from := range written(m.onHost) {
		if err := transfer(m.runner.Memory, to[i], m.runner.host, from); err != nil {
			return err
		}
	}
	return nil
}

// difference names the first of the device's results that differs from the host's, or returns "".
func (m *mirror) difference() (string, error) {
	onHost := written(m.onHost)
	for i, onDevice := range written(m.onDevice) {
		got, err := read(m.runner.Memory, onDevice)
		if err != nil {
			return "", err
		}
		want, err := read(m.runner.host, onHost[i])
		if err != nil {
			return "", err
		}
		if !bytes.Equal(got, want) {
			return fmt.Sprintf("the CPU has other %s", [...]string{"rows", "cells", "faults or fuel"}[i]), nil
		}
	}
	return "", nil
}

// HostCalls returns the number of calls whose results have come from the CPU instead of the device.
func (r *Runner) HostCalls() uint64 { return r.hostCalls.Load() }

// runOnHost runs a call on the CPU instead of the device.
func (r *Runner) runOnHost(c *operand.Call, cmds []kernel.Command) (time.Duration, error) {
	r.hostCalls.Add(1)
	start := time.Now()
	m, err := r.newMirror(c, cmds)
	defer m.release()
	if err == nil {
		err = m.run()
	}
	if err == nil {
		err = m.copyBack()
	}
	return time.Since(start), err
}
