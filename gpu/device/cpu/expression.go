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
	operands [3]axes
	planeLen [3]int

	accumulator accumulatorProgram
}

func (p *program) decode(c *kernel.Command) {
	p.length = 0
	for in, at := c.Instruction(0); in.Op != 0; in, at = c.Instruction(at) {
		p.code[p.length] = in
		p.length++
	}
	p.accumulator.translate(p.code[:p.length])
	for i := range p.operands {
		x := &p.operands[i]
		*x, p.planeLen[i] = axes{n: denseAxes(c).n}, 1
		for axis := alongL; axis >= alongM; axis-- {
			if c.Flags&kernel.Broadcast(i, axis) == 0 {
				x.stride[axis] = p.planeLen[i]
				p.planeLen[i] *= x.n[axis]
			}
		}
	}
}

func (o *call) expression() {
	c := o.c
	o.program.decode(c)
	o.forSpans(int(c.M)*int(c.N)*int(c.K)*int(c.L), 4, (*call).expressionSpan)
}

func (o *call) expressionSpan(lo, hi int) {
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, kernel.MaxStack*expressionRun)
	if o.expressionSIMD(lo, hi, s) {
		return
	}
	for lo < hi {
		end := o.endOfRun(lo, hi)
		o.evaluate(floats(o.dst)[lo:end], lo, s.a)
		lo = end
	}
}

// endOfRun returns the end of the elements from lo on that are computed together.
func (o *call) endOfRun(lo, hi int) int {
	end := min(hi, lo+expressionRun)
	if l := int(o.c.L); l >= 2*shortRow { // Within one row, no operand needs to be gathered.
		end = min(end, lo+l-lo%l)
	}
	return end
}

// load returns what a load instruction gives for the elements from lo on, as axes.read does.
func (o *call) load(in kernel.Instruction, buffer []float32, lo int) []float32 {
	x, plane := in.Arg/kernel.MaxPlanes, int(in.Arg%kernel.MaxPlanes)
	operand := floats([...][]uint32{o.a, o.b, o.d}[x])
	return o.program.operands[x].read(buffer, operand[plane*o.program.planeLen[x]:], lo)
}

// evaluate runs the program on the elements from lo on. A value on the stack has the length of dst, or one element that
// stands for all. Only the last instruction writes to dst, which may therefore be an operand.
func (o *call) evaluate(dst []float32, lo int, registers []float32) {
	p := &o.program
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
			register := result(0, len(dst))
			stack[depth-1] = o.load(in, register, lo)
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
