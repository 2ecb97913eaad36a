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

// maxStages is the most commands in a pipeline.
const maxStages = 16

// A stage describes how a command accesses memory.
type stage struct {
	n, row int
	// shared says for Dst, A, B and C that a block may use any part of the operand, as of a bias. Of the others, each
	// block uses only its own range. An operand whose size is not n always counts as shared.
	shared [4]bool
	spans  [4]kernel.Span
}

// stageOf returns a stage without its spans, or the zero stage if c cannot be part of a pipeline.
func stageOf(c *kernel.Command) stage {
	s := stage{n: int(c.M) * int(c.N), row: 1}
	switch c.Op {
	case kernel.Unary, kernel.Add, kernel.Mul, kernel.Copy:
	case kernel.Cast:
		if c.A.Type != kernel.F32 && c.A.Type != kernel.I32 || c.Dst.Type != kernel.F32 && c.Dst.Type != kernel.I32 {
			return stage{}
		}
	case kernel.Softmax, kernel.LayerNorm, kernel.RMSNorm:
		s.row = int(c.N)
	case kernel.RoPE:
		s.n *= int(c.K)
		s.row = int(c.N) * int(c.K)
	case kernel.Random:
		s.row = lanes // A block then has whole counters and vectors.
	case kernel.Reduce:
		if c.K > 1 || c.N < shortRow {
			return stage{}
		}
		s.row = int(c.N)
	case kernel.Binary:
		if transposedAxis(c) >= 0 {
			return stage{}
		}
		a, b := binaryAxes(c)
		s.n *= int(c.K) * int(c.L)
		s.shared = [4]bool{false, !a.hasStep(1), !b.hasStep(1)}
	case kernel.Expression:
		s.n *= int(c.K) * int(c.L)
		for operand := range 3 {
			for axis := range 4 {
				s.shared[1+operand] = s.shared[1+operand] || c.Flags&kernel.Broadcast(operand, axis) != 0
			}
		}
	default:
		return stage{}
	}
	return s
}

// findPipeline returns the longest pipeline at the start of cmds.
func findPipeline(checker *kernel.Checker, cmds []kernel.Command) pipeline {
	p := pipeline{n: stageOf(&cmds[0]).n, row: 1}
	if p.n <= pipelineBlock {
		return p
	}
	var stages [maxStages]stage
	for ; p.stages < min(len(cmds), maxStages); p.stages++ {
		c, s := &cmds[p.stages], &stages[p.stages]
		*s = stageOf(c)
		// A very long row would leave the other stages to few threads.
		if s.n != p.n || max(s.row, p.row)%min(s.row, p.row) != 0 || s.row > max(pipelineBlock, p.n/lanes) {
			return p
		}
		s.spans = checker.Spans(c)
		for i := range p.stages {
			if stages[i].writesAcrossBlocks(s) || s.writesAcrossBlocks(&stages[i]) {
				return p
			}
		}
		p.row = max(p.row, s.row)
	}
	return p
}

// writesAcrossBlocks reports whether a block of s may write to memory that another block of t uses.
func (s *stage) writesAcrossBlocks(t *stage) bool {
	dst := s.spans[0]
	for i, o := range t.spans {
		overlaps := o.Buffer == dst.Buffer && o.Start < dst.End && dst.Start < o.End
		if overlaps && (o.Start != dst.Start || s.isShared(0) || t.isShared(i)) {
			return true
		}
	}
	return false
}

func (s *stage) isShared(operand int) bool {
	return s.shared[operand] || s.spans[operand].End-s.spans[operand].Start != 4*uint64(s.n)
}

// runPipeline executes the commands that are bound to the first p.stages calls.
func (v *commandGroup) runPipeline(p pipeline) {
	v.pipeline = p
	for i := range p.stages {
		if o := &v.calls[i]; o.c.Op == kernel.Expression {
			o.program.decode(o.c)
		}
	}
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
		length := int(o.c.N) * int(max(o.c.K, 1))
		for i, end := lo/length, hi/length; i < end; i++ {
			do(o, i)
		}
	}
	switch o.c.Op {
	case kernel.Unary:
		o.unary(lo, hi)
	case kernel.Add, kernel.Mul:
		o.pairwise(lo, hi)
	case kernel.Binary:
		o.binarySpan(lo, hi)
	case kernel.Expression:
		o.expressionSpan(lo, hi)
	case kernel.Cast:
		o.castRange(lo, hi)
	case kernel.Copy:
		o.copy(lo, hi)
	case kernel.Random:
		o.random(lo/4, ceilDiv(hi, 4))
	case kernel.RoPE:
		rows((*call).rope)
	case kernel.Reduce:
		rows((*call).reduceOne)
	case kernel.Softmax:
		rows((*call).softmax)
	case kernel.LayerNorm:
		rows((*call).layernorm)
	case kernel.RMSNorm:
		rows((*call).rmsnorm)
	}
}
