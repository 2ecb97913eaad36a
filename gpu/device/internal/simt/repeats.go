package simt

import (
	"idlemesh/gpu/device/internal/repeat"
	"idlemesh/gpu/kernel"
)

// AddList adds commands like Add, with the locations that the callback returns. If a run of them repeats one that has
// become a batch, its launches share that batch's part of the table. A decode step is thus planned for only one layer.
func (p *Plan) AddList(cmds []kernel.Command, locate func(*kernel.Command) [4]uint64) {
	addEach := func(cmds []kernel.Command) {
		for i := range cmds {
			p.Add(&cmds[i], locate(&cmds[i]))
		}
	}
	var planned repeat.Memo[int] // index in p.batches
	for len(cmds) > 0 {
		before, run, after := repeat.Cut(cmds)
		addEach(before)
		cmds = after
		if original, shift := planned.Find(run); original != nil && p.copyBatch(p.batches[*original], run, shift) {
			continue
		}
		batches, launches, members := len(p.batches), len(p.Launches), len(p.table)
		addEach(run)
		// Only a batch that holds all the work of its run can stand for it. The input of a matmul is quantized by a launch
		// that depends on the command before it.
		if b := p.openBatch(); len(p.batches) == batches+1 && b != nil && b.launch == launches && b.first == members &&
			b.members == len(run) && !multipliesWeights(run[0].Op) {
			planned.Add(run, batches)
		}
	}
}

// copyBatch adds a run as a copy of the batch of an earlier one, and reports whether it could. The copy has the same
// members, so the shift goes into the pointers of its launches.
func (p *Plan) copyBatch(b batch, run []kernel.Command, shift repeat.Shift) bool {
	if shift.Bytes != 0 && !b.shift(run, shift) {
		return false
	}
	first, end := b.launch, b.end
	b.launch, b.end = len(p.Launches), len(p.Launches)+end-first
	b.quantized, b.rows, b.columns, b.quantizedBytes = kernel.Operand{}, 0, 0, 0
	p.Launches, p.depths = append(p.Launches, p.Launches[first:end]...), append(p.depths, p.depths[first:end]...)
	p.batches, p.hazards.unknown = append(p.batches, b), true
	p.c = run[len(run)-1]
	p.c.Op = p.c.BaseOp()
	return true
}

// shift moves the pointers of a batch with the given members. It reports false if the members' operands would not
// all move with those pointers.
func (b *batch) shift(run []kernel.Command, s repeat.Shift) bool {
	moves := func(c *kernel.Command) [4]bool {
		return [4]bool{c.Dst.Buffer == s.Buffer, c.A.Buffer == s.Buffer, c.B.Buffer == s.Buffer, c.C.Buffer == s.Buffer}
	}
	first := moves(&run[0])
	for i := range run {
		if moves(&run[i]) != first {
			return false
		}
	}
	for i, moved := range first {
		if moved {
			b.bases[i] += s.Bytes
		}
	}
	// The method quantizeAttention takes the distance of a result for its offset in the buffer.
	return !first[0] || b.stages[0].kernel != attentionTiled
}
