package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// expressionRun is the number of elements to which each instruction is applied at a time. That amortises the
// interpreter, and the stack still fits in the L1 cache.
const expressionRun = 1024

// A program is a decoded Expression command.
type program struct {
	code     [kernel.MaxProgram]kernel.Instruction
	length   int
	strides  [3][4]int // of each operand along M, N, K and L
	planeLen [3]int
}

func (o *call) expression() {
	c, p := o.c, &o.program
	*p = program{planeLen: [3]int{1, 1, 1}}
	for in, at := c.Instruction(0); in.Op != 0; in, at = c.Instruction(at) {
		p.code[p.length] = in
		p.length++
	}
	sizes := [...]int{int(c.M), int(c.N), int(c.K), int(c.L)}
	for i := range p.strides {
		for axis := 3; axis >= 0; axis-- {
			if c.Flags&kernel.Broadcast(i, axis) == 0 {
				p.strides[i][axis] = p.planeLen[i]
				p.planeLen[i] *= sizes[axis]
			}
		}
	}
	o.forSpans(sizes[0]*sizes[1]*sizes[2]*sizes[3], 4, (*call).expressionSpan)
}

func (o *call) expressionSpan(lo, hi int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, kernel.MaxStack*expressionRun)
	n, k, l := int(o.c.N), int(o.c.K), int(o.c.L)
	for lo < hi {
		i, j := lo/l, lo%l
		index := [...]int{i / k / n, i / k % n, i % k}
		var starts [3]int
		for x, strides := range &o.program.strides {
			starts[x] = index[0]*strides[0] + index[1]*strides[1] + index[2]*strides[2] + j*strides[3]
		}
		dst := floats(o.dst)[lo:min(hi, lo+l-j, lo+expressionRun)]
		o.evaluate(dst, &starts, s.a)
		lo += len(dst)
	}
}

// evaluate runs the program on adjacent elements of one row. A value on the stack has the length of dst, or one element
// that stands for all. Only the last instruction writes to dst, which may therefore be an operand.
func (o *call) evaluate(dst []float32, starts *[3]int, registers []float32) {
	p, operands := &o.program, [...][]uint32{o.a, o.b, o.d}
	var stack [kernel.MaxStack][]float32
	depth, stored := 0, false
	for i, in := range p.code[:p.length] {
		// result replaces the top values by space for a result of length n. A single element goes to the end of its
		// register, where a longer result overwrites it only after its last use.
		result := func(values, n int) []float32 {
			depth -= values - 1
			if stored = i == p.length-1 && n == len(dst) && values > 0; stored {
				return dst
			}
			stack[depth-1] = registers[depth*expressionRun-n:][:n]
			return stack[depth-1]
		}
		switch in.Op {
		case kernel.OpLoad:
			x, plane := in.Arg/kernel.MaxPlanes, int(in.Arg%kernel.MaxPlanes)
			stack[depth] = floats(operands[x])[starts[x]+plane*p.planeLen[x]:][:max(1, len(dst)*p.strides[x][3])]
			depth++
		case kernel.OpDup:
			stack[depth] = stack[depth-1]
			depth++
		case kernel.OpConstant:
			result(0, 1)[0] = math.Float32frombits(in.Arg)
		case kernel.OpUnary:
			a := stack[depth-1]
			o.apply(in.Arg, result(1, len(a)), a, 0, 0)
		case kernel.OpBinary:
			a, b := stack[depth-2], stack[depth-1]
			o.combine(in.Arg, result(2, max(len(a), len(b))), a, b, strideOf(a), strideOf(b))
		case kernel.OpSelect:
			condition, yes, no := stack[depth-3], stack[depth-2], stack[depth-1]
			o.choose(result(3, max(len(condition), len(yes), len(no))), condition, yes, no)
		}
	}
	if !stored {
		o.combine(kernel.Times, dst, stack[0], []float32{1}, strideOf(stack[0]), 0)
	}
}

// strideOf returns 0 for a value that has one element for all, and otherwise 1.
func strideOf(v []float32) int { return min(1, len(v)-1) }

func (o *call) choose(dst, condition, yes, no []float32) {
	for j := o.chooseSIMD(dst, condition, yes, no); j < len(dst); j++ {
		if condition[j*strideOf(condition)] != 0 {
			dst[j] = canon(yes[j*strideOf(yes)])
		} else {
			dst[j] = canon(no[j*strideOf(no)])
		}
	}
}
