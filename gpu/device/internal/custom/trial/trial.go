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
	// Second makes the case one of a Launch, whose last two arguments are the inputs Inputs and Second. Its argument
	// before those is compiled in if it is 0 or 1.
	Second    []byte
	KeepsRows bool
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

// oldRows returns what the rows hold before the command.
func (c Case) oldRows() []byte {
	rows := make([]byte, c.Items*c.RowSize)
	for i := range rows {
		rows[i] = 0xa5 + byte(i/7)
	}
	return rows
}

// A placed is a case in the memory of one buffer. Guards between the operands leave most aligned to only four bytes.
type placed struct {
	memory []byte
	cmds   []kernel.Command
	call   operand.Call
}

func (c Case) place(buffer kernel.Buffer) *placed {
	p := new(placed)
	add := func(contents []byte, alignment int) kernel.Operand {
		p.memory = append(p.memory, bytes.Repeat([]byte{0x5a}, 68+-(len(p.memory)+68)&(alignment-1))...)
		p.memory = append(p.memory, contents...)
		if len(contents) == 0 {
			return kernel.Operand{}
		}
		return kernel.Operand{Buffer: buffer, Type: kernel.I32, Offset: uint64(len(p.memory) - len(contents))}
	}
	const cellsSize = 8 * len(Result{}.Cells)
	last := kernel.Command{
		Dst: add(c.oldRows(), 4), M: c.Items, N: c.RowSize / 4, L: uint32(len(c.Code)),
		Params: [10]uint32{c.First, c.Fuel, 0, CellsInList, CellsInList, CellsInList},
	}
	if c.Second == nil {
		code, _ := binary.Append(nil, binary.LittleEndian, c.Arguments) // This fails only for types of no fixed size.
		last.Op, last.K = kernel.Custom, uint32(len(c.Inputs)/4)
		last.Params[kernel.CustomArguments] = uint32(len(c.Arguments))
		last.A, last.B = add(c.Inputs, 4), add(append(code, c.Code...), 4)
		last.C = add(make([]byte, kernel.ReportSize+cellsSize), 8)
	} else {
		last.Op, last.A, last.B = kernel.Launch, add(make([]byte, cellsSize), 8), add(c.Code, 4)
		last.C = add(make([]byte, kernel.LaunchReportSize), 8)
		p.cmds = append(p.cmds, c.arguments(&last, add(c.Inputs, 4), add(c.Second, 4)))
	}
	add(nil, 4)
	p.cmds = append(p.cmds, last)
	p.call.Decode(p.cmds)
	return p
}

// arguments gives a Launch the case's arguments and flags, and returns the command that precedes it.
func (c Case) arguments(launch *kernel.Command, first, second kernel.Operand) kernel.Command {
	a := kernel.Command{Op: kernel.Arguments, A: first, B: second, M: uint32(len(c.Inputs)), N: uint32(len(c.Second))}
	for i, bits := range c.Arguments {
		if i == len(c.Arguments)-1 && bits <= 1 {
			launch.AddArgument(kernel.AlwaysZero + kernel.ArgumentKind(bits))
			continue
		}
		launch.AddArgument(kernel.NextNumber)
		a.Params[2*a.L], a.Params[2*a.L+1] = uint32(bits), uint32(bits>>32)
		a.L++
	}
	launch.AddArgument(kernel.NextInput)
	launch.AddArgument(kernel.NextInput)
	if c.KeepsRows {
		launch.Flags = kernel.KeepRows
	}
	return a
}

func (p *placed) bytes(r operand.Range) []byte { return p.memory[r.Offset:][:r.Size] }

// Program returns the case's kernel, compiled for its command.
func (c Case) Program() (*ir.Program, error) {
	return wasm.CompileFor(c.Code, c.place(1).call.Signature)
}

// Interpret returns the result that every device must have.
func (c Case) Interpret() Result {
	call := &c.place(1).call
	program, err := c.Program()
	if err != nil || len(program.Arguments) != len(call.Uniforms)-ir.FirstArgument {
		return Result{Rows: c.oldRows(), Report: call.InvalidReport()}
	}
	return c.RunWith(ir.NewInterpreter(program).Run)
}

// RunWith returns the result of a function that runs the case's Program.
func (c Case) RunWith(run func(ir.Batch)) Result {
	p, r := c.place(1), &Result{Rows: c.oldRows()}
	p.call.TakeArguments(p.bytes(p.call.Code))
	b := ir.Batch{
		First: c.First, Items: c.Items, Uniforms: p.call.Uniforms, Rows: r.Rows, Cells: r.Cells[:], Report: &r.Report,
	}
	for _, input := range p.call.Inputs {
		b.Inputs = append(b.Inputs, p.bytes(input))
	}
	run(b)
	if c.Second == nil {
		r.Report.Fuel = 0
	}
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
	size := len(c.place(1).memory)
	buffer, err := d.Alloc(uint64(size))
	if err != nil {
		return r, err
	}
	defer d.Free(buffer)
	before, after := c.place(buffer), &placed{memory: make([]byte, size)}
	if err = d.Write(buffer, 0, before.memory); err == nil {
		if err = d.Launch(nil, before.cmds); err == nil {
			err = d.Read(buffer, 0, after.memory)
		}
	}
	if err != nil {
		return r, err
	}
	call := &before.call
	r.Rows, r.Report = after.bytes(call.Rows), operand.Report(after.bytes(call.Report)).Items()
	_, err = binary.Decode(after.bytes(call.Cells), binary.LittleEndian, &r.Cells)
	for _, written := range []operand.Range{call.Rows, call.Cells, call.Report} {
		copy(before.bytes(written), after.bytes(written))
	}
	if !bytes.Equal(before.memory, after.memory) {
		err = fmt.Errorf("%w: it has written outside its rows", offload.ErrCompiler)
	}
	return r, err
}

// Check compares a backend with the interpreter, on every instruction, on known miscompilations and on some generated
// kernels. Every fourth of those also faults (see GenerateWild), and comes with a kernel of Expressions. Three in four
// are those of a Launch. A difference is an offload.ErrCompiler.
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
		err := generate(seed, isFourth, seed%4 != seed/4%4).check(d)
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
