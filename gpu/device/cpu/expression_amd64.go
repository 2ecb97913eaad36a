package cpu

import (
	"math"
	"slices"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// The portable interpreter of expressions stores the result of every instruction. On amd64, a program is translated
// for an accumulator machine instead. Its accumulator is a block of vectors in registers, so a chain of operations only
// reads its operands and writes its last result. No function can tell one NaN from another, so only that result needs
// the canonical NaN.

// A step is an instruction of the accumulator machine. Its operands are indices into a table of values.
type step struct{ op, first, second uint8 }

// These are the opcodes of steps, in the order in which asm/accumulator.go emits them.
const (
	stepEnd            = iota // ends a call of the assembly, after which Go applies the function second to first
	stepLoad                  // accumulator = first
	stepStore                 // first = accumulator
	stepStoreCanonical        // likewise, with the canonical NaN
	stepSelect                // accumulator = second, where first is not zero
	stepPrefetch              // asks for a later block of first, because the hardware does not follow such bursts of loads
	// Each of the binarySteps has two opcodes, for f(accumulator, first) and for f(first, accumulator).
	stepBinary
	stepUnary = stepBinary + 2*uint8(len(binarySteps))
)

var (
	binarySteps = [...]kernel.Function{
		kernel.Plus, kernel.Minus, kernel.Times, kernel.Over, kernel.Least, kernel.Most,
		kernel.Equal, kernel.NotEqual, kernel.Less, kernel.LessOrEqual,
	}
	unarySteps = [...]kernel.Function{
		kernel.Neg, kernel.Abs, kernel.Square, kernel.Sqrt, kernel.Floor, kernel.Ceil, kernel.Round,
	}
)

// The table of values has a slot for each position of the stack, then the result, and then the program's sources.
const (
	resultValue = kernel.MaxStack
	firstSource = resultValue + 1
	maxSources  = 3*kernel.MaxPlanes + kernel.MaxProgram/5 // A constant takes five bytes.
	noValue     = math.MaxUint8
)

// A value tells the assembly where the vectors of an operand are.
type value struct {
	start  *float32
	stride int // in bytes; zero repeats one vector
}

// An accumulatorProgram is the translation of a program.
type accumulatorProgram struct {
	steps   []step               // is empty if the portable interpreter runs the program
	sources []kernel.Instruction // the distinct loads and constants
}

// A translator follows the stack of a program, and delays each store until the accumulator is needed for another value.
type translator struct {
	*accumulatorProgram
	stack   [kernel.MaxStack]uint8
	depth   int
	held    uint8 // the value that the accumulator holds, or noValue
	isDirty bool  // That value has not been stored in its slot.
}

// translate leaves programs with one operation to the portable interpreter, which has a kernel for each.
func (p *accumulatorProgram) translate(code []kernel.Instruction) {
	p.steps, p.sources = p.steps[:0], p.sources[:0]
	t := translator{accumulatorProgram: p, held: noValue}
	operations := 0
	for _, in := range code {
		switch in.Op {
		case kernel.OpLoad, kernel.OpConstant:
			t.push(t.source(in))
			continue
		case kernel.OpDup:
			t.push(t.stack[t.depth-1])
			continue
		case kernel.OpUnary:
			t.unary(in.Arg)
		case kernel.OpBinary:
			if !t.binary(in.Arg) {
				p.steps = p.steps[:0]
				return
			}
		case kernel.OpSelect:
			no, yes, condition := t.pop(), t.pop(), t.pop()
			t.operate(no, step{stepSelect, condition, yes})
		}
		operations++
	}
	p.steps = append(p.steps, step{stepPrefetch, resultValue, noValue})
	t.operate(t.pop(), step{stepStoreCanonical, resultValue, noValue})
	p.steps = append(p.steps, step{stepEnd, noValue, noValue})
	if operations < 2 {
		p.steps = p.steps[:0]
	}
}

func (t *translator) push(v uint8) {
	t.stack[t.depth] = v
	t.depth++
}

func (t *translator) pop() uint8 {
	t.depth--
	return t.stack[t.depth]
}

func (t *translator) source(in kernel.Instruction) uint8 {
	i := slices.Index(t.sources, in)
	if i < 0 {
		i = len(t.sources)
		t.sources = append(t.sources, in)
		if in.Op == kernel.OpLoad {
			t.steps = append(t.steps, step{stepPrefetch, uint8(firstSource + i), noValue})
		}
	}
	return uint8(firstSource + i)
}

// operate adds a step that needs the value v in the accumulator, and pushes its result.
func (t *translator) operate(v uint8, s step) {
	isReadLater := s.first == t.held || s.second == t.held || slices.Contains(t.stack[:t.depth], t.held)
	if t.isDirty && isReadLater {
		t.steps = append(t.steps, step{stepStore, t.held, noValue})
	}
	if t.held != v {
		t.steps = append(t.steps, step{stepLoad, v, noValue})
	}
	t.steps = append(t.steps, s)
	t.held = uint8(t.depth)
	t.isDirty = true
	t.push(t.held)
}

func (t *translator) unary(f kernel.Function) {
	x := t.pop()
	if i := slices.Index(unarySteps[:], f); i >= 0 {
		t.operate(x, step{stepUnary + uint8(i), noValue, noValue})
		return
	}
	slot := uint8(t.depth)
	t.operate(x, step{stepStore, slot, noValue})
	t.steps = append(t.steps, step{stepEnd, slot, uint8(f)})
	t.held = noValue
	t.isDirty = false
}

// binary reports false if there is no step for the function.
func (t *translator) binary(f kernel.Function) bool {
	i := slices.Index(binarySteps[:], f)
	y, x := t.pop(), t.pop()
	op := stepBinary + 2*uint8(i)
	switch {
	case i < 0:
		return false
	case x == y && f == kernel.Times:
		t.push(x)
		t.unary(kernel.Square)
	case y == t.held && x != y:
		t.operate(y, step{op + 1, x, noValue})
	default:
		t.operate(x, step{op, y, noValue})
	}
	return true
}

// A valueTable holds the values for one thread.
type valueTable struct {
	values [firstSource + maxSources]value
	// The padded vectors hold the sources that repeat one number, and the elements after a run's last whole vector.
	padded [firstSource + maxSources][lanes]float32
	runs   [maxSources][]float32 // the elements of each source, or nil if it repeats one
}

func (t *valueTable) repeat(i int, x float32) {
	for j := range t.padded[i] {
		t.padded[i][j] = x
	}
	t.values[i] = value{&t.padded[i][0], 0}
}

// expressionSIMD reports false unless it has computed the elements from lo to hi.
func (o *call) expressionSIMD(lo, hi int, s *scratch) bool {
	p := &o.program.accumulator
	if !o.simd || len(p.steps) == 0 {
		return false
	}
	if s.table == nil {
		s.table = new(valueTable)
	}
	t, vectorBytes := s.table, 4*o.vectorLen()
	s.b = grow(s.b, len(p.sources)*expressionRun)
	for slot := range kernel.MaxStack {
		t.values[slot] = value{&s.a[slot*expressionRun], vectorBytes}
	}
	for i, in := range p.sources {
		if in.Op == kernel.OpConstant {
			t.repeat(firstSource+i, math.Float32frombits(in.Arg))
		}
	}
	for lo < hi {
		end := o.endOfRun(lo, hi)
		for i, in := range p.sources {
			if in.Op != kernel.OpLoad {
				continue
			}
			run := o.load(in, s.b[i*expressionRun:][:end-lo], lo)
			t.runs[i], t.values[firstSource+i] = run, value{&run[0], vectorBytes}
			if len(run) == 1 {
				t.runs[i] = nil
				t.repeat(firstSource+i, run[0])
			}
		}
		o.accumulate(floats(o.dst)[lo:end], t, s.a)
		lo = end
	}
	clear(t.runs[:len(p.sources)]) // A pooled table must not keep the operands alive.
	clear(t.values[:firstSource+len(p.sources)])
	return true
}

func (o *call) vectorLen() int { return pick(o.avx512, lanes, lanes/2) }

// accumulate computes one run, whose sources are in the table.
func (o *call) accumulate(dst []float32, t *valueTable, slots []float32) {
	n := o.vectorLen()
	whole := len(dst) &^ (n - 1)
	if whole > 0 {
		t.values[resultValue] = value{&dst[0], 4 * n}
		o.runSteps(whole/n, t, slots)
	}
	if whole == len(dst) {
		return
	}
	for i, run := range t.runs[:len(o.program.accumulator.sources)] {
		if run != nil {
			padded := t.padded[firstSource+i][:]
			copy(padded, run[whole:])
			t.values[firstSource+i].start = &padded[0]
		}
	}
	t.values[resultValue].start = &t.padded[resultValue][0]
	o.runSteps(1, t, slots)
	copy(dst[whole:], t.padded[resultValue][:])
}

func (o *call) runSteps(vectors int, t *valueTable, slots []float32) {
	steps := o.program.accumulator.steps
	values := (*[2]int)(unsafe.Pointer(&t.values))
	start := 0
	for i, s := range steps {
		if s.op != stepEnd {
			continue
		}
		segment := (*[3]uint8)(unsafe.Pointer(&steps[start]))
		if o.avx512 {
			runSteps16(vectors, segment, values)
		} else {
			runSteps8(vectors, segment, values)
		}
		if s.first != noValue {
			slot := slots[int(s.first)*expressionRun:][:vectors*o.vectorLen()]
			o.apply(kernel.Function(s.second), slot, slot, 0, 0)
		}
		start = i + 1
	}
}
