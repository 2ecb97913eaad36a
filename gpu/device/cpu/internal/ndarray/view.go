package ndarray

import "idlemesh/gpu/kernel"

// A view is a strided tensor, whose elements are numbered in row-major order.
type view struct {
	data             []byte
	dtype            kernel.DType
	lengths, strides [4]int
}

// matrixView returns the view of some rows, whose elements are a step apart.
func matrixView(data []byte, t kernel.DType, rows, columns, lead, step int) view {
	return view{data, t, [4]int{1, 1, rows, columns}, [4]int{0, 0, lead, step}}
}

// A cursor holds the coordinates of an element.
type cursor [4]int

func (v *view) cursor(i int) (at cursor) {
	for axis := len(at) - 1; axis > 0 && i > 0; axis-- {
		i, at[axis] = i/v.lengths[axis], i%v.lengths[axis]
	}
	at[0] = i
	return at
}

// advance moves by n elements, which must not pass the end of the row.
func (at *cursor) advance(n int, lengths *[4]int) {
	at[3] += n
	for axis := len(at) - 1; axis > 0 && at[axis] == lengths[axis]; axis-- {
		at[axis] = 0
		at[axis-1]++
	}
}

func (v *view) position(at *cursor) int {
	return at[0]*v.strides[0] + at[1]*v.strides[1] + at[2]*v.strides[2] + at[3]*v.strides[3]
}

// isPacked reports whether the elements follow each other in memory.
func (v *view) isPacked() bool {
	inner := 1
	for axis := len(v.lengths) - 1; axis >= 0; axis-- {
		if v.lengths[axis] > 1 && v.strides[axis] != inner {
			return false
		}
		inner *= v.lengths[axis]
	}
	return true
}

// isScalar reports whether all elements are the same one.
func (v *view) isScalar() bool {
	for axis, n := range v.lengths {
		if n > 1 && v.strides[axis] != 0 {
			return false
		}
	}
	return true
}

// A direction says whether elements go from a view to a register, or back.
type direction bool

const gathering, scattering direction = false, true

// transfer copies n elements, from a cursor on and at an offset, between the view and a register.
func (v *view) transfer(d direction, register []byte, at cursor, offset, n int) {
	switch v.dtype.ElementSize() {
	case 1:
		transfer(d, register[:n], v.data[offset:], v, at)
	case 2:
		transfer(d, as[uint16](register)[:n], as[uint16](v.data)[offset:], v, at)
	case 4:
		transfer(d, as[uint32](register)[:n], as[uint32](v.data)[offset:], v, at)
	default:
		transfer(d, as[uint64](register)[:n], as[uint64](v.data)[offset:], v, at)
	}
}

func transfer[T any](d direction, register, data []T, v *view, at cursor) {
	const shortestCopy = 8
	length, lead, step := v.lengths[3], v.strides[2], v.strides[3]
	for len(register) > 0 {
		columns, rows := min(length-at[3], len(register)), 1
		if columns == length {
			rows = min(v.lengths[2]-at[2], len(register)/length)
		}
		part, first := register[:rows*columns], data[v.position(&at):]
		switch {
		case step == 1 && columns >= shortestCopy && d == gathering:
			copyRows(part, columns, first, lead, rows, columns)
		case step == 1 && columns >= shortestCopy:
			copyRows(first, lead, part, columns, rows, columns)
		case d == gathering:
			copyStrided(part, columns, 1, first, lead, step, rows, columns)
		default:
			copyStrided(first, lead, step, part, columns, 1, rows, columns)
		}
		register = register[len(part):]
		at[2] += rows - 1
		at.advance(columns, &v.lengths)
	}
}

func copyRows[T any](to []T, toLead int, from []T, fromLead, rows, columns int) {
	for row := range rows {
		copy(to[row*toLead:][:columns], from[row*fromLead:])
	}
}

// copyStrided copies a matrix. Its inner loop takes the longer side.
func copyStrided[T any](to []T, toLead, toStep int, from []T, fromLead, fromStep, rows, columns int) {
	if rows > columns {
		rows, columns = columns, rows
		toLead, toStep = toStep, toLead
		fromLead, fromStep = fromStep, fromLead
	}
	for row := range rows {
		copyEvery(to[row*toLead:], toStep, from[row*fromLead:], fromStep, columns)
	}
}

// copyEvery is not inlined, so that its loop has all registers.
//
//go:noinline
func copyEvery[T any](to []T, toStep int, from []T, fromStep, n int) {
	for i, j := 0, 0; n > 0; n-- {
		to[i] = from[j]
		i += toStep
		j += fromStep
	}
}

// inPlace returns the n adjacent elements from a position on as a vector. It copies them to the register if the buffer
// ends within their last group of lanes.
func (v *view) inPlace(register []byte, position, n int) vector {
	size := v.dtype.ElementSize()
	rest := v.data[position*size:]
	if len(rest) >= roundUp(n, lanes)*size {
		return whole(rest)
	}
	copy(register, rest[:n*size])
	return whole(register)
}

// scalar returns the bits that the element at a position has in a register.
func (v *view) scalar(position int) uint64 {
	switch v.dtype {
	case kernel.I8:
		return uint64(int8(v.data[position]))
	case kernel.U8:
		return uint64(v.data[position])
	case kernel.I16:
		return uint64(as[int16](v.data)[position])
	case kernel.U16:
		return uint64(as[uint16](v.data)[position])
	case kernel.F32, kernel.I32, kernel.U32:
		return uint64(as[uint32](v.data)[position])
	}
	return as[uint64](v.data)[position]
}

// converted returns n elements in another type. Unless the bits stay the same, the result is in the register.
func (w *worker) converted(register []byte, x vector, n int, from, to kernel.DType) vector {
	p := w.convert[from][to]
	if p == nil {
		return x
	}
	result := vector{whole(register).start, x.mask}
	w.run1(p, n, result, x)
	return result
}
