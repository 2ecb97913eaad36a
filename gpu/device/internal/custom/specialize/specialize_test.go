package specialize

import (
	"slices"
	"testing"

	"idlemesh/gpu/device/internal/custom/ir"
)

// The tests of package native compare the results of specialised programs with the interpreter's.

const (
	lengthUniform = ir.FirstArgument + iota
	countUniform
	termUniform
)

// summation returns a program that adds up a term and the first words of an input, with a counter of 64 bits.
func summation() *ir.Program {
	p := new(ir.Program)
	b := ir.NewBuilder(p)
	uniform := func(index uint32) ir.Reg { return b.Compute(ir.I64, ir.Instr{Op: ir.Uniform, Imm: index}) }
	counter, word, start, end := b.NewVariable(ir.I64), b.NewVariable(ir.I64), b.NewLabel(), b.NewLabel()
	b.Assign([]ir.Reg{counter}, []ir.Reg{b.Const(ir.I64, 0)})
	b.Emit(ir.Instr{Op: ir.Loop, Imm: start})
	b.JumpIf(ir.Cond{Test: ir.AtMost, X: uniform(countUniform), Y: counter}, end)
	b.StopIf(ir.Cond{Test: ir.AtMostU, X: uniform(lengthUniform), Y: counter}, ir.FaultAt(ir.BadRead, 0))
	position := b.Cast(ir.Convert, ir.I32, b.With(ir.Mul, counter, 4))
	b.Emit(ir.Instr{Op: ir.Load, Window: ir.Inputs, Size: 4, Dst: word, A: position})
	term := b.Apply(ir.Xor, word, uniform(termUniform))
	b.Emit(ir.Instr{Op: ir.Accumulate, A: b.Const(ir.I32, 0), B: term, Imm: ir.Sums})
	b.Assign([]ir.Reg{counter}, []ir.Reg{b.With(ir.Add, counter, 1)})
	b.JumpIf(ir.Cond{}, start)
	b.Emit(ir.Instr{Op: ir.EndLoop})
	b.Place(end)
	b.Emit(ir.Instr{Op: ir.Return, A: b.Const(ir.I32, 0)})
	b.Finish()
	return p
}

func TestOnlyUniformsThatDecideSomethingAreWorthKnowing(t *testing.T) {
	if got, want := Decisive(summation()), []uint32{countUniform, lengthUniform}; !slices.Equal(got, want) {
		t.Errorf("got the uniforms %v, want %v", got, want)
	}
}

func TestOnlyAShortLoopIsUnrolled(t *testing.T) {
	for count, want := range map[uint64]int{0: 0, 5: 5, maxUnrolledIterations: maxUnrolledIterations, 17: 1, 1000: 1} {
		p, loads := summation(), 0
		q := Program(p, Launch{Known: Decisive(p), Uniforms: []uint64{lengthUniform: 1000, countUniform: count}})
		for _, in := range q.Code {
			if in.Op == ir.Load {
				loads++
			}
		}
		if loads != want {
			t.Errorf("a loop of %d iterations has become %d loads, want %d", count, loads, want)
		}
	}
}

func TestCheckLeavesLoopOnlyIfItCannotFail(t *testing.T) {
	for _, c := range []struct {
		count, length uint64
		hasCheck      bool
	}{{100, 100, false}, {100, 1 << 20, false}, {101, 100, true}} {
		p := summation()
		q := Program(p, Launch{Known: Decisive(p), Uniforms: []uint64{lengthUniform: c.length, countUniform: c.count}})
		if got := slices.ContainsFunc(q.Code, func(in ir.Instr) bool { return in.Op == ir.Stop }); got != c.hasCheck {
			t.Errorf("%d of %d words: there is a check: %v", c.count, c.length, got)
		}
		if slices.ContainsFunc(q.Code, func(in ir.Instr) bool { return in.Op == ir.Add && q.TypeOf(in.Dst) == ir.I64 }) {
			t.Errorf("%d of %d words: the counter has 64 bits", c.count, c.length)
		}
	}
}
