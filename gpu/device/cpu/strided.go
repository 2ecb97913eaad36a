package cpu

import "idlemesh/gpu/kernel"

// These are the axes of the binary and the expression kernel.
const alongM, alongN, alongK, alongL = 0, 1, 2, 3

// shortRow is the length below which gathering several rows into one run is faster than a vector call for each.
const shortRow = 48

// axes holds the length of each axis of a result, and its stride in an operand.
type axes struct{ n, stride [4]int }

func denseAxes(c *kernel.Command) axes {
	n := [4]int{int(c.M), int(c.N), int(c.K), int(c.L)}
	return axes{n, [4]int{n[alongN] * n[alongK] * n[alongL], n[alongK] * n[alongL], n[alongL], 1}}
}

// offset returns where the operand has element i of the result.
func (x *axes) offset(i int) (offset int) {
	for axis := alongL; axis >= alongM; axis-- {
		n := x.n[axis]
		if i < n { // Most commands have fewer than four axes, and a division costs as much as a short row.
			return offset + i*x.stride[axis]
		}
		offset += i % n * x.stride[axis]
		i /= n
	}
	return offset
}

// hasStep reports whether all consecutive elements of the result are the given distance apart in the operand.
func (x *axes) hasStep(step int) bool {
	for axis := alongL; axis >= alongM; axis-- {
		if x.n[axis] > 1 && x.stride[axis] != step {
			return false
		}
		step *= x.n[axis]
	}
	return true
}

// read returns the operand's values for as many elements of the result as the buffer has, from element lo on. It copies
// them only if it must, and returns a single value if that stands for all.
func (x *axes) read(buffer, operand []float32, lo int) []float32 {
	switch l := x.n[alongL]; {
	case x.stride[alongL] <= 1 && lo%l+len(buffer) <= l:
		return operand[x.offset(lo):][:max(1, len(buffer)*x.stride[alongL])]
	case x.hasStep(0):
		return operand[:1]
	case x.hasStep(1):
		return operand[lo:][:len(buffer)]
	}
	plane := x.n[alongK] * x.n[alongL]
	for rest := buffer; len(rest) > 0; {
		n := min(len(rest), plane-lo%plane)
		x.gatherInPlane(rest[:n], operand, lo)
		rest, lo = rest[n:], lo+n
	}
	return buffer
}

func (x *axes) gatherInPlane(dst, operand []float32, lo int) {
	l, step := x.n[alongL], x.stride[alongL]
	at, left, carry := x.offset(lo), l-lo%l, x.stride[alongK]-l*step
	if l >= lanes && step <= 1 {
		for len(dst) > 0 {
			row := dst[:min(left, len(dst))]
			if step == 1 {
				copy(row, operand[at:])
			} else {
				fillWith(row, operand[at])
			}
			dst = dst[len(row):]
			at, left = at+left*step+carry, l
		}
		return
	}
	if rows := len(dst)/l - 1; rows >= lanes { // A loop along a short row would cost more than its body.
		x.gatherInPlane(dst[:left], operand, lo)
		at += left*step + carry
		for j := range l {
			copyStrided(dst[left+j:], l, operand[at+j*step:], x.stride[alongK], rows)
		}
		done := left + rows*l
		dst, at, left = dst[done:], at+rows*x.stride[alongK], l
	}
	for i := range dst {
		dst[i] = operand[at]
		at += step
		left--
		if left == 0 {
			at, left = at+carry, l
		}
	}
}

func copyStrided(to []float32, toStride int, from []float32, fromStride, n int) {
	for i, j := 0, 0; n > 0; n-- {
		to[i] = from[j]
		i += toStride
		j += fromStride
	}
}

func fillWith(dst []float32, x float32) {
	four := [4]float32{x, x, x, x}
	for ; len(dst) >= len(four); dst = dst[len(four):] {
		*(*[4]float32)(dst) = four
	}
	copy(dst, four[:])
}

// transposeMatrix copies element (i, j) of a matrix with the given rows and columns to element (j, i) of another.
func transposeMatrix(to []float32, toStride int, from []float32, fromStride, rows, columns int) {
	for j := range columns {
		row := to[j*toStride:][:rows]
		for i := range row {
			row[i] = from[i*fromStride+j]
		}
	}
}
