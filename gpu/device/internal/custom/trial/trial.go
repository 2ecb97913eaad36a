// Package trial makes own kernels with which to test a compiler, and runs them on a backend and in the interpreter.
//
// An own kernel is a Wasm function that a device runs once for each item; see package ir. A device's self-test and the
// tests of all back ends use the same kernels. They are valid Wasm, so another runtime can run them too. The functions
// are safe for concurrent use.
package trial

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/device/internal/custom/wasm"
	"idlemesh/gpu/kernel"
)

// CellsInList is the number of sums of a Case, and also that of its minima and of its maxima.
const CellsInList = 4

// A Case is a kernel with all that a command needs.
type Case struct {
	Code         []byte
	Arguments    []uint64
	Inputs       []byte // in whole words
	First, Items uint32
	RowSize      uint32
	Fuel         uint32
}

// A Result is what a command has written.
type Result struct {
	Rows   []byte
	Report ir.Report
	Cells  [3 * CellsInList]int64
}

// Compare describes a difference between two results. It returns "" if there is none.
func (r Result) Compare(want Result) string {
	for i := 0; i < len(want.Rows); i += 4 {
		if !bytes.Equal(r.Rows[i:i+4], want.Rows[i:i+4]) {
			return fmt.Sprintf("the rows have %x instead of %x at byte %d", r.Rows[i:i+4], want.Rows[i:i+4], i)
		}
	}
	switch {
	case r.Report != want.Report:
		return fmt.Sprintf("the report is %#x instead of %#x", r.Report, want.Report)
	case r.Cells != want.Cells:
		return fmt.Sprintf("the cells are %d instead of %d", r.Cells, want.Cells)
	}
	return ""
}

// command returns the case's command without operands, and the contents of its operand B.
func (c Case) command() (kernel.Command, []byte) {
	b, _ := binary.Append(nil, binary.LittleEndian, c.Arguments) // This fails only for types of no fixed size.
	b = append(b, c.Code...)
	return kernel.Command{
		Op: kernel.Custom, M: c.Items, N: c.RowSize / 4, K: uint32(len(c.Inputs) / 4), L: uint32(len(c.Code)),
		Params: [10]uint32{c.First, c.Fuel, uint32(len(c.Arguments)), CellsInList, CellsInList, CellsInList},
	}, append(b, make([]byte, -len(b)&3)...)
}

// oldRows returns what the rows hold before the command.
func (c Case) oldRows() []byte { return bytes.Repeat([]byte{0xa5}, int(c.Items*c.RowSize)) }

// Interpret returns the result that every device must have.
func (c Case) Interpret() Result {
	program, err := wasm.Compile(c.Code)
	if err != nil || len(program.Arguments) != len(c.Arguments) {
		command, _ := c.command()
		return Result{Rows: c.oldRows(), Report: operand.InvalidReport(&command)}
	}
	return c.RunWith(ir.NewInterpreter(program).Run)
}

// RunWith returns the result of a function that runs the case's kernel.
func (c Case) RunWith(run func(ir.Batch)) Result {
	command, b := c.command()
	_, uniforms := operand.Split(&command, b)
	r := &Result{Rows: c.oldRows()}
	run(ir.Batch{
		First: c.First, Items: c.Items, Uniforms: uniforms, Rows: r.Rows, Inputs: c.Inputs, Cells: r.Cells[:],
		Report: &r.Report,
	})
	return *r
}

// A Backend runs commands, as a device.Backend does.
type Backend interface {
	Alloc(size uint64) (kernel.Buffer, error)
	Free(kernel.Buffer)
	Write(b kernel.Buffer, off uint64, p []byte) error
	Read(b kernel.Buffer, off uint64, p []byte) error
	Launch(stop <-chan struct{}, cmds []kernel.Command) error
}

// Run returns the case's result on a backend. It is an error if the command changes anything but its rows and cells.
func (c Case) Run(d Backend) (r Result, err error) {
	const reportAndCells = kernel.ReportSize + 8*len(r.Cells)
	command, code := c.command()
	var memory []byte
	// The operands share a buffer, with guards between them that leave most aligned to only four bytes.
	add := func(contents []byte, alignment int) uint64 {
		memory = append(memory, bytes.Repeat([]byte{0x5a}, 68+-(len(memory)+68)&(alignment-1))...)
		memory = append(memory, contents...)
		return uint64(len(memory) - len(contents))
	}
	offsets := [4]uint64{add(c.oldRows(), 4), add(c.Inputs, 4), add(code, 4), add(make([]byte, reportAndCells), 8)}
	add(nil, 4)
	buffer, err := d.Alloc(uint64(len(memory)))
	if err != nil {
		return r, err
	}
	defer d.Free(buffer)
	sizes, _ := command.Layout()
	for i, o := range []*kernel.Operand{&command.Dst, &command.A, &command.B, &command.C} {
		if sizes[i] > 0 {
			*o = kernel.Operand{Buffer: buffer, Type: kernel.I32, Offset: offsets[i]}
		}
	}
	after := make([]byte, len(memory))
	if err = d.Write(buffer, 0, memory); err == nil {
		if err = d.Launch(nil, []kernel.Command{command}); err == nil {
			err = d.Read(buffer, 0, after)
		}
	}
	if err != nil {
		return r, err
	}
	results := after[offsets[3]:][:reportAndCells]
	r.Rows, r.Report = after[offsets[0]:][:sizes[0]], operand.DecodeReport(results)
	_, err = binary.Decode(results[kernel.ReportSize:], binary.LittleEndian, &r.Cells)
	copy(memory[offsets[0]:], r.Rows)
	copy(memory[offsets[3]:], results)
	if !bytes.Equal(memory, after) {
		err = fmt.Errorf("%w: it has written outside its rows", offload.ErrCompiler)
	}
	return r, err
}

// Check compares a backend with the interpreter, on every instruction, on known miscompilations and on some generated
// kernels. Every fourth of those also faults (see GenerateWild), and comes with a kernel of Expressions. A difference
// is an offload.ErrCompiler.
func Check(d Backend, firstSeed, kernels uint64) error {
	for _, c := range EveryInstruction() {
		if err := c.check(d); err != nil {
			return fmt.Errorf("the kernel with every instruction: %w", err)
		}
	}
	if err := Miscompiled().check(d); err != nil {
		return fmt.Errorf("the kernel with known miscompilations: %w", err)
	}
	for seed := firstSeed; seed < firstSeed+kernels; seed++ {
		isFourth := seed%4 == 3
		err := generate(seed, isFourth).check(d)
		if err == nil && isFourth {
			err = Expressions(seed).check(d)
		}
		if err != nil {
			return fmt.Errorf("generated kernel %d: %w", seed, err)
		}
	}
	return nil
}

func (c Case) check(d Backend) error {
	got, err := c.Run(d)
	if err != nil {
		return err
	}
	if difference := got.Compare(c.Interpret()); difference != "" {
		return fmt.Errorf("%w: %s", offload.ErrCompiler, difference)
	}
	return nil
}
