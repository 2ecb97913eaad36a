package spmd

import (
	"slices"
	"testing"

	"idlemesh/gpu/device/internal/custom/ir"
)

// The tests of package native compare the results of vector code with the interpreter's. These look at its form.

// firstCopy returns the operations with which most gangs run a kernel that copies one word of its input. The function
// computes the word's index.
func firstCopy(index func(b *ir.Builder, item ir.Reg) ir.Reg) (ops []ir.Op) {
	p := new(ir.Program)
	b := ir.NewBuilder(p)
	position, word := b.With(ir.Mul, index(b, b.Compute(ir.I32, ir.Instr{Op: ir.Item})), 4), b.NewVariable(ir.I32)
	b.StopIf(b.Compare(ir.LessU, position, 1<<20).Not(), ir.FaultAt(ir.BadRead, 0))
	b.Emit(ir.Instr{Op: ir.Load, Window: ir.Inputs, Size: 4, Dst: word, A: position})
	b.Emit(ir.Instr{Op: ir.Store, Window: ir.Row, Size: 4, A: b.Const(ir.I32, 0), B: word})
	b.Emit(ir.Instr{Op: ir.Return, A: b.Const(ir.I32, 0)})
	b.Finish()
	code := Vectorize(p, 8, 4).Code
	code = code[slices.IndexFunc(code, func(in ir.Instr) bool { return in.Op == ir.Loop }):]
	for _, in := range code {
		if in.Op == StoreVector && in.Imm >= newGang(p, 8, 4).privateRow {
			break
		}
		ops = append(ops, in.Op)
	}
	return ops
}

func TestLoadTakesTheFormOfItsIndex(t *testing.T) {
	const width = 100
	for _, c := range []struct {
		name  string
		index func(b *ir.Builder, item ir.Reg) ir.Reg
		want  ir.Op
	}{
		{"neighbour", func(b *ir.Builder, item ir.Reg) ir.Reg { return b.With(ir.Add, item, 1) }, LoadVector},
		{"column", func(b *ir.Builder, item ir.Reg) ir.Reg { return b.With(ir.RemU, item, width) }, LoadVector},
		{"row", func(b *ir.Builder, item ir.Reg) ir.Reg { return b.With(ir.DivU, item, width) }, ir.Load},
		{"clamp", func(b *ir.Builder, item ir.Reg) ir.Reg {
			return b.Choose(b.Compare(ir.Less, item, width), item, b.Const(ir.I32, width))
		}, LoadVector},
		{"field", func(b *ir.Builder, item ir.Reg) ir.Reg { return b.With(ir.Mul, item, 3) }, LoadQuad},
		{"distant field", func(b *ir.Builder, item ir.Reg) ir.Reg { return b.With(ir.Mul, item, 9) }, LoadLane},
		{"square", func(b *ir.Builder, item ir.Reg) ir.Reg { return b.Apply(ir.Mul, item, item) }, LoadLane},
	} {
		ops := firstCopy(c.index)
		hasVectorCheck := slices.Contains(ops, Compare)
		if !slices.Contains(ops, c.want) || c.want != LoadLane && slices.Contains(ops, LoadLane) ||
			hasVectorCheck != (c.name == "square") {
			t.Errorf("%s: the operations are %v, and the load should be %d", c.name, ops, c.want)
		}
	}
}
