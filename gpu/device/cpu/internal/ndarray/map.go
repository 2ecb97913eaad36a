package ndarray

import (
	"idlemesh/gpu/kernel"
)

// A mapping is a decoded ArrayMap command.
type mapping struct {
	program  kernel.MapProgram
	operands [4]view
	// These say for each operand whether its elements follow each other, and whether they are all the same one.
	isPacked, isScalar [4]bool
	// byRows says that no block crosses the end of a row, so that operands with adjacent elements need no copy.
	byRows bool
	// streams are the accesses that are worth a prefetch.
	streams     [4]access
	streamCount int
}

type access struct{ operand, offset int }

// Each position of the stack has two registers and two slots. They take turns, because an operation may not overwrite
// an operand of another size. One more register holds elements on their way from or to memory.
const (
	transferRegister = 2 * kernel.MaxStack
	firstTemporary   = transferRegister + 1
	firstConstant    = 2 * kernel.MaxStack // Step i has the slot firstConstant + i.
)

func (r *Runner) runMap() {
	const shortestRow = 48 // Shorter rows cost more in calls than in copies.
	m, c := &r.mapping, r.c
	m.program.Decode(c)
	types := [...]kernel.DType{c.Dst.Type, c.A.Type, c.B.Type, c.C.Type}
	count, isFlat := 1, true
	for _, n := range m.program.Lengths {
		count *= int(n)
	}
	for i, data := range [...][]byte{r.dst, r.a, r.b, r.d} {
		v := &m.operands[i]
		v.data, v.dtype = data, types[i]
		for axis, n := range m.program.Lengths {
			v.lengths[axis], v.strides[axis] = int(n), int(m.program.Strides[i][axis])
		}
		m.isPacked[i], m.isScalar[i] = v.isPacked(), v.isScalar()
		isFlat = isFlat && (data == nil || m.isPacked[i] || m.isScalar[i])
	}
	m.byRows = !isFlat && c.L >= shortestRow
	m.findStreams()
	unit := blockLen
	if m.byRows && c.L < blockLen {
		unit = int(c.L)
	}
	r.inRanges(ceilDiv(count, unit), unit*int(2+m.program.FLOP)/2, func(w *worker, lo, hi int) {
		w.mapRange(m, lo*unit, min(count, hi*unit))
	})
}

// A block is a run of elements that each step computes at once.
type block struct {
	first, n int
	at       cursor
}

func (w *worker) mapRange(m *mapping, lo, hi int) {
	for i, s := range m.program.Steps() {
		size := s.Type.ElementSize()
		switch {
		case s.Op == kernel.MapConstant:
			fill(w.slot(firstConstant+i), size, s.Value)
		case s.Op == kernel.MapLoad && m.isScalar[1+s.Arg]:
			fill(w.slot(firstConstant+i), size, m.operands[1+s.Arg].scalar(int(s.Value)))
		}
	}
	dst := &m.operands[0]
	for b := (block{first: lo, at: dst.cursor(lo)}); b.first < hi; b.first += b.n {
		b.n = min(blockLen, hi-b.first)
		if m.byRows {
			b.n = min(b.n, dst.lengths[3]-b.at[3])
		}
		w.store(m, &b, w.evaluate(m, &b))
		if m.byRows {
			b.at.advance(b.n, &dst.lengths)
		} else {
			b.at = dst.cursor(b.first + b.n)
		}
	}
}

// space returns where a result at some position of the stack goes, and how many elements must be computed for it.
func (w *worker) space(position int, occupant vector, repeats bool, n int) (vector, int) {
	if repeats {
		if v := repeating(w.slot(2 * position)); v.start != occupant.start {
			return v, lanes
		}
		return repeating(w.slot(2*position + 1)), lanes
	}
	if v := whole(w.register(2 * position)); v.start != occupant.start {
		return v, n
	}
	return whole(w.register(2*position + 1)), n
}

// evaluate runs the program on a block.
func (w *worker) evaluate(m *mapping, b *block) vector {
	var stack [kernel.MaxStack]vector
	top, passes := -1, 0
	for i, s := range m.program.Steps() {
		switch s.Op {
		case kernel.MapConstant:
			top++
			stack[top] = repeating(w.slot(firstConstant + i))
		case kernel.MapLoad:
			top++
			stack[top] = w.load(m, b, i, w.register(2*top))
		case kernel.MapIndex:
			top++
			stack[top] = indices(as[int64](w.register(2 * top))[:b.n], int64(s.Value)+int64(b.first))
		case kernel.MapDup:
			top++
			stack[top] = stack[top-1]
		case kernel.MapCast:
			stack[top] = w.cast(top, stack[top], b.n, s.Type, kernel.DType(s.Arg))
		case kernel.MapUnary:
			result, n := w.space(top, stack[top], stack[top].repeats(), b.n)
			w.function(kernel.Function(s.Arg), s.Type, n, result, stack[top])
			stack[top] = result
		case kernel.MapBinary:
			w.arguments.ahead = m.prefetch(b, passes)
			passes++
			top--
			x, y := stack[top], stack[top+1]
			result, n := w.space(top, x, x.repeats() && y.repeats(), b.n)
			if kernel.Function(s.Arg) == kernel.Angle {
				calculator{w, n}.angle(result, x, y)
			} else {
				w.run2(w.binary[s.Type][s.Arg], n, result, x, y)
			}
			stack[top] = result
		case kernel.MapSelect:
			top -= 2
			result, n := w.space(top, stack[top], false, b.n)
			w.run(w.choose[s.Type], n, result, stack[top], stack[top+1], stack[top+2])
			stack[top] = result
		}
	}
	return stack[0]
}

// prefetch returns what a pass over a block asks for. The first takes that block's part of Dst, and each other the
// following block of one load.
func (m *mapping) prefetch(b *block, pass int) prefetch {
	if pass >= m.streamCount {
		return prefetch{}
	}
	s := m.streams[pass]
	v, position := &m.operands[s.operand], b.first
	if !m.isPacked[s.operand] {
		position = v.position(&b.at)
	}
	size := v.dtype.ElementSize()
	position += s.offset + min(pass, 1)*b.n
	return prefetch{uintptr(whole(v.data).start) + uintptr(position*size), lanes * size}
}

// findStreams lists Dst, and the load that is furthest ahead in each input whose elements are adjacent.
func (m *mapping) findStreams() {
	furthest := [4]int{0, -1, -1, -1}
	for _, s := range m.program.Steps() {
		if s.Op == kernel.MapLoad {
			furthest[1+s.Arg] = max(furthest[1+s.Arg], int(s.Value))
		}
	}
	m.streamCount = 0
	for i, offset := range furthest {
		if offset >= 0 && (m.isPacked[i] || m.byRows && m.operands[i].strides[3] == 1) {
			m.streams[m.streamCount] = access{i, offset}
			m.streamCount++
		}
	}
}

func indices(register []int64, first int64) vector {
	for i := range register {
		register[i] = first + int64(i)
	}
	return vectorOf(register)
}

// cast converts the value at a position of the stack. A small integer passes through I32, and returns to it.
func (w *worker) cast(position int, x vector, n int, from, to kernel.DType) vector {
	for _, next := range [...]kernel.DType{to.Register(), to, to.Register()} {
		result, n := w.space(position, x, x.repeats(), n)
		x, from = w.converted(result.bytes(1), x, n, from, next), next
	}
	return x
}

// load returns what a load instruction gives, which may be the operand's own memory.
func (w *worker) load(m *mapping, b *block, step int, register []byte) vector {
	s := &m.program.Steps()[step]
	operand, offset := 1+s.Arg, int(s.Value)
	v, slot, raw := &m.operands[operand], w.slot(firstConstant+step), register
	if v.dtype != s.Type {
		raw = w.register(transferRegister)
	}
	x := whole(raw)
	switch {
	case m.isScalar[operand]:
		return repeating(slot)
	case m.isPacked[operand]:
		x = v.inPlace(raw, offset+b.first, b.n)
	case m.byRows && v.strides[3] == 0:
		return fill(slot, s.Type.ElementSize(), v.scalar(offset+v.position(&b.at)))
	case m.byRows && v.strides[3] == 1:
		x = v.inPlace(raw, offset+v.position(&b.at), b.n)
	default:
		v.transfer(gathering, raw, b.at, offset, b.n)
	}
	return w.converted(register, x, b.n, v.dtype, s.Type)
}

// store writes a block's results to Dst.
func (w *worker) store(m *mapping, b *block, x vector) {
	v, register := &m.operands[0], w.register(transferRegister)
	offset, size := int(m.program.Offset), v.dtype.ElementSize()
	finish := w.canonical[v.dtype]
	switch {
	case size < 4:
		finish = w.convert[kernel.I32][v.dtype]
	case finish == nil:
		finish = w.binary[v.dtype][kernel.BitOr] // A value or itself is a copy.
	}
	if !m.isPacked[0] && !(m.byRows && v.strides[3] == 1) {
		w.run1(finish, b.n, whole(register), x)
		v.transfer(scattering, register, b.at, offset, b.n)
		return
	}
	dst, head := v.data[(offset+v.position(&b.at))*size:][:b.n*size], b.n&^(lanes-1)
	if head > 0 {
		w.run1(finish, head, whole(dst), x)
	}
	if head < b.n {
		w.run1(finish, b.n-head, whole(register), x.skip(head&x.mask*max(size, 4)))
		copy(dst[head*size:], register)
	}
}
