package native

import (
	"testing"

	"idlemesh/gpu/device/internal/custom/ir"
)

// The program has more code than a short branch reaches, and more constants than a short offset does.
func TestLargeProgramJumpsFar(t *testing.T) {
	const additions = 120_000
	p := new(ir.Program)
	b := ir.NewBuilder(p)
	item, sum, end := b.Compute(ir.I32, ir.Instr{Op: ir.Item}), b.NewVariable(ir.I64), b.NewLabel()
	b.Emit(ir.Instr{Op: ir.Move, Dst: sum, A: b.Const(ir.I64, 1)})
	b.StopIf(b.Compare(ir.Equal, item, 2), ir.FaultAt(ir.Unreachable, 7))
	b.JumpIf(b.Compare(ir.Equal, item, 0), end)
	for i := range uint64(additions) {
		b.Emit(ir.Instr{Op: ir.Add, Dst: sum, A: sum, B: b.Const(ir.I64, 1<<40+i)})
	}
	b.Place(end)
	b.Emit(ir.Instr{Op: ir.Accumulate, A: item, B: sum, Imm: ir.Sums})
	b.Emit(ir.Instr{Op: ir.Return, A: b.Const(ir.I32, 0)})
	b.Finish()
	batch := ir.Batch{
		Items: 3, Uniforms: make([]uint64, ir.FirstArgument), Cells: make([]int64, 2), Report: new(ir.Report),
	}
	Compile(p).NewRunner().Run(batch)
	want := [2]int64{1, 1 + additions<<40 + additions*(additions-1)/2}
	if faulted, fault := batch.Report.Fault(); [2]int64(batch.Cells) != want || faulted != 2 || fault.Site() != 7 {
		t.Errorf("got %v and the report %#x, want %v", batch.Cells, batch.Report, want)
	}
}
