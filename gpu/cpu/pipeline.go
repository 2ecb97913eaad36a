package cpu

import "idlemesh/gpu/kernel"

// A pipeline is a sequence of elementwise or rowwise commands over equally many elements, such as a residual Add and a
// LayerNorm. Each block passes through all of them while it is in the cache, which leaves the same bits in memory as
// running them one after the other.
type pipeline struct {
	stages int
	n, row int // number of elements, and how many of them must stay in one block
}

// pipelineBlock is the number of elements in a block. A few operands of this size fit in the L2 cache together.
const pipelineBlock = 1 << 13

// A stage describes how a command accesses memory.
type stage struct {
	n, row uint64
	// shared holds for A, B and C the number of elements that every block reads, as of a bias. It is zero for an
	// operand of which each block reads only its own range.
	shared [3]uint64
}

// stageOf returns the zero stage if c cannot be part of a pipeline.
func stageOf(c *kernel.Command) stage {
	n, row := uint64(c.M)*uint64(c.N), uint64(c.N)
	switch p := &c.Params; {
	case c.Op == kernel.Unary || (c.Op == kernel.Add || c.Op == kernel.Mul) && c.Flags == 0:
		return stage{n: n, row: 1}
	case c.Op == kernel.Add || c.Op == kernel.Mul:
		return stage{n: n, row: 1, shared: [3]uint64{1: row}}
	case c.Op == kernel.Binary && n == 1 && c.K == 1 && max(p[kernel.BinaryLastStrideA], p[kernel.BinaryLastStrideB]) <= 1:
		sharedA, sharedB := 1-p[kernel.BinaryLastStrideA], 1-p[kernel.BinaryLastStrideB]
		return stage{n: uint64(c.L), row: 1, shared: [3]uint64{uint64(sharedA), uint64(sharedB)}}
	case c.Op == kernel.Softmax || c.Op == kernel.LayerNorm || c.Op == kernel.RMSNorm:
		return stage{n: n, row: row, shared: [3]uint64{1: row, 2: row}}
	}
	return stage{}
}

// findPipeline returns the longest pipeline at the start of cmds.
func findPipeline(cmds []kernel.Command) pipeline {
	p := pipeline{n: int(stageOf(&cmds[0]).n), row: 1}
	for ; p.stages < len(cmds) && p.n > pipelineBlock; p.stages++ {
		c := &cmds[p.stages]
		s := stageOf(c)
		if s.n != uint64(p.n) || min(int(s.row), p.row) > 1 && int(s.row) != p.row {
			return p
		}
		for i := range p.stages {
			if writesAcrossBlocks(&cmds[i], c) || writesAcrossBlocks(c, &cmds[i]) {
				return p
			}
		}
		p.row = max(p.row, int(s.row))
	}
	return p
}

// writesAcrossBlocks reports whether a block of command a writes to memory that another block of command b uses.
func writesAcrossBlocks(a, b *kernel.Command) bool {
	s := stageOf(b)
	shared := [...]uint64{0, s.shared[0], s.shared[1], s.shared[2]}
	for i, o := range [...]*kernel.Operand{&b.Dst, &b.A, &b.B, &b.C} {
		n := shared[i]
		if n == 0 {
			n = s.n
			if o.Offset == a.Dst.Offset {
				continue
			}
		}
		if o.Buffer == a.Dst.Buffer && o.Offset < a.Dst.Offset+4*s.n && a.Dst.Offset < o.Offset+4*n {
			return true
		}
	}
	return false
}

// runPipeline executes the commands that are bound to the first p.stages calls.
func (v *commandGroup) runPipeline(p pipeline) {
	v.pipeline = p
	first := &v.calls[0]
	first.size = max(1, pipelineBlock/p.row) * p.row
	first.forBlocks(ceilDiv(p.n, first.size), func(first *call, b int) {
		v := first.group
		for i := range v.pipeline.stages {
			v.calls[i].runStage(b*first.size, min(v.pipeline.n, (b+1)*first.size))
		}
	})
}

// runStage computes the elements from lo to hi.
func (o *call) runStage(lo, hi int) {
	rows := func(do func(o *call, i int)) {
		for i, end := lo/int(o.c.N), hi/int(o.c.N); i < end; i++ {
			do(o, i)
		}
	}
	switch o.c.Op {
	case kernel.Unary:
		o.unary(lo, hi)
	case kernel.Add, kernel.Mul:
		o.pairwise(lo, hi)
	case kernel.Binary:
		o.binary(lo, hi)
	case kernel.Softmax:
		rows((*call).softmax)
	case kernel.LayerNorm:
		rows((*call).layernorm)
	case kernel.RMSNorm:
		rows((*call).rmsnorm)
	}
}
