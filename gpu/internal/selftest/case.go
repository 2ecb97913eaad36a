// Package selftest runs commands on generated inputs, to compare a device with golden vectors, with another device or
// with itself. The inputs are the same on every platform. A Case is safe for concurrent use once it is complete.
package selftest

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"idlemesh/gpu/kernel"
)

// A Device is the part of a backend that runs a Case.
type Device interface {
	Alloc(size uint64) (kernel.Buffer, error)
	Free(kernel.Buffer)
	Write(b kernel.Buffer, off uint64, p []byte) error
	Read(b kernel.Buffer, off uint64, p []byte) error
	Launch(stop <-chan struct{}, cmds []kernel.Command) error
}

// Has reports whether a device has a kernel. One without double precision lacks the array kernels.
func Has(d Device, op kernel.Op) bool {
	limited, ok := d.(interface{ LacksArrayKernels() bool })
	return !op.IsArray() || !ok || !limited.LacksArrayKernels()
}

// Present asks Case.Add to create an operand that is optional.
var Present = kernel.Operand{Buffer: math.MaxUint32}

// sameAsA asks Case.Add to use operand A as operand B too.
var sameAsA = kernel.Operand{Buffer: math.MaxUint32 - 1}

// A Case is a command list and the initial contents of its operands.
type Case struct {
	Name    string
	values  Values
	cmds    []kernel.Command // An operand's Buffer is its index in buffers plus one.
	buffers []buffer
}

type buffer struct {
	data   []byte
	output bool
}

// NewCase returns a Case that has added each of the commands.
func NewCase(name string, v Values, cmds ...kernel.Command) *Case {
	c := &Case{Name: name, values: v}
	for _, cmd := range cmds {
		c.Add(cmd)
	}
	return c
}

// Add appends a command and creates its operands, except those that are copied from a command that Add has returned.
// It panics if the command is invalid.
func (c *Case) Add(cmd kernel.Command) kernel.Command {
	sizes, types := cmd.Layout()
	for i, o := range operands(&cmd) {
		if *o == sameAsA {
			*o = cmd.A
		}
		if sizes[i] == 0 || o.Buffer != 0 && o.Buffer != Present.Buffer {
			continue
		}
		data := generate(uint64(len(c.buffers)), c.values, types[i], int(o.Offset), int(sizes[i]))
		c.buffers = append(c.buffers, buffer{data, i == 0 || i == 3 && writesC(cmd.Op)})
		o.Buffer, o.Type = kernel.Buffer(len(c.buffers)), types[i]
	}
	size := func(b kernel.Buffer) uint64 { return uint64(len(c.buffers[b-1].data)) }
	if _, err := kernel.Check(&cmd, size); err != nil {
		panic(fmt.Sprintf("selftest: %s: %v", c.Name, err))
	}
	c.cmds = append(c.cmds, cmd)
	return cmd
}

// Commands returns the commands that have been added. The caller must not change them.
func (c *Case) Commands() []kernel.Command { return c.cmds }

func writesC(op kernel.Op) bool {
	return op == kernel.KVAppend || op == kernel.TopK || op == kernel.SGD || op == kernel.AdamW || op == kernel.GroupBy ||
		op == kernel.CausalConv || op == kernel.DeltaRule || op == kernel.ArrayFFT || op == kernel.ArrayLU ||
		op == kernel.ArrayQR
}

func operands(c *kernel.Command) [4]*kernel.Operand {
	return [4]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
}

// Run runs the commands on d and returns all of their outputs, concatenated.
func (c *Case) Run(d Device) ([]byte, error) {
	result, _, err := c.run(d, 0)
	return result, err
}

// A Timer is a Device that can time its own work, which leaves out the time to launch it and to wake the host.
type Timer interface {
	// TimeLaunches runs cmds a number of times. It returns the total device time, or zero if that is unknown.
	TimeLaunches(cmds []kernel.Command, times int) (time.Duration, error)
}

// Time is like Run, but first repeats the commands, and also returns their shortest time.
func (c *Case) Time(d Device) ([]byte, time.Duration, error) { return c.run(d, 4) }

// A Timer measures enough launches together to fill timedSpan, up to maxTimed.
const timedSpan, maxTimed = 2 * time.Millisecond, 50

// timeLaunches returns the mean time of a number of launches.
func timeLaunches(d Device, cmds []kernel.Command, times int) (took time.Duration, err error) {
	start := time.Now()
	if t, ok := d.(Timer); ok {
		took, err = t.TimeLaunches(cmds, times)
	} else {
		times, err = 1, d.Launch(nil, cmds)
	}
	return max(1, cmp.Or(took, time.Since(start))/time.Duration(times)), err
}

func (c *Case) run(d Device, repeats int) (result []byte, best time.Duration, err error) {
	handles := make([]kernel.Buffer, len(c.buffers))
	for i, b := range c.buffers {
		if handles[i], err = d.Alloc(uint64(len(b.data))); err != nil {
			return nil, 0, err
		}
		defer d.Free(handles[i])
	}
	cmds := c.bind(handles)
	best = math.MaxInt64
	for i := 0; i <= repeats; i++ {
		// The last launch starts from fresh outputs, so that it shows a fault which only a repeated launch has.
		for j, b := range c.buffers {
			if err == nil && (i == 0 || i == repeats && b.output) {
				err = d.Write(handles[j], 0, b.data)
			}
		}
		times := 1
		if i < repeats {
			times = int(min(1+timedSpan/best, maxTimed))
		}
		if err == nil {
			var took time.Duration
			took, err = timeLaunches(d, cmds, times)
			best = min(best, took)
		}
	}
	for i, b := range c.buffers {
		if b.output && err == nil {
			result = append(result, b.data...)
			err = d.Read(handles[i], 0, result[len(result)-len(b.data):])
		}
	}
	return result, best, err
}

// bind returns the commands with a device's buffers as their operands.
func (c *Case) bind(handles []kernel.Buffer) []kernel.Command {
	cmds := append([]kernel.Command(nil), c.cmds...)
	for i := range cmds {
		for _, o := range operands(&cmds[i]) {
			if o.Buffer != 0 {
				o.Buffer = handles[o.Buffer-1]
			}
		}
	}
	return cmds
}

// Compare returns an error for the first word that differs between two results of one Case. With a tolerance, float32
// words may differ by that fraction of the largest magnitude in want.
func Compare(got, want []byte, tolerance float64) error {
	word := func(b []byte, i int) uint32 { return binary.LittleEndian.Uint32(b[4*i:]) }
	float := func(b []byte, i int) float64 { return float64(math.Float32frombits(word(b, i))) }
	largest := 0.0
	for i := 0; tolerance > 0 && i < len(want)/4; i++ {
		largest = max(largest, math.Abs(float(want, i)))
	}
	for i := range len(want) / 4 {
		near := tolerance > 0 && math.Abs(float(got, i)-float(want, i)) <= tolerance*largest
		if word(got, i) != word(want, i) && !near {
			return fmt.Errorf("word %d is %#08x (%.9g), want %#08x (%.9g)",
				i, word(got, i), float(got, i), word(want, i), float(want, i))
		}
	}
	return nil
}
